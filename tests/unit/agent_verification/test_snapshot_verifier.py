"""Comparison of etcd keys, and the order, deadlines and cleanup of snapshot tests."""

from __future__ import annotations

import asyncio
import json
from base64 import b64decode, b64encode
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from fairlead_agent.effects import HostFailure, SnapshotDamaged
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.policy import READ, NodePolicy
from fairlead_agent.runtime.port import EngineUnavailable
from fairlead_agent.verification import changes, etcd_reader
from fairlead_agent.verification import verifier as verifier_module
from fairlead_agent.verification.capacity import MemoryLimits
from fairlead_agent.verification.sandbox import SCRATCH_DIRECTORY, Sandbox
from fairlead_agent.verification.verifier import PreviewRequest, SnapshotVerifier
from fairlead_testing.agent.paged_apiserver import PagedApiServer
from fairlead_wire.protocol.actions import Reconciliation
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.protocol.verification import ObjectGroup, SnapshotComparison

TASKS = (TaskSpec("etcd", "etcd"), TaskSpec("kube-apiserver", "kube-apiserver"))


class FakeEtcd:
    """Serves range requests for keys below /registry. It stops responding after `responses` requests."""

    def __init__(self, revisions: dict[str, int], responses: int = 10_000) -> None:
        self._revisions = sorted((f"/registry/{key}".encode(), revision) for key, revision in revisions.items())
        self._responses = responses

    async def request(self, method: str, target: str, body: Any, content_type: str, accept: str = "") -> Any:
        self._responses -= 1
        if self._responses < 0:
            return 0, "Connection refused"
        request = json.loads(body)
        if target != "/v3/kv/range":
            return 200, "{}"
        assert request["serializable"]
        assert request["keys_only"]
        start, end, limit = b64decode(request["key"]), b64decode(request.get("range_end", "")), request.get("limit", 1)
        kvs = [
            {"key": b64encode(key).decode(), "mod_revision": str(revision)}
            for key, revision in self._revisions
            if start <= key < end
        ]
        return 200, json.dumps({"header": {"revision": "9"}, "kvs": kvs[:limit], "more": len(kvs) > limit})


class FakeSandbox:
    """A sandbox whose API server never starts."""

    def __init__(self, etcd: FakeEtcd) -> None:
        self._etcd = etcd
        self.is_in_use, self.failing_removals = False, 0
        self.apiserver_started, self.removed = asyncio.Event(), asyncio.Event()

    async def prepare(self, snapshot: str, with_apiserver: bool) -> MemoryLimits:
        assert not self.is_in_use
        self.is_in_use = True
        return MemoryLimits(1, 1)

    async def start_etcd(self, *arguments: object) -> FakeEtcd:
        return self._etcd

    async def start_apiserver(self, *arguments: object) -> None:
        self.apiserver_started.set()
        await asyncio.Future()

    async def require_running(self) -> None:
        pass

    async def remove(self) -> None:
        if self.failing_removals:
            self.failing_removals -= 1
            raise EngineUnavailable("Docker is down")
        self.is_in_use = False
        self.removed.set()


def build_verifier(sandbox: Any, live: FakeEtcd | None = None, **options: float) -> SnapshotVerifier:
    async def ensure_snapshot(name: str, sha256: str) -> str:
        if name == "damaged":
            raise SnapshotDamaged("wrong checksum")
        return f"/{name}"

    async def ensure_image(reference: str) -> None:
        pass

    return SnapshotVerifier(sandbox, ensure_snapshot, ensure_image, live or FakeEtcd({}), **options)


@pytest.mark.parametrize(
    ("key", "resource", "name"),
    [
        ("pods/default/web", "pods", "default/web"),
        ("minions/node-1.example.com", "nodes", "node-1.example.com"),
        ("services/specs/default/web", "services", "default/web"),
        ("ingress/default/web", "ingresses", "default/web"),
        ("apiextensions.k8s.io/customresourcedefinitions/a.b.io", "customresourcedefinitions", "a.b.io"),
        ("serving.knative.dev/services/default/web", "services.serving.knative.dev", "default/web"),
        ("health", "health", ""),
    ],
)
def test_key_names_a_resource_and_an_object(key: str, resource: str, name: str) -> None:
    assert changes.parse_key(key) == (resource, name)


