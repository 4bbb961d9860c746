"""A tenant's members cannot use up the audit log, the dashboard's connections or the event loop."""

from __future__ import annotations

import asyncio
import socket
from contextlib import AsyncExitStack
from dataclasses import replace

import grpc
import pytest

from fairlead.agent.v1 import session_pb2
from fairlead.api.v1 import (
    fleet_pb2,
    fleet_pb2_grpc,
    images_pb2,
    images_pb2_grpc,
    kubeconfigs_pb2,
    kubeconfigs_pb2_grpc,
    nodes_pb2,
    people_pb2,
    people_pb2_grpc,
    volumes_pb2,
    volumes_pb2_grpc,
    web_pb2,
    web_pb2_grpc,
)
from fairlead.client.connection import Connection
from fairlead.client.contexts import Context
from fairlead.client.duplex import Duplex
from fairlead_controller.api import interceptor, member_limits
from fairlead_controller.api.actions import verify_image
from fairlead_controller.grpc_server import values
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_testing.applications.agent import run_application_agent
from fairlead_testing.applications.api import FakeKubernetes
from fairlead_testing.controller.api_server import open_user_channel
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Role, build_csr, generate_key

TENANTS = "  tenants: {shop: {}, blog: {}}\n"
NEVER = 1e-6
"""A rate per second that adds no token during a test."""
SESSION = web_pb2.CreateWebSessionRequest(kind=web_pb2.WEB_SESSION_KIND_LOCAL)
PAGE_REQUEST = web_pb2.OpenWebRelayRequest(data=b"GET /login HTTP/1.1\r\nHost: localhost\r\n\r\n")


@pytest.fixture
async def connect(server, admin):
    """A function that opens the channel of a member. The cluster has the tenants shop and blog."""
    async with AsyncExitStack() as stack:
        await stack.enter_async_context(run_application_agent(server, "lab-1", FakeKubernetes([])))
        await AdminClient(admin).apply_and_wait(SPEC + TENANTS)

        def open_member(name, role=Role.TENANT_READ_ONLY, tenant="shop"):
            channel = open_user_channel(server, role, f"{name}@{tenant}.lab", clusters=(f"lab/{tenant}",))
            return stack.enter_async_context(channel)

        yield open_member


@pytest.fixture
def lower(monkeypatch):
    """A function that changes one of the limits."""
    return lambda name, **fields: monkeypatch.setattr(
        member_limits, name, replace(getattr(member_limits, name), **fields)
    )


async def get_outcome(call):
    """Return the reason code of a call, or "ok"."""
    try:
        await call
    except grpc.aio.AioRpcError as error:
        return from_rpc_error(error).reason
    return "ok"


async def create_sessions(channel, count):
    return [await get_outcome(web_pb2_grpc.WebServiceStub(channel).CreateWebSession(SESSION)) for _ in range(count)]


def count_entries(server, method):
    return sum(line.method == method for line in server.store.now(lambda stored: stored.audit.list_after(0)))


async def test_members_cannot_fill_the_audit_log_or_lock_out_their_admin(server, admin, connect, lower):
    lower("AUDITED_CALLS", burst=3, per_second=NEVER)
    lower("AUDITED_REFUSALS", burst=2, per_second=NEVER)
    outcomes = [await create_sessions(await connect(name), 10) for name in ("first", "second", "third")]

    assert [items.count("ok") for items in outcomes] == [3, 3, 0]
    assert {items[-1] for items in outcomes} == {Reason.RATE_LIMITED}
    assert count_entries(server, "CreateWebSession") == 6 * 2 + 4
    assert await create_sessions(await connect("bob", tenant="blog"), 1) == ["ok"]
    assert await create_sessions(admin, 10) == ["ok"] * 10
    people = people_pb2_grpc.PeopleServiceStub(await connect("alice", Role.TENANT_ADMIN))
    await people.RevokePerson(people_pb2.RevokePersonRequest(name="people/first"))
    metrics = await fleet_pb2_grpc.FleetServiceStub(admin).GetMetrics(fleet_pb2.GetMetricsRequest())
    assert 'fairlead_tenant_limited_calls_total{cluster="lab",outcome="refused",tenant="shop"} 24.0' in metrics.text


