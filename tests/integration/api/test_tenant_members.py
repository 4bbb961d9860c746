"""A tenant's members: their invitations, their Kubernetes identity, and the end of their access."""

import io

import pytest
from cryptography import x509

from fairlead.api.v1 import kubeconfigs_pb2, people_pb2
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.local_state import contexts
from fairlead_controller.model.security.sso import GroupMapping, SsoSettings
from fairlead_controller.tenants import members
from fairlead_wire.errors import Exists, FairleadError
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import build_csr, generate_key

pytestmark = pytest.mark.slow
TENANTS = "  tenants: {shop: {}, blog: {admins: [bob]}}\n"


def call(context, method, request):
    service, name = method.split(".")
    access = FleetAccess("", context=contexts.find(context))
    return access.call(lambda client: getattr(getattr(client, service), name), request)


def get_refusal(work, *arguments, **options):
    with pytest.raises(FairleadError) as refusal:
        work(*arguments, **options)
    return refusal.value


def invite(inviter, name, role, scope="lab/shop"):
    request = people_pb2.InvitePersonRequest(name=f"people/{name}", role=role, clusters=[scope] if scope else [])
    return call(inviter, "people.InvitePerson", request).invitation


def revoke(context, name, **options):
    return call(context, "people.RevokePerson", people_pb2.RevokePersonRequest(name=f"people/{name}", **options))


def read_groups(context, **access):
    request = kubeconfigs_pb2.IssueCredentialRequest(name="clusters/lab", csr=build_csr(generate_key()), access=access)
    pem = call(context, "kubeconfigs.IssueCredential", request).credential.certificate
    subject = x509.load_pem_x509_certificate(pem.encode()).subject
    return [item.value for item in subject.get_attributes_for_oid(x509.NameOID.ORGANIZATION_NAME)]


@pytest.fixture
def log_in(fairlead, cluster, spec, monkeypatch):
    """A function that accepts an invitation. The context `alice` is an admin of shop, and `bob` of blog."""

    def accept(invitation, name):
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(invitation.encode())))
        result = fairlead("login", "--name", name)
        fairlead("context", "use", "test")
        return result.code

    spec.write_text(spec.read_text() + TENANTS)
    assert fairlead("apply", "-f", str(spec)).code == 0
    assert accept(invite("test", "alice", "tenant-admin"), "alice") == 0
    assert accept(invite("test", "bob", "tenant-admin", "lab/blog"), "bob") == 0
    return accept


@pytest.mark.parametrize(("role", "group"), [("tenant-developer", "developers"), ("tenant-read-only", "readers")])
def test_tenants_admin_invites_and_removes_a_member(log_in, role, group):
    assert log_in(invite("alice", "bob", role), "colleague") == 0
    assert read_groups("colleague") == [f"fairlead:tenant:shop:{group}"]
    people = call("alice", "people.ListPeople", people_pb2.ListPeopleRequest()).people
    assert [person.name for person in people] == ["people/alice@shop.lab", "people/bob@shop.lab"]

    revoke("alice", "bob")
    assert get_refusal(read_groups, "colleague").reason == Reason.PERSON_REVOKED
    assert read_groups("bob") == ["fairlead:tenant:blog:developers"]


@pytest.mark.parametrize(
    ("role", "scope"),
    [("admin", ""), ("viewer", "lab"), ("admin", "lab/shop"), ("tenant-admin", "lab/blog"), ("tenant-admin", "")],
)
def test_tenants_admin_grants_nothing_else(beside, log_in, role, scope):
    get_refusal(invite, "alice", "carol", role, scope)
    assert not [user for user in beside.store(lambda stored: stored.users.all()) if "carol" in user.name]


@pytest.mark.parametrize("name", ["anna", "bob@blog.lab", "nobody"])
def test_tenants_admin_revokes_nobody_else(beside, log_in, name):
    assert get_refusal(revoke, "alice", name, unseen=True).reason == Reason.PERSON_NOT_FOUND
    assert not any(user.epoch for user in beside.store(lambda stored: stored.users.all()))


@pytest.mark.parametrize("access", [{"tenant": "blog"}, {"tenant": "blog", "user": "bob"}, {"groups": ["deployers"]}])
def test_member_gets_no_other_identity(log_in, access):
    assert get_refusal(read_groups, "alice", **access).reason == Reason.ROLE_TOO_LOW


def test_new_tenant_does_not_inherit_the_members_of_a_deleted_one(fairlead, log_in, spec):
    pending = invite("alice", "carol", "tenant-developer")
    original = spec.read_text()
    for text in (original.replace("shop: {}, ", ""), original):
        spec.write_text(text)
        assert fairlead("apply", "-f", str(spec), "--yes").code == 0
        assert get_refusal(read_groups, "alice").reason == Reason.PERSON_REVOKED
    assert (log_in(pending, "carol"), read_groups("bob")) == (1, ["fairlead:tenant:blog:developers"])


def test_new_tenants_admin_does_not_see_or_pay_for_the_previous_members(beside, fairlead, log_in, spec, monkeypatch):
    def list_people(context):
        people = call(context, "people.ListPeople", people_pb2.ListPeopleRequest()).people
        return {person.name.removeprefix("people/"): person for person in people}

    for name in ("carol", "dave"):
        invite("alice", name, "tenant-developer")
    revoke("alice", "dave")
    original = spec.read_text()
    for text in (original.replace("shop: {}, ", ""), original):
        spec.write_text(text)
        assert fairlead("apply", "-f", str(spec), "--yes").code == 0
    assert log_in(invite("test", "erin", "tenant-admin"), "erin") == 0

    assert list(list_people("erin")) == ["erin@shop.lab"]
    assert list_people("test")["carol@shop.lab"].state == "revoked"
    assert get_refusal(revoke, "erin", "carol").reason == Reason.PERSON_NOT_FOUND

    monkeypatch.setattr(members, "MAX_MEMBERS", 2)
    invitation = invite("erin", "alice", "tenant-read-only")
    reused = list_people("erin")["alice@shop.lab"]
    assert (reused.HasField("last_seen_time"), reused.HasField("revoke_time")) == (False, False)
    assert log_in(invitation, "new-alice") == 0
    assert get_refusal(read_groups, "alice").reason == Reason.PERSON_REVOKED
    assert {get_refusal(invite, "erin", name, "tenant-admin").reason for name in ("carol", "unused")} == {"REFUSED"}


def test_tenants_admin_cannot_become_a_colleague(log_in):
    assert log_in(invite("alice", "carol", "tenant-admin"), "carol") == 0
    assert isinstance(get_refusal(invite, "alice", "carol", "tenant-admin"), Exists)
    assert log_in(invite("carol", "carol", "tenant-admin"), "laptop") == 0


def test_groups_lose_their_role_in_a_deleted_tenant(beside, fairlead, log_in, spec):
    mappings = tuple(GroupMapping(name, "tenant-admin", (f"lab/{name}",)) for name in ("shop", "blog"))
    beside.store(lambda stored: stored.sso_settings.put(SsoSettings("https://id.example.com", "fairlead", mappings)))
    spec.write_text(spec.read_text().replace("shop: {}, ", ""))
    assert fairlead("apply", "-f", str(spec), "--yes").code == 0
    assert beside.store(lambda stored: stored.sso_settings.get()).mappings == mappings[1:]
    assert "sso-set" in fairlead("events", "-o", "json").out
