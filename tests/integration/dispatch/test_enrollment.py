"""Enrollment over real TLS: which servers become nodes, and the next step that rejected servers get."""

from __future__ import annotations

import time

import grpc
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from fairlead.agent.v1 import enrollment_pb2
from fairlead.agent.v1.enrollment_pb2_grpc import EnrollmentServiceStub
from fairlead_controller.reconcile.node_removal import forget_node
from fairlead_testing.certificates import FleetCa
from fairlead_testing.controller.fake_agent import FakeAgent, enroll
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_wire.errors import FairleadError, Invalid, Refused
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.identity import PrivateKey, Role, build_csr, generate_key, load_key, parse_principal

FACTS = Facts("node-1", machine_id="m", docker_version="26.1.5")


async def enroll_agent(
    server: FleetServer, token: object, facts: Facts = FACTS, key: PrivateKey | None = None
) -> FakeAgent:
    _, identity, endpoint = await enroll(server.enrollment_endpoint, str(token), facts, key or generate_key())
    return FakeAgent(endpoint, identity, facts)


async def expect_enrollment_error(server: FleetServer, token: object, facts: Facts = FACTS) -> FairleadError:
    with pytest.raises(grpc.RpcError) as caught:
        await enroll_agent(server, token, facts)
    return from_rpc_error(caught.value)


async def test_valid_token_enrolls_a_node_that_can_open_a_session() -> None:
    async with run_fleet_server() as server:
        agent = await enroll_agent(server, server.token("lab", {"disk": "ssd"}))
        async with agent.session() as session:
            welcome = await session.hello(agent.facts)
        [node] = server.store.now(lambda repositories: repositories.nodes.all())
    assert (node.name, node.labels, node.wanted_cluster) == ("node-1", (("disk", "ssd"),), "lab")
    assert node.address == "127.0.0.1", "the peer address is used if the agent reports none"
    principal = parse_principal(x509.load_pem_x509_certificate(agent.credentials.chain))
    assert principal is not None
    assert (principal.name, principal.role) == (node.id, Role.AGENT)
    assert welcome.node_id == node.id


async def test_event_log_links_the_token_to_the_enrolled_node() -> None:
    async with run_fleet_server() as server:
        token = server.token()
        await enroll_agent(server, token)
        used, joined = await server.event("token-used"), await server.event("node-enrolled")
    assert joined.cause_id == used.id
    assert joined.node == "node-1"
    assert token.secret not in used.message


async def test_expired_token_is_rejected_with_a_next_step() -> None:
    async with run_fleet_server() as server:
        error = await expect_enrollment_error(server, server.token(lasts=-1))
    assert isinstance(error, Refused)
    assert "expired" in error.message
    assert "fairlead node token create" in error.next_step


async def test_a_token_works_once() -> None:
    async with run_fleet_server() as server:
        token = server.token()
        await enroll_agent(server, token)
        error = await expect_enrollment_error(server, token, Facts("node-2"))
        names = [node.name for node in server.store.now(lambda repositories: repositories.nodes.all())]
    assert isinstance(error, Refused)
    assert "used up" in error.message
    assert names == ["node-1"]


async def test_token_for_three_servers_enrolls_exactly_three() -> None:
    async with run_fleet_server() as server:
        token, keys = server.token("lab", {"zone": "a"}, count=3), [generate_key() for _ in range(3)]
        for _ in range(2):  # The second round simulates retries after lost responses.
            for number, key in enumerate(keys):
                await enroll_agent(server, token, Facts(f"node-{number}"), key)
        error = await expect_enrollment_error(server, token, Facts("node-3"))
        nodes = server.store.now(lambda repositories: repositories.nodes.all())
    assert [(node.name, node.labels, node.wanted_cluster) for node in nodes] == [
        (f"node-{number}", (("zone", "a"),), "lab") for number in range(3)
    ]
    assert "3 servers" in error.message


async def test_rejected_server_does_not_consume_a_token_slot() -> None:
    async with run_fleet_server() as server:
        token = server.token(count=2)
        await enroll_agent(server, token)
        assert "different key" in (await expect_enrollment_error(server, token)).message
        await enroll_agent(server, token, Facts("node-2"))


async def test_a_revoked_token_is_refused() -> None:
    async with run_fleet_server() as server:
        token = server.token()
        [record] = server.store.now(lambda repositories: repositories.tokens.all())
        server.store.now(lambda repositories: repositories.tokens.revoke(record.id, server.clock.now()))
        error = await expect_enrollment_error(server, token)
    assert "was revoked" in error.message


async def test_a_truncated_token_is_refused_before_anything_is_sent() -> None:
    async with run_fleet_server() as server:
        with pytest.raises(Invalid, match="truncated"):
            await enroll_agent(server, str(server.token())[:-3])
        assert server.calls.methods == []


async def test_nothing_is_sent_to_the_wrong_controller() -> None:
    async with (
        run_fleet_server() as right,
        run_fleet_server(FleetServer(authority=FleetCa(time.time(), "0ther"))) as wrong,
    ):
        with pytest.raises(Refused, match="not the controller"):
            await enroll_agent(wrong, right.token())
        assert wrong.calls.methods == []


