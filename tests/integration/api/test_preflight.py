"""Preflight over real gRPC: a refused apply changes nothing, and a skipped check is recorded with the user's name."""

from __future__ import annotations

import re
from functools import partial
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import clusters_pb2, nodes_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead_controller.api.actions import join_checks, planning
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.validation.preflight.checks import CHECK_NAMES
from fairlead_testing.controller.api_server import (
    add_ready_node,
    open_user_channel,
    run_idle_agent,
    run_responsive_agent,
    wait_on_feed,
)
from fairlead_testing.controller.cluster_client import SPEC, build_source
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.planner.preflight import build_inspection
from fairlead_wire.errors import FairleadError, Invalid, Missing, Refused
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.inspection import Holder, KubeletFolder, Listener
from fairlead_wire.security.identity import Role

FAILING_INSPECTION = build_inspection(
    listeners=(Listener("tcp", "0.0.0.0", 6443, "nginx (process 7)"),), ip_forward=False, swap_bytes=1
)
SOURCE = build_source()


class PreflightClient:
    """A client for the plan, apply and node check calls."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self.clusters, self.nodes = ClusterServiceStub(channel), NodeServiceStub(channel)

    async def plan(self) -> clusters_pb2.PlanClusterResponse:
        return await self.clusters.PlanCluster(clusters_pb2.PlanClusterRequest(source=SOURCE))

    async def apply(self, *skipped: str, spec: str = SPEC) -> clusters_pb2.ApplyClusterResponse:
        request = clusters_pb2.ApplyClusterRequest(source=build_source(spec), skip_checks=skipped)
        return await self.clusters.ApplyCluster(request)

    async def check(self, *names: str, role: str = "") -> list[nodes_pb2.NodeCheck]:
        request = nodes_pb2.CheckNodesRequest(names=[f"nodes/{name}" for name in names], role=role)
        return list((await self.nodes.CheckNodes(request)).checks)

    async def expect_error(self, call: Any) -> FairleadError:
        with pytest.raises(grpc.RpcError) as caught:
            await call
        return from_rpc_error(caught.value)


@pytest.fixture
def anna(admin: grpc.aio.Channel) -> PreflightClient:
    return PreflightClient(admin)


def read_stored_state(server: FleetServer) -> dict[str, Any]:
    """Return all stored state that an apply can change."""

    def read(repositories: Any) -> dict[str, Any]:
        return {
            "clusters": repositories.clusters.all(),
            "claims": repositories.claims.all(),
            "operations": repositories.operations.all(),
            "authority": repositories.cas.get("lab", "cluster"),
            "assignments": [repositories.assignments.get(node.id).revision for node in repositories.nodes.all()],
            "events": [event.kind for event in repositories.events.list_page(limit=1000)],
        }

    return server.store.now(read)


async def test_failed_check_refuses_apply_and_changes_nothing(server: FleetServer, anna: PreflightClient) -> None:
    async with run_responsive_agent(server, "web-1", inspection=FAILING_INSPECTION) as agent:
        before = read_stored_state(server)
        error = await anna.expect_error(anna.apply())
        assert isinstance(error, Refused)
        assert error.reason == "CHECKS_FAILED"
        assert [str(problem).split("]")[0] for problem in error.problems] == ["web-1: [ports", "web-1: [forwarding"]
        assert "port 6443" in error.problems[0].what
        assert "Stop nginx (process 7)" in error.problems[0].what
        assert error.next_step.endswith("`--skip-check ports --skip-check forwarding`.")
        assert read_stored_state(server) == before
        assert before["clusters"] == before["claims"] == before["operations"] == ()
        assert before["assignments"] == [0]
        assert agent.assigned.revision == 0


async def test_a_server_that_does_not_answer_is_refused(server: FleetServer, anna: PreflightClient) -> None:
    add_ready_node(server, "web-1")
    before = read_stored_state(server)
    error = await anna.expect_error(anna.apply())
    assert isinstance(error, Refused)
    assert [problem.where for problem in error.problems] == ["web-1"]
    assert re.match(r"\[reachable\] .*not connected", error.problems[0].what)
    assert read_stored_state(server) == before


async def test_skipped_check_is_recorded_with_the_user(server: FleetServer, anna: PreflightClient) -> None:
    async with run_idle_agent(server, "web-1", inspection=FAILING_INSPECTION):
        error = await anna.expect_error(anna.apply("ports"))
        assert [problem.what.split("]")[0] for problem in error.problems] == ["[forwarding"]
        response = await anna.apply("ports", "forwarding")
        assert response.revision == 1
        assert {finding.check for finding in response.findings} == {"ports", "forwarding", "swap"}
        [event] = server.events("checks-skipped")
        assert (event.principal, event.cluster) == ("anna", "lab")
        assert re.search(r"ports on web-1 \(.*6443.*nginx \(process 7\)", event.message)


async def test_skipping_a_passing_check_records_no_event(server: FleetServer, anna: PreflightClient) -> None:
    async with run_idle_agent(server, "web-1"):
        await anna.apply(*CHECK_NAMES)
        assert server.events("checks-skipped") == []


async def test_skipping_an_unknown_check_is_rejected(anna: PreflightClient) -> None:
    error = await anna.expect_error(anna.apply("ports", "prots"))
    assert isinstance(error, Invalid)
    assert [(problem.where, problem.what.split()[0]) for problem in error.problems] == [("skip_checks", "prots")]
    assert "disk-space" in error.next_step


async def test_warnings_do_not_block_apply(server: FleetServer, anna: PreflightClient) -> None:
    async with run_responsive_agent(server, "web-1", inspection=build_inspection(swap_bytes=1)):
        plan = await anna.plan()
        assert [finding.check for finding in plan.findings] == ["swap"]
        response = await anna.apply()
        assert [(finding.check, finding.node) for finding in response.findings] == [("swap", "web-1")]


async def test_plan_shows_failed_checks_and_changes_nothing(server: FleetServer, anna: PreflightClient) -> None:
    async with run_idle_agent(server, "web-1", inspection=FAILING_INSPECTION):
        before = read_stored_state(server)
        plan = await anna.plan()
        assert [(finding.check, finding.severity) for finding in plan.findings] == [
            ("ports", nodes_pb2.SEVERITY_ERROR),
            ("forwarding", nodes_pb2.SEVERITY_ERROR),
            ("swap", nodes_pb2.SEVERITY_WARNING),
        ]
        assert plan.moves
        assert read_stored_state(server) == before


async def test_existing_cluster_nodes_are_not_blocked_by_checks(server: FleetServer, anna: PreflightClient) -> None:
    async with run_responsive_agent(server, "web-1") as agent:
        await anna.apply()
        await wait_on_feed(server.feed, "events", lambda: bool(server.store.now(lambda stored: stored.claims.all())))
        agent.inspection = FAILING_INSPECTION
        assert list((await anna.plan()).findings) == []
        assert (await anna.apply()).revision == 1


async def test_vip_is_refused_only_if_a_foreign_host_uses_it(server: FleetServer, anna: PreflightClient) -> None:
    free_vip_spec, taken_vip_spec = (f"{SPEC}  controlPlane: {{address: 192.0.2.{last}}}\n" for last in (100, 101))
    printer, own_node = Holder("192.0.2.101", "02:00:00:00:00:07"), Holder("192.0.2.100")
    async with run_responsive_agent(server, "web-1", inspection=build_inspection(holders=(printer,))) as agent:
        [problem] = (await anna.expect_error(anna.apply(spec=taken_vip_spec))).problems
        assert problem.what.startswith("[taken-addresses] spec.controlPlane.address ")
        await anna.apply(spec=free_vip_spec)
        await wait_on_feed(server.feed, "events", lambda: bool(server.events("operation-succeeded")))
        agent.inspection = build_inspection(holders=(printer, own_node), ip_forward=False)
        before = read_stored_state(server)
        assert list((await anna.expect_error(anna.apply(spec=taken_vip_spec))).problems) == [problem], (
            "an existing cluster is checked too"
        )
        assert read_stored_state(server) == before
        assert (await anna.apply(spec=f"{free_vip_spec}  workers: {{match: {{}}}}\n")).revision == 2


@pytest.mark.slow
async def test_a_node_that_could_not_be_checked_for_a_new_address_is_named(
    server: FleetServer, anna: PreflightClient
) -> None:
    async def list_findings() -> list[tuple[str, str, int]]:
        request = clusters_pb2.PlanClusterRequest(
            source=build_source(f"{SPEC}  controlPlane: {{address: 192.0.2.100}}\n")
        )
        return [
            (finding.node, finding.check, finding.severity)
            for finding in (await anna.clusters.PlanCluster(request)).findings
        ]

    async with run_responsive_agent(server, "web-1") as agent:
        await anna.apply()
        await wait_on_feed(server.feed, "events", lambda: bool(server.events("operation-succeeded")))
        agent.inspection = build_inspection(gaps=("firewall rules: timed out",), swap_bytes=1)
        assert await list_findings() == [("web-1", "inspection", nodes_pb2.SEVERITY_WARNING)]
    assert await list_findings() == [("web-1", "reachable", nodes_pb2.SEVERITY_WARNING)]


async def test_data_in_the_kubelet_image_is_reported_before_it_is_lost(
    server: FleetServer, anna: PreflightClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cluster of the first edition does not change until a user applies a spec, and that apply is checked first."""
    async with run_responsive_agent(server, "web-1") as agent:
        with monkeypatch.context() as earlier:
            earlier.setattr(planning, "LATEST_EDITION", Edition.FIRST)
            await anna.apply()
        await wait_on_feed(server.feed, "events", lambda: bool(server.events("operation-succeeded")))
        [kubelet] = [move for move in (await anna.plan()).moves if move.component == "kubelet"]
        assert "`subPath`" in kubelet.details[0]

        error = await anna.expect_error(anna.apply())
        assert [problem.what.partition("]")[0] for problem in error.problems] == ["[kubelet-folders"], "an older agent"
        lost = KubeletFolder("/srv/shop", unsaved=True, pods=("default/shop-0",))
        agent.inspection = build_inspection(kubelet_folders_known=True, kubelet_folders=(lost,), ip_forward=False)
        error = await anna.expect_error(anna.apply())
        assert [problem.where for problem in error.problems] == ["web-1"], "only what this change would break"
        assert (
            "`docker cp fairlead-kubelet:/srv/shop - | tar -x --keep-directory-symlink -C /srv`"
            in error.problems[0].what
        )
        [check] = await anna.check("web-1")
        assert "kubelet-folders" in {finding.check for finding in check.findings}

        agent.inspection = build_inspection(kubelet_folders_known=True)
        assert (await anna.apply()).revision == 2
        await wait_on_feed(server.feed, "events", lambda: len(server.events("operation-succeeded")) == 2)
        agent.inspection = build_inspection()
        assert list((await anna.plan()).findings) == []
        assert "kubelet-folders" not in {finding.check for finding in (await anna.check("web-1"))[0].findings}


