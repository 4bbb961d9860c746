"""Decides to what a rollback, a restore or the undo of a failed release returns."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from fairlead_cli.deploy.decisions.marks import find_marked_release, is_restored, list_missing_jobs, read_mark
from fairlead_cli.deploy.decisions.releases import (
    CLAIM,
    ObjectKey,
    Observation,
    ProjectRelease,
    Releases,
    ReleaseState,
    get_key,
    index_objects,
)
from fairlead_cli.deploy.decisions.stores import find_data_images, keep_store_images
from fairlead_cli.deploy.translation.findings import Note
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.isolation import POLICY, fit_isolation
from fairlead_cli.deploy.translation.objects import (
    SERVICE_LABEL,
    get_label,
    get_name,
    get_pod_template,
    is_one_time_service,
)
from fairlead_cli.deploy.translation.sites import get_backend
from fairlead_cli.deploy.translation.translate import Stages
from fairlead_wire.errors import Missing
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field
from fairlead_wire.protocol.projects import DataMark

STORE_KEPT = "store-kept"


def draft_rollback(history: Releases, number: int, observed: Observation) -> tuple[ProjectRelease, list[Note]]:
    """Return the release that repeats an earlier one without its jobs, and its notes. Raises `Missing`."""
    target = _choose_target(history, number)
    draft, notes = _repeat(target, history, observed)
    later = (item for release in history.releases if release.number > target.number for item in release.objects)
    jobs = {get_label(item, SERVICE_LABEL) for item in filter(is_one_time_service, later)}
    notes[:0] = (Note("migration-not-undone", name, "Its changes to data are not undone.") for name in sorted(jobs))
    return replace(draft, description=f"rollback to release {target.number}"), notes


def draft_restore(
    history: Releases, observed: Observation, keeps_release: bool
) -> tuple[ProjectRelease, list[Note]] | None:
    """Return the release to deploy after a restore, or None. It includes its jobs if a migration is missing.

    Data from the middle of an unfinished release needs that release, even with `keeps_release`.
    """
    marked = find_marked_release(history, _list_restored(observed))
    is_needed = marked is not None and (not keeps_release or marked.state is ReleaseState.UNFINISHED)
    target = marked if is_needed else history.current
    if target is None:
        return None
    missing = list_missing_jobs(history, target, observed)
    draft, notes = _repeat(history.find_origin(target) if missing else target, history, observed, bool(missing))
    message = "It runs again, because the restored data is from before its last run."
    notes += (Note("migration-missing", get_label(job, SERVICE_LABEL), message) for job in missing)
    return replace(draft, description=f"restore of the volumes, with release {target.number}"), notes


def describe_unknown_data(history: Releases, observed: Observation, keeps_release: bool) -> Iterator[str]:
    """Yield a warning for each part of the release that may not fit the restored data."""
    claims = _list_restored(observed)
    if history.current is None:
        return
    if not keeps_release and find_marked_release(history, claims) is None:
        yield f"The release that wrote this data is not in the history. Release {history.current.number} runs instead."
    written = {claim for names in history.current.stores.values() for claim in names}
    for claim in (item for item in claims if get_name(item) in written):
        images = {image for _, image in (read_mark(claim) or DataMark()).stores}
        if not images or images & observed.lost_images:
            name = get_name(claim)
            yield f"The image that wrote volume {name} is unknown or deleted. Another one may refuse or upgrade it."


def _list_restored(observed: Observation) -> list[Document]:
    """Return the restored claims. A release that was interrupted after a restore has marked all claims instead."""
    return list(filter(is_restored, observed.select(CLAIM))) or observed.select(CLAIM)


def _repeat(
    target: ProjectRelease, history: Releases, observed: Observation, runs_jobs: bool = False
) -> tuple[ProjectRelease, list[Note]]:
    if history.current and not _list_policies(target):  # A release by version 0.6.0 must not open the project again.
        target = replace(target, stages=[_list_policies(history.current), *target.stages])
    draft, kept = _return_to(target, history, observed, runs_jobs)
    notes = [Note(STORE_KEPT, name, "It keeps the image that last used its data.") for name in kept]
    return replace(draft, stages=_move_routes_first(draft.stages, observed.live)), notes


def draft_undo(history: Releases, previous: ProjectRelease, observed: Observation) -> tuple[ProjectRelease, list[str]]:
    """Return the release that undoes the latest one, and the stores that keep their new image.

    All services start at once, so that one that stays unready blocks no other.
    """
    failed = history.releases[-1]
    draft, kept = _return_to(previous, history, observed)
    workloads = [item for item in draft.objects if get_pod_template(item) and item["kind"] != "Job"]
    stages = _move_routes_first(
        [[item for item in draft.objects if not get_pod_template(item)], workloads], observed.live
    )
    description = f"undo of release {failed.number}, except the image of {', '.join(kept)}"
    return replace(draft, stages=stages, number=failed.number + 1, user=failed.user, description=description), kept


def _list_policies(release: ProjectRelease) -> list[Document]:
    return [item for item in release.objects if item["kind"] == POLICY]


def _return_to(
    target: ProjectRelease, history: Releases, observed: Observation, runs_jobs: bool = False
) -> tuple[ProjectRelease, list[str]]:
    latest = history.releases[-1]
    inputs = (history.current or target).inputs
    data = find_data_images(history, observed)
    draft = replace(
        target,
        stages=[[item for item in stage if runs_jobs or not is_one_time_service(item)] for stage in target.stages],
        hosts=latest.hosts,
        inputs=replace(target.inputs if target.inputs.files else inputs, source=inputs.source),
        site_statuses=latest.site_statuses,
        data_images=data,
        origin=target.first_number,
        is_restore=False,
        state=ReleaseState.UNFINISHED,
    )
    draft, kept = keep_store_images(draft, history, data)
    return replace(draft, stages=fit_isolation(draft.stages, observed.tenancy)), kept


def _move_routes_first(stages: Stages, running: Mapping[ObjectKey, Document]) -> Stages:
    """Return the stages with those routes first that change, and that the running pods can already serve.

    The pods of an earlier release do not have the port names of the current routes. All other routes come last.
    """
    wanted = index_objects(item for stage in stages for item in stage)
    routes = [item for item in wanted.values() if item["kind"] == "Ingress"]
    early = [route for route in routes if _can_switch_now(route, wanted, running)]
    others = ([item for item in stage if item["kind"] != "Ingress"] for stage in stages)
    return list(filter(None, (early, *others, [route for route in routes if route not in early])))


def _can_switch_now(
    route: Document, wanted: Mapping[ObjectKey, Document], running: Mapping[ObjectKey, Document]
) -> bool:
    old = running.get(get_key(route))
    # An annotation can stand for a password, which only the earlier pods check.
    if old is None or get_backend(old) == get_backend(route) or get_annotations(route):
        return False
    key = ("Deployment", get_label(route, SERVICE_LABEL))
    if ("Service", get_backend(route)) not in running or not get_field(running.get(key), "spec", "replicas"):
        return False
    is_published = any(
        get_backend(item) == get_backend(route) for item in running.values() if item["kind"] == "Ingress"
    )
    new, earlier = (get_pod_template(item[key])["spec"]["containers"][0] for item in (running, wanted))
    return is_published or all(new.get(field) == earlier.get(field) for field in ("image", "command", "args"))


def _choose_target(history: Releases, number: int) -> ProjectRelease:
    """Return the working release with this number, or the default one for 0. Raises `Missing`."""
    working = {release.number: release for release in history.deployed}
    if target := working.get(number) if number else _choose_default(history):
        return target
    wanted = f"working release {number}" if number else "working release from before the current version"
    numbers = ", ".join(map(str, working)) or "none"
    raise Missing(f"The history has no {wanted}.", f"Name one of these releases: {numbers}.")


def _choose_default(history: Releases) -> ProjectRelease | None:
    """Undo an unfinished release, or repeat an unfinished rollback. Otherwise, return what ran before."""
    by_origin = {release.first_number: release for release in history.deployed}
    current = history.current
    if current is None or history.is_interrupted:
        return by_origin.get(history.releases[-1].origin, current)
    return by_origin.get(current.replaced)
