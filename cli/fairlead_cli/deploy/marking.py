"""Writes the marks of a project's claims. `decisions.marks` computes them.

`fairlead restore --lost` replaces volumes without the project's lock, also while a release waits. That release knows
nothing about the new data, so it leaves the annotations of such a claim alone.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from fairlead_cli.deploy.decisions.marks import (
    compute_mark,
    is_from_lost_node,
    is_restored,
    is_restored_since,
    map_store_images,
    read_mark,
)
from fairlead_cli.deploy.decisions.releases import CLAIM, DataImages, Observation, ProjectRelease, Releases
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.projects import LOST_NODE_ANNOTATION, MARK_ANNOTATION, RESTORED_ANNOTATION
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class Marker:
    """Marks claims for a command that has decided on the basis of `observed`."""

    namespace: Namespace
    history: Releases
    observed: Observation

    def list_claims(self) -> list[Document]:
        """Return the present claims, except those whose data a restore has replaced since the observation."""
        return [item for item in self.namespace.list_objects(CLAIM) if not is_restored_since(item, self.observed)]

    def require_same_data(self) -> None:
        """Raise `Refused` if a restore has replaced a claim's data since the observation."""
        if any(is_restored_since(item, self.observed) for item in self.namespace.list_objects(CLAIM)):
            raise Refused(
                f"A restore has replaced a volume of project {self.namespace.name} during this command. Its data may "
                "be missing a migration.",
                "Run the command again when the restore has finished.",
                reason=Reason.PLAN_CHANGED,
            )

    def mark(
        self, release: ProjectRelease, claims: Sequence[Document], stores: DataImages, jobs: Sequence[Document] = ()
    ) -> None:
        """Annotate each claim with the release, the store images and the completed jobs that match its data."""
        for claim in claims:
            mark = compute_mark(claim, self.history, release, stores, jobs)
            if mark != read_mark(claim) or is_restored(claim):
                text = str(replace(mark, serial=secrets.token_hex(4)))
                self._annotate(claim, {MARK_ANNOTATION: text, RESTORED_ANNOTATION: None})

    def mark_current(self, current: ProjectRelease) -> None:
        """Record that the current release runs on all claims, also on those that were restored without a release."""
        claims = self.list_claims()
        self.mark(current, claims, map_store_images(current, current.data_images))
        self.clear_lost_nodes(claims)

    def clear_lost_nodes(self, claims: Sequence[Document]) -> None:
        """Record that a release works with the data that was restored after the loss of a node."""
        for claim in filter(is_from_lost_node, claims):
            self._annotate(claim, {LOST_NODE_ANNOTATION: None})

    def _annotate(self, claim: Document, annotations: Mapping[str, str | None]) -> None:
        self.namespace.patch(CLAIM, get_name(claim), {"metadata": {"annotations": annotations}})