async def test_comparison_groups_changes_across_pages_and_skips_noise(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(etcd_reader, "PAGE_SIZE", 2)
    same = {f"pods/a/same-{index}": 1 for index in range(5)}
    old = {**same, "namespaces/old": 1, "pods/a/changed": 1, "leases/a/lease": 1, "secrets/a/last": 1}
    new = {**same, "namespaces/new": 2, "pods/a/changed": 2, "leases/a/lease": 2, "events/a/event": 2, "health": 2}

    comparison = await build_verifier(FakeSandbox(FakeEtcd(old)), FakeEtcd(new)).compare("a", "", TASKS)

    assert comparison == SnapshotComparison(
        is_complete=True,
        deleted=(ObjectGroup("namespaces", 1, ("new",)),),
        reverted=(ObjectGroup("pods", 1, ("a/changed",)),),
        recreated=(ObjectGroup("namespaces", 1, ("old",)), ObjectGroup("secrets", 1, ("a/last",))),
    )


@pytest.mark.parametrize("starts", [True, False])
async def test_comparison_reports_only_the_images_that_can_be_from_the_fleet(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, starts: bool
) -> None:
    wanted = ["docker.io/library/shop:1", "lab.fairlead.internal/shop/web:1"]
    pods = [{"spec": {"containers": [{"image": name, "args": ["admin:password"]}]}} for name in ("nginx:1", *wanted)]
    sandbox: Any = FakeSandbox(FakeEtcd({"namespaces/default": 1}))
    sandbox.resolve = lambda _: tmp_path
    sandbox.wait_until = AsyncMock(side_effect=None if starts else HostFailure("out of memory"))
    sandbox.start_apiserver = AsyncMock(return_value=PagedApiServer({"pods": pods}))
    monkeypatch.setattr(verifier_module, "choose_memory_limits", lambda *_, **__: MemoryLimits(1, 1))
    monkeypatch.setattr(verifier_module, "RestoredObjects", lambda *_: AsyncMock())
    request = PreviewRequest(Reconciliation(), (), b"", frozenset({"docker.io/library/shop"}))

    found = (await build_verifier(sandbox).compare("a", "", TASKS, request)).workload_images

    expected = (wanted, True, "") if starts else ([], False, "out of memory")
    assert ([image.name for image in found.images], found.is_complete, found.failure) == expected


async def test_names_are_capped_but_counts_are_exact() -> None:
    async def list_keys(*resources: str) -> AsyncIterator[tuple[bytes, int]]:
        for resource in resources:
            for index in range(500):
                yield f"{resource}/{index:03}".encode(), 1

    comparison = await changes.compare_keys(list_keys(), list_keys("namespaces", "pods"))

    assert [(group.count, len(group.names)) for group in comparison.deleted] == [(500, 200), (500, 10)]


@pytest.mark.parametrize("responses", [0, 3])
async def test_comparison_is_incomplete_if_the_live_member_fails(responses: int) -> None:
    verifier = build_verifier(FakeSandbox(FakeEtcd({"pods/a/b": 1})), FakeEtcd({"configmaps/a/b": 1}, responses))

    assert await verifier.compare("a", "", TASKS) == SnapshotComparison(is_complete=False)


async def test_wrong_checksum_is_a_failure_of_the_snapshot() -> None:
    verifier = build_verifier(FakeSandbox(FakeEtcd({})))

    assert (await verifier.verify("damaged", "", TASKS)).failure
    assert (await verifier.compare("damaged", "", TASKS)).failure


async def test_node_without_a_control_plane_cannot_test() -> None:
    with pytest.raises(HostFailure):
        await build_verifier(FakeSandbox(FakeEtcd({}))).compare("a", "", ())


async def test_node_policy_can_forbid_the_scratch_directory(tmp_path: Path) -> None:
    runtime: Any = None
    sandbox = Sandbox(runtime, HostPaths(str(tmp_path)), NodePolicy(paths={SCRATCH_DIRECTORY: READ}))

    with pytest.raises(HostFailure):
        await sandbox.prepare("/a", with_apiserver=True)


async def test_deadline_fails_the_instruction_and_removes_the_sandbox() -> None:
    sandbox = FakeSandbox(FakeEtcd({}))

    with pytest.raises(HostFailure):
        await build_verifier(sandbox, timeout_seconds=0).verify("a", "", TASKS)

    assert sandbox.removed.is_set()


async def test_canceled_verification_removes_the_sandbox() -> None:
    sandbox = FakeSandbox(FakeEtcd({}))
    verification = asyncio.create_task(build_verifier(sandbox).verify("a", "", TASKS))
    await sandbox.apiserver_started.wait()

    verification.cancel()

    with pytest.raises(asyncio.CancelledError):
        await verification
    assert not sandbox.is_in_use


async def test_slow_verification_yields_to_a_comparison() -> None:
    sandbox = FakeSandbox(FakeEtcd({}))
    verifier = build_verifier(sandbox, yield_seconds=0)
    verification = asyncio.create_task(verifier.verify("a", "", TASKS))
    await sandbox.apiserver_started.wait()

    assert (await verifier.compare("a", "", TASKS)).is_complete

    with pytest.raises(HostFailure):
        await verification


async def test_leftovers_of_a_crash_are_removed_once_docker_responds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(verifier_module, "CLEANUP_DELAY_SECONDS", 0)
    sandbox = FakeSandbox(FakeEtcd({}))
    sandbox.is_in_use, sandbox.failing_removals = True, 2

    cleanup = asyncio.create_task(build_verifier(sandbox).remove_leftovers_forever())
    await sandbox.removed.wait()
    cleanup.cancel()

    assert not sandbox.is_in_use
