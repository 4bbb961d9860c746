"""Writes the registry credentials that are enabled for pods to the kubelet's config.json.

The kubelet checks that file on each pull and caches it for five minutes (pkg/credentialprovider/config.go, v1.37.2).
"""

from __future__ import annotations

import asyncio
import json
import logging
from base64 import b64encode
from collections.abc import Callable, Mapping

from fairlead_agent.effects import Host, HostFailure
from fairlead_agent.runtime.port import Login
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.inspection import KUBELET_DIRECTORY

KUBELET_CONFIG_FILE = f"{KUBELET_DIRECTORY}/config.json"
ROOT_CONFIG_FILE = "/root/.docker/config.json"
"""The file that `docker login` writes on the host.

The kubelet reads it only if `KUBELET_CONFIG_FILE` does not exist.
"""
# Cluster names have no dots, so this cannot collide with a cluster's ledger.
LEDGER = "logins.pods"
RECONCILE_INTERVAL_SECONDS = 15.0
DOCKER_HUB = "docker.io"
DOCKER_HUB_AUTH_KEY = "https://index.docker.io/v1/"
_log = logging.getLogger(__name__)


class PodLoginReconciler:
    """Keeps the kubelet's registry credentials in sync with the fleet's logins for pods.

    `desired` returns the logins by registry host, or None until the controller has sent them. `has_kubelet` returns
    whether this node runs pods.
    """

    def __init__(
        self, host: Host, desired: Callable[[], Mapping[str, Login] | None], has_kubelet: Callable[[], bool]
    ) -> None:
        self._host = host
        self._desired = desired
        self._has_kubelet = has_kubelet
        self._applied: Mapping[str, Login] | None = None
        self._original_content = b""

    async def run(self) -> None:
        """Reconcile the kubelet's credentials periodically, forever."""
        while True:
            await self.reconcile()
            await asyncio.sleep(RECONCILE_INTERVAL_SECONDS)

    async def reconcile(self) -> None:
        """Merge the desired logins into the kubelet's file, or restore the original file if there are none.

        Raises HostFailure.
        """
        desired = self._desired() if self._has_kubelet() else {}
        if desired is None:
            return
        if desired != self._applied:
            await self._host.undo_ledger(LEDGER)
            self._original_content = await self._read_or_empty(KUBELET_CONFIG_FILE)
            self._applied = desired
        if desired:
            content = merge_logins(self._original_content or await self._read_or_empty(ROOT_CONFIG_FILE), desired)
            if await self._read_or_empty(KUBELET_CONFIG_FILE) != content:
                await self._host.write_file(FileSpec.from_content(KUBELET_CONFIG_FILE, content, secret=True), LEDGER)
                _log.info("updated the registry credentials for pods: %s", ", ".join(sorted(desired)))

    async def _read_or_empty(self, path: str) -> bytes:
        """Return the content of a host file, or b"" if it cannot be read."""
        try:
            return await self._host.read_file(path)
        except HostFailure:
            return b""


def merge_logins(original: bytes, logins: Mapping[str, Login]) -> bytes:
    """Return a Docker config.json with `logins`, plus the entries in `original` for other registries."""
    try:
        config = json.loads(original or b"{}")
        auths = dict(config.get("auths") or {})
    except (ValueError, AttributeError, TypeError):
        auths = {}  # The kubelet could not parse it either.
    for host, login in logins.items():
        credentials = f"{login.username}:{login.password}".encode()
        auths[DOCKER_HUB_AUTH_KEY if host == DOCKER_HUB else host] = {"auth": b64encode(credentials).decode()}
    return json.dumps({"auths": auths}, sort_keys=True).encode()
