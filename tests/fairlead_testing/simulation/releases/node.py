"""The parts that the real `HelmReleaseReconciler` needs on a simulated server: an API client and Helm containers."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Any

from fairlead_agent.components.restore.objects import RestoredObjects
from fairlead_agent.helm_releases.container import HelmResult
from fairlead_agent.helm_releases.memory import RunMemory
from fairlead_agent.helm_releases.reconciler import AgentCredentials, HelmReleaseReconciler
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_testing.simulation.process import SimulatedProcess
from fairlead_testing.simulation.releases.apiserver import FakeApiServer, Response
from fairlead_testing.simulation.releases.helm import FakeHelm
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.server import RestoreParts

_CREDENTIALS = AgentCredentials("https://127.0.0.1:6443", b"", b"", b"")


@dataclass(frozen=True)
class Write:
    """A successful request that is not a GET. `helm` is None if the agent has sent it."""

    node: HelmNode
    helm: FakeHelm | None
    method: str
    path: str
    result: Any


@dataclass(eq=False)
class HelmNode:
    """A server's API server and its Helm containers, which outlive a killed agent but not a power failure.

    While `is_isolated` is set, the API server does not respond although its container runs. `drops_next_write`
    makes only one request fail, as when the API server restarts.
    """

    etcd_node: EtcdNode
    apiserver: FakeApiServer
    on_start: Callable[[FakeHelm], None]
    on_write: Callable[[Write], None]
    is_isolated: bool = False
    drops_next_write: bool = False
    _containers: dict[FakeHelm, SimulatedProcess] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.name, self.server = self.etcd_node.name, self.etcd_node.server

    def list_running(self) -> list[FakeHelm]:
        return [helm for helm, container in self._containers.items() if container.alive]

    def add_agent_parts(self, parts: RestoreParts) -> RestoreParts:
        """Return the parts of a starting agent. Like the real agent, it first removes leftover containers."""
        self.remove_containers()
        agent, server = _AgentAccess(self, self.server.process), self.server
        memory = RunMemory(self.etcd_node.root / "releases.json")
        releases = HelmReleaseReconciler(
            KubernetesApi(agent), agent, lambda: _CREDENTIALS, lambda: server.loop.view.assignment, server.wall, memory
        )
        restored = RestoredObjects(agent, lambda: server.loop.view.assignment.objects)
        return replace(parts, releases=releases, restored_objects=restored)

    def start_helm(self, helm: FakeHelm) -> asyncio.Task[HelmResult]:
        self._containers[helm] = container = SimulatedProcess(f"helm@{self.name}")
        task = container.start(helm.run())
        task.add_done_callback(lambda _: self.remove_container(helm))
        self.server.daemon.adopt(task)
        if not helm.is_dry_run:
            self.server.trace.add_line(self.name, f"runs helm {helm.action} {helm.name} {helm.values}")
            self.on_start(helm)
        return task

    def remove_container(self, helm: FakeHelm) -> None:
        if container := self._containers.pop(helm, None):
            container.kill()

    def remove_containers(self) -> None:
        for helm in list(self._containers):
            self.remove_container(helm)

    def get_time(self) -> float:
        return self.server.wall()

    async def send(self, helm: FakeHelm, method: str, target: str, body: Any) -> Response:
        await asyncio.sleep(self.server.delay())
        if helm not in self._containers or not self.etcd_node.is_powered:
            raise asyncio.CancelledError
        return self.respond(helm, method, target, body)

    def respond(self, helm: FakeHelm | None, method: str, target: str, body: Any) -> Response:
        is_dropped = self.drops_next_write and method != "GET"
        self.drops_next_write &= not is_dropped
        if is_dropped or self.is_isolated or not self.etcd_node.find_serving_clusters():
            return 0, {"message": "connection refused"}
        if helm is not None and helm.token and not self.apiserver.is_authorized(helm.token):
            return HTTPStatus.UNAUTHORIZED, {}
        status, result = self.apiserver.respond(method, target, body, self.get_time())
        if method != "GET" and status < HTTPStatus.MULTIPLE_CHOICES:
            self.on_write(Write(self, helm, method, target.partition("?")[0], result))
        return status, result


@dataclass(frozen=True)
class _AgentAccess:
    """Implements `Client` and `HelmProgram` for one agent process."""

    node: HelmNode
    process: SimulatedProcess

    async def request(
        self, method: str, target: str, body: bytes | None, content_type: str, accept: str = ""
    ) -> tuple[int, str]:
        await asyncio.sleep(self.node.server.delay())
        self.process.check()
        status, result = self.node.respond(None, method, target, body and json.loads(body))
        return status, json.dumps(result)

    async def prepare(self, image: str) -> None:
        await asyncio.sleep(self.node.server.delay())

    async def run(self, image: str, arguments: Sequence[str], files: Mapping[str, bytes]) -> HelmResult:
        self.process.check()
        token = json.loads(files["kubeconfig"])["users"][0]["user"].get("token", "")
        helm = FakeHelm(self.node, arguments, json.loads(files.get("values-1.yaml", "{}")), token)
        try:
            return await asyncio.shield(self.node.start_helm(helm))
        finally:
            if self.process.alive:
                self.node.remove_container(helm)
