"""Verification, comparison and rehearsal of snapshots with real components. A second sandbox plays the live cluster."""

from __future__ import annotations

import asyncio
import json
import secrets
import shutil
from base64 import b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from fairlead_agent.components.secret_rewrites.rewriter import ClusterSecretRewriter
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.http_client import JSON_TYPE, HttpClient
from fairlead_agent.policy import REMOVE, NodePolicy
from fairlead_agent.runtime.docker_engine import DockerEngine
from fairlead_agent.runtime.temporary import TEMPORARY_LABEL
from fairlead_agent.verification import tasks
from fairlead_agent.verification.etcd_reader import EtcdReader
from fairlead_agent.verification.failures import explain_response
from fairlead_agent.verification.sandbox import Sandbox
from fairlead_agent.verification.verifier import SnapshotVerifier
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_controller.backups.policy.rehearsal import REHEARSED_COMPONENTS
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_testing.planner.rehearsals import build_request
from fairlead_wire.kubernetes.encryption import CONFIG_DIRECTORY, CONFIG_PATH, render_encryption_config, set_config_flag
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.assignment import Assignment, FileSpec
from fairlead_wire.protocol.task import Mount, TaskSpec
from fairlead_wire.protocol.verification import ObjectGroup, RehearsalReport, VerificationReport

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(300), pytest.mark.asyncio(loop_scope="module")]

MEMORY_BYTES = 1024**3
CPU_SHARES = 1024
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
CONFIG_MAP_COUNT = 300
"""More than one page."""
NOT_OBJECTS = ("ranges/", "masterleases/", "peerserverleases/")


@dataclass
class Bench:
    """A running cluster, the directory with its snapshots, and a verifier."""

    engine: DockerEngine
    directory: Path
    owner: str
    tasks: tuple[TaskSpec, ...]
    etcd: HttpClient
    apiserver: HttpClient
    verifier: SnapshotVerifier

    async def save(self, name: str) -> None:
        assert await _save_snapshot(self.engine, f"fairlead-{self.owner}-live-etcd", name)
        (self.directory / "live/etcd" / name).rename(self.directory / name)

    async def send(self, method: str, target: str, content: dict[str, Any]) -> None:
        status, body = await self.apiserver.request(method, target, json.dumps(content).encode(), JSON_TYPE)
        assert status in (200, 201), body

    async def put(self, key: str, value: bytes) -> None:
        request = {"key": b64encode(key.encode()).decode(), "value": b64encode(value).decode()}
        assert (await self.etcd.request("POST", "/v3/kv/put", json.dumps(request).encode(), JSON_TYPE))[0] == 200

    async def rehearse(self, name: str, flags: dict[str, dict[str, str]], is_upgrade: bool = False) -> RehearsalReport:
        report = await self.verifier.rehearse(replace(build_request(flags, is_upgrade), name=name))
        await self.require_no_leftovers()
        return report

    async def require_no_leftovers(self) -> None:
        assert await self.engine.remove_labelled(f"{TEMPORARY_LABEL}={self.owner}") == 0
        assert not (self.directory / "scratch").exists()


async def _save_snapshot(engine: DockerEngine, container: str, name: str) -> bool:
    command = ("/usr/local/bin/etcdctl", f"--endpoints=127.0.0.1:{tasks.ETCD_PORT}", "snapshot", "save")
    return (await engine.run_inside(container, (*command, f"/sandbox/{name}"), 30))[0] == 0


async def _create_empty_snapshot(engine: DockerEngine, etcd: TaskSpec, directory: Path, owner: str) -> str:
    (directory / "etcd").mkdir()
    task = tasks.build_etcd_task(etcd, str(directory), MEMORY_BYTES)
    container = await engine.create_temporary(task, owner, cpu_shares=CPU_SHARES)
    try:
        await engine.start(container)
        assert await _save_snapshot(engine, container, "empty")
    finally:
        await engine.remove(container)
    return str(directory / "etcd/empty")


async def _succeeds(client: HttpClient, target: str) -> bool:
    return (await client.request("GET", target, None, JSON_TYPE))[0] == 200


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bench(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Bench]:
    images = ImageBuilder().load(REHEARSED_COMPONENTS)
    etcd = TaskSpec("etcd", images["etcd"].images[0])
    flags = ("--service-cluster-ip-range=10.96.0.0/12",)
    apiserver = TaskSpec("kube-apiserver", images["kube-apiserver"].images[0], args=flags)
    directory, owner = tmp_path_factory.mktemp("sandbox"), f"test-{secrets.token_hex(4)}"
    engine, policy = DockerEngine(f"unix://{get_docker_socket()}"), NodePolicy(paths={str(directory): REMOVE})
    live = Sandbox(engine, HostPaths(), policy, f"{directory}/live", f"{owner}-live")

    async def find_snapshot(name: str, sha256: str) -> str:
        return str(directory / name)

    async def ensure_image(reference: str) -> None:
        assert await engine.has_image(reference)

    try:
        empty = await _create_empty_snapshot(engine, etcd, directory, owner)
        await live.prepare(empty, with_apiserver=True, cpu_shares=CPU_SHARES)
        member = await live.start_etcd(etcd, empty, MEMORY_BYTES)
        client = await live.start_apiserver(apiserver, MEMORY_BYTES)
        await live.wait_until(partial(_succeeds, client, "/readyz"))
        sandbox = Sandbox(engine, HostPaths(), policy, f"{directory}/scratch", owner)
        verifier = SnapshotVerifier(sandbox, find_snapshot, ensure_image, member, timeout_seconds=200)
        bench = Bench(engine, directory, owner, (etcd, apiserver), member, client, verifier)
        await _create_objects(bench, live)
        await bench.save("intact")
        yield bench
    finally:
        await live.remove()
        engine.close()
        shutil.rmtree(directory)


