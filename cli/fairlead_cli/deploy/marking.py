"""Writes the marks of a project's claims. `decisions.marks` computes them."""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Sequence
from dataclasses import replace

from fairlead_cli.deploy.decisions.marks import (
    compute_mark,
    is_from_lost_node,
    is_restored,
    map_store_images,
    read_mark,
)
from fairlead_cli.deploy.decisions.releases import CLAIM, DataImages, Observation, ProjectRelease, Releases
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_wire.protocol.projects import LOST_NODE_ANNOTATION, MARK_ANNOTATION, RESTORED_ANNOTATION


def mark_claims(
    namespace: Namespace,
    history: Releases,
    release: ProjectRelease,
    claims: Sequence[Document],
    stores: DataImages,
    jobs: Sequence[Document] = (),
) -> None:
    """Annotate each claim with the release, the store images and the completed jobs that match its data."""
    for claim in claims:
        mark = compute_mark(claim, history, release, stores, jobs)
        if mark != read_mark(claim) or is_restored(claim):
            annotations = {MARK_ANNOTATION: str(replace(mark, serial=secrets.token_hex(4))), RESTORED_ANNOTATION: None}
            namespace.patch(CLAIM, get_name(claim), {"metadata": {"annotations": annotations}})


def mark_current(namespace: Namespace, history: Releases, current: ProjectRelease, observed: Observation) -> None:
    """Record that the current release runs on the observed claims, also on those that were restored without a release.

    A claim that was restored after the observation can lack a migration, and keeps its annotations.
    """
    claims = observed.select(CLAIM)
    mark_claims(namespace, history, current, claims, map_store_images(current, current.data_images))
    clear_lost_nodes(namespace, claims)


def clear_lost_nodes(namespace: Namespace, claims: Iterable[Document]) -> None:
    """Record that a release works with the data that was restored after the loss of a node."""
    for claim in filter(is_from_lost_node, claims):
        namespace.patch(CLAIM, get_name(claim), {"metadata": {"annotations": {LOST_NODE_ANNOTATION: None}}})