async def test_clock_skew_blocks_control_plane_but_only_warns_for_worker(
    server: FleetServer, anna: PreflightClient
) -> None:
    async with run_idle_agent(server, "web-1", ahead=-3000.0):
        [check] = await anna.check("web-1")
        assert -3001 < check.clock_offset_seconds < -2999
        error = await anna.expect_error(anna.apply())
        assert re.search(r"(2999|3000)\.\d s behind the controller's", error.problems[0].what)
        [as_worker] = await anna.check("web-1", role="worker")
        assert [finding.severity for finding in as_worker.findings] == [nodes_pb2.SEVERITY_WARNING]


async def test_duplicate_machine_id_is_reported(server: FleetServer, anna: PreflightClient) -> None:
    copy = build_inspection(machine_id="machine-web-1", hostname="web-2")
    async with run_idle_agent(server, "web-1"), run_idle_agent(server, "web-2", inspection=copy):
        [first, second] = await anna.check()
        assert (first.node, second.node) == ("nodes/web-1", "nodes/web-2")
        [finding] = second.findings
        assert (finding.check, "web-1" in finding.reason) == ("machine-id", True)


async def test_check_nodes_checks_every_node_in_its_role(server: FleetServer, anna: PreflightClient) -> None:
    async with run_responsive_agent(server, "web-1", inspection=build_inspection(hostname="web-1")):
        add_ready_node(server, "web-2")
        await anna.apply()
        await wait_on_feed(server.feed, "events", lambda: bool(server.store.now(lambda stored: stored.claims.all())))
        [first, second] = await anna.check()
        assert (first.role, list(first.findings)) == (NodeRole.CONTROL_PLANE, [])
        assert [finding.check for finding in second.findings] == ["reachable"]


