"""The location of the files in `components.NAME.files`, which is the same on the host and in the container."""

from __future__ import annotations

COMPONENT_FILES_DIRECTORY = "/etc/kubernetes/files"


def get_files_directory(component: str) -> str:
    """Return the directory of the files that a spec gives to a component."""
    return f"{COMPONENT_FILES_DIRECTORY}/{component}"


def is_component_file(path: str) -> bool:
    """Return whether a path is in the directory of any component's files."""
    return path.startswith(f"{COMPONENT_FILES_DIRECTORY}/")