async def test_denied_and_revoked_members_cannot_fill_the_audit_log(server, admin, connect, lower):
    lower("AUDITED_CALLS", burst=3, per_second=NEVER)
    lower("AUDITED_REFUSALS", burst=2, per_second=NEVER)
    for name in ("first", "second", "third"):
        channel = await connect(name, Role.TENANT_ADMIN)
        for _ in range(5):
            assert await get_outcome(AdminClient(channel).apply()) == Reason.ROLE_TOO_LOW
        revocation = people_pb2.RevokePersonRequest(name=f"people/{name}@shop.lab")
        await people_pb2_grpc.PeopleServiceStub(admin).RevokePerson(revocation)
        assert set(await create_sessions(channel, 5)) == {Reason.PERSON_REVOKED}

    lines = server.store.now(lambda stored: stored.audit.list_after(0))
    assert sum(line.role == Role.TENANT_ADMIN for line in lines) == 4
    assert await create_sessions(await connect("alice", Role.TENANT_ADMIN), 3) == ["ok"] * 3


async def test_a_new_tenant_does_not_inherit_the_used_limits(admin, connect, lower):
    lower("AUDITED_CALLS", burst=1, per_second=NEVER)
    outcomes = [await create_sessions(await connect(name), 1) for name in ("first", "second", "third")]
    assert outcomes[-1] == [Reason.RATE_LIMITED]
    for tenants in ("  tenants: {blog: {}}\n", TENANTS):
        await AdminClient(admin).apply(SPEC + tenants)
    assert await create_sessions(await connect("new"), 1) == ["ok"]


async def test_changing_addresses_does_not_fill_the_audit_log_or_stop_kubectl(server, connect, lower, monkeypatch):
    lower("AUDITED_ADDRESSES", burst=2, per_second=NEVER)
    addresses = (f"2001:db8::{number}" for number in range(10))
    monkeypatch.setattr(interceptor, "get_peer_address", lambda _: next(addresses))
    kubeconfigs = kubeconfigs_pb2_grpc.KubeconfigServiceStub(await connect("ci"))
    request = kubeconfigs_pb2.IssueCredentialRequest(name="clusters/lab", csr=build_csr(generate_key()))
    for _ in range(10):
        await kubeconfigs.IssueCredential(request)
    assert count_entries(server, "IssueCredential") == 3


async def test_idle_tunnels_leave_connections_for_others(admin, connect, lower):
    lower("TUNNELS", per_member=2)
    tunnels = []

    async def open_tunnel(channel):
        tunnels.append(tunnel := web_pb2_grpc.WebServiceStub(channel).OpenWebRelay())
        await tunnel.write(PAGE_REQUEST)
        return await get_outcome(tunnel.read())

    async def read_refusal(channel):
        # If a refusal arrives during a write, gRPC replaces its status with an internal error.
        return await get_outcome(web_pb2_grpc.WebServiceStub(channel).OpenWebRelay().read())

    first, second, third = [await connect(name) for name in ("first", "second", "third")]
    outcomes = [await open_tunnel(first), await open_tunnel(first), await read_refusal(first)]
    outcomes += [await open_tunnel(second), await open_tunnel(second), await read_refusal(third)]
    assert outcomes == ["ok", "ok", Reason.RATE_LIMITED, "ok", "ok", Reason.RATE_LIMITED]
    others = (await connect("alice", Role.TENANT_ADMIN), await connect("bob", tenant="blog"), admin, admin, admin)
    assert {await open_tunnel(channel) for channel in others} == {"ok"}

    await tunnels[0].done_writing()
    while await tunnels[0].read() is not grpc.aio.EOF:
        pass
    assert await open_tunnel(first) == "ok"


