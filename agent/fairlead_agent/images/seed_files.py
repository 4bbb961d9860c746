"""Manages the seed's certificates, keys and configuration in the agent's state directory."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from fairlead.agent.v1 import images_pb2
from fairlead_agent.components.certificates import check_certificate
from fairlead_agent.effects import HostFailure
from fairlead_agent.identity.renewal_limit import DISRUPTIVE_RETRY_SECONDS, RenewalLimit
from fairlead_agent.images.seed_container import (
    CA_FILE,
    CLIENT_CERTIFICATE_FILE,
    CLIENT_KEY_FILE,
    CONFIG_FILE,
    FILES,
    NODES_FILE,
    SERVER_CERTIFICATE_FILE,
    SERVER_KEY_FILE,
)
from fairlead_agent.machine import renewal
from fairlead_wire.images.registry_config import build_pull_through_config
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.protocol.assignment import CertificateSpec
from fairlead_wire.protocol.task import compute_digest
from fairlead_wire.security.identity import build_csr, build_seed_name, encode_key_pem, generate_key
from fairlead_wire.util.atomic_files import read_or_empty, write_private
from fairlead_wire.util.cancellation import run_shielded

Sign = Callable[[bytes], Awaitable[str]]
"""Sends a DER certificate request to the controller and returns the signed PEM chain. Raises FairleadError."""


@dataclass(frozen=True)
class SeedFiles:
    """Writes the certificate, key and configuration files that the seed container mounts.

    `directory` must have the same path on the host. `identity` returns the node's current identity, and `clock` returns
    the Unix time.
    """

    directory: Path
    identity: Callable[[], Identity | None]
    sign: Sign
    clock: Callable[[], float]
    limit: RenewalLimit = field(default_factory=RenewalLimit)

    async def sync(self, request: images_pb2.Seeding) -> str:
        """Update the seed registry's certificates and configuration, and return the digest of its startup files.

        Startup files are those that the registry reads only when it starts.

        Raises HostFailure, OSError or FairleadError.
        """
        identity = await asyncio.to_thread(self.identity)
        if identity is None:
            raise HostFailure("the agent is not enrolled yet, so it has no client certificate for the fleet registry")
        chain, key = await self._ensure_certificate(request, identity)
        server_files = {SERVER_CERTIFICATE_FILE: chain, SERVER_KEY_FILE: key, CA_FILE: identity.authority.encode()}
        server_files[CONFIG_FILE] = build_pull_through_config(
            FILES, format_seed_address(request), request.source, request.keeps_images
        )
        client_files = {CLIENT_KEY_FILE: identity.key.encode(), CLIENT_CERTIFICATE_FILE: identity.chain.encode()}
        await asyncio.to_thread(self._write_changed_files, server_files | client_files)
        return compute_digest(b"\0".join(content for _, content in sorted(server_files.items())))

    async def write_allowed_nodes(self, node_ids: Sequence[str]) -> None:
        """Update the list of the nodes that the seed serves. Raises OSError.

        If the list cannot be written, as on a full disk, an outdated list that has a removed node is deleted. The seed
        then serves no client.
        """
        content = "".join(f"{node_id}\n" for node_id in node_ids).encode()
        path = self.directory / NODES_FILE

        def write() -> None:
            try:
                self._write_changed_files({NODES_FILE: content})
            except OSError:
                if not set(read_or_empty(path).split()) <= set(content.split()):
                    path.unlink()
                raise

        await run_shielded(asyncio.to_thread(write))  # an abandoned write could overwrite a newer list

    async def remove(self) -> None:
        """Delete the directory with all seed files."""
        await asyncio.to_thread(shutil.rmtree, self.directory, True)

    def get_path(self, name: str) -> str:
        """Return the absolute path of a seed file."""
        return str(self.directory / name)

    async def _ensure_certificate(self, request: images_pb2.Seeding, identity: Identity) -> tuple[bytes, bytes]:
        """Return the seed's serving certificate and key.

        Both are replaced if the certificate is invalid or due for renewal.
        """
        chain = await asyncio.to_thread(read_or_empty, self.directory / SERVER_CERTIFICATE_FILE)
        key = await asyncio.to_thread(read_or_empty, self.directory / SERVER_KEY_FILE)
        name = build_seed_name(identity.node_id)
        spec = CertificateSpec(
            self.get_path(SERVER_CERTIFICATE_FILE), "fleet", name, ip_addresses=(request.address,), server=True
        )
        state = check_certificate(spec, chain, key, self.clock(), 0.0)
        # The chain ends with its CA. During a fleet CA rotation, the identity trusts two CAs.
        is_from_fleet_ca = chain[max(0, chain.rfind(b"-----BEGIN")) :] in identity.authority.encode()
        is_due = renewal.is_renewal_due(state.not_before, state.not_after, self.clock())
        needs_renewal = is_due and self.limit.has_waited(DISRUPTIVE_RETRY_SECONDS)
        if state.valid and is_from_fleet_ca and not needs_renewal:
            return chain, key
        private_key = generate_key()
        chain = (await self.sign(build_csr(private_key))).encode()
        key = encode_key_pem(private_key)
        issued = check_certificate(spec, chain, key, self.clock(), 0.0)
        self.limit.record_renewal(issued.not_before, issued.not_after, self.clock())
        return chain, key

    def _write_changed_files(self, files: Mapping[str, bytes]) -> None:
        """Write the seed registry's changed files, keys first, so that a certificate never exists without its key."""
        for name in sorted(files, key=lambda name: not name.endswith(".key")):
            if read_or_empty(self.directory / name) != files[name]:
                write_private(self.directory / name, files[name])


def format_seed_address(request: images_pb2.Seeding) -> str:
    """Return the seed's address as "HOST:PORT"."""
    host = f"[{request.address}]" if ":" in request.address else request.address
    return f"{host}:{request.port}"
