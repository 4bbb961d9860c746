"""The commands that show and change the addresses of the controller."""
