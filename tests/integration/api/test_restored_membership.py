"""A database restored from a backup that is older than the cluster's nodes and objects deletes nothing."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import replace

import grpc
import pytest

from fairlead.api.v1 import fleet_pb2
from fairlead_cli.render.fleet import format_fleet
from fairlead_controller.model.node import NodeRole
from fairlead_testing.controller.fake_agent import FakeAgent, enroll
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.restorable_fleet import RestorableFleet
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.security.identity import generate_key

pytestmark = pytest.mark.slow

WORKERS = "workers: {}"
MANIFEST = {"app.yaml": "{apiVersion: v1, kind: ConfigMap, metadata: {name: app}, data: {a: b}}"}


@pytest.fixture
async def bench(server: FleetServer, admin: grpc.aio.Channel) -> AsyncIterator[RestorableFleet]:
    """Cluster lab with the control plane node lab-1 and the worker lab-2."""
    async with AsyncExitStack() as stack:
        bench = RestorableFleet(server, admin, stack)
        try:
            await bench.join("lab-1")
            await bench.join("lab-2")
            await bench.apply(WORKERS)
            yield bench
        finally:
            await bench.stop()


async def test_a_node_that_joined_after_the_backup_is_kept_and_listed(bench: RestorableFleet) -> None:
    backup = bench.server.store.clone()
    await bench.join("lab-3")
    await bench.settle()
    nodes = bench.read_nodes()
    journals = await bench.restore(backup, "lab-1", "lab-2")

    assert "remove node/lab-3" not in await bench.plan(WORKERS)
    for fleet in (await bench.get_fleet(), (await bench.confirm()).fleet, await bench.get_fleet()):
        [node] = fleet.recovering_nodes
        assert (node.node, node.state) == ("nodes/lab-3", fleet_pb2.RECOVERY_STATE_UNKNOWN)
        assert (node.role, node.pod_cidr) == nodes["lab-3"]
        assert node.pod_cidr in format_fleet(fleet)
        assert not fleet.blocked_clusters
    bench.expect_unchanged(journals)

    await bench.join("lab-4")
    await bench.settle()
    assert bench.read_nodes() == {**nodes, "lab-4": (NodeRole.WORKER, "10.244.3.0/24")}


@pytest.mark.parametrize("confirm_first", [True, False])
@pytest.mark.parametrize("reuses_name", [True, False])
async def test_a_server_that_enrolls_again_keeps_its_place(
    bench: RestorableFleet, confirm_first: bool, reuses_name: bool
) -> None:
    backup, name = bench.server.store.clone(), "lab-2" if reuses_name else "lab-4"
    await bench.join("lab-3")
    await bench.settle()
    bench.remove("lab-2")
    await bench.wait_for(lambda: not bench.get_node_id("lab-2"))
    await bench.stop("lab-2")
    removed = bench.agents.pop("lab-2")
    await bench.join("lab-5")
    await bench.settle()
    bench.agents[name] = FakeAgent("", removed.credentials, replace(removed.facts, hostname=name))
    await bench.enroll_again(name, "lab")
    await bench.settle()
    journals = await bench.restore(backup, "lab-1")

    if confirm_first:
        await bench.confirm()
    await bench.enroll_again(name)
    assert bench.get_node_id(name) not in bench.server.dispatch.sessions.get_reachable_ids()
    assert f"nodes/{name}" in (await bench.confirm()).adopted_nodes

    bench.expect_unchanged(journals)
    assert bench.get_node_id(name) != "id-lab-2"
    assert [node.node for node in (await bench.get_fleet()).recovering_nodes] == ["nodes/lab-3", "nodes/lab-5"]


async def test_a_node_removed_after_the_backup_does_not_rejoin(bench: RestorableFleet) -> None:
    backup = bench.server.store.clone()
    bench.remove("lab-2")
    await bench.wait_for(lambda: not bench.get_node_id("lab-2"))
    await bench.settle()
    journals = await bench.restore(backup, "lab-1", "lab-2")

    assert list((await bench.get_fleet()).departed_nodes) == ["nodes/lab-2"]
    await bench.confirm()
    assert not bench.get_node_id("lab-2")
    bench.expect_unchanged(journals)


@pytest.mark.parametrize(
    ("declared", "files", "removal"),
    [
        ("manifests: [app.yaml]", MANIFEST, "configmap/default/app"),
        ("tenants: {blue: {}}", {}, "namespace/blue"),
    ],
)
async def test_an_outdated_spec_prunes_nothing(
    bench: RestorableFleet, declared: str, files: dict[str, str], removal: str
) -> None:
    backup = bench.server.store.clone()
    await bench.apply(f"{WORKERS}, {declared}", files)
    journals = await bench.restore(backup, "lab-1", "lab-2")

    response = await bench.confirm()
    [blocked] = response.fleet.blocked_clusters
    assert (blocked.reason, list(response.adopted_nodes)) == (fleet_pb2.BLOCK_REASON_REMOVALS, [])
    assert removal in [line.split()[-1] for line in blocked.removals]
    bench.expect_unchanged(journals)

    await bench.apply(f"{WORKERS}, {declared}", files)
    assert "nodes/lab-1" in (await bench.confirm()).adopted_nodes
    bench.expect_unchanged(journals)


async def test_removals_need_explicit_consent(bench: RestorableFleet) -> None:
    backup = bench.server.store.clone()
    await bench.apply(f"{WORKERS}, manifests: [app.yaml]", MANIFEST)
    await bench.restore(backup, "lab-1", "lab-2")
    await bench.confirm(allow_removals=True)
    assert "configmap/default/app" not in {spec.name for spec in bench.agents["lab-1"].assigned.objects}


async def test_a_node_that_only_the_newer_spec_selects_is_not_removed(bench: RestorableFleet) -> None:
    await bench.join("lab-3", cluster="", labels=(("pool", "b"),))
    backup = bench.server.store.clone()
    await bench.apply("workers: {match: {pool: b}}")
    await bench.wait_for(lambda: not bench.agents["lab-2"].assigned.cluster)
    await bench.settle()
    journals = await bench.restore(backup, "lab-1", "lab-2", "lab-3")

    [blocked] = (await bench.confirm()).fleet.blocked_clusters
    assert "remove node lab-3" in blocked.removals
    await bench.apply("workers: {match: {pool: b}}")
    assert not (await bench.confirm()).fleet.blocked_clusters
    bench.expect_unchanged(journals)


async def test_servers_of_a_cluster_created_after_the_backup_are_left_alone(bench: RestorableFleet) -> None:
    await bench.join("other-3", cluster="", labels=(("pool", "b"),))
    backup = bench.server.store.clone()
    await bench.apply("controlPlane: {nodes: [other-3]}", name="other")
    journal = (await bench.restore(backup, "lab-1", "lab-2", "other-3"))["other-3"]

    [blocked] = (await bench.confirm()).fleet.blocked_clusters
    assert (blocked.cluster, blocked.reason) == ("clusters/other", fleet_pb2.BLOCK_REASON_UNKNOWN_CLUSTER)
    assert "other-3" not in await bench.plan("workers: {match: {pool: b}}")
    assert bench.agents["other-3"].assigned == journal


async def test_workers_stay_observed_until_a_control_plane_node_reports(bench: RestorableFleet) -> None:
    backup = bench.server.store.clone()
    await bench.join("lab-3")
    await bench.settle()
    journals = await bench.restore(backup, "lab-2")

    [blocked] = (await bench.confirm()).fleet.blocked_clusters
    assert blocked.reason == fleet_pb2.BLOCK_REASON_NO_CONTROL_PLANE
    await bench.start("lab-1")
    assert sorted((await bench.confirm()).adopted_nodes) == ["nodes/lab-1", "nodes/lab-2"]
    bench.expect_unchanged(journals)


async def test_only_the_expected_server_takes_over_a_name(bench: RestorableFleet) -> None:
    await bench.restore(bench.server.store.clone(), "lab-1")
    await bench.confirm()
    agent = bench.agents["lab-2"]
    for name, cluster, address in (("lab-1", "", None), ("lab-2", "other", None), ("lab-2", "", "192.0.2.99")):
        facts = bench.agents[name].facts
        facts, token = replace(facts, address=address or facts.address), str(bench.server.token(cluster))
        with pytest.raises(grpc.aio.AioRpcError) as refused:
            await enroll(bench.server.enrollment_endpoint, token, facts, generate_key())
        assert refused.value.code() is grpc.StatusCode.ALREADY_EXISTS

    agent.assigned = Assignment()
    await bench.enroll_again("lab-2")
    [node] = (await bench.get_fleet()).recovering_nodes
    assert (node.state, agent.assigned) == (fleet_pb2.RECOVERY_STATE_REENROLLED, Assignment())
    await bench.confirm()
    assert agent.assigned.tasks
