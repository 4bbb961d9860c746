"""Removes a lab: its controllers and database, the Docker objects with its label, its context and its state."""

from __future__ import annotations

import shutil

from fairlead_cli.lab import egress_guard
from fairlead_cli.lab.controller import group, postgres, process
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_cli.local_state import contexts

REMOVE_TIMEOUT_SECONDS = 600.0  # the volumes of an installed server have many gigabytes
KINDS = ("container", "network", "volume")  # in removal order, because containers use networks and volumes
REMOVE_FLAGS = {"container": ["--force", "--volumes"], "network": [], "volume": ["--force"]}


def remove_lab(lab: Lab) -> list[str]:
    """Remove everything that belongs to a lab, and return a description of each removed item. It is idempotent."""
    removed = []
    if process.stop_controller(lab):
        removed.append("controller")
    if count := group.stop_controllers(lab):
        removed.append(f"{count} controller{'s' if count > 1 else ''}")
    for kind in KINDS:
        names = [name for name in docker.list_names(kind, lab.label) if name != egress_guard.get_container(lab)]
        if names:
            docker.run(kind, "rm", *REMOVE_FLAGS[kind], *names, timeout=REMOVE_TIMEOUT_SECONDS)
            removed.append(f"{len(names)} {kind}{'s' if len(names) > 1 else ''}")
    if egress_guard.remove_guard(lab):  # after the servers, which can send packets until they are removed
        removed.append("egress guard")
    if remove_context(lab):  # first, because the state has the marker that the lab owns the context
        removed.append("context")
    if postgres.remove_server(lab):  # after the context, whose existence shows `up` that the fleet exists
        removed.append("PostgreSQL")
    if remove_state(lab):
        removed.append("state")
    return removed


def remove_state(lab: Lab) -> bool:
    """Remove the lab's state directory and return whether it existed.

    The directory is renamed first, so that an interruption leaves no partial controller data behind.
    """
    existed = lab.directory.exists()
    trash = lab.directory.with_name(f".{lab.name}.gone")
    if trash.exists():
        shutil.rmtree(trash)
    if existed:
        lab.directory.rename(trash)
        shutil.rmtree(trash)
    return existed


def remove_context(lab: Lab) -> bool:
    """Remove the lab's context, deselect it, and return whether it existed.

    Another fleet's context of that name stays.
    """
    if not lab.context_marker.exists():
        return False
    if contexts.current_name() == lab.name:
        (contexts.config_directory() / "current").unlink(missing_ok=True)
    existed = lab.context.exists()
    lab.context.unlink(missing_ok=True)
    return existed
