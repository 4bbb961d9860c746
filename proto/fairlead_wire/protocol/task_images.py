"""Lists the images that a node needs for its tasks, the containers that they start, and add-ons."""

from __future__ import annotations

from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.task import TaskSpec

# The pod runtime starts each pod with this image from Docker, and pulls it if it is missing.
POD_IMAGE_FLAG = "--pod-infra-container-image="
ADDON_IMAGES_PATH = "/etc/kubernetes/addons/images"
"""An assigned file with one image per line.

It is needed because the kubelet does not pull from the fleet's registries.
"""


def list_indirect_images(task: TaskSpec) -> tuple[str, ...]:
    """Return the images that the task's program itself requests from Docker, such as the pause image."""
    return tuple(argument.removeprefix(POD_IMAGE_FLAG) for argument in task.args if argument.startswith(POD_IMAGE_FLAG))


def list_task_images(task: TaskSpec) -> tuple[str, ...]:
    """Return all images that a task needs, starting with the image of its container."""
    return (task.image, *list_indirect_images(task))


def list_addon_images(assignment: Assignment) -> tuple[str, ...]:
    """Return the images of add-on pods that may be scheduled on this node."""
    return next(
        (tuple(file.content.decode().split()) for file in assignment.files if file.path == ADDON_IMAGES_PATH), ()
    )
