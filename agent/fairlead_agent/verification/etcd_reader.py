"""Reads keys and revisions, but no values, through the JSON API of an etcd member."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.config import ETCD_CA, ETCD_CERTIFICATE
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.http_client import JSON_TYPE, HttpClient

PAGE_SIZE = 2000

KeyRevision = tuple[bytes, int]
"""A key, and the revision of its last modification."""


def connect_to_live_member(paths: HostPaths) -> HttpCalls:
    """Return a client for this node's etcd member."""
    return HttpCalls(Endpoint("127.0.0.1", 2379, ca=ETCD_CA, certificate=ETCD_CERTIFICATE), paths, "etcd-keys", 1)


class EtcdReader:
    """Reads one member's data with serializable requests, which work without quorum.

    `explain` returns the exception for a failed request, from the action, the HTTP status and the body.
    """

    def __init__(self, client: HttpClient, explain: Callable[[str, int, str], Exception]) -> None:
        self._client = client
        self._explain = explain

    async def read_revision(self) -> int:
        """Return the member's current revision."""
        response = await self._read_range({"key": _encode(b"/")})
        return int(response["header"]["revision"])

    async def list_keys(self, prefix: str, skipped: Sequence[str] = ()) -> AsyncIterator[KeyRevision]:
        """Yield the keys below a prefix in ascending order, all at one revision, and without the prefix.

        `skipped` lists the directories below the prefix that are not read, each with a trailing slash.
        """
        revision = await self.read_revision()
        root = prefix.encode()
        for start, end in _split_range(root, [root + directory.encode() for directory in skipped]):
            request = {"key": _encode(start), "range_end": _encode(end), "revision": revision, "limit": PAGE_SIZE}
            while True:
                page = await self._read_range(request)
                keys = [(b64decode(entry["key"]), int(entry["mod_revision"])) for entry in page.get("kvs", ())]
                for key, mod_revision in keys:
                    yield key.removeprefix(root), mod_revision
                if not page.get("more"):
                    break
                request["key"] = _encode(keys[-1][0] + b"\0")

    async def disarm_space_alarms(self) -> None:
        """Disarm the NOSPACE alarms, which are part of a snapshot and block all writes. Only for a sandbox."""
        response = await self._call("maintenance/alarm", {"action": "GET"}, "list the etcd alarms")
        for alarm in response.get("alarms", ()):
            if alarm.get("alarm") == "NOSPACE":
                await self._call("maintenance/alarm", {**alarm, "action": "DEACTIVATE"}, "disarm an etcd alarm")

    async def _read_range(self, request: dict[str, Any]) -> dict[str, Any]:
        return await self._call("kv/range", {**request, "keys_only": True, "serializable": True}, "list the etcd keys")

    async def _call(self, method: str, request: dict[str, Any], action: str) -> dict[str, Any]:
        status, body = await self._client.request("POST", f"/v3/{method}", json.dumps(request).encode(), JSON_TYPE)
        if status != 200:
            raise self._explain(action, status, body)
        response: dict[str, Any] = json.loads(body)
        return response


def _split_range(prefix: bytes, skipped: Sequence[bytes]) -> list[tuple[bytes, bytes]]:
    """Return the key ranges, as start and exclusive end, that cover a prefix except for the skipped prefixes."""
    gaps = sorted(skipped)
    return list(zip([prefix, *map(_get_prefix_end, gaps)], [*gaps, _get_prefix_end(prefix)], strict=True))


def _get_prefix_end(prefix: bytes) -> bytes:
    return prefix[:-1] + bytes([prefix[-1] + 1])


def _encode(key: bytes) -> str:
    return b64encode(key).decode()