async def test_retried_enrollment_with_the_same_key_returns_the_same_node() -> None:
    async with run_fleet_server() as server:
        token, key = server.token(), generate_key()
        first = await enroll_agent(server, token, key=key)
        second = await enroll_agent(server, token, key=key)
        nodes = server.store.now(lambda repositories: repositories.nodes.all())
    assert len(nodes) == 1
    assert first.credentials.chain != second.credentials.chain, "a fresh certificate"
    assert get_serial_number(first) != get_serial_number(second)


def get_serial_number(agent: FakeAgent) -> int:
    return x509.load_pem_x509_certificate(agent.credentials.chain).serial_number


async def test_duplicate_node_name_is_rejected_and_token_stays_valid() -> None:
    async with run_fleet_server() as server:
        await enroll_agent(server, server.token())
        token = server.token()
        error = await expect_enrollment_error(server, token)
        await enroll_agent(server, token, Facts("node-2"))
    assert "different key" in error.message
    assert "hostnamectl" in error.next_step


@pytest.mark.parametrize("hostname", ["", "Web-1", "under_score", "-dash", "a." + "b" * 64, "x" * 254, "a..b"])
async def test_invalid_hostname_is_rejected(hostname: str) -> None:
    async with run_fleet_server() as server:
        error = await expect_enrollment_error(server, server.token(), Facts(hostname))
    assert isinstance(error, Invalid)
    assert "RFC 1123" in error.message


async def test_invalid_csr_is_rejected() -> None:
    async with (
        run_fleet_server() as server,
        open_channel(server.enrollment_endpoint, make_anonymous_credentials(server)) as channel,
    ):
        with pytest.raises(grpc.RpcError) as caught:
            await EnrollmentServiceStub(channel).Enroll(
                enrollment_pb2.EnrollRequest(token_secret=server.token().secret, csr=b"rubbish")
            )
    assert isinstance(from_rpc_error(caught.value), Invalid)


def make_anonymous_credentials(server: FleetServer) -> Credentials:
    return Credentials(server.fleet_id, server.authority.record.certificate)


async def renew_expired(server: FleetServer, certificate: bytes, key: PrivateKey, proof_key: PrivateKey) -> str:
    """Call `RenewExpired` for `key` with a proof signed by `proof_key`, and return the certificate chain."""
    request = build_csr(key)
    async with open_channel(server.enrollment_endpoint, make_anonymous_credentials(server)) as channel:
        response = await EnrollmentServiceStub(channel).RenewExpired(
            enrollment_pb2.RenewExpiredRequest(
                certificate=certificate.decode(), csr=request, proof=proof_key.sign(request, ec.ECDSA(hashes.SHA256()))
            )
        )
    return response.certificate_chain


async def test_expired_certificate_is_renewed_by_proof_of_its_key() -> None:
    async with run_fleet_server() as server:
        agent = await enroll_agent(server, server.token())
        old_key, new_key = load_key(agent.credentials.key), generate_key()
        chain = await renew_expired(server, agent.credentials.chain, new_key, old_key)
        [node] = server.store.now(lambda repositories: repositories.nodes.all())
        renewed_certificate = x509.load_pem_x509_certificate(chain.encode())
    assert parse_principal(renewed_certificate) == parse_principal(
        x509.load_pem_x509_certificate(agent.credentials.chain)
    )
    assert node.certificate_ends == renewed_certificate.not_valid_after_utc.timestamp()


async def test_expired_certificate_is_not_renewed_without_the_old_key() -> None:
    async with run_fleet_server() as server:
        agent = await enroll_agent(server, server.token())
        attacker_key = generate_key()
        with pytest.raises(grpc.RpcError) as caught:
            await renew_expired(server, agent.credentials.chain, attacker_key, attacker_key)
    assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED


async def test_revoked_node_cannot_renew() -> None:
    async with run_fleet_server() as server:
        agent = await enroll_agent(server, server.token())
        [node] = server.store.now(lambda repositories: repositories.nodes.all())
        server.revoke(node.id)
        key = load_key(agent.credentials.key)
        with pytest.raises(grpc.RpcError) as caught:
            await renew_expired(server, agent.credentials.chain, key, key)
    assert "revoked" in from_rpc_error(caught.value).message


async def test_forgotten_node_with_an_expired_certificate_learns_of_its_removal() -> None:
    async with run_fleet_server() as server:
        agent = await enroll_agent(server, server.token())
        server.store.now(lambda repositories: forget_node(repositories, repositories.nodes.all()[0], 1.0))
        key = load_key(agent.credentials.key)
        with pytest.raises(grpc.RpcError) as caught:
            await renew_expired(server, agent.credentials.chain, key, key)
    assert from_rpc_error(caught.value).reason == "NODE_REMOVED"


async def test_renewal_can_be_retried_only_with_the_same_new_key() -> None:
    async with run_fleet_server() as server:
        agent = await enroll_agent(server, server.token())
        old_key, new_key, attacker_key = load_key(agent.credentials.key), generate_key(), generate_key()
        await renew_expired(server, agent.credentials.chain, new_key, old_key)
        chain = await renew_expired(server, agent.credentials.chain, new_key, old_key)
        with pytest.raises(grpc.RpcError) as caught:
            await renew_expired(server, agent.credentials.chain, attacker_key, old_key)
        [node] = server.store.now(lambda repositories: repositories.nodes.all())
    leaf = x509.load_pem_x509_certificate(chain.encode())
    assert leaf.public_key() == new_key.public_key()
    assert node.certificate_ends == leaf.not_valid_after_utc.timestamp()
    assert "current key of node node-1" in from_rpc_error(caught.value).message
