"""The order and pace at which an agent applies many Kubernetes objects through a slow API server, on virtual time."""

import asyncio
import json
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

import pytest

from fairlead_agent.components.http_calls import THREADS
from fairlead_agent.components.managed_objects import ObjectRouter
from fairlead_agent.components.objects import KubernetesApplier
from fairlead_agent.effects import ApplyResult
from fairlead_agent.machine.instructions import ApplyObject
from fairlead_testing.agent.harness import run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.kubernetes.annotations import MANIFESTS, OWNER
from fairlead_wire.kubernetes.prune_rules import REMOVED_FROM_MANIFESTS
from fairlead_wire.protocol.assignment import ObjectSpec, Removal, RemovalKind, Subject
from fairlead_wire.protocol.draining import build_drain_spec
from fairlead_wire.protocol.object_targets import EtcdMembership
from fairlead_wire.protocol.task import TaskState

pytestmark = pytest.mark.slow
API = build_service("kube-apiserver", port=6443)
RELEASE = ObjectSpec.from_manifest("release/shop/db", "/release/shop/db", "{}")
IN_PROGRESS = ApplyResult(False, True, "installing", in_progress=True)


def build_manifest(name, version=1):
    metadata = {"name": name, "uid": "u", "resourceVersion": "1", "annotations": {OWNER: MANIFESTS}}
    document = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"version": str(version)}}
    return ObjectSpec.from_manifest(name, f"/{name}", json.dumps(document))


def build_manifests(count, version=1):
    return [build_manifest(f"configmap/shop/{index:04}", version) for index in range(count)]


def build_node_patches(count):
    return [ObjectSpec.from_manifest(f"patch/node/{index}", f"/nodes/{index}", "{}") for index in range(count)]


@dataclass
class SlowServer:
    """An API server whose requests take `seconds`, and the handler of pseudo-objects.

    `needs` maps a path to the path that must exist before it. `timeouts` counts the requests that were canceled.
    """

    seconds: float
    live: dict[str, str] = field(default_factory=dict)
    needs: dict[str, str] = field(default_factory=dict)
    hanging: set[str] = field(default_factory=set)
    pseudo_result: ApplyResult = field(default_factory=lambda: ApplyResult(True))
    pseudo_results: dict[str, ApplyResult] = field(default_factory=dict)
    timeouts: int = 0
    rejections: int = 0

    def respond(self, method, path, body):
        if method == "GET":
            return (200, self.live[path]) if path in self.live else (404, "{}")
        if method == "DELETE":
            return 200, self.live.pop(path)
        if path in self.needs and self.needs[path] not in self.live:
            self.rejections += 1
            return 404, "{}"
        self.live[path] = body.decode()
        return 200, self.live[path]

    async def apply(self, spec):
        return self.pseudo_results.get(spec.name, self.pseudo_result)


class QueuedCalls:
    """Stands in for `HttpCalls`, with the same number of threads."""

    def __init__(self, server):
        self._server, self._threads = server, asyncio.Semaphore(THREADS)

    async def request(self, method, target, body=None, content_type="", accept=""):
        path = target.partition("?")[0]
        try:
            async with self._threads:
                await asyncio.sleep(3600 if path in self._server.hanging else self._server.seconds)
        except asyncio.CancelledError:
            self._server.timeouts += 1
            raise
        return self._server.respond(method, path, body)


class SlowDrainer:
    """Sends the requests of a drain with 20 pods."""

    def __init__(self, server):
        self._calls = QueuedCalls(server)

    async def apply(self, spec):
        await self._calls.request("GET", "/pods")
        await asyncio.gather(*(self._calls.request("GET", "/eviction") for _ in range(20)))
        await asyncio.sleep(3)
        return ApplyResult(True)


@pytest.fixture
def connect(monkeypatch):
    @asynccontextmanager
    async def connect(server):
        monkeypatch.setattr("fairlead_agent.components.objects.HttpCalls", lambda *_: QueuedCalls(server))
        pseudo = {"release": server, "etcd": server, "drain": SlowDrainer(server)}
        objects = ObjectRouter(KubernetesApplier("client.crt", "ca.crt"), pseudo)
        async with run_agent("kube-apiserver:1", objects=objects) as agent:
            await agent.assign(build_assignment(API))
            await agent.until_healthy("kube-apiserver")
            yield agent

    return connect


def get_state(agent, spec):
    observation = agent.get_observation(spec.name, Subject.OBJECT)
    return observation.state if observation and observation.hash == spec.digest else None