async def test_check_nodes_rejects_unknown_node_or_role_and_allows_operators(
    server: FleetServer, anna: PreflightClient
) -> None:
    assert await anna.check() == []
    assert isinstance(await anna.expect_error(anna.check("none")), Missing)
    assert isinstance(await anna.expect_error(anna.check(role="master")), Invalid)
    async with open_user_channel(server, Role.OPERATOR) as operator, run_idle_agent(server, "web-1"):
        assert len(await PreflightClient(operator).check("web-1")) == 1


@pytest.mark.parametrize(
    ("spec", "check"),
    [(f"{SPEC}  addons: {{ingress: {{hostPorts: true}}}}\n", "ports"), (SPEC.replace("v1.37.2", "v1.37.9"), "bundle")],
    ids=["host-ports", "patch"],
)
async def test_running_cluster_is_checked_for_host_ports_and_a_new_patch(
    server: FleetServer, anna: PreflightClient, spec: str, check: str
) -> None:
    inspection = build_inspection(listeners=(Listener("tcp", "0.0.0.0", 80, "nginx (process 7)"),))
    async with run_responsive_agent(server, "web-1", inspection=inspection):
        await anna.apply()
        await wait_on_feed(server.feed, "events", lambda: bool(server.events("operation-succeeded")))
        [problem] = (await anna.expect_error(anna.apply(spec=spec))).problems
        assert problem.what.startswith(f"[{check}] ")
        assert (await anna.apply(check, spec=spec)).revision == 2


