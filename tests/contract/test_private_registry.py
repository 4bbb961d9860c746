"""A real Docker Engine trusts a registry's private CA exactly while the agent has it installed."""

from __future__ import annotations

import asyncio
import ssl
import time
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.images.registry_trust import RegistryTrust
from fairlead_agent.images.sources import ExternalRegistry, ImageSources
from fairlead_agent.runtime.errors import UNTRUSTED_CA
from fairlead_controller.pki.fleet_ca import issue_registry_certificate
from fairlead_testing.certificates import FleetCa
from fairlead_wire.security.identity import encode_key_pem, generate_key

pytestmark = pytest.mark.engine


async def run_docker(*arguments: str) -> str:
    process = await asyncio.create_subprocess_exec(
        "docker", *arguments, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    return (await asyncio.wait_for(process.communicate(), 120))[0].decode().strip()


async def test_docker_trusts_the_private_ca_only_while_it_is_installed(tmp_path: Path) -> None:
    # Docker would accept any certificate at 127.0.0.1.
    subnet = await run_docker("network", "inspect", "--format", "{{(index .IPAM.Config 0).Subnet}}", "bridge")
    address, ca, key = str(next(IPv4Network(subnet).hosts())), FleetCa(time.time()), generate_key()
    chain = issue_registry_certificate(ca.record, ca.fleet_id, address, key.public_key(), ca.stamp())
    (tmp_path / "server.pem").write_bytes(chain + encode_key_pem(key))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    requests: list[bytes] = []

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        requests.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
        writer.close()

    trust = RegistryTrust(
        LinuxHost(facts=FactsReader(controller=address, agent_version=""), guard=lambda path: "", state=tmp_path),
        lambda: None,
    )
    async with await asyncio.start_server(respond, address, 0, ssl=context) as server:
        registry = f"{address}:{server.sockets[0].getsockname()[1]}"
        try:
            await trust.sync_external(
                ImageSources(accesses={registry: ExternalRegistry(ca_bundle=ca.record.certificate.decode())})
            )
            assert UNTRUSTED_CA not in await run_docker("pull", f"{registry}/shop:1")
            assert any(b"/v2/shop/manifests/1" in request for request in requests)
        finally:
            await trust.sync_external(ImageSources())
            await trust.remove_others(())
        assert UNTRUSTED_CA in await run_docker("pull", f"{registry}/shop:1")
