"""Container replacement keeps the old container until the new one is healthy, and rolls back otherwise."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_agent.runtime.port import ContainerStatus, RestartPolicy
from fairlead_testing.agent.fake_runtime import Program
from fairlead_testing.agent.harness import AgentHarness, run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service, with_file_input
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.actions import LOOPBACK_FLAG
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import OnChange, TaskSpec, TaskState

OLD = build_service("etcd", "etcd:1", port=2379)
NEW = build_service("etcd", "etcd:2", port=2380)
NAME, PREVIOUS = "fairlead-etcd", "fairlead-etcd-previous"


async def _start_old_container(agent: AgentHarness, task: TaskSpec = OLD, *files: FileSpec) -> str:
    """Start the task that will be replaced, wait until it is healthy, and return its container ID."""
    await agent.assign(build_assignment(task, *files))
    await agent.until_healthy("etcd")
    agent.clear_history()
    return agent.runtime.get_container(NAME).id


def _list_container_names(agent: AgentHarness) -> set[str]:
    return {container.name for container in agent.runtime._containers.values()}


def test_old_container_is_removed_once_new_one_is_healthy() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2") as agent:
            old_id = await _start_old_container(agent)
            agent.prober.unhealthy[2380] = "not yet"
            await agent.assign(build_assignment(NEW, revision=2))
            await agent.until(lambda: PREVIOUS in _list_container_names(agent) and NAME in _list_container_names(agent))
            previous = agent.runtime.get_container(PREVIOUS)
            assert (previous.id, previous.status, previous.policy) == (old_id, ContainerStatus.EXITED, RestartPolicy.NO)
            agent.prober.unhealthy.clear()
            observation = await agent.until_state("etcd", TaskState.HEALTHY)
            await agent.until(lambda: PREVIOUS not in _list_container_names(agent))
            assert observation.hash == NEW.hash
            assert len(agent.calls("create")) == 1

    run_virtual(main())


def test_old_container_runs_until_new_image_and_files_are_ready() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            old_id = await _start_old_container(agent)
            await agent.assign(build_assignment(NEW, revision=2))
            await agent.advance_time(20)
            assert agent.runtime.get_container(NAME).status is ContainerStatus.RUNNING
            observation = agent.get_observation("etcd")
            assert observation is not None
            assert (observation.state, observation.hash) == (TaskState.HEALTHY, OLD.hash)
            assert "fetching image etcd:2" in observation.message
            agent.runtime.registry.add("etcd:2")
            await agent.until(lambda: agent.runtime.get_container(NAME).id != old_id, seconds=60)
            await agent.until(lambda: getattr(agent.get_observation("etcd"), "hash", "") == NEW.hash)

    run_virtual(main())


@pytest.mark.parametrize(("new_image", "is_rolled_back"), [("etcd:3.6.19-0", True), ("etcd:3.7.3-0", False)])
def test_etcd_is_not_rolled_back_to_an_older_minor_version(new_image, is_rolled_back) -> None:
    async def main() -> None:
        async with run_agent("etcd:3.6.18-0", new_image) as agent:
            old_id = await _start_old_container(agent, build_service("etcd", "etcd:3.6.18-0", port=2379))
            agent.prober.unhealthy[2380] = "connection refused"
            await agent.assign(build_assignment(build_service("etcd", new_image, port=2380), revision=2))
            await agent.advance_time(120)
            assert _list_container_names(agent) == {NAME}
            assert (agent.runtime.get_container(NAME).id == old_id) is is_rolled_back
            assert agent.get_observation("etcd").state is TaskState.FAILED

    run_virtual(main())


def test_unhealthy_replacement_is_rolled_back_and_not_retried() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2") as agent:
            old_id = await _start_old_container(agent)
            agent.prober.unhealthy[2380] = "connection refused"
            agent.runtime.programs["etcd"] = Program("unknown flag: --frobnicate\n", exit_code=1)
            await agent.assign(build_assignment(NEW, revision=2))
            observation = await agent.until_state("etcd", TaskState.FAILED)
            assert observation.hash == NEW.hash
            assert "unknown flag: --frobnicate" in observation.message
            await agent.until(lambda: agent.runtime.get_container(NAME).id == old_id)
            restored = agent.runtime.get_container(NAME)
            restored.program = Program()
            await agent.until(lambda: restored.status is ContainerStatus.RUNNING)
            assert restored.policy is RestartPolicy.ALWAYS
            await agent.advance_time(120)
            assert len(agent.calls("create")) == 1, "that hash is not tried again"
            assert _list_container_names(agent) == {NAME}

    run_virtual(main())


UNREACHABLE = 'Get "https://127.0.0.1:7443/api/v1/nodes": dial tcp 127.0.0.1:7443: connect: connection refused'


@pytest.mark.parametrize(
    ("output", "code", "least", "most"),
    [
        ("Error: unknown flag: --frobnicate", 1, 0, 2),
        ("listen tcp 127.0.0.1:2379: bind: address already in use", 1, 0, 2),
        (f"E0821 21:31:25.123456       1 main.go:1] {UNREACHABLE}", 1, 10, 12),
        ("Error: unknown flag: --frobnicate", 137, 10, 12),
        ("", 1, 10, 12),
    ],
    ids=["invalid flag", "port in use", "dependency unreachable", "killed", "no output"],
)
def test_crashing_replacement_fails_fast_unless_error_is_transient(
    output: str, code: int, least: float, most: float
) -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2") as agent:
            old_id = await _start_old_container(agent)
            agent.prober.unhealthy[2380] = "connection refused"
            agent.runtime.programs["etcd"] = Program(f"{output}\n", exit_code=code)
            await agent.assign(build_assignment(NEW, revision=2))
            start_time = agent.steady()
            observation = await agent.until_state("etcd", TaskState.FAILED)
            assert least <= agent.steady() - start_time < most
            assert f"exited with code {code}" in observation.message
            await agent.until(lambda: agent.runtime.get_container(NAME).id == old_id)

    run_virtual(main())


def test_rolled_back_replacement_is_retried_with_next_assignment() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2") as agent:
            await _start_old_container(agent)
            agent.prober.unhealthy[2380] = "connection refused"
            await agent.assign(build_assignment(NEW, revision=2))
            await agent.until_state("etcd", TaskState.FAILED)
            agent.prober.unhealthy.clear()
            await agent.assign(build_assignment(NEW, revision=3))
            await agent.until(
                lambda: (
                    (observation := agent.get_observation("etcd")) is not None
                    and (observation.state, observation.hash) == (TaskState.HEALTHY, NEW.hash)
                )
            )

    run_virtual(main())


@pytest.mark.parametrize("on_change", [OnChange.REPLACE, OnChange.NONE])
def test_rollback_restores_files_before_old_container(on_change: OnChange) -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2") as agent:
            good, bad = FileSpec.from_content("/etc/etcd.conf", "good"), FileSpec.from_content("/etc/etcd.conf", "bad")
            old_task, new_task = with_file_input(OLD, good, on_change), with_file_input(NEW, bad, on_change)
            old_id = await _start_old_container(agent, old_task, good)
            agent.prober.unhealthy[2380] = "connection refused"
            await agent.assign(build_assignment(new_task, bad, revision=2))
            await agent.until_state("etcd", TaskState.FAILED)
            await agent.until(lambda: agent.runtime.get_container(NAME).id == old_id)
            assert agent.host.files["/etc/etcd.conf"].content == b"good"
            await agent.advance_time(60)
            assert agent.host.files["/etc/etcd.conf"].content == b"good"

    run_virtual(main())


def test_rollback_keeps_files_shared_with_other_components() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2", "flannel:1") as agent:
            old_file, new_file = (
                FileSpec.from_content("/etc/ca.crt", "old"),
                FileSpec.from_content("/etc/ca.crt", "new"),
            )
            flannel = with_file_input(build_service("flannel"), old_file, OnChange.NONE)
            await agent.assign(build_assignment(flannel, with_file_input(OLD, old_file, OnChange.NONE), old_file))
            await agent.until_healthy("etcd", "flannel")
            agent.prober.unhealthy[2380] = "connection refused"
            await agent.assign(
                build_assignment(flannel, with_file_input(NEW, new_file, OnChange.NONE), new_file, revision=2)
            )
            await agent.until_state("etcd", TaskState.FAILED)
            await agent.advance_time(10)
            assert agent.host.files[old_file.path].content == b"new"

    run_virtual(main())


def test_unstartable_replacement_is_rolled_back_immediately() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2") as agent:
            old_id = await _start_old_container(agent)
            agent.runtime.unstartable["etcd"] = "exec: no such file"
            await agent.assign(build_assignment(NEW, revision=2))
            start_time = agent.steady()
            observation = await agent.until_state("etcd", TaskState.FAILED)
            assert "exec: no such file" in observation.message
            assert agent.steady() - start_time < 1
            agent.runtime.unstartable.clear()
            await agent.until(lambda: agent.runtime.get_container(NAME).id == old_id)
            await agent.until(lambda: agent.runtime.get_container(NAME).status is ContainerStatus.RUNNING)

    run_virtual(main())


def test_replacement_is_started_again_after_one_docker_failure() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2") as agent:
            old_id = await _start_old_container(agent)
            agent.runtime.stumbles["etcd"] = 2
            await agent.assign(build_assignment(NEW, revision=2))
            await agent.until(lambda: getattr(agent.get_observation("etcd"), "hash", "") == NEW.hash, seconds=5)
            await agent.until_healthy("etcd")
            assert old_id not in agent.runtime._containers

    run_virtual(main())


def test_replacement_is_retried_after_repeated_docker_failures() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2") as agent:
            old_id = await _start_old_container(agent)
            agent.runtime.stumbles["etcd"] = 3
            await agent.assign(build_assignment(NEW, revision=2))
            observation = await agent.until_state("etcd", TaskState.FAILED)
            assert "runc create failed" in observation.message
            assert "will retry" in observation.message
            await agent.until(lambda: agent.runtime.get_container(NAME).id == old_id, seconds=5)
            await agent.restart()
            await agent.until(lambda: getattr(agent.get_observation("etcd"), "hash", "") == NEW.hash, seconds=60)
            await agent.until_healthy("etcd")
            assert _list_container_names(agent) == {NAME}

    run_virtual(main())


def test_replacement_removed_before_its_start_is_recreated() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2", lag=lambda: 0.05) as agent:
            old_id = await _start_old_container(agent)
            await agent.assign(build_assignment(NEW, revision=2))
            await agent.until(lambda: {NAME, PREVIOUS} <= _list_container_names(agent))
            replacement = agent.runtime.get_container(NAME)
            assert replacement.status is ContainerStatus.CREATED
            await agent.runtime.remove(replacement.id)
            await agent.until(lambda: old_id not in agent.runtime._containers)
            observation = await agent.until_state("etcd", TaskState.HEALTHY)
            assert (observation.hash, agent.runtime.get_container(NAME).spec) == (NEW.hash, NEW)

    run_virtual(main())


def test_externally_removed_image_causes_no_outage() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            agent.runtime.registry.add("etcd:2")
            old_id = await _start_old_container(agent)
            agent.prober.unhealthy[2380] = "not yet"
            await agent.assign(build_assignment(NEW, revision=2))
            await agent.until(lambda: "etcd:2" in agent.view.images)
            agent.runtime.images.discard("etcd:2")
            agent.prober.unhealthy.clear()
            await agent.until(lambda: getattr(agent.get_observation("etcd"), "hash", "") == NEW.hash)
            await agent.until_healthy("etcd")
            assert old_id not in agent.runtime._containers

    run_virtual(main())


def test_assignment_reverted_during_replacement_restores_old_container() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2") as agent:
            old_id = await _start_old_container(agent)
            agent.prober.unhealthy[2380] = "not yet"
            await agent.assign(build_assignment(NEW, revision=2))
            await agent.until(lambda: PREVIOUS in _list_container_names(agent) and NAME in _list_container_names(agent))
            await agent.assign(build_assignment(OLD, revision=3))
            await agent.until(
                lambda: _list_container_names(agent) == {NAME} and agent.runtime.get_container(NAME).id == old_id
            )
            await agent.until_healthy("etcd")
            assert agent.runtime.get_container(NAME).policy is RestartPolicy.ALWAYS

    run_virtual(main())


@pytest.mark.parametrize("moment", [0.01 * step for step in range(0, 60, 2)])
@pytest.mark.parametrize("healthy", [True, False])
def test_replacement_completes_after_agent_is_killed_at_any_point(moment: float, healthy: bool) -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "etcd:2", lag=lambda: 0.02) as agent:
            await _start_old_container(agent)
            if not healthy:
                agent.prober.unhealthy[2380] = "connection refused"
            await agent.assign(build_assignment(NEW, revision=2))
            await agent.advance_time(moment)
            await agent.restart()
            state = TaskState.HEALTHY if healthy else TaskState.FAILED
            await agent.until(
                lambda: (
                    (observation := agent.get_observation("etcd")) is not None
                    and observation.state is state
                    and observation.hash == NEW.hash
                )
            )
            await agent.until(lambda: _list_container_names(agent) == {NAME})
            container = agent.runtime.get_container(NAME)
            await agent.until(lambda: container.status is ContainerStatus.RUNNING)
            assert container.policy is RestartPolicy.ALWAYS
            assert container.spec == (NEW if healthy else OLD)

    run_virtual(main())


@pytest.mark.parametrize(
    ("old_args", "version", "new_args", "is_rolled_back"),
    [
        ((), "v1.36.9", (), True),
        ((), "v1.37.2", ("--emulated-version=1.36",), True),
        ((), "v1.37.2", (), False),
        ((), "v1.36.8", (LOOPBACK_FLAG,), False),
        ((LOOPBACK_FLAG,), "v1.36.8", (), False),
    ],
)
def test_apiserver_is_not_rolled_back_across_a_restore_or_a_minor_version(
    old_args, version, new_args, is_rolled_back
) -> None:
    old = replace(build_service("kube-apiserver", "kube-apiserver:v1.36.8", port=6443), args=old_args)
    new = replace(build_service("kube-apiserver", f"kube-apiserver:{version}", port=6444), args=new_args)

    async def main() -> None:
        async with run_agent(old.image, new.image) as agent:
            await agent.assign(build_assignment(old))
            await agent.until_healthy("kube-apiserver")
            old_id = agent.runtime.get_container("fairlead-kube-apiserver").id
            agent.prober.unhealthy[6444] = "connection refused"
            await agent.assign(build_assignment(new, revision=2))
            await agent.advance_time(40)
            assert _list_container_names(agent) == {"fairlead-kube-apiserver"}
            assert (agent.runtime.get_container("fairlead-kube-apiserver").id == old_id) is is_rolled_back

    run_virtual(main())


@pytest.mark.parametrize(("version", "is_rolled_back"), [("v1.36.9", True), ("v1.37.2", False)])
def test_retired_apiserver_of_an_older_minor_version_stays_down_after_failed_pulls(version, is_rolled_back) -> None:
    old = build_service("kube-apiserver", "kube-apiserver:v1.36.8", port=6443)
    new = build_service("kube-apiserver", f"kube-apiserver:{version}", port=6444)

    async def main() -> None:
        async with run_agent(old.image, new.image) as agent:
            await agent.assign(build_assignment(old))
            await agent.until_healthy("kube-apiserver")
            agent.prober.unhealthy[6444] = "not yet"
            await agent.assign(build_assignment(new, revision=2))
            await agent.until(lambda: len(_list_container_names(agent)) == 2)
            agent.runtime.images.discard(new.image)
            await agent.runtime.remove(agent.runtime.get_container(new.container_name).id)
            await agent.advance_time(60)
            assert _list_container_names(agent) == ({old.container_name} if is_rolled_back else set())

            agent.runtime.registry.add(new.image)
            agent.prober.unhealthy.clear()
            await agent.advance_time(120)
            assert agent.runtime.get_container(new.container_name).spec == (old if is_rolled_back else new)

    run_virtual(main())
