"""Each listener serves exactly the callers in the access matrix: a real controller, registry program and seed."""

from __future__ import annotations

import asyncio
import http.client
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import grpc
import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from fairlead.agent.v1 import enrollment_pb2, enrollment_pb2_grpc, session_pb2, session_pb2_grpc, volumes_pb2_grpc
from fairlead.api.v1 import images_pb2, images_pb2_grpc, web_pb2, web_pb2_grpc
from fairlead.client.clients import AsyncClient
from fairlead_agent.components.probes import HostProber
from fairlead_agent.identity.store import IdentityStore
from fairlead_agent.images.seed import SeedReconciler
from fairlead_agent.images.seed_files import SeedFiles
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_controller.images.manifests import OCI_MANIFEST_TYPE
from fairlead_controller.pki.fleet_ca import issue_user_certificate
from fairlead_controller.pki.fleet_trust import read_trust
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.plan.catalog import REGISTRY_IMAGE
from fairlead_controller.store import opening
from fairlead_testing import listeners
from fairlead_testing.agent.connected_agent import ConnectedAgent
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.certificates import FleetCa
from fairlead_testing.controller.process import ControllerProcess, list_child_pids
from fairlead_testing.controller.restartable_controller import wait_until
from fairlead_testing.images.fleet_images import SmallImage, build_small_image
from fairlead_testing.images.registry_binary import extract_registry_binary, open_tls_context, send_https_request
from fairlead_testing.images.seed_process import SeedProcessEngine
from fairlead_testing.ports import reserve_port
from fairlead_wire.images.registry_config import NODES_FILE_ENV, NODES_SOCKET_ENV
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.identity import (
    TENANT_ROLES,
    Principal,
    Role,
    build_csr,
    encode_key_pem,
    generate_key,
    load_key,
)

pytestmark = pytest.mark.engine  # the registry program comes from its image

SEED_HOST = "127.0.0.2"
IMAGE = build_small_image(b"private")
REPOSITORY = REGISTRY_IMAGE.rpartition(":")[0]
LAYER_PATH = f"/v2/{REPOSITORY}/blobs/{list(IMAGE.blobs)[-1]}"
IMAGE_PATHS = ("/v2/_catalog", f"/v2/{REPOSITORY}/manifests/{IMAGE.digest}", LAYER_PATH)
# Members then need no cluster, and the seed gets a free port.
PRELUDE = """
from fairlead_controller.fleet_state import tenant_members
tenant_members.has_tenant = lambda repositories, scope: True
from fairlead_controller.dispatch import seeds
seeds.SEED_PORT = {seed_port}
"""


