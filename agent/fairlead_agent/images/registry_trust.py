"""Installs the files that Docker needs to connect to registries.

- For each fleet registry: the fleet CA and the node's client certificate, in /etc/docker/certs.d/HOST:PORT.
- For each external registry with a private CA: that CA, in a file of its own next to any files of the user.
- For the fleet's HTTP proxy: a systemd drop-in for docker.service and its environment file.

Docker reads certificates on each pull (https://docs.docker.com/engine/security/certificates/). It reads the proxy only
at startup. The agent never restarts Docker, because that can stop every container.

Each registry has its own ledger, so its original files can be restored exactly when it is dropped, even after an agent
restart. The parent directory has a separate ledger, which is undone when no registry remains.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import Callable, Mapping, Sequence

from fairlead_agent.effects import Host, HostFailure
from fairlead_agent.images.sources import ImageSources
from fairlead_wire.images.proxy import DROP_IN, DROP_IN_FILE, ENVIRONMENT_FILE, ProxySettings, render_environment_file
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.protocol.assignment import FileSpec

CERTS_DIRECTORY = "/etc/docker/certs.d"
# Cluster names have no dots, so these cannot collide with a cluster's ledger.
LEDGER_PREFIX = "registries."
DIRECTORY_LEDGER = f"{LEDGER_PREFIX}folder"
CA_FILE = "ca.crt"
CERTIFICATE_FILE = "client.cert"
KEY_FILE = "client.key"
PRIVATE_CA_LEDGER_PREFIX = "registry-ca."
PRIVATE_CA_FILE = "fairlead-ca.crt"
PROXY_LEDGER = "docker.proxy"
_log = logging.getLogger(__name__)


class RegistryTrust:
    """Manages Docker's registry certificates and proxy settings on the host.

    `identity` reads the node's current identity from disk, and returns None if there is none.
    """

    def __init__(self, host: Host, identity: Callable[[], Identity | None]) -> None:
        self._host = host
        self._identity = identity
        self._lock = asyncio.Lock()

    async def install(self, registries: Sequence[str]) -> None:
        """Install the certificates for these registries, writing only the files that differ. Raises HostFailure."""
        if not registries:
            return
        async with self._lock:
            identity = await asyncio.to_thread(self._identity)
            if identity is None:
                raise HostFailure(
                    "the agent is not enrolled yet, so it has no client certificate for the fleet registry"
                )
            await self._host.make_directory(CERTS_DIRECTORY, DIRECTORY_LEDGER)
            for registry in registries:
                await self._install_certificates(registry, identity)

    async def remove_others(self, registries: Sequence[str]) -> None:
        """Undo the certificate files of all other fleet registries. Raises HostFailure."""
        async with self._lock:
            await self._undo_other_ledgers(LEDGER_PREFIX, {DIRECTORY_LEDGER, *map(get_ledger_name, registries)})
            # The parent directory goes last, because it must be empty.
            ledgers = set(await self._host.list_ledgers())
            in_use = any(
                name.startswith((LEDGER_PREFIX, PRIVATE_CA_LEDGER_PREFIX)) for name in ledgers - {DIRECTORY_LEDGER}
            )
            if DIRECTORY_LEDGER in ledgers and not in_use:
                await self._host.undo_ledger(DIRECTORY_LEDGER)

    async def sync_external(self, sources: ImageSources) -> None:
        """Install the private CAs and the proxy in `sources`, and remove all former ones.

        A failure in one part does not block the other. Raises HostFailure.
        """
        async with self._lock:
            try:
                await self._sync_private_cas(sources.ca_bundles)
            finally:
                await self._sync_proxy(sources.proxy)

    async def _sync_private_cas(self, bundles: Mapping[str, str]) -> None:
        ledgers = {registry: get_ledger_name(registry, PRIVATE_CA_LEDGER_PREFIX) for registry in bundles}
        await self._undo_other_ledgers(PRIVATE_CA_LEDGER_PREFIX, set(ledgers.values()))
        for registry, bundle in bundles.items():
            file = FileSpec.from_content(f"{CERTS_DIRECTORY}/{registry}/{PRIVATE_CA_FILE}", bundle)
            if not await self._is_up_to_date(file):
                await self._host.make_directory(CERTS_DIRECTORY, DIRECTORY_LEDGER)
                await self._host.write_file(file, ledgers[registry])
                _log.info("installed the CA certificates of registry %s", registry)

    async def _sync_proxy(self, proxy: ProxySettings | None) -> None:
        if proxy is None:
            await self._undo_other_ledgers(PROXY_LEDGER, set())
            return
        for file in (
            FileSpec.from_content(ENVIRONMENT_FILE, render_environment_file(proxy), secret=True),
            FileSpec.from_content(DROP_IN_FILE, DROP_IN),
        ):
            if not await self._is_up_to_date(file):
                await self._host.write_file(file, PROXY_LEDGER)
                _log.info("wrote %s. Docker uses the HTTP proxy %s after its next restart", file.path, proxy.url)

    async def _undo_other_ledgers(self, prefix: str, desired: set[str]) -> None:
        """Undo the changes in each ledger whose name starts with `prefix` and is not in `desired`."""
        for name in await self._host.list_ledgers():
            if name.startswith(prefix) and name not in desired:
                await self._host.undo_ledger(name)
                _log.info("removed registry settings that Docker no longer needs (%s)", name)

    async def _install_certificates(self, registry: str, identity: Identity) -> None:
        changed = [file for file in _build_certificate_files(registry, identity) if not await self._is_up_to_date(file)]
        # Write them in one batch, so that the key and the certificate change as close together as possible.
        await asyncio.gather(*(self._host.write_file(file, get_ledger_name(registry)) for file in changed))
        if changed:
            _log.info("installed the TLS certificates that Docker needs to pull from fleet registry %s", registry)

    async def _is_up_to_date(self, file: FileSpec) -> bool:
        """Return whether the file on the host has the desired content and mode."""
        try:
            content = await self._host.read_file(file.path)
        except HostFailure:
            return False
        return content == file.content and await self._host.read_file_mode(file.path) == file.mode


def get_ledger_name(registry: str, prefix: str = LEDGER_PREFIX) -> str:
    """Return the name of the ledger for a registry's certificate files."""
    return f"{prefix}{hashlib.sha256(registry.encode()).hexdigest()[:24]}"


def _build_certificate_files(registry: str, identity: Identity) -> tuple[FileSpec, ...]:
    """Return a registry's CA, key and certificate files in the order in which they must be written."""
    directory = f"{CERTS_DIRECTORY}/{registry}"
    return (
        FileSpec.from_content(f"{directory}/{CA_FILE}", identity.authority),
        FileSpec.from_content(f"{directory}/{KEY_FILE}", identity.key, secret=True),
        FileSpec.from_content(f"{directory}/{CERTIFICATE_FILE}", identity.chain),
    )
