"""Stores clusters and the accepted revisions of their specs, both as written and as parsed."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence

from pydantic import TypeAdapter
from sqlmodel import Session, col, delete, select

from fairlead_controller.model.addons import has_always_pull_images
from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase, ImagePins
from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.model.revision import Revision, RevisionSummary
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.repositories.revision_files import RevisionFiles
from fairlead_controller.store.repositories.tenant_usage import SqlTenantUsage
from fairlead_controller.store.repositories.volume_operations import SqlVolumeOperations
from fairlead_controller.store.tables import ClaimRow, ClusterRow, RevisionRow, VolumeOperationRow
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.protocol.task import to_canonical_json

_PHASED: TypeAdapter[PhasedOperation | None] = TypeAdapter(PhasedOperation | None)
_ROLLING: TypeAdapter[RollingOperation | None] = TypeAdapter(RollingOperation | None)


class SqlClusters(Repository):
    """Stores clusters and the accepted revisions of their specs. Expiry leaves gaps in the revision numbers."""

    def __init__(self, session: Session, files: RevisionFiles) -> None:
        super().__init__(session)
        self._files = files

    def get(self, name: str, revision: int = 0) -> Cluster | None:
        """Return the cluster at the given revision, or at its newest revision for 0."""
        row = self._read_row(ClusterRow, name=name)
        revision_row = None if row is None else self._read_revision(row, revision)
        return None if row is None or revision_row is None else self._rows_to_cluster(row, revision_row)

    def all(self) -> tuple[Cluster, ...]:
        return tuple(
            self._rows_to_cluster(row, self._read_rows(RevisionRow, cluster=row.name, number=row.revision)[0])
            for row in self._read_rows(ClusterRow, ("name",))
        )

    def get_revision(self, name: str, number: int = 0) -> Revision | None:
        """Return the given revision of the cluster's spec, or the newest revision for 0."""
        row = self._read_row(ClusterRow, name=name)
        revision_row = None if row is None else self._read_revision(row, number)
        if row is None or revision_row is None:
            return None
        files = self._files.read(revision_row)
        return Revision(
            name,
            revision_row.number,
            revision_row.spec_yaml,
            revision_row.accepted_at,
            row.first_accepted_at,
            files,
            revision_row.principal,
        )

    def add_revision(
        self,
        spec: ClusterSpec,
        spec_yaml: str,
        files: Mapping[str, str],
        at: float,
        principal: str = "",
        image_pins: ImagePins | None = None,
        edition: Edition = LATEST_EDITION,
        born_secure: bool = False,
    ) -> Cluster:
        """Store the spec as the cluster's next revision and return the cluster.

        A new cluster starts at revision 1. `born_secure` is ignored for an existing cluster.
        """
        row = self._session.get(ClusterRow, spec.name) or ClusterRow(
            name=spec.name,
            revision=0,
            phase=ClusterPhase.ACTIVE,
            destroy_data=False,
            first_accepted_at=at,
            born_with_addons=not has_always_pull_images(spec.spec),
            born_secure=born_secure,
        )
        row.revision += 1
        self._put_row(row)
        revision_row = RevisionRow(
            cluster=spec.name,
            number=row.revision,
            spec_json=spec.model_dump_json(by_alias=True),
            spec_yaml=spec_yaml,
            files_json="{}",
            accepted_at=at,
            edition=edition,
            principal=principal,
            image_pins_json=to_canonical_json(image_pins or {}),
        )
        self._files.write(revision_row, files)
        SqlTenantUsage(self._session).mark_others_deleted(spec.name, spec.spec.tenants)
        return self._rows_to_cluster(row, revision_row)

    def list_revisions(self, name: str) -> list[RevisionSummary]:
        """Return the cluster's stored revisions, newest first, without reading their files."""
        query = select(RevisionRow.number, RevisionRow.accepted_at, RevisionRow.spec_json, RevisionRow.image_pins_json)
        rows = self._session.exec(query.where(RevisionRow.cluster == name).order_by(col(RevisionRow.number).desc()))
        return [
            RevisionSummary(number, at, json.loads(spec)["spec"]["kubernetes"], json.loads(pins))
            for number, at, spec, pins in rows
        ]

    def remove_revisions(self, name: str, numbers: Collection[int]) -> None:
        """Delete earlier revisions, and the files that no other revision has."""
        for number in numbers:
            self._session.exec(delete(RevisionRow).filter_by(cluster=name, number=number))
        if numbers:
            self._files.remove_unused_parts(name)

    def list_unconverted_revisions(self) -> Sequence[tuple[str, int]]:
        """Return the cluster and number of each revision that has its own copy of all files, as up to 0.3.0."""
        has_own_files = col(RevisionRow.sealed_files).is_not(None) | (col(RevisionRow.files_json) != "{}")
        return self._session.exec(select(RevisionRow.cluster, RevisionRow.number).where(has_own_files)).all()

    def convert_revision(self, name: str, number: int) -> None:
        """Store a revision's files as shared parts, if the revision still exists."""
        if row := self._session.get(RevisionRow, (name, number)):
            self._files.write(row, self._files.read(row))

    def set_phase(self, name: str, phase: ClusterPhase, destroy_data: bool) -> None:
        """Set the cluster's phase and whether its deletion destroys data. Raises `Missing` for an unknown cluster."""
        row = self._require_row(name)
        row.phase = phase
        row.destroy_data = destroy_data
        self._put_row(row)

    def list_creation_times(self) -> dict[str, float]:
        """Return the Unix time at which each cluster was created, by name."""
        return {row.name: row.first_accepted_at for row in self._read_rows(ClusterRow, ("name",))}

    def set_creation_time(self, name: str, at: float) -> None:
        """Set the Unix time at which the cluster was created. Raises `Missing` for an unknown cluster."""
        row = self._require_row(name)
        row.first_accepted_at = at
        self._put_row(row)

    def set_operations(self, cluster: Cluster) -> None:
        """Store the cluster's operations and its pause. Raises `Missing` for an unknown cluster."""
        row = self._require_row(cluster.name)
        row.paused = cluster.paused
        row.phased_json = _PHASED.dump_json(cluster.phased).decode()
        row.rolling_json = _ROLLING.dump_json(cluster.rolling).decode()
        self._put_row(row)

    def _read_revision(self, row: ClusterRow, number: int) -> RevisionRow | None:
        """Return a revision of the cluster, or its current revision if `number` is 0."""
        return self._read_row(RevisionRow, cluster=row.name, number=number or row.revision)

    def _require_row(self, name: str) -> ClusterRow:
        """Return the cluster's row. Raises `Missing` for an unknown cluster."""
        row = self._session.get(ClusterRow, name)
        if row is None:
            raise Missing(f"Cluster {name!r} not found.", "Run `fairlead cluster ls` to list clusters.")
        return row

    def remove(self, name: str) -> None:
        """Delete a cluster with all its revisions. Raises `Refused` while it has nodes."""
        if self._session.exec(select(ClaimRow).where(ClaimRow.cluster == name)).first() is not None:
            raise Refused(
                f"Cluster {name!r} still has nodes.", f"Run `fairlead cluster delete {name}` and wait for it to finish."
            )
        self._session.exec(delete(VolumeOperationRow).where(col(VolumeOperationRow.cluster) == name))
        self._session.exec(delete(RevisionRow).where(col(RevisionRow.cluster) == name))
        self._files.remove_unused_parts(name)
        SqlTenantUsage(self._session).mark_others_deleted(name, ())
        self._session.exec(delete(ClusterRow).where(col(ClusterRow.name) == name))

    def _rows_to_cluster(self, row: ClusterRow, revision_row: RevisionRow) -> Cluster:
        spec = ClusterSpec.model_validate_json(revision_row.spec_json)
        phase = ClusterPhase(row.phase)
        files = self._files.read(revision_row)
        edition = Edition(revision_row.edition)
        return Cluster(
            row.name,
            revision_row.number,
            spec,
            files,
            phase,
            row.destroy_data,
            edition,
            row.paused,
            row.born_with_addons,
            json.loads(revision_row.image_pins_json),
            _PHASED.validate_json(row.phased_json),
            _ROLLING.validate_json(row.rolling_json),
            row.born_secure,
            volume_nodes=SqlVolumeOperations(self._session).list_changing_nodes(row.name),
        )