class Fleet:
    """A controller with all of its listeners, and a zone whose first node runs the seed."""

    def __init__(self, directory: Path, program: Path, stack: AsyncExitStack) -> None:
        self.directory = directory
        self.web_port = reserve_port()
        self.health_port = reserve_port()
        seed_port = reserve_port()
        self.seed_address = f"{SEED_HOST}:{seed_port}"
        options = ("--registry", str(program), f"--web-port={self.web_port}", f"--health-port={self.health_port}")
        self.controller = ControllerProcess(directory, options, prelude=PRELUDE.format(seed_port=seed_port))
        self.seed = SeedProcessEngine(program, directory / "seed-container")
        self.agents: dict[str, ConnectedAgent] = {}
        self._stack = stack
        stack.callback(self.controller.close)
        stack.callback(self.seed.close)

    async def start_controller(self) -> None:
        self.controller.start()
        await asyncio.to_thread(self.controller.wait_for_log, "registry is ready")

    def connect(self) -> AsyncClient:
        return AsyncClient(self.directory / "admin.json")

    async def push(self, reference: str, image: SmallImage) -> None:
        async with self.controller.channel() as channel:
            stub: Any = images_pb2_grpc.ImageServiceStub(channel)
            for digest, content in image.blobs.items():
                head = images_pb2.UploadBlobRequest(head=images_pb2.BlobHead(digest=digest, size_bytes=len(content)))
                await stub.UploadBlob(iter([head, images_pb2.UploadBlobRequest(data=content)]), timeout=60)
            request = images_pb2.PutFleetImageRequest(reference=reference, manifest=image.manifest)
            await stub.PutFleetImage(request, timeout=60)

    async def add_node(self, name: str) -> Credentials:
        """Enroll a node and return its credentials."""
        agent = ConnectedAgent(f"127.0.0.1:{self.controller.enroll_port}", self.directory / name, FakeRuntime(()))
        address = f"127.0.0.{len(self.agents) + 2}"
        agent.host.host_facts = replace(agent.host.host_facts, hostname=name, machine_id=name, address=address)
        store = IdentityStore(agent.state)
        if address == SEED_HOST:
            files = SeedFiles(
                agent.state / "cache", store.load, lambda csr: agent.connection.issue_seed_certificate(csr), time.time
            )
            agent.seed = SeedReconciler(
                engine=self.seed,
                files=files,
                fetch=AsyncMock(),
                prober=self._stack.enter_context(closing(HostProber())),
                has_unknown_copies=AsyncMock(return_value=False),
                start_seconds=0.0,
            )
        async with self.connect() as client:
            agent.write_token((await client.tokens.create_token()).secret)
        self.agents[name] = agent
        agent.start()
        self._stack.push_async_callback(agent.stop)
        await wait_until(store.load)
        identity = store.load()
        assert identity is not None
        return identity.credentials

    async def remove_node(self, name: str) -> None:
        async with self.connect() as client:
            await client.nodes.remove_node(name=f"nodes/{name}")

    async def issue_user(self, name: str, role: Role) -> Credentials:
        store = opening.open_shared(opening.DatabaseLocation(self.controller.data, None), None)
        try:
            ca = (await store.read(read_trust)).serving
        finally:
            await store.close()
        key = generate_key()
        principal = Principal(name, role, ("lab/blog",) if role in TENANT_ROLES else ())
        chain = issue_user_certificate(
            ca, principal, key.public_key(), 1, IssueStamp.generate(FleetCa(time.time()).clock)
        )
        return replace(self.controller.credentials(), chain=chain, key=encode_key_pem(key))

    def open_tls(self, caller: Credentials) -> ssl.SSLContext:
        with open_tls_context(self.directory / "tls", caller) as context:
            return context

    async def can_pull(self, address: str, caller: Credentials) -> bool:
        """Return whether a registry serves the caller. It must serve or refuse all paths alike."""
        request = partial(send_https_request, address, self.open_tls(caller), "GET", accept=OCI_MANIFEST_TYPE)
        statuses = {(await asyncio.to_thread(request, path))[0] for path in IMAGE_PATHS}
        assert statuses in ({200}, {401})
        return statuses == {200}

    async def wait_for_seed(self, caller: Credentials, status: int) -> None:
        """Wait until the seed responds to the caller with a status."""

        async def has_status() -> bool:
            with suppress(OSError):
                response = await asyncio.to_thread(
                    send_https_request, self.seed_address, self.open_tls(caller), "GET", "/v2/"
                )
                return response[0] == status
            return False

        await wait_until(has_status)

    async def can_call(self, caller: Credentials, call: Callable[[Any], Awaitable[Any]], port: int = 0) -> bool:
        async with open_channel(f"127.0.0.1:{port or self.controller.fleet_port}", caller) as channel:
            try:
                await asyncio.wait_for(call(channel), 60)
            except grpc.aio.AioRpcError as error:
                if error.code() is not grpc.StatusCode.PERMISSION_DENIED:
                    raise
                return False
        return True

    async def list_warnings(self) -> set[str]:
        async with self.connect() as client:
            codes = {concern.code for concern in (await client.fleet.list_concerns()).concerns}
        return {code for code in codes if code.endswith("-unrestricted")}

    async def is_served(self, listener: listeners.Listener, caller: Credentials) -> bool:
        """Return whether a certificate gives the caller access to a listener."""
        checks: dict[listeners.Listener, Callable[[], Awaitable[bool]]] = {
            listeners.ENROLLMENT: partial(self.can_call, caller, partial(_renew, caller), self.controller.enroll_port),
            listeners.USER_API: partial(self.can_call, caller, _get_web),
            listeners.AGENT_API: partial(self.can_call, caller, _issue_certificates),
            listeners.VOLUME_REPOSITORIES: partial(self.can_call, caller, _open_repository),
            listeners.REGISTRY: partial(self.can_pull, self.controller.registry, caller),
            listeners.SEED: partial(self.can_pull, self.seed_address, caller),
            listeners.DASHBOARD: partial(asyncio.to_thread, self._can_read_metrics, caller),
            listeners.HEALTH: partial(asyncio.to_thread, self._may_health_port_use_certificates),
        }
        return await checks[listener]()

    def _can_read_metrics(self, caller: Credentials) -> bool:
        context = self.open_tls(caller)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE  # the dashboard has its own CA
        return send_https_request(f"127.0.0.1:{self.web_port}", context, "GET", "/metrics")[0] == 200

    def _may_health_port_use_certificates(self) -> bool:
        with closing(http.client.HTTPConnection("127.0.0.1", self.health_port, timeout=60)) as connection:
            connection.request("GET", "/livez")
            return connection.getresponse().status != 200  # a response to plain HTTP shows that the port has no TLS


