"""Stores the records of issued static kubeconfigs."""

from __future__ import annotations

import json

from sqlmodel import col, delete, select

from fairlead_controller.model.security.issued_kubeconfig import MAX_RECORDS_PER_REQUESTER, IssuedKubeconfig
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import KubeconfigRow
from fairlead_wire.protocol.task import to_canonical_json


class SqlKubeconfigs(Repository):
    """Stores the records of issued static kubeconfigs."""

    def add(self, record: IssuedKubeconfig) -> None:
        """Store a record and delete expired ones. Above `MAX_RECORDS_PER_REQUESTER`, delete the first to expire."""
        columns = {name: value for name, value in vars(record).items() if name != "groups"}
        self._put_row(KubeconfigRow(**columns, groups_json=to_canonical_json(list(record.groups))))
        self._session.exec(delete(KubeconfigRow).where(col(KubeconfigRow.expires_at) <= record.issued_at))
        excess = (
            select(KubeconfigRow.serial)
            .filter_by(cluster=record.cluster, issuer=record.issuer, requester=record.requester)
            .order_by(col(KubeconfigRow.expires_at).desc(), col(KubeconfigRow.serial))
            .offset(MAX_RECORDS_PER_REQUESTER)
        )
        self._session.exec(delete(KubeconfigRow).where(col(KubeconfigRow.serial).in_(excess)))

    def list_unexpired(self, now: float, cluster: str = "") -> tuple[IssuedKubeconfig, ...]:
        """Return the records of one cluster, or of all clusters, newest first. Their CA may have been dropped."""
        query = (
            select(KubeconfigRow)
            .where(KubeconfigRow.expires_at > now)
            .order_by(col(KubeconfigRow.issued_at).desc(), col(KubeconfigRow.serial))
        )
        rows = self._session.exec(query.where(KubeconfigRow.cluster == cluster) if cluster else query)
        return tuple(
            IssuedKubeconfig(**row.model_dump(exclude={"groups_json"}), groups=tuple(json.loads(row.groups_json)))
            for row in rows
        )
