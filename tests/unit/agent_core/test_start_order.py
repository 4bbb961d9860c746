"""The order in which components first start. A failing dependency never blocks the others permanently."""

from __future__ import annotations

import pytest

from fairlead_agent.machine.outcomes import ProbeResult
from fairlead_testing.agent.harness import run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service, with_file_input
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import TaskState

IMAGES = ("etcd:1", "kube-apiserver:1", "cri-dockerd:1", "kubelet:1", "flannel:1")
ETCD, API = build_service("etcd", port=2379), build_service("kube-apiserver", port=6443, seconds=180)
CRI, KUBELET, FLANNEL = (
    build_service("cri-dockerd", port=1),
    build_service("kubelet", port=10248),
    build_service("flannel", port=2),
)
ASSIGNMENT = build_assignment(ETCD, API, CRI, KUBELET, FLANNEL)


def test_dependencies_start_before_their_dependents() -> None:
    async def main() -> None:
        async with run_agent(*IMAGES) as agent:
            agent.prober.unhealthy[6443] = "connection refused"
            await agent.assign(ASSIGNMENT)
            observation = await agent.until_state("kubelet", TaskState.PREPARING)
            await agent.advance_time(5)
            assert [call.split()[1] for call in agent.calls("create")] == [
                "fairlead-etcd",
                "fairlead-kube-apiserver",
                "fairlead-cri-dockerd",
            ]
            observation = agent.get_observation("kubelet") or observation
            assert "waiting for kube-apiserver" in observation.message
            agent.prober.unhealthy.clear()
            await agent.until_healthy("kubelet", "flannel")
            assert [call.split()[1] for call in agent.calls("create")][3:] == ["fairlead-kubelet", "fairlead-flannel"]

    run_virtual(main())


def test_kubelet_needs_responding_apiserver_and_others_need_ready_one() -> None:
    async def main() -> None:
        async with run_agent(*IMAGES) as agent:
            forbidden = ProbeResult(False, "https://127.0.0.1:6443/readyz returned HTTP 403: forbidden", responded=True)
            agent.prober.answer = lambda probe: forbidden if probe.port == 6443 else ProbeResult(True)
            await agent.assign(ASSIGNMENT)
            await agent.until_healthy("kubelet")
            assert agent.steady() < 1
            await agent.advance_time(5)
            assert "waiting for kube-apiserver" in getattr(agent.get_observation("flannel"), "message", "")
            agent.prober.answer = None
            await agent.until_healthy("flannel")

    run_virtual(main())


def test_only_components_that_need_pod_cidr_wait_for_it() -> None:
    async def main() -> None:
        async with run_agent(*IMAGES, "kube-scheduler:1") as agent:
            no_pod_cidr = ProbeResult(False, "waiting for a pod CIDR", responded=True)
            agent.prober.answer = lambda probe: no_pod_cidr if probe.port == 10248 else ProbeResult(True)
            await agent.assign(build_assignment(*ASSIGNMENT.tasks, build_service("kube-scheduler", port=3)))
            await agent.until_healthy("kube-scheduler")
            await agent.advance_time(5)
            assert "waiting for kubelet" in getattr(agent.get_observation("flannel"), "message", "")
            agent.prober.answer = None
            await agent.until_healthy("flannel")

    run_virtual(main())


@pytest.mark.parametrize(("port", "seconds"), [(1, 30), (6443, 120)], ids=["cri-dockerd", "slow API server"])
def test_unhealthy_dependency_blocks_start_only_until_timeout(port: int, seconds: int) -> None:
    async def main() -> None:
        async with run_agent(*IMAGES) as agent:
            agent.prober.unhealthy[port] = "connection refused"
            await agent.assign(ASSIGNMENT)
            await agent.advance_time(seconds - 1)
            assert "waiting for" in agent.get_observation("kubelet").message
            await agent.until_healthy("kubelet", "flannel")
            assert seconds < agent.steady() < seconds + 5

    run_virtual(main())


def test_dependency_with_missing_image_does_not_block_start() -> None:
    async def main() -> None:
        async with run_agent(*(image for image in IMAGES if not image.startswith("kube-apiserver"))) as agent:
            await agent.assign(ASSIGNMENT)
            await agent.until_healthy("kubelet", "flannel")
            assert agent.steady() < 10, "the image that can't be pulled is not waited for"

    run_virtual(main())


def test_previously_healthy_dependency_is_not_waited_for() -> None:
    async def main() -> None:
        async with run_agent(*IMAGES) as agent:
            await agent.assign(ASSIGNMENT)
            await agent.until_healthy("kubelet", "flannel")
            agent.prober.unhealthy[6443] = "connection refused"
            await agent.advance_time(30)
            agent.clear_history()
            container_id = agent.runtime.get_container("fairlead-kubelet").id
            await agent.runtime.remove(container_id)
            await agent.until(lambda: bool(agent.calls("start")), seconds=2)

    run_virtual(main())


def test_restarted_agent_ignores_start_order() -> None:
    async def main() -> None:
        async with run_agent(*IMAGES) as agent:
            agent.prober.unhealthy[6443] = "connection refused"
            await agent.assign(ASSIGNMENT)
            await agent.advance_time(3)
            await agent.restart()
            await agent.until_healthy("kubelet")
            assert agent.steady() < 6

    run_virtual(main())


def test_files_of_removed_cluster_are_rechecked_without_restore_event() -> None:
    async def main() -> None:
        async with run_agent(*IMAGES) as agent:
            file = FileSpec.from_content("/etc/kubernetes/etcd.yaml", "a: 1")
            assignment = build_assignment(with_file_input(ETCD, file), file)
            await agent.assign(assignment)
            await agent.until_healthy("etcd")
            await agent.assign(build_assignment(revision=2))
            del agent.host.files[file.path]
            await agent.assign(build_assignment(with_file_input(ETCD, file), file, revision=3))
            await agent.until(lambda: file.path in agent.host.files)
            assert not [item for item in agent.happenings._events if item.kind == "file-restored"]

    run_virtual(main())