async def _create_objects(bench: Bench, live: Sandbox) -> None:
    """Create ConfigMaps, an event, an unreachable aggregated API, and a custom resource that needs conversion."""
    await live.wait_until(partial(_succeeds, bench.apiserver, "/api/v1/namespaces/default"))
    for index in range(CONFIG_MAP_COUNT):
        await bench.send("POST", CONFIG_MAPS, {"metadata": {"name": f"map-{index}"}, "data": {"key": "x" * 1000}})
    event = {"metadata": {"name": "event"}, "involvedObject": {"namespace": "default"}}
    await bench.send("POST", "/api/v1/namespaces/default/events", event)
    service = {"namespace": "default", "name": "missing"}
    api = {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 1, "versionPriority": 1}
    api_service = {"metadata": {"name": "v1beta1.metrics.k8s.io"}, "spec": {**api, "service": service}}
    await bench.send("POST", "/apis/apiregistration.k8s.io/v1/apiservices", api_service)
    schema = {"openAPIV3Schema": {"type": "object"}}
    webhook = {"conversionReviewVersions": ["v1"], "clientConfig": {"service": service}}
    spec = {
        "group": "example.com",
        "scope": "Cluster",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [
            {"name": "v1", "served": True, "storage": False, "schema": schema},
            {"name": "v2", "served": False, "storage": True, "schema": schema},
        ],
        "conversion": {"strategy": "Webhook", "webhook": webhook},
    }
    crd = {"metadata": {"name": "widgets.example.com"}, "spec": spec}
    await bench.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd)
    await live.wait_until(partial(_succeeds, bench.apiserver, "/apis/example.com/v1/widgets"))
    for version in ("v1", "v2"):
        widget = {"apiVersion": f"example.com/{version}", "kind": "Widget", "metadata": {"name": version}}
        await bench.put(f"/registry/example.com/widgets/{version}", json.dumps(widget).encode())


async def test_every_stored_object_is_counted_once(bench: Bench) -> None:
    keys = [key async for key, _ in EtcdReader(bench.etcd, explain_response).list_keys("/registry/", NOT_OBJECTS)]

    report = await bench.verifier.verify("intact", "", bench.tasks)

    assert report == VerificationReport(objects=len(keys))
    await bench.require_no_leftovers()


async def test_comparison_lists_the_changes_since_the_snapshot(bench: Bench) -> None:
    await bench.send("POST", "/api/v1/namespaces", {"metadata": {"name": "new"}})
    await bench.send("PUT", f"{CONFIG_MAPS}/map-1", {"metadata": {"name": "map-1"}})
    await bench.send("DELETE", f"{CONFIG_MAPS}/map-2", {})

    comparison = await bench.verifier.compare("intact", "", bench.tasks)

    assert comparison.is_complete
    assert ObjectGroup("namespaces", 1, ("new",)) in comparison.deleted
    assert ObjectGroup("configmaps", 1, ("default/map-1",)) in comparison.reverted
    assert comparison.recreated == (ObjectGroup("configmaps", 1, ("default/map-2",)),)
    await bench.require_no_leftovers()


@pytest.mark.parametrize("damage", ["truncated", "flipped", "empty"])
async def test_damaged_file_fails(bench: Bench, damage: str) -> None:
    content = (bench.directory / "intact").read_bytes()
    middle = len(content) // 2
    flipped = content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1 :]
    (bench.directory / damage).write_bytes({"truncated": content[:middle], "flipped": flipped, "empty": b""}[damage])

    report, comparison = await asyncio.gather(
        bench.verifier.verify(damage, "", bench.tasks), bench.verifier.compare(damage, "", bench.tasks)
    )

    assert report.failure
    assert comparison.failure
    await bench.require_no_leftovers()


async def test_undecodable_object_fails_without_revealing_its_content(bench: Bench) -> None:
    await bench.put("/registry/secrets/default/broken", b'{"password": "hunter2"')
    await bench.save("undecodable")

    report = await bench.verifier.verify("undecodable", "", bench.tasks)

    assert "secrets" in report.failure
    assert "hunter2" not in report.failure
    await bench.require_no_leftovers()


async def test_rehearsal_of_an_upgrade_reads_every_object(bench: Bench) -> None:
    flags = {"kube-apiserver": {"anonymous-auth": "false", "audit-log-path": "/var/log/audit.log"}}

    report = await bench.rehearse("intact", flags, is_upgrade=True)

    assert report.problems == ()
    assert report.objects > CONFIG_MAP_COUNT