async def test_a_tunnel_that_ends_with_unsent_data_closes_its_connection(server, connect, monkeypatch):
    """The dashboard stops reading from a client that reads no responses. A graceful close would wait forever."""
    is_blocked = asyncio.Event()
    writers = []

    async def connect_to_blocked_dashboard():
        reader, writer = await asyncio.open_connection(sock=ours)
        drain = writer.drain

        async def note_and_drain():
            if writer.transport.get_write_buffer_size():
                is_blocked.set()
            await drain()

        monkeypatch.setattr(writer, "drain", note_and_drain)
        writers.append(writer)
        return reader, writer

    ours, theirs = socket.socketpair()
    ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    monkeypatch.setattr(server.site, "connect", connect_to_blocked_dashboard)
    with theirs:
        tunnel = web_pb2_grpc.WebServiceStub(await connect("reader")).OpenWebRelay()
        await tunnel.write(web_pb2.OpenWebRelayRequest(data=bytes(200_000)))
        await asyncio.wait_for(is_blocked.wait(), 20)
        tunnel.cancel()
        await asyncio.wait_for(writers[0].wait_closed(), 20)


async def test_long_lists_are_refused_before_their_items_are_read(admin, connect, monkeypatch):
    member = await connect("reader")
    visited = []
    monkeypatch.setattr(values, "_describe_problem", lambda *_: visited.append(1))
    monkeypatch.setattr(values, "clean_message", lambda message: visited.append(1) or message)

    for channel, count in ((member, 1_000_000), (member, 30_000), (admin, 30_000)):
        request = volumes_pb2.WatchVolumeOperationsRequest(cluster="clusters/lab", ids=["a"] * count)
        call = volumes_pb2_grpc.VolumeServiceStub(channel).WatchVolumeOperations(request)
        assert await get_outcome(call.read()) == Reason.REQUEST_TOO_LARGE
    for method, request in (
        ("api.v1.NodeService/CheckNodes", nodes_pb2.CheckNodesRequest(names=["a"] * 1_000_000)),
        ("agent.v1.CertificateService/IssueCertificates", session_pb2.IssueCertificatesRequest()),
    ):
        call = member.unary_unary(f"/fairlead.{method}")(request.SerializeToString())
        assert await get_outcome(call) in (Reason.REQUEST_TOO_LARGE, Reason.ROLE_TOO_LOW)
    assert not visited


async def test_a_large_or_malformed_message_is_refused_in_a_stream_too(connect):
    member = await connect("ci", Role.TENANT_DEVELOPER)
    large = images_pb2.UploadBlobRequest(data=bytes(2 << 20)).SerializeToString()
    for message, reason in ((large, Reason.REQUEST_TOO_LARGE), (b"\xff", "INVALID")):
        upload = member.stream_stream("/fairlead.api.v1.ImageService/UploadBlob")()
        await upload.write(message)
        assert await get_outcome(upload.read()) == reason
    assert await get_outcome(member.unary_unary("/fairlead.api.v1.WebService/GetWeb")(b"\xff")) == "INVALID"


async def test_parallel_jobs_with_one_credential_are_not_limited(server, connect):
    member = await connect("ci", Role.TENANT_DEVELOPER)
    kubeconfigs = kubeconfigs_pb2_grpc.KubeconfigServiceStub(member)
    request = kubeconfigs_pb2.IssueCredentialRequest(name="clusters/lab", csr=build_csr(generate_key()))
    await asyncio.gather(*(kubeconfigs.IssueCredential(request) for _ in range(100)))
    digests = images_pb2.FindMissingBlobsRequest(digests=[f"sha256:{number:064x}" for number in range(10_000)])
    assert len((await images_pb2_grpc.ImageServiceStub(member).FindMissingBlobs(digests)).digests) == 10_000
    assert count_entries(server, "IssueCredential") == 1


