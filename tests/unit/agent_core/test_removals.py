"""The agent removes only the items that an assignment lists for removal, and only while connected to the controller."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_testing.agent.harness import AgentHarness, run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service, with_file_input
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import Assignment, FileSpec, ObjectSpec, Removal, RemovalKind, Subject
from fairlead_wire.protocol.task import Footprint, OnChange, TaskState

ETCD = build_service("etcd", port=2379)
API = build_service("kube-apiserver", port=6443)
CONFIG = FileSpec.from_content("/etc/etcd.conf", "a")
FOOTPRINT = Footprint(directories=("/var/lib/etcd/cache",), data_directories=("/var/lib/etcd/data",))
ETCD_REMOVAL = Removal(RemovalKind.TASK, "etcd", ETCD.hash, "the cluster is deleted", footprint=FOOTPRINT)


def _with_removals(assignment: Assignment, *removals: Removal) -> Assignment:
    return replace(assignment, removals=removals)


async def _wait_for_removal(agent: AgentHarness, name: str) -> str:
    """Wait until the removal is reported as complete, and return its message."""
    await agent.until(
        lambda: (
            (observation := agent.get_observation(name, Subject.REMOVAL)) is not None
            and observation.state is TaskState.REMOVED
        )
    )
    observation = agent.get_observation(name, Subject.REMOVAL)
    assert observation is not None
    return observation.message


def test_task_removal_cleans_footprint_and_reports_kept_data() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            await agent.assign(build_assignment(ETCD))
            await agent.until_healthy("etcd")
            await agent.assign(_with_removals(build_assignment(revision=2), ETCD_REMOVAL))
            assert "/var/lib/etcd/data" in await _wait_for_removal(agent, "etcd")
            assert agent.host.cleaned == [(FOOTPRINT, False)]
            assert not agent.view.containers
            await agent.restart()
            await _wait_for_removal(agent, "etcd")
            assert len(agent.calls("stop")) == 1, "again is the same as once"

    run_virtual(main())


def test_data_is_deleted_only_with_destroy_data_flag() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            await agent.assign(build_assignment(ETCD))
            await agent.until_healthy("etcd")
            await agent.assign(_with_removals(build_assignment(revision=2), ETCD_REMOVAL))
            await _wait_for_removal(agent, "etcd")
            await agent.assign(_with_removals(build_assignment(revision=3), replace(ETCD_REMOVAL, destroy_data=True)))
            await agent.until(lambda: (FOOTPRINT, True) in agent.host.cleaned)

    run_virtual(main())


def test_nothing_is_removed_while_controller_is_unreachable() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            await agent.assign(build_assignment(ETCD))
            await agent.until_healthy("etcd")
            agent.offline()
            await agent.assign(_with_removals(build_assignment(revision=2), ETCD_REMOVAL))
            await agent.advance_time(60)
            assert not agent.calls("stop", "remove")
            await agent.online()
            await _wait_for_removal(agent, "etcd")

    run_virtual(main())


def test_removal_with_outdated_hash_keeps_task_and_data() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            await agent.assign(_with_removals(build_assignment(ETCD), replace(ETCD_REMOVAL, hash="another")))
            await agent.until_healthy("etcd")
            await _wait_for_removal(agent, "etcd")
            assert not agent.calls("stop", "remove")
            assert not agent.host.cleaned

    run_virtual(main())


def test_host_changes_are_reverted_last_and_not_reapplied() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            agent.lag = lambda: 0.5
            await agent.assign(build_assignment(with_file_input(ETCD, CONFIG, OnChange.NONE), CONFIG))
            await agent.until_healthy("etcd")
            host_removal = Removal(RemovalKind.HOST, "lab", reason="the cluster is deleted")
            await agent.assign(_with_removals(build_assignment(revision=2), ETCD_REMOVAL, host_removal))
            await _wait_for_removal(agent, "lab")
            calls = [call for call in agent.host.calls if call in ("clean_footprint", "undo_ledger")]
            assert calls == ["clean_footprint", "undo_ledger"]
            assert CONFIG.path not in agent.host.files
            await agent.advance_time(60)
            assert CONFIG.path not in agent.host.files

    run_virtual(main())


def test_cluster_can_be_reinstalled_on_reverted_host() -> None:
    async def main() -> None:
        async with run_agent("etcd:1", "kube-apiserver:1") as agent:
            spec = ObjectSpec.from_manifest("role/a", "/apis/a", "{}")
            assignment = build_assignment(with_file_input(ETCD, CONFIG, OnChange.NONE), API, CONFIG, spec)
            await agent.assign(assignment)
            await agent.until(lambda: "/apis/a" in agent.objects.manifests)
            removals = [Removal(RemovalKind.TASK, task.component, task.hash) for task in assignment.tasks]
            await agent.assign(
                _with_removals(build_assignment(revision=2), *removals, Removal(RemovalKind.HOST, "lab"))
            )
            await _wait_for_removal(agent, "lab")
            agent.objects.manifests.clear()
            await agent.assign(replace(assignment, revision=3))
            await agent.until_healthy("etcd")
            assert CONFIG.path in agent.host.files
            await agent.until(lambda: "/apis/a" in agent.objects.manifests)

    run_virtual(main())


@pytest.mark.parametrize(("name", "removal_name"), [("role/a", "role/a"), ("patch/node/a", "node/a")])
def test_objects_are_removed_through_the_apiserver_of_this_node(name: str, removal_name: str) -> None:
    async def main() -> None:
        async with run_agent("kube-apiserver:1") as agent:
            spec = ObjectSpec.from_manifest(name, "/apis/a", "{}")
            await agent.assign(build_assignment(API, spec))
            await agent.until(lambda: "/apis/a" in agent.objects.manifests)
            await agent.until(lambda: agent.get_observation(name, Subject.OBJECT).state is TaskState.HEALTHY)
            removal = Removal(RemovalKind.OBJECT, removal_name, path="/apis/a")
            await agent.assign(_with_removals(build_assignment(API, revision=2), removal))
            await _wait_for_removal(agent, removal_name)
            assert not agent.objects.manifests
            assert agent.get_observation(name, Subject.OBJECT).state is TaskState.PENDING

    run_virtual(main())


def test_an_empty_assignment_removes_nothing() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            await agent.assign(build_assignment(with_file_input(ETCD, CONFIG, OnChange.NONE), CONFIG))
            await agent.until_healthy("etcd")
            agent.clear_history()
            await agent.assign(build_assignment(revision=2))
            await agent.advance_time(60)
            assert not agent.calls("stop", "remove")
            assert CONFIG.path in agent.host.files

    run_virtual(main())
