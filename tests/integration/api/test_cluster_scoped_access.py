"""Every call by every cluster-scoped role, made for its own cluster, for another cluster and for no cluster."""

from __future__ import annotations

import grpc
import pytest
from google.protobuf import descriptor_pool, message_factory

from fairlead.api.v1 import clusters_pb2, events_pb2, fleet_pb2, nodes_pb2
from fairlead.api.v1.events_pb2_grpc import EventServiceStub
from fairlead_controller.api.access import RULES, ClusterScope
from fairlead_controller.model.backups.volumes import Volume, VolumeAction, VolumeOperation, VolumePhase
from fairlead_controller.model.pending_node import WaitingServer
from fairlead_testing.controller.api_server import add_ready_node, open_user_channel, run_responsive_agent
from fairlead_testing.controller.cluster_client import SPEC, AdminClient, build_source
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.protocol.snapshots import build_snapshot_name
from fairlead_wire.security.identity import USER_ROLES, Role, build_csr, generate_key
from fairlead_wire.security.join_token import derive_token_id

CALLS = sorted(method for method, rule in RULES.items() if ".api.v1." in method and rule.roles)


def build_spec(cluster):
    return SPEC.replace("lab", cluster)


@pytest.fixture
async def operations(server, admin):
    """The apply operation names of the clusters `mine` and `theirs`.

    Each cluster has a disconnected node and a server that awaits approval. The fleet also has a free node.
    """
    operation_names = {}
    for cluster in ("mine", "theirs"):
        async with run_responsive_agent(server, f"{cluster}-1", wanted_cluster=cluster):
            accepted = await AdminClient(admin).apply(build_spec(cluster), request_id=f"of-{cluster}")
            operation_names[cluster] = (await AdminClient(admin).wait_for_operation(accepted.operation)).name
            kubeconfig = clusters_pb2.IssueKubeconfigRequest(name=f"clusters/{cluster}", csr=build_csr(generate_key()))
            await AdminClient(admin).clusters.IssueKubeconfig(kubeconfig)
        server.dispatch.sessions.forget(f"id-{cluster}-1")
        waits = WaitingServer(cluster, derive_token_id(server.token(cluster).secret), Facts(f"{cluster}-2"), 1.0, 1.0)
        server.store.now(lambda repositories, waits=waits: repositories.waiting.put(waits))
    add_ready_node(server, "nobodys-1", wanted_cluster="nobodys")
    return operation_names


def make_request(method, cluster, operations):
    """Build a request that names the cluster, or its node, operation or snapshot. An empty `cluster` names nothing."""
    service, name = method[1:].split("/")
    descriptor = descriptor_pool.Default().FindMethodByName(f"{service}.{name}")
    request = message_factory.GetMessageClass(descriptor.input_type)()
    target = getattr(request, "target", request)
    target.SetInParent()
    node, cluster_name = f"nodes/{cluster}-1", f"clusters/{cluster}"
    names = {
        "Node": node,
        "Operation": operations.get(cluster, "operations/none"),
        "Snapshot": f"snapshots/{build_snapshot_name(cluster, 0)}",
    }
    values = {
        "name": names.get(service.split(".")[-1].removesuffix("Service"), cluster_name),
        "names": [node],
        "node": node,
        "cluster": cluster_name,
        "source": build_source(build_spec(cluster)),
    }
    values = {**(values if cluster else {}), "after_id": 1}
    target.MergeFrom(
        type(target)(**{key: value for key, value in values.items() if key in target.DESCRIPTOR.fields_by_name})
    )
    return request


async def call_method(channel, method, request):
    """Call a method and return the denial reason ("" if it was not denied) and the first response."""
    call = channel.unary_stream(method, bytes, bytes)(request.SerializeToString(), timeout=20)
    try:
        return "", await anext(aiter(call), b"")
    except grpc.RpcError as error:
        assert error.code() not in (grpc.StatusCode.INTERNAL, grpc.StatusCode.DEADLINE_EXCEEDED), method  # noqa: PT017
        return from_rpc_error(error).reason if error.code() is grpc.StatusCode.PERMISSION_DENIED else "", b""
    finally:
        call.cancel()


@pytest.mark.parametrize("role", USER_ROLES)
@pytest.mark.parametrize(
    "about", ["theirs", *(pytest.param(name, marks=pytest.mark.slow) for name in ("mine", "nobodys"))]
)
async def test_each_call_is_authorized_as_documented(server, operations, role, about):
    actual, expected = {}, {}
    async with open_user_channel(server, role, "ben", clusters=("mine",)) as ben:
        for method in sorted(CALLS, key=lambda method: "Delete" in method):
            rule = RULES[method]
            in_scope = rule.scope in (ClusterScope.FILTERED, ClusterScope.SELF) or (
                rule.scope is not ClusterScope.FLEET and about == "mine"
            )
            expected[method] = "ROLE_TOO_LOW" if role not in rule.roles else "" if in_scope else "OTHER_CLUSTER"
            request = make_request(method, "" if method.endswith("WatchEvents") else about, operations)
            actual[method], response = await call_method(ben, method, request)
            assert b"theirs" not in response, method
            assert b"nobodys" not in response, method
    assert actual == expected


async def test_lists_contain_only_the_callers_cluster(server, admin, operations):
    volume = Volume("shop/data", "pv", "", "/data")
    for cluster in operations:
        move = VolumeOperation(cluster, cluster, VolumeAction.MOVE, VolumePhase.AWAIT_CONFIRMATION, volume, "node")
        server.store.now(lambda repositories, move=move: repositories.volume_operations.put(move))
    # These clusters have no tenants. test_tenant_usage.py covers the filter of those lists.
    unlisted = ("GetFleet", "WatchEvents", "ListTenants", "GetTenantUsage")
    list_methods = [
        method for method in CALLS if RULES[method].scope is ClusterScope.FILTERED and not method.endswith(unlisted)
    ]
    async with open_user_channel(server, Role.VIEWER, "ben", clusters=("mine",)) as ben:
        for method in list_methods:
            (_, unfiltered), (_, filtered) = [
                await call_method(channel, method, make_request(method, "", operations)) for channel in (admin, ben)
            ]
            assert (b"theirs" in unfiltered, b"mine" in filtered, b"theirs" in filtered, b"nobodys" in filtered) == (
                True,
                True,
                False,
                False,
            ), method
        assert (await AdminClient(ben).fleet.GetFleet(fleet_pb2.GetFleetRequest())).fleet.nodes == 1
        await AdminClient(admin).clusters.PauseRollout(clusters_pb2.PauseRolloutRequest(name="clusters/mine"))
        async for response in EventServiceStub(ben).WatchEvents(events_pb2.WatchEventsRequest(after_id=1), timeout=20):
            assert response.event.cluster == "mine"
            if response.event.kind == "rollout-paused":
                break


@pytest.mark.parametrize("names", [[], ["nodes/mine-1", "nodes/theirs-1"]])
async def test_check_nodes_is_denied_if_it_includes_other_clusters(server, operations, names):
    async with open_user_channel(server, Role.ADMIN, "ben", clusters=("mine",)) as channel:
        ben = AdminClient(channel)
        assert (
            await ben.expect_error(ben.nodes.CheckNodes(nodes_pb2.CheckNodesRequest(names=names)))
        ).reason == "OTHER_CLUSTER"


async def test_reused_request_id_does_not_reveal_another_users_operation(server, operations):
    async with open_user_channel(server, Role.ADMIN, "ben", clusters=("mine",)) as channel:
        assert (
            await AdminClient(channel).apply(build_spec("mine"), request_id="of-theirs")
        ).operation.cluster == "clusters/mine"