async def test_node_that_joins_automatically_is_checked_until_it_passes(
    server: FleetServer, anna: PreflightClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(join_checks, "RECHECK_SECONDS", 0.0)
    monkeypatch.setattr(join_checks, "CONFIRM_SECONDS", 0.0)
    checker = join_checks.JoinChecker(server.deps)
    await checker.run_round()
    no_forwarding = build_inspection(ip_forward=False)

    async def list_warned_nodes() -> list[str]:
        await checker.run_round()
        response = await anna.clusters.GetCluster(clusters_pb2.GetClusterRequest(name="clusters/lab"))
        assert not any("forwarding" in item.reason for item in response.cluster.concerns), "it degrades the cluster"
        concerns = (await FleetStatusCollector(server.deps).collect()).concerns
        warnings = [item for item in concerns if item.subject == "preflight"]
        shown = (await anna.nodes.GetNode(nodes_pb2.GetNodeRequest(name="nodes/web-2"))).node.concerns
        assert [item for item in shown if item.subject == "preflight"] == warnings
        return [node for item in warnings for node in item.nodes]

    async with run_responsive_agent(server, "web-1", inspection=no_forwarding):
        await anna.apply("forwarding", spec=f"{SPEC}  workers: {{}}\n")
        build_worker_inspection = partial(build_inspection, hostname="web-2", machine_id="machine-web-2")
        starting = build_worker_inspection(foreign_processes=("kubelet",))
        async with run_responsive_agent(server, "web-2", inspection=starting, wanted_cluster="lab") as worker:
            server.reconciler.wake("lab")
            await wait_on_feed(server.feed, "events", lambda: len(read_stored_state(server)["claims"]) == 2)
            await checker.run_round()
            worker.inspection = build_worker_inspection(ip_forward=False)
            assert (await list_warned_nodes(), server.events("checks-failed")) == ([], [])
            assert await list_warned_nodes() == await list_warned_nodes() == ["web-2"]
            assert [event.node for event in server.events("checks-failed")] == ["web-2"]
            worker.inspection = build_worker_inspection()
            assert await list_warned_nodes() == []
