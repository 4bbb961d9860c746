"""Reads and writes the Secrets that `records` describes.

Helm has no commands to mark an interrupted revision as failed, or to exempt an object from a rollback or an
uninstallation. Its records are therefore edited directly, as Flux and k3s do for interrupted revisions. A post-renderer
could not protect objects, because it does not run for a rollback or an uninstallation.
"""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from fairlead_agent.components.field_ownership import MANAGER
from fairlead_agent.helm_releases.records import (
    FAILED,
    HelmRecord,
    HelmReleaseState,
    HelmRevision,
    Run,
    decode_record,
    encode_record,
)
from fairlead_agent.kubernetes.client import METADATA_ONLY, KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.helm_releases import (
    RESTORED_KEY,
    RUN_KEY,
    RUN_SECRETS_PATH,
    HelmRelease,
    build_restore_mark,
    decode_fields,
    encode_fields,
)
from fairlead_wire.kubernetes.object_fields import get_map


class HelmReleaseStore:
    """The records of one release. Every method can raise `ApiFailure`."""

    def __init__(self, api: KubernetesApi, release: HelmRelease) -> None:
        self._api, self._release = api, release
        self._run_path = f"{RUN_SECRETS_PATH}/{release.run_secret_name}"

    async def read_state(self) -> HelmReleaseState:
        """Return the current state. The run is read first, so that the history is at least as recent."""
        data = get_map(await self._api.get(self._run_path), "data")
        texts = {key: base64.b64decode(value).decode() for key, value in data.items()}
        run = decode_fields(Run, json.loads(texts[RUN_KEY])) if RUN_KEY in texts else None
        return HelmReleaseState(await self.read_history(), run, texts.get(RESTORED_KEY, ""))

    async def read_history(self) -> tuple[HelmRevision, ...]:
        """Return Helm's revisions, oldest first."""
        collection = f"/api/v1/namespaces/{self._release.namespace}/secrets"
        secrets = self._api.list_items(collection, METADATA_ONLY, labelSelector=f"owner=helm,name={self._release.name}")
        metadata = [secret["metadata"] async for secret in secrets]
        revisions = (_parse_revision(collection, item) for item in metadata if _has_revision_number(item))
        return tuple(sorted(revisions, key=lambda revision: revision.number))

    async def read_record(self, revision: HelmRevision) -> HelmRecord:
        secret = await self._api.get(revision.path)
        if secret is None:
            raise ApiFailure(409, f"revision {revision.number} of the release was just deleted")
        return await asyncio.to_thread(decode_record, get_map(secret, "data").get("release", ""))

    async def save_run(self, run: Run) -> None:
        data = {RUN_KEY: base64.b64encode(encode_fields(run).encode()).decode()}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": self._release.run_secret_name}}
        # The manager differs from that of a restore, so that neither removes the other's key.
        await self._api.apply(self._run_path, json.dumps({**secret, "data": data}), f"{MANAGER}-helm")

    async def set_restore_mark(self) -> None:
        await self._api.apply(self._run_path, json.dumps(build_restore_mark(self._release)), MANAGER)

    async def clear_restore_mark(self) -> None:
        await self._api.patch(self._run_path, {"data": {RESTORED_KEY: None}})

    async def mark_failed(self, revision: HelmRevision, description: str) -> None:
        """Give a revision the status `failed`, from which Helm can upgrade, roll back and uninstall."""
        await self.set_status(revision, FAILED, description)

    async def set_status(self, revision: HelmRevision, status: str, description: str) -> None:
        content = (await self.read_record(revision)).content
        info = {**get_map(content, "info"), "status": status, "description": description}
        await self._write_record(revision, HelmRecord({**content, "info": info}), {"status": status})

    async def replace_manifest(self, revision: HelmRevision, manifest: str) -> None:
        content = (await self.read_record(revision)).content
        await self._write_record(revision, HelmRecord({**content, "manifest": manifest}), {})

    async def _write_record(self, revision: HelmRevision, record: HelmRecord, labels: Mapping[str, str]) -> None:
        metadata = {"resourceVersion": revision.resource_version, "labels": labels}
        data = {"release": await asyncio.to_thread(encode_record, record)}
        await self._api.patch(revision.path, {"metadata": metadata, "data": data})


def _has_revision_number(metadata: Mapping[str, Any]) -> bool:
    return str(metadata["labels"].get("version")).isdecimal()


def _parse_revision(collection: str, metadata: Mapping[str, Any]) -> HelmRevision:
    labels, created_at = metadata["labels"], datetime.fromisoformat(metadata["creationTimestamp"]).timestamp()
    modified_at = float(labels["modifiedAt"]) if labels.get("modifiedAt", "").isdecimal() else created_at
    path = f"{collection}/{metadata['name']}"
    return HelmRevision(
        int(labels["version"]),
        labels.get("status", ""),
        metadata["uid"],
        path,
        metadata["resourceVersion"],
        modified_at,
    )
