"""Decides to what a rollback, or the undo of a failed release, returns. No I/O."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from fairlead_cli.deploy.changes import ObjectKey, get_key
from fairlead_cli.deploy.history import History, ProjectRelease, ReleaseState
from fairlead_cli.deploy.translation.findings import Note
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    SERVICE_LABEL,
    get_label,
    get_name,
    get_pod_template,
    is_one_time_service,
    list_claims,
    to_object_name,
)
from fairlead_cli.deploy.translation.translate import Stages
from fairlead_wire.errors import Missing
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field

DOWNGRADE = "downgrade"


def draft_rollback(history: History, number: int) -> tuple[ProjectRelease, list[Note]]:
    """Return the release that repeats an earlier one without its one-time services, and its notes."""
    target = _choose_target(history, number)
    stages = ([item for item in stage if not is_one_time_service(item)] for stage in target.stages)
    later = (item for release in history.releases if release.number > target.number for item in release.objects)
    jobs = {get_label(item, SERVICE_LABEL) for item in filter(is_one_time_service, later)}
    draft = replace(
        target,
        stages=_move_routes_first(list(filter(None, stages)), history.current),
        hosts=history.releases[-1].hosts,
        origin=target.first_number,
        description=f"rollback to release {target.number}",
        state=ReleaseState.UNFINISHED,
        created_at=time.time(),
    )
    notes = [Note("migration-not-undone", name, "Its changes to data are not undone.") for name in sorted(jobs)]
    message = "Its older image may not read the volume's data. Check that first, or restore a backup afterward."
    started = (item for item in (history.current, history.latest) if item and item.state is not ReleaseState.FAILED)
    stores = {name for release in started for name in list_upgraded_stores(target, release, release.objects)}
    notes += (Note(DOWNGRADE, name, message) for name in sorted(stores))
    return draft, notes


def _move_routes_first(stages: Stages, current: ProjectRelease | None) -> Stages:
    """Return the stages with those routes first that change, and that the running pods can already serve.

    The pods of an earlier release do not have the port names of the current routes. All other routes come last.
    """
    running = {get_key(item): item for item in (current.objects if current else ())}
    wanted = {get_key(item): item for stage in stages for item in stage}
    routes = [item for item in wanted.values() if item["kind"] == "Ingress"]
    early = [route for route in routes if _can_switch_now(route, wanted, running)]
    others = ([item for item in stage if item["kind"] != "Ingress"] for stage in stages)
    return list(filter(None, (early, *others, [route for route in routes if route not in early])))


def _can_switch_now(
    route: Document, wanted: Mapping[ObjectKey, Document], running: Mapping[ObjectKey, Document]
) -> bool:
    old = running.get(get_key(route))
    # An annotation can stand for a password, which only the earlier pods check.
    if old is None or old["spec"] == route["spec"] or get_annotations(route):
        return False
    key = ("Deployment", get_label(route, SERVICE_LABEL))
    if ("Service", _get_backend(route)) not in running or not get_field(running.get(key), "spec", "replicas"):
        return False
    is_published = any(
        _get_backend(item) == _get_backend(route) for item in running.values() if item["kind"] == "Ingress"
    )
    new, earlier = (get_pod_template(item[key])["spec"]["containers"][0] for item in (running, wanted))
    return is_published or all(new.get(field) == earlier.get(field) for field in ("image", "command", "args"))


def _get_backend(route: Document) -> str:
    return str(route["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"])


def list_upgraded_stores(previous: ProjectRelease, failed: ProjectRelease, started: Iterable[Document]) -> list[str]:
    """Return the services that an undo must not downgrade, because a newer third-party image has used their volume.

    A database upgrades its files when it starts, and its older version then refuses or damages them.
    """
    old_images = {to_object_name(name): image.key for name, image in previous.images.items()}
    upgraded = {
        to_object_name(name): image.reference
        for name, image in failed.images.items()
        if not image.built_id and old_images.get(to_object_name(name), image.key) != image.key
    }
    stores = (item for item in started if get_field(item, "spec", "strategy", "type") == "Recreate")
    pods = {get_name(item): get_pod_template(item) for item in stores}
    return sorted(
        name
        for name, pod in pods.items()
        if list_claims(pod) and pod["spec"]["containers"][0]["image"] == upgraded.get(name)
    )


def adopt_services(previous: ProjectRelease, failed: ProjectRelease, services: Collection[str]) -> ProjectRelease:
    """Return the previous release with the failed release's version of these services."""
    newer = [item for item in failed.objects if get_label(item, SERVICE_LABEL) in services]
    deployments = {get_key(item): item for item in newer if item["kind"] == "Deployment"}
    secrets = [item for item in newer if item["kind"] == "Secret"]
    stages = [secrets, *([deployments.get(get_key(item), item) for item in stage] for stage in previous.stages)]
    images = {name: image for name, image in failed.images.items() if to_object_name(name) in services}
    return replace(previous, stages=list(filter(None, stages)), images={**previous.images, **images})


def _choose_target(history: History, number: int) -> ProjectRelease:
    """Return the working release with this number, or the default one for 0. Raises `Missing`."""
    working = {release.number: release for release in history.deployed}
    if target := working.get(number) if number else _choose_default(history):
        return target
    wanted = f"working release {number}" if number else "earlier working release"
    numbers = ", ".join(map(str, working)) or "none"
    raise Missing(f"The history has no {wanted}.", f"Choose one of these releases: {numbers}.")


def _choose_default(history: History) -> ProjectRelease | None:
    """Undo an unfinished release, or repeat an unfinished rollback. Otherwise, return what ran before."""
    latest = history.releases[-1]
    by_origin = {release.first_number: release for release in history.deployed}
    current = history.current
    if current is None or latest.state is ReleaseState.UNFINISHED:
        return by_origin.get(latest.origin, current)
    return by_origin.get(current.replaced)
