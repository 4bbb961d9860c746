"""A release's members and CI credentials keep their access, and its revocations stay in effect."""

import json
from unittest.mock import Mock

import pytest
from cryptography import x509
from google.protobuf import descriptor_pool, json_format, message_factory
from grpc.aio import AioRpcError

from fairlead.api.v1 import people_pb2
from fairlead.client import contexts
from fairlead_controller.users.invitations import InvitationService
from fairlead_testing.released import each_release_with, select_recorded
from fairlead_testing.simulation.released_fleet import AFTER_RECORDING_SECONDS, connect, run_upgraded_controller
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import build_csr, generate_key
from fairlead_wire.security.join_token import parse_token
from fairlead_wire.util.config_paths import CREDENTIAL_VARIABLE

pytestmark = each_release_with("users")


async def call(controller, certificate, method, request):
    """Call "SERVICE/METHOD", and return its response or error in the format of responses.yaml."""
    descriptor = descriptor_pool.Default().FindMethodByName(f"fairlead.api.v1.{method.replace('/', '.')}")
    message = message_factory.GetMessageClass(descriptor.input_type)
    send = connect(controller, certificate).unary_unary(f"/fairlead.api.v1.{method}")
    try:
        return json_format.MessageToDict(await send(message(**request)))
    except AioRpcError as error:
        return {"error": error.code().name, "reason": from_rpc_error(error).reason}


def read_certificate(release, user):
    return contexts.load(release.directory / f"users/{user}.json").certificate


def run_on_database(release, steps):
    async def main():
        async with run_upgraded_controller(release.open_store(), AFTER_RECORDING_SECONDS) as controller:
            await steps(controller)

    run_virtual(main())


def test_each_user_gets_the_recorded_users_usage_and_destinations(release):
    async def steps(controller):
        for entry in release.read_yaml("responses.yaml"):
            certificate = contexts.load(release.directory / entry["context"]).certificate
            response = await call(controller, certificate, entry["method"], entry["request"])
            assert entry | {"response": select_recorded(response, entry["response"])} == entry

    run_on_database(release, steps)


def test_members_keep_their_kubernetes_groups(release):
    async def steps(controller):
        request = {"name": "clusters/released", "csr": build_csr(generate_key())}
        for user, group in (("dave", "blog:developers"), ("deploy", "blog:developers"), ("rita", "wiki:readers")):
            issued = await call(
                controller, read_certificate(release, user), "KubeconfigService/IssueCredential", request
            )
            subject = x509.load_pem_x509_certificate(issued["credential"]["certificate"].encode()).subject
            groups = [item.value for item in subject.get_attributes_for_oid(x509.NameOID.ORGANIZATION_NAME)]
            assert groups == [f"fairlead:tenant:{group}"]

    run_on_database(release, steps)


def test_member_renews_a_certificate_and_a_credential_does_not(release):
    async def steps(controller):
        method, request = "PeopleService/RenewCertificate", {"csr": build_csr(generate_key())}
        renewed = await call(controller, read_certificate(release, "dave"), method, request)
        listed = await call(controller, renewed["certificate"], "TenantService/ListTenants", {})
        assert [tenant["namespaces"] for tenant in listed["tenants"]] == [["blog", "blog-staging"]]
        assert "error" in await call(controller, read_certificate(release, "deploy"), method, request)

    run_on_database(release, steps)


def test_credential_is_revoked_with_its_creator(release):
    async def steps(controller):
        admin = contexts.load(release.directory / "context.json").certificate
        await call(controller, admin, "PeopleService/RevokePerson", {"name": "people/alice@blog.released"})
        for user, reason in (("deploy", Reason.PERSON_REVOKED), ("dave", None), ("ci", None)):
            response = await call(controller, read_certificate(release, user), "TenantService/ListTenants", {})
            assert response.get("reason") == reason

    run_on_database(release, steps)


def test_open_invitation_is_accepted(release):
    async def steps(controller):
        token = parse_token(release.read_text("users/ivan.invitation").partition("@")[0])
        request = people_pb2.AcceptInvitationRequest(secret=token.secret, csr=build_csr(generate_key()))
        context = Mock(peer=lambda: "ipv4:192.0.2.1:40000")
        deps = controller.subsystems.deps
        accepted = await InvitationService(deps, deps.endpoints).AcceptInvitation(request, context)
        listed = await call(controller, accepted.certificate, "TenantService/ListTenants", {})
        assert [tenant["namespaces"] for tenant in listed["tenants"]] == [["blog", "blog-staging"]]

    run_on_database(release, steps)


@pytest.mark.parametrize("user", ["ci", "deploy"])
def test_credential_is_read_completely_from_the_variable(release, user, monkeypatch):
    text = release.read_text(f"users/{user}.json")
    monkeypatch.setenv(CREDENTIAL_VARIABLE, text)
    context = contexts.find(contexts.VARIABLE_CONTEXT)
    assert json.loads(contexts.encode(context)) == json.loads(text) | {"name": contexts.VARIABLE_CONTEXT}
