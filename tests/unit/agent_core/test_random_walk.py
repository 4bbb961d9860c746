"""A random walk: after any sequence of events, the node converges to its assignment."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cache
from random import Random

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from fairlead_agent.runtime.port import ContainerStatus, RestartPolicy
from fairlead_testing.agent.harness import AgentHarness, run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service, with_certificate_input, with_file_input
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import Assignment, CertificateSpec, FileSpec, Subject
from fairlead_wire.protocol.task import OnChange, TaskSpec, TaskState

pytestmark = pytest.mark.slow

COMPONENTS = ("etcd", "kube-apiserver", "api-proxy")
PORTS = {"etcd": 2379, "kube-apiserver": 6443, "api-proxy": 0}
CERTIFICATE = CertificateSpec("/etc/kubernetes/pki/etcd.crt", "etcd", "node-1", client=True)
IMAGES = tuple(f"{component}:{version}" for component in COMPONENTS for version in range(3))


@cache
def build_versioned_assignment(versions: tuple[int, int, int], revision: int) -> Assignment:
    """Build an assignment that has each component and its file at the given version."""
    entries: list[TaskSpec | FileSpec | CertificateSpec] = [CERTIFICATE]
    for component, version in zip(COMPONENTS, versions, strict=True):
        file = FileSpec.from_content(f"/etc/kubernetes/{component}.yaml", f"version {version}")
        task = build_service(component, f"{component}:{version}", PORTS[component], seconds=5)
        on_change = OnChange.SIGNAL if component == "api-proxy" else OnChange.REPLACE
        task = with_file_input(task, file, on_change, "SIGHUP" if on_change is OnChange.SIGNAL else "")
        entries += [with_certificate_input(task, CERTIFICATE) if component == "etcd" else task, file]
    return build_assignment(*entries, revision=revision)


@dataclass
class RandomWalk:
    """The events that can happen to one node. `revision` is the controller's newest revision."""

    agent: AgentHarness
    random: Random
    revision: int = 1
    versions: tuple[int, int, int] = (0, 0, 0)

    async def assign(self) -> None:
        self.revision += 1
        self.versions = tuple(self.random.randrange(3) for _ in COMPONENTS)  # type: ignore[assignment]
        await self.agent.assign(build_versioned_assignment(self.versions, self.revision))

    async def die(self) -> None:
        name = f"fairlead-{self.random.choice(COMPONENTS)}"
        if (
            name in self._list_container_names()
            and self.agent.runtime.get_container(name).status is ContainerStatus.RUNNING
        ):
            self.agent.runtime.die(name, 137)

    async def stop_by_hand(self) -> None:
        await self._apply_to_random_container(lambda container_id: self.agent.runtime.stop(container_id, 1))

    async def remove_by_hand(self) -> None:
        await self._apply_to_random_container(self.agent.runtime.remove)

    async def toggle_engine(self) -> None:
        if self.agent.runtime.away:
            self.agent.runtime.start_engine(self.random.random() < 0.5)
        else:
            self.agent.runtime.stop_engine()

    async def toggle_controller(self) -> None:
        if self.agent.view.online:
            self.agent.offline()
        else:
            await self.agent.online()

    async def edit(self) -> None:
        paths = sorted(self.agent.host.files)
        if paths:
            path = self.random.choice(paths)
            if self.random.random() < 0.5:
                del self.agent.host.files[path]
            else:
                self.agent.host.files[path].content += b"#"

    async def toggle_health(self) -> None:
        port = self.random.choice((2379, 6443))
        if self.agent.prober.unhealthy.pop(port, None) is None:
            self.agent.prober.unhealthy[port] = "connection refused"

    async def toggle_starts(self) -> None:
        component = self.random.choice(COMPONENTS)
        if self.agent.runtime.unstartable.pop(component, None) is None:
            self.agent.runtime.unstartable[component] = "the port is taken"

    async def lose_image(self) -> None:
        self.agent.runtime.images.discard(self.random.choice(IMAGES))

    async def fill_disk(self) -> None:
        self.agent.host.refusals = {} if self.agent.host.refusals else dict.fromkeys(self.agent.host.files, "full")

    async def restart_agent(self) -> None:
        await self.agent.restart()

    async def heal(self) -> None:
        """Clear all faults and send the newest assignment again."""
        agent = self.agent
        agent.runtime.start_engine()
        agent.runtime.unstartable.clear()
        agent.runtime.registry.update(IMAGES)
        agent.prober.unhealthy.clear()
        agent.host.refusals = {}
        await agent.online()
        self.revision += 1
        await agent.assign(build_versioned_assignment(self.versions, self.revision))

    def converged(self) -> bool:
        desired = build_versioned_assignment(self.versions, self.revision)
        return all(self._is_healthy(task) for task in desired.tasks) and all(
            (file := self.agent.host.files.get(spec.path)) is not None and file.content == spec.content
            for spec in desired.files
        )

    def _is_healthy(self, task: TaskSpec) -> bool:
        observation = self.agent.reporter.latest.get((Subject.TASK, task.component))
        if observation is None or (observation.state, observation.hash) != (TaskState.HEALTHY, task.hash):
            return False
        names = self._list_container_names()
        container = self.agent.runtime.get_container(task.container_name) if task.container_name in names else None
        has_no_previous = f"{task.container_name}-previous" not in names
        if not has_no_previous or container is None or container.status is not ContainerStatus.RUNNING:
            return False
        return container.spec == task and container.policy is RestartPolicy.ALWAYS

    def _list_container_names(self) -> set[str]:
        return {item.name for item in self.agent.runtime._containers.values()}

    async def _apply_to_random_container(self, action: Callable[[str], Awaitable[None]]) -> None:
        container_ids = sorted(self.agent.runtime._containers)
        if container_ids and not self.agent.runtime.away:
            await action(self.random.choice(container_ids))