async def test_the_client_repeats_a_refused_change(server, connect, lower):
    lower("OPEN_CALLS", per_member=1)
    channel = await connect("reader")
    web = web_pb2_grpc.WebServiceStub(channel)
    tunnel = web.OpenWebRelay()
    await tunnel.write(PAGE_REQUEST)
    await tunnel.read()
    context = Context("member", server.fleet_endpoint, "", "", "", "")

    with pytest.raises(FairleadError) as refusal:
        await Connection(context, channel, patience=0).call(web.CreateWebSession, SESSION)
    assert (type(refusal.value), refusal.value.reason) == (Unreachable, Reason.RATE_LIMITED)

    client = Connection(context, channel)
    client.on_wait = lambda _: tunnel.cancel()
    assert (await client.call(web.CreateWebSession, SESSION, 60)).secret


def open_upload(channel):
    """Start an upload as the CLI does, as a bidirectional call."""
    serialize = images_pb2.UploadBlobRequest.SerializeToString
    return channel.stream_stream("/fairlead.api.v1.ImageService/UploadBlob", serialize)()


async def test_one_developer_cannot_use_all_uploads_of_the_tenant(server, connect, monkeypatch):
    started = asyncio.Queue()

    async def stall(*_):
        started.put_nowait("started")
        await asyncio.Event().wait()

    monkeypatch.setattr(server.deps.images, "add_blob", stall)
    context = Context("member", server.fleet_endpoint, "", "", "", "")
    head = images_pb2.UploadBlobRequest(head=images_pb2.BlobHead(digest=f"sha256:{'a' * 64}", size_bytes=1))

    async def read_refusal(stream):
        with pytest.raises(Unreachable) as refusal:  # Released clients retry only this error.
            await anext(stream.answers())
        started.put_nowait(refusal.value.reason)

    async with AsyncExitStack() as stack:

        async def start_upload(channel):
            stream = Duplex(Connection(context, channel), open_upload(channel))
            stack.callback(asyncio.create_task(read_refusal(stream)).cancel)
            await stream.send(head)
            return await asyncio.wait_for(started.get(), 20)

        busy = await connect("busy", Role.TENANT_DEVELOPER)
        assert [await start_upload(busy) for _ in range(17)] == ["started"] * 16 + [Reason.RATE_LIMITED]
        assert await start_upload(await connect("other", Role.TENANT_DEVELOPER)) == "started"


class Overlap:
    """Stands in for work on the whole cluster, and measures how much of it runs at the same time."""

    def __init__(self, result):
        self._result = result
        self._running = 0
        self.most = 0

    async def run(self, *_):
        self._running += 1
        self.most = max(self.most, self._running)
        await asyncio.sleep(0.05)  # the duration of the work
        self._running -= 1
        return self._result


@pytest.mark.parametrize("method", ["ListVolumes", "BackUpVolumes"])
async def test_members_list_the_clusters_volumes_one_at_a_time(connect, monkeypatch, method):
    listings = Overlap([])

    async def list_objects(_, resource, namespace=""):
        return await listings.run() if resource == "persistentvolumes" else []

    stubs = [volumes_pb2_grpc.VolumeServiceStub(await connect(name, Role.TENANT_DEVELOPER)) for name in "ab"]
    monkeypatch.setattr(ClusterAccess, "list_objects", list_objects)
    request = volumes_pb2.ListVolumesRequest(cluster="clusters/lab")
    if method == "BackUpVolumes":
        request = volumes_pb2.BackUpVolumesRequest(cluster="clusters/lab", all_volumes=True, validate_only=True)
    await asyncio.gather(*(get_outcome(getattr(stub, method)(request)) for stub in stubs * 5))
    assert listings.most == 1


async def test_members_verifications_contact_each_node_one_at_a_time(server, connect, monkeypatch):
    syncs = Overlap("")
    monkeypatch.setattr(verify_image, "_sync_sources", syncs.run)
    monkeypatch.setattr(verify_image, "list_pushed_images", lambda _: [])
    monkeypatch.setattr(server.deps.images, "get_platform_images", lambda _: {"linux/amd64": None})
    images = images_pb2_grpc.ImageServiceStub(await connect("ci", Role.TENANT_DEVELOPER))
    request = images_pb2.VerifyFleetImageRequest(reference="lab.fairlead.internal/shop/web:1")
    await asyncio.gather(*(images.VerifyFleetImage(request) for _ in range(10)))
    assert syncs.most == 1
