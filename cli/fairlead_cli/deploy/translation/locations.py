"""Converts between the paths on this machine and the paths in a Compose file, which are the same on every machine."""

from __future__ import annotations

import posixpath

from fairlead_cli.deploy.translation.inputs import Project

PLACEHOLDER = ".fairlead-keep"
"""An empty file in each empty directory of a copy, because a Secret stores only files."""


def resolve_path(project: Project, written: str) -> str:
    """Return the absolute path for a key of `x-fairlead.directories`."""
    if written.partition("/")[0] == "~":
        written = project.home.rstrip("/") + (written[1:] or "/")
    return posixpath.normpath(posixpath.join(project.directory, written))


def format_path(project: Project, path: str) -> str:
    """Return a path as a Compose file would have it. Compose does not report how the file spells the path."""
    home = project.home
    relative = posixpath.relpath(path, project.directory)
    common = posixpath.commonpath((path, project.directory))
    is_outside = path in project.paths and bool(project.paths[path].outside)
    is_distant = is_outside and relative.startswith("../../")
    is_neighbor = not is_distant and common.startswith(f"{home}/")
    if is_outside and not is_neighbor and f"{path}/".startswith(f"{home}/"):
        return f"~{path.removeprefix(home)}"
    if is_distant or common == "/":
        return path
    return relative if relative.partition("/")[0] in (".", "..") else f"./{relative}"