STEPS = tuple(
    name
    for name in vars(RandomWalk)
    if not name.startswith("_") and name not in ("heal", "converged", "revision", "versions")
)


# A replacement times out just after the revision that fixes the problem that blocked it.
LATE_REVISION_STEPS = [
    *(("fill_disk", 2.0), ("toggle_starts", 1.5), ("assign", 1.0), ("fill_disk", 1.0), ("assign", 0.0)),
    *(("toggle_health", 1.0), ("toggle_health", 2.015625), ("fill_disk", 1.3125), ("stop_by_hand", 1.8125)),
    ("assign", 2.75),
]
# A replacement container is removed externally between its creation and its start.
REMOVED_REPLACEMENT_STEPS = [
    *(("stop_by_hand", 0.0), ("assign", 1.0), ("assign", 0.0), ("toggle_starts", 0.0), ("assign", 1.0)),
    ("remove_by_hand", 0.0),
]
# The previous container is removed externally just before the agent removes it.
REMOVED_PREVIOUS_STEPS = [
    ("stop_by_hand", 1.0),
    ("assign", 0.0),
    ("die", 0.0),
    ("assign", 1.0),
    ("remove_by_hand", 0.0),
]


@settings(max_examples=max(20, settings().max_examples // 4))
@given(
    steps=st.lists(st.tuples(st.sampled_from(STEPS), st.floats(0.0, 3.0)), max_size=25),
    seed=st.integers(0, 2**32),
)
@example(LATE_REVISION_STEPS, 3170)
@example(REMOVED_REPLACEMENT_STEPS, 64499)
@example(REMOVED_PREVIOUS_STEPS, 0)
def test_agent_converges_without_duplicate_containers(steps: list[tuple[str, float]], seed: int) -> None:
    async def main() -> None:
        random = Random(seed)
        async with run_agent(*IMAGES, lag=lambda: random.random() * 0.1, random=random.random) as agent:
            walk = RandomWalk(agent, random)
            await agent.assign(build_versioned_assignment(walk.versions, 1))
            for name, seconds in steps:
                await getattr(walk, name)()
                await agent.advance_time(seconds)
            await walk.heal()
            await agent.until(lambda: walk.converged() and not agent.view.in_flight, seconds=180, step=0.01)
            agent.clear_history()
            await agent.advance_time(70)
            assert walk.converged()
            assert not agent.calls("create", "start", "stop", "rename", "remove", "set_restart", "run_inside")
            assert not agent.doubles

    run_virtual(main())
