"""The relay on which an agent sends its node's images to a controller that has lost them."""

IMAGES_RELAY_TARGET = "images"