async def wait_until_applied(agent, specs, seconds):
    await agent.until(lambda: all(get_state(agent, spec) is TaskState.HEALTHY for spec in specs), seconds, step=0.1)


def list_attempts(agent):
    return [item.spec.name for item in agent.instructions if isinstance(item, ApplyObject)]


@pytest.mark.parametrize(("count", "seconds"), [(400, 0.4), (60, 5.0)])
def test_large_manifest_is_applied_at_the_speed_of_the_api_server_without_a_timeout(connect, count, seconds):
    async def main():
        server, specs = SlowServer(seconds), build_manifests(count)
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, *specs, revision=2))
            await wait_until_applied(agent, specs, 1.1 * 2 * count * seconds / THREADS)
            assert server.timeouts == 0

    run_virtual(main())


def test_large_manifest_is_pruned_without_a_timeout(connect):
    async def main():
        specs = build_manifests(200)
        server = SlowServer(0.8, {spec.path: spec.manifest for spec in specs})
        removals = (
            Removal(RemovalKind.OBJECT, spec.name, reason=REMOVED_FROM_MANIFESTS, path=spec.path) for spec in specs
        )
        async with connect(server) as agent:
            await agent.assign(replace(build_assignment(API, revision=2), removals=tuple(removals)))
            await agent.until(lambda: not server.live, 90, step=1)
            assert server.timeouts == 0

    run_virtual(main())


def test_many_nodes_are_drained_without_a_timeout(connect):
    async def main():
        server, drains = SlowServer(0.4), [build_drain_spec(f"node-{index}", "") for index in range(40)]
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, *drains, revision=2))
            await wait_until_applied(agent, drains, 100)
            assert server.timeouts == 0

    run_virtual(main())


def test_limit_shrinks_when_the_api_server_becomes_slow(connect):
    async def main():
        server, before, after = SlowServer(0.01), build_manifests(100), build_manifests(100, version=2)
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, *before, revision=2))
            await wait_until_applied(agent, before, 5)
            server.seconds = 3.0
            await agent.assign(build_assignment(API, *after, revision=3))
            await wait_until_applied(agent, after, 250)

    run_virtual(main())


def test_fast_api_server_gets_many_objects_per_round_of_the_loop(connect):
    async def main():
        patches = build_node_patches(500)
        async with connect(SlowServer(0.002)) as agent:
            await agent.assign(build_assignment(API, *patches, revision=2))
            await wait_until_applied(agent, patches, 1)
            agent.clear_history()
            await agent.until(lambda: list_attempts(agent), step=0.1)
            await agent.until(lambda: len(list_attempts(agent)) == len(patches), 1)

    run_virtual(main())


def test_core_objects_do_not_wait_for_manifests(connect):
    async def main():
        manifests = [build_manifest("namespace/shop"), *build_manifests(100)]
        core = [*build_node_patches(1), ObjectSpec.from_manifest(EtcdMembership.name, "", "{}")]
        drain = build_drain_spec("node-1", "")
        for hanging in (manifests, manifests[1:]):
            async with connect(SlowServer(0.1, hanging={spec.path for spec in hanging})) as agent:
                await agent.assign(build_assignment(API, *manifests, revision=2))
                await agent.advance_time(5)
                await agent.assign(build_assignment(API, *manifests, *core, drain, revision=3))
                await wait_until_applied(agent, core, 0.5)
                await wait_until_applied(agent, [drain], 4)

    run_virtual(main())


@pytest.mark.parametrize("name", ["namespace/shop", "customresourcedefinition/carts.shop.test"])
def test_namespaces_and_crds_are_applied_before_the_objects_that_need_them(connect, name):
    async def main():
        specs, parent = build_manifests(10), build_manifest(name)
        server = SlowServer(0.1, needs={spec.path: parent.path for spec in specs})
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, *specs, parent, revision=2))
            await agent.advance_time(0.1)
            assert list_attempts(agent) == [name]
            await wait_until_applied(agent, specs, 5)
            assert server.rejections == 0

    run_virtual(main())


def test_release_starts_after_every_other_object_has_a_result_even_a_failure(connect):
    async def main():
        rejected, hanging, namespace = *build_manifests(2), build_manifest("namespace/shop")
        server = SlowServer(0.1, needs={rejected.path: "/absent"}, hanging={hanging.path, namespace.path})
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, RELEASE, rejected, hanging, namespace, revision=2))
            await agent.advance_time(2 * ApplyObject.deadline - 1)
            assert RELEASE.name not in list_attempts(agent)
            await wait_until_applied(agent, [RELEASE], 2)

    run_virtual(main())


