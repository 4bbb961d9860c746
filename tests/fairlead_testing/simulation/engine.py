"""The Docker Engine of a simulated server, which runs on virtual time and checks invariants.

A component has at most one running container. No container is created while one with the same spec exists. A container
is removed only on request or when it has a replacement.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from fairlead_agent.runtime.port import ContainerStatus, EngineUnavailable, Login, NoSuchImage, RuntimeFailure
from fairlead_controller.plan.catalog import ETCD
from fairlead_testing.agent.fake_runtime import FakeContainer, FakeRuntime, Program
from fairlead_testing.simulation.process import SimulatedProcess
from fairlead_testing.simulation.schedule import FAILING_VERBOSITY
from fairlead_testing.simulation.trace import SimulationTrace
from fairlead_wire.protocol.task import Probe, TaskSpec

FOREIGN_CONTAINER, POD = "somebody-elses-database", "k8s_web_web_default"
POD_LABELS = {"io.kubernetes.pod.name": "web", "io.kubernetes.docker.type": "container"}
DISK_FULL_ERROR = "no space left on device"
UNSTARTABLE = Program("Error: this verbosity brings bad luck\n", exit_code=1)


class SimulatedEngine(FakeRuntime):
    """A fake Docker Engine that reports each invariant violation to `report_violation`.

    `check_removal` returns the reason why a container must not be removed, or "".
    """

    def __init__(
        self, name: str, now_ms: Callable[[], int], trace: SimulationTrace, report_violation: Callable[[str], None]
    ) -> None:
        super().__init__(now_ms=now_ms)
        self.name, self._trace, self._report_violation = name, trace, report_violation
        self.check_removal: Callable[[FakeContainer], str] = lambda container: ""
        self.on_start: Callable[[FakeContainer], None] = lambda container: None
        self.get_startup_error: Callable[[FakeContainer], str] = lambda container: ""
        self.full = self.unplugged = False
        self.unstartable_image = ""
        self.created_at: dict[str, float] = {}
        self.foreign_ids = [self.add(FOREIGN_CONTAINER, {}), self.add(POD, POD_LABELS)]

    def all(self) -> tuple[FakeContainer, ...]:
        """Return the component containers, sorted by name."""
        managed = (container for container in self._containers.values() if container.component)
        return tuple(sorted(managed, key=lambda container: container.name))

    def has(self, identity: str) -> bool:
        return identity in self._containers

    def find_probe_target(self, probe: Probe) -> FakeContainer | None:
        """Return the running container that a probe targets, or None."""
        for container in self._containers.values():
            if (
                container.status is ContainerStatus.RUNNING
                and container.spec is not None
                and container.spec.probe == probe
            ):
                return container
        return None

    def runs(self, component: str) -> bool:
        return any(
            container.component == component and container.status is ContainerStatus.RUNNING for container in self.all()
        )

    async def pull(self, reference: str, login: Login | None = None) -> None:
        if self.full:
            raise RuntimeFailure(f"{reference} could not be pulled: {DISK_FULL_ERROR}")
        if self.unplugged:
            raise NoSuchImage(f"{reference} could not be pulled: the registry does not answer")
        self.registry.add(reference)
        await super().pull(reference, login)

    async def create(self, cluster: str, spec: TaskSpec, name: str) -> str:
        if self.full:
            raise RuntimeFailure(DISK_FULL_ERROR)
        identity = await super().create(cluster, spec, name)
        self.created_at[identity] = asyncio.get_running_loop().time()
        for other in self.all():
            if other.id != identity and other.component == spec.component and other.spec == spec:
                self._report_violation(
                    f"{self.name}: {spec.component} was created while one of the same spec was there"
                )
        return identity

    async def remove(self, container_id: str) -> None:
        container = self._containers.get(container_id)
        if (
            container is not None
            and container.component
            and not self.away
            and (reason := self.check_removal(container))
        ):
            self._report_violation(f"{self.name}: {container.name} was removed, {reason}")
        await super().remove(container_id)

    def remove_by_hand(self, container: FakeContainer) -> None:
        """Simulate a user running `docker rm -f`."""
        self._containers.pop(container.id, None)
        self._emit_event("die", container, 137)
        self._emit_event("destroy", container)

    def stop_by_hand(self, container: FakeContainer) -> None:
        """Simulate a user running `docker stop`."""
        if container.status is ContainerStatus.RUNNING:
            container.stopped_by_hand = True
            self._exit_container(container, 143)

    def power_off(self) -> None:
        """Stop the Engine with its server. Containers restart at boot according to their restart policy."""
        self.stop_engine()

    def _run_container(self, container: FakeContainer) -> None:
        spec = container.spec
        if spec is not None and (f"--v={FAILING_VERBOSITY}" in spec.args or spec.image == self.unstartable_image):
            container.program = UNSTARTABLE
        elif container.component == ETCD:
            reason = self.get_startup_error(container)
            container.program = Program(f"{reason}\n", exit_code=1) if reason else Program()
        super()._run_container(container)
        self._trace.add_line(self.name, f"runs {container.name}")
        running = [other for other in self.all() if other.component == container.component and _is_running(other)]
        if len(running) > 1 and container.component:
            self._report_violation(f"{self.name}: {container.component} runs in {len(running)} containers at once")
        self.on_start(container)

    def _exit_container(self, container: FakeContainer, exit_code: int) -> None:
        super()._exit_container(container, exit_code)
        self._trace.add_line(self.name, f"ends {container.name} with {exit_code}")
        if container.status is ContainerStatus.RESTARTING:
            loop = asyncio.get_running_loop()
            loop.call_later((container.restart_at_ms - self._now_ms() + 1) / 1000, self._restart_due)

    def _restart_due(self) -> None:
        if not self.away:
            self.catch_up()


def _is_running(container: FakeContainer) -> bool:
    return container.status is ContainerStatus.RUNNING


class EngineHandle:
    """One agent process's connection to the Engine. A call completes even if the agent is killed in the meantime."""

    def __init__(
        self, engine: SimulatedEngine, daemon: SimulatedProcess, delay: Callable[[], float], trace: SimulationTrace
    ) -> None:
        self._engine, self._daemon, self._delay, self._trace = engine, daemon, delay, trace

    def __getattr__(self, name: str) -> Any:
        call = getattr(self._engine, name)
        if name == "events":
            return call

        async def call_engine(*arguments: Any) -> Any:
            call_task = self._daemon.start(self._execute_call(name, call, arguments))
            # the caller may be gone
            call_task.add_done_callback(lambda task: task.cancelled() or task.exception())
            return await asyncio.shield(call_task)

        return call_engine

    async def _execute_call(self, name: str, call: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
        await asyncio.sleep(self._delay())
        try:
            result = await call(*arguments)
        except EngineUnavailable:
            raise
        except RuntimeFailure as error:
            self._trace.add_line(self._engine.name, f"refuses {name}: {error}")
            raise
        if name not in ("containers", "has_image", "engine", "logs"):
            self._trace.add_line(
                self._engine.name, f"{name} {' '.join(_format_argument(argument) for argument in arguments)}"
            )
        await asyncio.sleep(self._delay())
        return result


def _format_argument(argument: Any) -> str:
    return argument.component if isinstance(argument, TaskSpec) else str(argument).removeprefix("0" * 60)
