"""Keeps every key that has encrypted a cluster's Secrets, so that its snapshots stay readable.

A key is never deleted, because the controller cannot know which exported snapshots still exist. The keys belong to the
cluster's name, as its snapshots do, and outlast the cluster's deletion.
"""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_controller.model.fleet import CaRecord
from fairlead_controller.model.security.keys import IDENTITY, KeyVersion
from fairlead_controller.store.port import Repositories

_SCOPE_PREFIX = "encryption-keys/"
"""A cluster name cannot contain a slash."""


def archive_keys(repositories: Repositories, cluster: str, versions: Iterable[KeyVersion]) -> None:
    """Store encryption keys permanently. The store encrypts them."""
    for version in versions:
        if version != IDENTITY:
            repositories.cas.put(CaRecord(_SCOPE_PREFIX + cluster, version.id, version.public, version.secret))


def read_archived_keys(repositories: Repositories, cluster: str) -> dict[str, KeyVersion]:
    """Return all encryption keys of the clusters with this name by ID, including `IDENTITY`."""
    records = repositories.cas.list_scope(_SCOPE_PREFIX + cluster)
    keys = {record.name: KeyVersion(record.name, record.certificate, record.key) for record in records}
    return keys | {IDENTITY.id: IDENTITY}