async def test_rehearsal_reports_each_component_that_does_not_start(bench: Bench) -> None:
    flags = {
        "kube-apiserver": {"service-account-max-token-expiration": "1s"},
        "kube-controller-manager": {"controllers": "*,no-such-controller"},
        "kube-scheduler": {"leader-elect-retry-period": "soon"},
    }

    apiserver, manager, scheduler = (await bench.rehearse("intact", flags, is_upgrade=True)).problems

    assert (apiserver.component, "max-token-expiration" in apiserver.message) == ("kube-apiserver", True), apiserver
    assert "no-such-controller" in manager.message
    assert "soon" in scheduler.message


async def test_rehearsal_finds_a_flag_that_fails_only_with_emulation(bench: Bench) -> None:
    report = await bench.rehearse("intact", {"kube-apiserver": {"min-compatibility-version": "1.37"}}, is_upgrade=True)

    assert [(problem.component, problem.emulated_version) for problem in report.problems] == [
        ("kube-apiserver", "1.36")
    ]


async def test_rehearsal_reports_a_bad_etcd_flag(bench: Bench) -> None:
    [problem] = (await bench.rehearse("intact", {"etcd": {"election-timeout": "150"}})).problems

    assert (problem.component, "election-timeout" in problem.message) == ("etcd", True), problem


async def test_rehearsal_lists_all_unreadable_resources_without_their_content(bench: Bench) -> None:
    for resource in ("secrets", "deployments"):
        await bench.put(f"/registry/{resource}/default/broken", b'{"password": "hunter2"')
    await bench.save("unreadable")

    report = await bench.rehearse("unreadable", {})

    assert [problem.resource for problem in report.problems] == ["deployments.apps", "secrets"]
    assert "hunter2" not in repr(report)


def render_keys(*key_ids: str) -> bytes:
    return render_encryption_config((key_id, key_id.encode().ljust(32)) for key_id in key_ids)


@asynccontextmanager
async def run_with_keys(bench: Bench, snapshot: str, *key_ids: str) -> AsyncIterator[Bench]:
    """Run another cluster on a snapshot, with these encryption keys."""
    directory, owner = bench.directory / "keys", f"{bench.owner}-keys"
    directory.mkdir(exist_ok=True)
    policy, path = NodePolicy(paths={str(bench.directory): REMOVE}), str(bench.directory / snapshot)
    sandbox = Sandbox(bench.engine, HostPaths(), policy, f"{directory}/live", f"{owner}-live")
    try:
        await sandbox.prepare(path, with_apiserver=True, cpu_shares=CPU_SHARES)
        etcd = await sandbox.start_etcd(bench.tasks[0], path, MEMORY_BYTES)
        apiserver = await sandbox.start_apiserver(bench.tasks[1], MEMORY_BYTES, render_keys(*key_ids))
        await sandbox.wait_until(partial(_succeeds, apiserver, "/api/v1/namespaces/default"))
        yield replace(bench, directory=directory, owner=owner, etcd=etcd, apiserver=apiserver)
    finally:
        await sandbox.remove()


async def rewrite_secrets(cluster: Bench, key_id: str) -> None:
    action = Action(ActionKind.REWRITE_SECRETS, "1", key_id=key_id)
    assignment = Assignment(actions=(action,))
    await ClusterSecretRewriter(cluster.apiserver, cluster.etcd, lambda: assignment, lambda _: "/registry/").perform(
        action
    )


async def test_rewritten_secrets_are_readable_only_with_their_key(bench: Bench) -> None:
    async with run_with_keys(bench, "intact", "identity") as cluster:
        for index in range(120):
            secret = {"metadata": {"name": f"s{index}"}, "stringData": {"key": "hunter2"}, "immutable": index == 0}
            await cluster.send("POST", "/api/v1/namespaces/default/secrets", secret)
        await rewrite_secrets(cluster, "identity")
        await cluster.save("plain")
    async with run_with_keys(bench, "keys/plain", "one", "identity") as cluster:
        await rewrite_secrets(cluster, "one")
        for other in ("two", "identity"):
            with pytest.raises(HostFailure, match="default/s0"):
                await rewrite_secrets(cluster, other)
        await cluster.save("encrypted")

    assert (await bench.verifier.verify("keys/encrypted", "", bench.tasks, render_keys("two", "one"))).failure == ""
    assert "secrets" in (await bench.verifier.verify("keys/encrypted", "", bench.tasks, render_keys("two"))).failure
    request = build_request({})
    mount, keys = Mount(CONFIG_DIRECTORY, CONFIG_DIRECTORY), FileSpec.from_content(CONFIG_PATH, render_keys("one"))
    etcd, apiserver = request.tasks[:2]
    apiserver = replace(apiserver, args=set_config_flag(apiserver.args, CONFIG_PATH), mounts=(*apiserver.mounts, mount))
    request = replace(request, name="keys/encrypted", tasks=(etcd, apiserver), files=(*request.files, keys))
    assert (await bench.verifier.rehearse(request)).problems == ()
    await bench.require_no_leftovers()