def _renew(caller: Credentials, channel: Any) -> Any:
    key = load_key(caller.key)
    csr = build_csr(key)
    proof = key.sign(csr, ec.ECDSA(hashes.SHA256()))
    request = enrollment_pb2.RenewExpiredRequest(certificate=caller.chain.decode(), csr=csr, proof=proof)
    return enrollment_pb2_grpc.EnrollmentServiceStub(channel).RenewExpired(request)


def _get_web(channel: Any) -> Any:
    return web_pb2_grpc.WebServiceStub(channel).GetWeb(web_pb2.GetWebRequest())


def _issue_certificates(channel: Any) -> Any:
    return session_pb2_grpc.CertificateServiceStub(channel).IssueCertificates(session_pb2.IssueCertificatesRequest())


def _open_repository(channel: Any) -> Any:
    return volumes_pb2_grpc.VolumeRepositoryServiceStub(channel).TunnelRepository(iter(())).read()


def list_listening_ports(pid: int) -> set[int]:
    """Return the TCP ports on which a process and its children listen."""
    files = set()
    for path in (path for process in (pid, *list_child_pids(pid)) for path in Path(f"/proc/{process}/fd").iterdir()):
        with suppress(OSError):
            files.add(str(path.readlink()))
    rows = (line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines())
    return {int(row[1].rpartition(":")[2], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in files}


@asynccontextmanager
async def run_fleet(directory: Path, program: Path | None = None) -> AsyncIterator[tuple[Fleet, Credentials]]:
    """Yield a fleet with a serving seed, and the credentials of one of its other nodes."""
    program = program or await asyncio.to_thread(extract_registry_binary)
    async with AsyncExitStack() as stack:
        fleet = await asyncio.to_thread(Fleet, directory, program, stack)
        await fleet.start_controller()
        await fleet.push(REGISTRY_IMAGE, IMAGE)
        nodes = [await fleet.add_node(name) for name in ("n1", "n2", "n3")]
        await fleet.wait_for_seed(nodes[-1], 200)
        yield fleet, nodes[-1]


async def test_each_listener_serves_exactly_the_callers_in_the_matrix(tmp_path: Path) -> None:
    async with run_fleet(tmp_path) as (fleet, node):
        controller = fleet.controller
        ports = {controller.enroll_port, controller.fleet_port, controller.registry_port}
        assert list_listening_ports(controller.pid) == {*ports, fleet.web_port, fleet.health_port}
        callers = {role: await fleet.issue_user(role, Role(role)) for role in listeners.USERS}
        callers["agent"] = node
        callers["revoked user"] = await fleet.issue_user("former", Role.ADMIN)
        callers["removed node"] = await fleet.add_node("n4")
        assert await fleet.is_served(listeners.USER_API, callers["revoked user"])
        async with fleet.connect() as client:
            await client.people.revoke_person(name="people/former")
        await fleet.remove_node("n4")
        await fleet.wait_for_seed(await fleet.add_node("n5"), 200)  # a list with n5 is newer than the removal

        served = {
            listener.name: [name for name in listeners.CALLERS if await fleet.is_served(listener, callers[name])]
            for listener in listeners.LISTENERS
        }
        assert served == {listener.name: list(listener.callers) for listener in listeners.LISTENERS}
        assert not await fleet.list_warnings()

        await fleet.remove_node("n1")
        await wait_until(lambda: fleet.seed.process is None)  # the seed would get no more lists


async def test_removal_applies_to_open_connections_and_survives_outages(tmp_path: Path) -> None:
    async with run_fleet(tmp_path) as (fleet, node):
        removed = await fleet.add_node("n4")
        assert await fleet.can_pull(fleet.controller.registry, removed), "an enrollment applies immediately"
        await fleet.wait_for_seed(removed, 200)
        seed_process = fleet.seed.process
        registry, seed = (
            http.client.HTTPSConnection(address, context=fleet.open_tls(removed), timeout=60)
            for address in (fleet.controller.registry, fleet.seed_address)
        )

        def download(connection: http.client.HTTPSConnection) -> tuple[int, object]:
            connection.request("GET", LAYER_PATH)
            with connection.getresponse() as response:
                response.read()
                return response.status, connection.sock

        with closing(registry), closing(seed):
            assert [(await asyncio.to_thread(download, item))[0] for item in (registry, seed)] == [200, 200]
            registry_socket, seed_socket = registry.sock, seed.sock
            await fleet.remove_node("n4")
            assert await asyncio.to_thread(download, registry) == (401, registry_socket)
            await fleet.wait_for_seed(removed, 401)
            assert await asyncio.to_thread(download, seed) == (401, seed_socket)
        assert fleet.seed.process is seed_process, "a new list needs no restart"
        assert await fleet.can_pull(fleet.seed_address, node)

        # The seed's node reboots while the controller is down, and its agent does not start.
        await asyncio.to_thread(fleet.controller.kill)
        await fleet.agents["n1"].stop()
        fleet.seed.close()
        fleet.seed.start()
        await fleet.wait_for_seed(node, 200)
        assert [await fleet.can_pull(fleet.seed_address, caller) for caller in (node, removed)] == [True, False]

        await fleet.start_controller()
        assert [await fleet.can_pull(fleet.controller.registry, caller) for caller in (node, removed)] == [True, False]
        agent_image = build_small_image(b"agent")
        await fleet.push(get_agent_image(), agent_image)
        path = f"/v2/docker.io/fairlead/agent/blobs/{list(agent_image.blobs)[-1]}"
        status, _ = await asyncio.to_thread(
            send_https_request, fleet.controller.registry, fleet.open_tls(removed), "GET", path
        )
        assert status == 200, "the server can join again while Docker has its old certificate"


async def test_programs_that_ignore_the_nodes_are_reported(tmp_path: Path) -> None:
    """Without its variables, the program behaves like that of 0.5.0. A seed is then started as by an agent of 0.5.0."""
    program = tmp_path / "old-registry"
    real_program = await asyncio.to_thread(extract_registry_binary)
    program.write_text(f'#!/bin/sh\nunset {NODES_FILE_ENV} {NODES_SOCKET_ENV}\nexec {real_program} "$@"\n')
    program.chmod(0o755)
    async with run_fleet(tmp_path, program) as (fleet, node):

        async def has_both_warnings() -> bool:
            return await fleet.list_warnings() == {"registry-unrestricted", "seed-unrestricted"}

        await wait_until(has_both_warnings)
        member = await fleet.issue_user("reader", Role.TENANT_READ_ONLY)
        assert [await fleet.can_pull(fleet.seed_address, caller) for caller in (node, member)] == [True, False]
