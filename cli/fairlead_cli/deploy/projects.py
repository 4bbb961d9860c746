"""Lists and removes the projects in a cluster."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from fairlead_cli.deploy.decisions.releases import CLAIM, PRUNED_KINDS, get_key
from fairlead_cli.deploy.decisions.workload_status import is_complete
from fairlead_cli.deploy.history import IMAGE_HOLDER, RECORD_LABEL
from fairlead_cli.deploy.planning import list_hostnames
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import get_label, get_name
from fairlead_cli.deploy.waiting import POLL_SECONDS
from fairlead_cli.render.console import print_err

REMOVAL_SECONDS = 120.0


@dataclass
class ProjectSummary:
    """A project's services, hostnames and volumes. `release` is None if no release has become ready."""

    name: str
    release: int | None = None
    services: list[str] = field(default_factory=list)
    unready_services: list[str] = field(default_factory=list)
    hostnames: list[str] = field(default_factory=list)
    volumes: list[str] = field(default_factory=list)
    oldest_copy_time: str | None = None

    def add(self, document: Document) -> None:
        """Add one of the project's objects."""
        kind, name = get_key(document)
        if kind in ("Deployment", "CronJob"):
            self.services.append(name)
        if kind == "Deployment" and not is_complete(document):
            self.unready_services.append(name)
        if kind == CLAIM:
            self.volumes.append(name)
        if name == IMAGE_HOLDER and get_label(document, RECORD_LABEL).isdecimal():
            self.release = int(get_label(document, RECORD_LABEL))
        self.hostnames += list_hostnames(document)


def list_projects(session: Session) -> list[ProjectSummary]:
    """Return the projects that a user can see, including removed ones that still have volumes."""
    projects: dict[str, ProjectSummary] = {}
    for scope in session.own_namespaces or [""]:
        for kind in ("Deployment", "CronJob", "Ingress", "ReplicaSet", CLAIM):
            for document in Namespace(session.api, scope).list_objects(kind):
                name = document["metadata"]["namespace"]
                projects.setdefault(name, ProjectSummary(name)).add(document)
    return [projects[name] for name in sorted(projects)]


def remove_project(namespace: Namespace, volumes: Sequence[str]) -> None:
    """Delete a project's services, hostnames and history, and only these volumes. Wait until its pods have stopped."""
    for kind in (*PRUNED_KINDS, "Job", "ReplicaSet", "Pod", "Secret"):
        for document in namespace.list_objects(kind):
            namespace.delete(kind, get_name(document))
    remove_volumes(namespace, volumes)
    _wait_until_deleted(lambda: namespace.list_objects("Pod"))


def remove_volumes(namespace: Namespace, volumes: Sequence[str]) -> None:
    """Delete PersistentVolumeClaims, and wait until they are gone."""
    for name in volumes:
        namespace.delete(CLAIM, name)
    _wait_until_deleted(lambda: [claim for name in volumes if (claim := namespace.get(CLAIM, name))])


def _wait_until_deleted(list_remaining: Callable[[], Sequence[Document]]) -> None:
    deadline = time.monotonic() + REMOVAL_SECONDS
    while remaining := list_remaining():
        if time.monotonic() >= deadline:
            print_err(f"Warning: Kubernetes is still deleting {', '.join(map(get_name, remaining))}.")
            return
        time.sleep(POLL_SECONDS)
