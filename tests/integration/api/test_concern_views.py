"""Every view shows the result of one table of status checks."""

import re
from dataclasses import replace

import pytest

from fairlead.api.v1 import clusters_pb2, events_pb2, fleet_pb2, nodes_pb2
from fairlead.api.v1.events_pb2_grpc import EventServiceStub
from fairlead.api.v1.fleet_pb2_grpc import FleetServiceStub
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead_cli.render.explanations import MAX_EXPLANATIONS, format_explanations
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.status import checks
from fairlead_controller.plan.status.facts import ClusterFacts, FleetFacts, MemberFacts, NodeFacts
from fairlead_testing.controller.api_server import run_responsive_agent
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
from fairlead_wire.util.failing_task import FailingTask

DAY_SECONDS = 86_400


async def list_codes(admin):
    response = await FleetServiceStub(admin).ListConcerns(fleet_pb2.ListConcernsRequest())
    return {concern.code: concern for concern in response.concerns}


async def explain(admin, *names):
    return (await EventServiceStub(admin).Explain(events_pb2.ExplainRequest(names=names))).explanations


async def list_node_codes(admin):
    node = (await NodeServiceStub(admin).GetNode(nodes_pb2.GetNodeRequest(name="nodes/lab-1"))).node
    return {concern.code for concern in node.concerns}


def test_codes_are_unique_and_only_earlier_errors_hide_a_check():
    seen = {"(restoring)", "(deleting)"}
    for check in checks.CHECKS:
        assert re.fullmatch("[a-z0-9]+(-[a-z0-9]+)*", check.code)
        assert set(check.unless) <= seen, check.code
        assert not check.unless or check.scope not in (FleetFacts, NodeFacts), check.code
        if not check.is_warning:
            seen.add(check.code)
    assert len({check.code for check in checks.CHECKS}) == len(checks.CHECKS)


@pytest.mark.parametrize("scope", [ClusterFacts, MemberFacts, NodeFacts, FleetFacts])
async def test_new_warning_appears_in_every_view(server, admin, monkeypatch, scope):
    row = checks._warning("new-warning", scope, lambda facts: [Concern(("lab-1",), "new", "lab-1 needs a look.")])
    monkeypatch.setattr(checks, "CHECKS", (*checks.CHECKS, row))
    anna = AdminClient(admin)
    async with run_responsive_agent(server, "lab-1"):
        await anna.apply_and_wait(SPEC)
        assert "new-warning" in await list_codes(admin)
        assert "new-warning" in await list_node_codes(admin)
        for names in ((), ("lab",), ("lab-1",)):
            assert [item.code for item in await explain(admin, *names)].count("new-warning") == 1
        watch = FleetServiceStub(admin).WatchFleet(fleet_pb2.WatchFleetRequest())  # the dashboard's source
        assert "new-warning" in {concern.code for concern in (await watch.read()).concerns}
        watch.cancel()
        metrics = await FleetServiceStub(admin).GetMetrics(fleet_pb2.GetMetricsRequest())
        assert 'severity="warning",subject="new"} 1' in metrics.text
        cluster = (await anna.clusters.GetCluster(clusters_pb2.GetClusterRequest(name="clusters/lab"))).cluster
        assert cluster.state == clusters_pb2.CLUSTER_STATE_READY


async def test_node_shows_every_concern_that_names_it(server, admin, monkeypatch):
    async with run_responsive_agent(server, "lab-1") as agent:
        await AdminClient(admin).apply_and_wait(SPEC)
        expiring = server.clock.now() + DAY_SECONDS

        def list_certificates(state):
            return (ExpiringCertificate(spec, expiring) for spec in agent.assigned.certificates)

        for module in ("expiry", "clocks"):
            path = f"fairlead_controller.plan.status.keys.{module}.list_node_certificates"
            monkeypatch.setattr(path, list_certificates)
        assert {"certificate-expiring", "clock-skew"} <= await list_node_codes(admin)


class ExpiringCertificate:
    node, name, clock_skew, starts_at = "lab-1", "etcd", "its clock is a day behind", 0

    def __init__(self, spec, expires_at):
        self.spec, self.expires_at = spec, expires_at


async def test_problems_hide_no_warning(server, admin, monkeypatch):
    async with run_responsive_agent(server, "lab-1"):
        await AdminClient(admin).apply_and_wait(SPEC)
    server.dispatch.sessions._presence.forget("id-lab-1")
    failing = (FailingTask("takeover", 3, server.clock.now(), "StorageFault"),)
    monkeypatch.setattr(server.deps.supervisor, "list_failing_tasks", lambda: failing)
    problem, *others = await explain(admin, "lab")
    [warning] = [item for item in others if item.code == "controller-task-failing"]
    assert (problem.code, problem.well, warning.well) == ("node-unreachable", False, True)
    assert "StorageFault" in format_explanations([*[problem] * (MAX_EXPLANATIONS + 1), warning], 0)


async def test_lost_node_belongs_to_its_cluster(server, admin):
    async with run_responsive_agent(server, "lab-1"):
        await AdminClient(admin).apply_and_wait(SPEC)

    def add_lost_node(repositories):
        repositories.nodes.put(replace(repositories.nodes.get("id-lab-1"), id="id-old", name="old", lost=True))
        repositories.assignments.put("id-old", repositories.assignments.get("id-lab-1"))

    await server.store.write(add_lost_node)
    assert (await list_codes(admin))["node-lost"].cluster == "clusters/lab"
    for names in (["old"], ["old", "etcd"]):
        assert [item.code for item in await explain(admin, *names)] == ["node-lost"]