def test_changed_object_delays_a_changed_release_but_not_a_running_release(connect):
    async def main():
        server, (before,), (after,) = SlowServer(0.1), build_manifests(1), build_manifests(1, version=2)
        server.pseudo_result = IN_PROGRESS
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, RELEASE, before, revision=2))
            await agent.advance_time(5)
            server.hanging = {after.path}
            for revision, release, is_applied in ((3, RELEASE, True), (4, replace(RELEASE, digest="new"), False)):
                await agent.assign(build_assignment(API, release, after, revision=revision))
                agent.clear_history()
                await agent.advance_time(5)
                assert (RELEASE.name in list_attempts(agent)) is is_applied

    run_virtual(main())


@pytest.mark.parametrize("result", [ApplyResult(True), ApplyResult(False, False, "a hook failed")])
def test_wait_for_a_missing_crd_starts_when_the_releases_have_settled(connect, result):
    async def main():
        (spec,) = build_manifests(1)
        server = SlowServer(0.1, needs={spec.path: "/absent"}, pseudo_result=IN_PROGRESS)
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, RELEASE, spec, revision=2))
            await agent.advance_time(320)
            assert get_state(agent, spec) is TaskState.STARTING
            server.pseudo_result = result
            await agent.advance_time(290)
            assert get_state(agent, spec) is TaskState.STARTING
            await agent.advance_time(20)
            assert get_state(agent, spec) is TaskState.FAILED

    run_virtual(main())


def test_release_that_waits_for_a_failed_release_does_not_extend_the_wait_for_a_crd(connect):
    async def main():
        (spec,), later = build_manifests(1), replace(RELEASE, name="release/shop/web")
        server = SlowServer(0.1, needs={spec.path: "/absent"}, pseudo_result=IN_PROGRESS)
        server.pseudo_results[RELEASE.name] = ApplyResult(False, False, "a hook failed")
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, RELEASE, later, spec, revision=2))
            await agent.advance_time(310)
            assert get_state(agent, spec) is TaskState.FAILED

    run_virtual(main())


def test_queued_object_blames_the_api_server_only_while_that_is_unhealthy(connect):
    async def main():
        specs = build_manifests(10)
        async with connect(SlowServer(5.0)) as agent:
            for tasks, revision in (([API], 2), ([], 3)):
                await agent.assign(build_assignment(*tasks, *specs, revision=revision))
                await agent.advance_time(1)
                message = agent.get_observation(specs[-1].name, Subject.OBJECT).message
                assert ("API server" in message) is (tasks != [API])

    run_virtual(main())


def test_object_does_not_fail_while_the_webhook_that_it_needs_is_still_queued(connect):
    async def main():
        specs = build_manifests(150)
        server = SlowServer(5.0, needs={specs[0].path: specs[-1].path})
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, *specs, revision=2))
            await agent.until(lambda: get_state(agent, specs[0]) in (TaskState.HEALTHY, TaskState.FAILED), 700, step=1)
            assert get_state(agent, specs[0]) is TaskState.HEALTHY

    run_virtual(main())


def test_wait_for_a_missing_webhook_starts_after_the_last_first_attempt(connect):
    async def main():
        specs = build_manifests(150)
        server = SlowServer(5.0, needs={specs[0].path: "/absent"})
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, *specs, revision=2))
            await wait_until_applied(agent, specs[1:], 400)
            await agent.advance_time(280)
            assert get_state(agent, specs[0]) is TaskState.STARTING
            await agent.until(lambda: get_state(agent, specs[0]) is TaskState.FAILED, 300, step=1)

    run_virtual(main())


def test_frequent_assignments_do_not_starve_the_retry_of_the_last_object(connect):
    async def main():
        specs = build_manifests(100)
        server = SlowServer(1.0, needs={specs[-1].path: "/webhook"})
        async with connect(server) as agent:
            await agent.assign(build_assignment(API, *specs, revision=2))
            await agent.until(lambda: server.rejections, step=1)
            for revision in range(3, 35):
                if revision == 10:
                    server.live["/webhook"] = "{}"
                await agent.assign(build_assignment(API, *specs, revision=revision))
                await agent.advance_time(2)
            assert get_state(agent, specs[-1]) is TaskState.HEALTHY

    run_virtual(main())
