"""A zone's seed node: its container, certificates, status reports and removal."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.agent.v1 import images_pb2
from fairlead_agent.effects import HostFailure, ProbeResult
from fairlead_agent.images.seed import SeedReconciler
from fairlead_agent.images.seed_container import CA_FILE, NODES_FILE
from fairlead_agent.images.seed_files import SeedFiles
from fairlead_agent.runtime.errors import build_api_failure
from fairlead_agent.runtime.port import EngineUnavailable
from fairlead_agent.runtime.user_port import EngineRequest
from fairlead_controller.pki.fleet_ca import issue_seed_certificate
from fairlead_testing.certificates import FleetCa
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.protocol.assignment import DOCKER_UNREACHABLE_MESSAGE
from fairlead_wire.protocol.task import Probe

NOW, DAY = 1_800_000_000.0, 86_400.0
IMAGE = "docker.io/fairlead/registry:3.1.2"
SEED_REQUEST = images_pb2.Seeding(wanted=True, image=IMAGE, address="192.0.2.7", port=7073, source="192.0.2.1:7072")
SEED_ADDRESS = "192.0.2.7:7073"


@dataclass
class OneContainerEngine:
    """A fake Docker Engine with one container and its volume."""

    container: dict[str, Any] | None = None
    mutations: list[str] = field(default_factory=list)
    failures_left: int = 0
    """The number of upcoming requests that fail because Docker is unavailable."""
    start_error: str = ""
    """The error with which every container start fails, if any."""

    async def send(self, request: EngineRequest) -> Any:
        if self.failures_left:
            self.failures_left -= 1
            raise EngineUnavailable(DOCKER_UNREACHABLE_MESSAGE)
        if request.method != "GET":
            self.mutations.append(f"{request.method} {request.path}")
        match request.method, request.path.rpartition("/")[2]:
            case "POST", "create":
                self.container = {"Config": request.body, "State": {"Running": False}}
            case "POST", "start" if self.start_error:
                raise build_api_failure(500, self.start_error)
            case "POST", "start":
                assert self.container is not None
                self.container["State"]["Running"] = True
            case "DELETE", _ if "volumes" not in request.path:
                self.container = None
            case "GET", "json" if self.container is None:
                raise build_api_failure(404, "No such container: fairlead-seed")
        return self.container


@dataclass
class FakeProber:
    healthy: bool = True
    probes: list[Probe] = field(default_factory=list)

    async def probe(self, probe: Probe, seconds: float = 2.0) -> ProbeResult:
        self.probes.append(probe)
        return ProbeResult(
            self.healthy, "" if self.healthy else "https://192.0.2.7:7073/v2/ is not responding: refused"
        )


class SeedNode:
    """A `SeedReconciler` with fake dependencies, and the reports that it sent to the controller."""

    def __init__(self, directory: Path, **options: Any) -> None:
        self.directory, self.engine, self.prober = directory / "seed", OneContainerEngine(), FakeProber()
        self.ca, self.now = FleetCa(NOW), NOW
        credentials = self.ca.node("id-n7")
        self.identity: Identity | None = Identity(
            "id-n7",
            "f1eet",
            "c:7071",
            credentials.authority.decode(),
            credentials.chain.decode(),
            credentials.key.decode(),
        )
        self.fetched: list[str] = []
        self.fetch_error = ""
        self.reports: list[images_pb2.SeedReport] = []
        self._reported = asyncio.Event()
        files = SeedFiles(self.directory, lambda: self.identity, self.sign, lambda: self.now)
        self.sign_count = 0
        self.refuses_signing = False
        self.has_unknown_copies = AsyncMock(return_value=False)
        self.reconciler = SeedReconciler(
            has_unknown_copies=self.has_unknown_copies,
            engine=self.engine,
            files=files,
            fetch=self.fetch,
            prober=self.prober,
            start_seconds=0.0,
            **options,
        )

    async def sign(self, request: bytes) -> str:
        if self.refuses_signing:
            raise Refused("n7 is not the seed of its zone.", "Wait.")
        self.sign_count += 1
        return issue_seed_certificate(self.ca.record, "id-n7", "192.0.2.7", request, self.ca.stamp()).decode()

    async def fetch(self, reference: str) -> None:
        if self.fetch_error:
            raise HostFailure(self.fetch_error)
        self.fetched.append(reference)

    async def record_report(self, report: images_pb2.SeedReport) -> None:
        self.reports.append(report)
        self._reported.set()

    async def wait_for_report(self) -> images_pb2.SeedReport:
        await self._reported.wait()
        self._reported.clear()
        return self.reports[-1]

    @asynccontextmanager
    async def run_reconciler(self, request: images_pb2.Seeding = SEED_REQUEST) -> AsyncIterator[None]:
        task = asyncio.create_task(self.reconciler.reconcile(request, self.record_report))
        try:
            async with asyncio.timeout(30):
                yield
        finally:
            task.cancel()
            await asyncio.wait([task])

    async def reconcile_once(self, request: images_pb2.Seeding = SEED_REQUEST) -> images_pb2.SeedReport:
        async with self.run_reconciler(request):
            return await self.wait_for_report()

    def read_files(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self.directory.iterdir()}


@pytest.fixture
def seed(tmp_path: Path) -> SeedNode:
    return SeedNode(tmp_path)


async def test_seed_has_own_server_certificate_and_uses_node_identity_as_client(
    seed: SeedNode,
) -> None:
    assert (await seed.reconcile_once()).at == SEED_ADDRESS
    assert seed.engine.mutations == ["POST /containers/create", "POST /containers/fairlead-seed/start"]
    assert seed.fetched == [IMAGE]
    body = seed.engine.container["Config"] if seed.engine.container else {}
    assert body["Image"] == IMAGE
    assert body["HostConfig"]["RestartPolicy"] == {"Name": "always"}
    assert {"Type": "bind", "Source": str(seed.directory), "Target": "/seed", "ReadOnly": True} in body["HostConfig"][
        "Mounts"
    ]
    assert "fairlead.seed" in body["Labels"]
    files = seed.read_files()
    config = json.loads(files["config.json"])
    assert config["proxy"]["remoteurl"] == "https://192.0.2.1:7072"
    assert config["http"]["addr"] == SEED_ADDRESS
    assert config["http"]["tls"]["clientauth"] == "require-and-verify-client-cert"
    assert seed.identity is not None
    assert files["client.crt"] == seed.identity.chain.encode()
    assert {(seed.directory / name).stat().st_mode & 0o777 for name in files} == {0o600}
    assert "PRIVATE" not in json.dumps(body), "no secret in what Docker shows"


def build_holder_request() -> images_pb2.Seeding:
    request = images_pb2.Seeding(keeps_images=True)
    request.MergeFrom(SEED_REQUEST)
    return request


async def test_images_are_kept_only_after_the_seed_has_stopped_expiring_them(seed: SeedNode) -> None:
    await seed.reconcile_once()
    with pytest.raises(HostFailure, match="no seed"):
        await seed.reconciler.wait_until_keeping()
    async with seed.run_reconciler(build_holder_request()):
        endpoint = await asyncio.create_task(seed.reconciler.wait_until_keeping())  # a command is also a task
    assert endpoint.build_url("") == f"https://{SEED_ADDRESS}"
    assert json.loads(seed.read_files()["config.json"])["proxy"]["ttl"] == "0h"
    assert seed.engine.mutations[2:] == ["DELETE /containers/fairlead-seed", *seed.engine.mutations[:2]]


async def test_failed_seed_does_not_delay_a_push(seed: SeedNode) -> None:
    _occupy_port(seed)
    async with seed.run_reconciler(build_holder_request()):
        with pytest.raises(HostFailure, match="address already in use"):
            await asyncio.create_task(seed.reconciler.wait_until_keeping())


async def test_repeated_seed_request_changes_nothing(seed: SeedNode) -> None:
    await seed.reconcile_once()
    before, content = list(seed.engine.mutations), seed.read_files()
    assert (await seed.reconcile_once()).at == SEED_ADDRESS
    assert (seed.engine.mutations, seed.read_files(), seed.sign_count) == (before, content, 1)


async def test_a_renewed_identity_needs_no_restart(seed: SeedNode) -> None:
    await seed.reconcile_once()
    before = list(seed.engine.mutations)
    credentials = seed.ca.node("id-n7")
    assert seed.identity is not None
    seed.identity = Identity(
        "id-n7", "f1eet", "c:7071", seed.identity.authority, credentials.chain.decode(), credentials.key.decode()
    )
    await seed.reconcile_once()
    assert seed.read_files()["client.key"] == credentials.key
    assert seed.engine.mutations == before


@pytest.mark.parametrize("days", [-200, 200, 400])
async def test_server_certificate_is_renewed_outside_the_first_half_of_its_life(seed: SeedNode, days: int) -> None:
    await seed.reconcile_once()
    old_certificate = seed.read_files()["server.crt"]
    seed.now = seed.ca.now = NOW + days * DAY
    await seed.reconcile_once()
    assert seed.read_files()["server.crt"] != old_certificate
    assert seed.engine.mutations[2:] == ["DELETE /containers/fairlead-seed", *seed.engine.mutations[:2]], (
        "it reads it at its start"
    )


async def test_wrong_clock_does_not_restart_the_seed_in_every_round(seed: SeedNode) -> None:
    seed.now = NOW - DAY
    await seed.reconcile_once()
    await seed.reconcile_once()
    assert seed.sign_count == 1


async def test_changed_address_gets_new_certificate(seed: SeedNode) -> None:
    await seed.reconcile_once()
    changed_request = images_pb2.Seeding(
        wanted=True, image=IMAGE, address="192.0.2.8", port=7073, source=SEED_REQUEST.source
    )
    await seed.reconcile_once(changed_request)
    assert seed.sign_count == 2


async def test_stopped_seed_is_restarted(seed: SeedNode) -> None:
    await seed.reconcile_once()
    assert seed.engine.container is not None
    seed.engine.container["State"]["Running"] = False
    assert (await seed.reconcile_once()).at == SEED_ADDRESS
    assert seed.engine.mutations[2:] == ["POST /containers/fairlead-seed/start"]


def _forbid_image(node: SeedNode) -> None:
    node.fetch_error = "the node policy does not allow the image"


def _refuse_signing(node: SeedNode) -> None:
    node.refuses_signing = True


def _occupy_port(node: SeedNode) -> None:
    node.engine.start_error = "driver failed: address already in use"


def _remove_identity(node: SeedNode) -> None:
    node.identity = None


@pytest.mark.parametrize(
    ("broken", "expected"),
    [
        (_forbid_image, "policy does not allow the image"),
        (_refuse_signing, "not the seed of its zone"),
        (_occupy_port, "address already in use"),
        (_remove_identity, "not enrolled"),
    ],
)
async def test_seed_failure_is_reported(seed: SeedNode, broken: Callable[[SeedNode], None], expected: str) -> None:
    broken(seed)
    report = await seed.reconcile_once()
    assert report.at == ""
    assert expected in report.reason


async def test_policy_without_fleet_images_forbids_seed(tmp_path: Path) -> None:
    seed = SeedNode(tmp_path, allowed=False)
    assert '"fleet_images" is false' in (await seed.reconcile_once()).reason
    assert seed.engine.mutations == []


async def test_unresponsive_seed_is_reported_with_log_hint(seed: SeedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fairlead_agent.images.seed.READY_TIMEOUT_SECONDS", 0.05)
    seed.prober.healthy = False
    reason = (await seed.reconcile_once()).reason
    assert reason.startswith("https://192.0.2.7:7073/v2/ is not responding: refused")
    assert "`docker logs fairlead-seed`" in reason


async def test_docker_restart_is_awaited_without_failure_report(
    seed: SeedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("fairlead_agent.images.seed.ENGINE_RETRY_SECONDS", 0.01)
    seed.engine.failures_left = 3
    await seed.reconcile_once()
    assert [report.at for report in seed.reports] == [SEED_ADDRESS]


async def test_unneeded_seed_is_removed_with_its_volume(tmp_path: Path) -> None:
    seed = SeedNode(tmp_path, linger_seconds=0.0)
    await seed.reconcile_once()
    await seed.reconciler.reconcile(images_pb2.Seeding(), seed.record_report)
    assert seed.engine.mutations[2:] == ["DELETE /containers/fairlead-seed", "DELETE /volumes/fairlead-seed"]
    assert not seed.directory.exists()
    await seed.reconciler.reconcile(images_pb2.Seeding(), seed.record_report)
    assert len(seed.engine.mutations) == 4, "there was nothing left to do"


async def test_volume_stays_while_it_has_copies_that_a_restored_database_does_not_know(tmp_path: Path) -> None:
    seed = SeedNode(tmp_path, linger_seconds=0.0)
    await seed.reconcile_once()
    last_mutations = []

    def check_copies(lineage: str) -> bool:
        last_mutations.append((lineage, seed.engine.mutations[-1]))
        return len(last_mutations) < 3

    seed.has_unknown_copies.side_effect = check_copies
    await seed.reconciler.reconcile(images_pb2.Seeding(lineage="restored"), seed.record_report)
    assert last_mutations == [("restored", "DELETE /containers/fairlead-seed")] * 3
    assert seed.engine.mutations[-1] == "DELETE /volumes/fairlead-seed"


async def test_seed_requested_again_soon_keeps_its_cache(seed: SeedNode) -> None:
    await seed.reconcile_once()
    async with seed.run_reconciler(images_pb2.Seeding()):
        await asyncio.sleep(0)
    assert (await seed.reconcile_once()).at == SEED_ADDRESS
    assert len(seed.engine.mutations) == 2


def build_request(*node_ids: str) -> images_pb2.Seeding:
    request = images_pb2.Seeding(allowed_node_ids=node_ids)
    request.MergeFrom(SEED_REQUEST)
    return request


async def test_running_seed_gets_its_nodes_even_if_its_replacement_fails(seed: SeedNode) -> None:
    await seed.reconcile_once(build_request("id-n7", "id-n8"))
    _forbid_image(seed)
    assert (await seed.reconcile_once(build_request("id-n7"))).at == ""
    assert seed.read_files()[NODES_FILE] == b"id-n7\n"


async def test_full_disk_keeps_no_list_with_a_removed_node(seed: SeedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    await seed.reconcile_once(build_request("id-n7", "id-n8"))
    monkeypatch.setattr("fairlead_agent.images.seed_files.write_private", Mock(side_effect=OSError("disk full")))
    await seed.reconcile_once(build_request("id-n7", "id-n8", "id-n9"))
    assert seed.read_files()[NODES_FILE] == b"id-n7\nid-n8\n"
    assert (await seed.reconcile_once(build_request("id-n7"))).at == ""
    assert NODES_FILE not in seed.read_files()


async def test_seed_of_an_older_controller_needs_no_list(seed: SeedNode) -> None:
    await seed.reconcile_once()
    assert NODES_FILE not in json.dumps(seed.engine.container)


async def test_former_seed_stops_long_before_its_cache_is_deleted(
    seed: SeedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("fairlead_agent.images.seed.STOP_DELAY_SECONDS", 0.05)
    await seed.reconcile_once()
    async with asyncio.timeout(30):
        while seed.engine.container is not None:  # each push repeats the request
            async with seed.run_reconciler(images_pb2.Seeding()):
                await asyncio.sleep(0.001)
    assert seed.engine.mutations[2:] == ["DELETE /containers/fairlead-seed"]


async def test_stopped_seed_keeps_its_volume(seed: SeedNode) -> None:
    await seed.reconcile_once()
    await seed.reconciler.stop()
    assert seed.engine.mutations[2:] == ["DELETE /containers/fairlead-seed"]


async def test_interrupted_seed_removal_resumes(tmp_path: Path) -> None:
    seed = SeedNode(tmp_path, linger_seconds=0.0)
    await seed.reconcile_once()
    seed.engine.container = None
    await seed.reconciler.reconcile(images_pb2.Seeding(), seed.record_report)
    assert seed.engine.mutations[-1] == "DELETE /volumes/fairlead-seed"
    assert not seed.directory.exists()


async def test_seed_keeps_its_certificate_until_the_ca_is_dropped(tmp_path: Path) -> None:
    node, new_ca = SeedNode(tmp_path), FleetCa(NOW)
    await node.reconcile_once()
    assert node.identity is not None
    bundle = node.identity.authority + new_ca.record.certificate.decode()
    node.identity = replace(node.identity, authority=bundle)
    await node.reconcile_once()
    assert (node.sign_count, (node.directory / CA_FILE).read_text()) == (1, bundle)

    node.ca, node.identity = new_ca, replace(node.identity, authority=new_ca.record.certificate.decode())
    await node.reconcile_once()
    assert node.sign_count == 2
