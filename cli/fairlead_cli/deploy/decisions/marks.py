"""Reads and computes the marks of a project's claims, which show what the data in each volume fits.

The history cannot show that, because a restore takes the data back in time, and not the release records.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import replace

from fairlead_cli.deploy.decisions.releases import CLAIM, DataImages, Observation, ProjectRelease, Releases, is_store
from fairlead_cli.deploy.decisions.workload_status import get_image
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import get_name, get_pod_template, list_claims
from fairlead_cli.deploy.translation.writers import list_written_claims
from fairlead_wire.kubernetes.object_fields import get_annotations
from fairlead_wire.protocol.projects import LOST_NODE_ANNOTATION, MARK_ANNOTATION, RESTORED_ANNOTATION, DataMark


def identify_release(release: ProjectRelease) -> str:
    """Return the ID of a recorded release. Its number is used again after `fairlead app rm`."""
    return f"{release.number}@{release.created_at:.0f}"


def read_mark(claim: Document) -> DataMark | None:
    """Return a claim's mark, or None if neither a release nor a restore has marked it."""
    text = get_annotations(claim).get(MARK_ANNOTATION)
    return None if text is None else DataMark.parse(text)


def is_restored(claim: Document) -> bool:
    """Return whether a restore has replaced a claim's data since the last release."""
    return RESTORED_ANNOTATION in get_annotations(claim)


def is_restored_since(claim: Document, observed: Observation) -> bool:
    """Return whether a restore has replaced a claim's data after an observation."""
    earlier = get_annotations(observed.live.get((CLAIM, get_name(claim))))
    return is_restored(claim) and get_annotations(claim)[RESTORED_ANNOTATION] != earlier.get(RESTORED_ANNOTATION)


def is_from_lost_node(claim: Document) -> bool:
    """Return whether a restore has replaced a lost node's volume, and no release has succeeded on its data yet."""
    return LOST_NODE_ANNOTATION in get_annotations(claim)


def compute_mark(
    claim: Document, history: Releases, release: ProjectRelease, stores: DataImages, jobs: Iterable[Document]
) -> DataMark:
    """Return the mark of a claim on which a release and these stores run, and these jobs have just completed."""
    mark = read_mark(claim)
    earlier = mark.jobs if mark else {get_name(job) for item in history.deployed for job in item.jobs}
    recorded = {get_name(job) for item in history.releases for job in item.jobs}
    completed = frozenset(recorded.intersection(earlier)).union(map(get_name, jobs))
    return DataMark(identify_release(release), completed, frozenset(stores.get(get_name(claim), {}).items()))


def map_store_images(release: ProjectRelease, earlier: DataImages) -> DataImages:
    """Return the images that a release runs on its volumes. A volume without a store keeps its `earlier` ones."""
    images = defaultdict[str, dict[str, str]](dict)
    for store in filter(is_store, release.objects):
        for claim in list_written_claims(store):
            images[claim][get_name(store)] = get_image(store)
    return {**earlier, **images}


def list_missing_jobs(history: Releases, release: ProjectRelease, observed: Observation) -> list[Document]:
    """Return the jobs that a release relies on, but that have not completed on the data in its volumes."""
    used = {name for item in release.objects for name in list_claims(get_pod_template(item))}
    marks = [mark for claim in observed.select(CLAIM) if get_name(claim) in used and (mark := read_mark(claim))]
    return [job for job in history.find_origin(release).jobs if any(get_name(job) not in mark.jobs for mark in marks)]


def find_marked_release(history: Releases, claims: Iterable[Document]) -> ProjectRelease | None:
    """Return the release that has written the data of all these claims, if it is working or can still be finished."""
    ids = {(read_mark(claim) or DataMark()).release for claim in claims}
    candidates = (*history.deployed, *(history.releases[-1:] if history.is_interrupted else ()))
    return next((release for release in candidates if {identify_release(release)} == ids), None)


def predict_restore(observed: Observation, claims: Iterable[Document], marks: Mapping[str, str]) -> Observation:
    """Return the observation after the services have stopped, and these claims have received data with these marks."""
    live = {key: item for key, item in observed.live.items() if key[0] != "Pod"}
    for item in observed.select("Deployment"):
        live["Deployment", get_name(item)] = {**item, "spec": {**item["spec"], "replicas": 0}, "status": {}}
    for claim in claims:
        annotations = {MARK_ANNOTATION: marks[get_name(claim)], RESTORED_ANNOTATION: "preview"}
        live[CLAIM, get_name(claim)] = {**claim, "metadata": {**claim["metadata"], "annotations": annotations}}
    return replace(observed, live=live)
