"""Credentials for CI, the planner role, and the users of a tenant."""

from __future__ import annotations

import base64
import io
import json
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from fairlead import Client
from fairlead.client.lifetime import lifetime
from fairlead_cli.kubeconfigs.credential_cache import replay_entry
from fairlead_cli.local_state import contexts
from fairlead_controller.api.access import RULES, ClusterScope
from fairlead_controller.api.views import shared_cache
from fairlead_testing.controller.cli_runner import SPEC
from fairlead_testing.ports import reserve_port
from fairlead_wire.errors import Denied, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Role, build_csr, generate_key

DAY = 86_400
VARIABLE = "FAIRLEAD_CREDENTIAL"
TENANTS = f"{SPEC}  tenants: {{shop: {{admins: [zoe]}}, blog: {{admins: [zoe]}}}}\n"


@pytest.fixture(autouse=True)
def renewable_admin(beside, spec):
    """Give anna a context like the one from `fairlead install`."""
    issued = beside.server.authority.issue_user("anna", Role.ADMIN, 365, renewable=True)
    contexts.save(replace(contexts.find(), certificate=issued.chain.decode(), key=issued.key.decode()))


@pytest.fixture
def tenants(beside, fairlead, spec):
    beside.agent("lab-1")
    spec.write_text(TENANTS)
    assert fairlead("apply", "-f", "cluster.yaml").code == 0


@pytest.fixture
def run(fairlead):
    """A function that runs a command line in a context."""
    return lambda context, command: fairlead("--context", context, *command.split())


@pytest.fixture
def add_user(run, fairlead, monkeypatch):
    """A function that invites a user, and saves a context with that name."""

    def add(name, options, inviter="test"):
        invited = run(inviter, f"user invite {name} {options}")
        assert invited.code == 0, invited
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(invited.out.encode())))
        assert fairlead("login", "--name", name).code == 0
        contexts.use("test")

    return add


@pytest.fixture
def create(run):
    """A function that creates a credential, and returns its file."""

    def create_file(name, options, creator="test", file=""):
        file = file or f"{name}.json"
        result = run(creator, f"user create {name} {options} --out {file}")
        assert result.code == 0, result
        return file

    return create_file


@pytest.fixture
def list_users(run):
    def list_by_name(context="test"):
        users = json.loads(run(context, "user ls -o json").out)
        return {user["name"].removeprefix("people/"): user for user in users}

    return list_by_name


def get_days_left(file):
    valid = lifetime(contexts.find(file).certificate)
    return round((valid.ends - valid.begins) / DAY)


def test_credential_has_a_fixed_lifetime_and_its_key_is_not_printed(run):
    result = run("test", "user create ci --role viewer --out ci.json -o json")
    assert json.loads(result.out)["person"]["creators"] == ["anna"]
    assert "PRIVATE" not in result.out + result.err
    file = Path("ci.json")
    content = file.read_text()
    assert (file.stat().st_mode & 0o777, content.count("\n"), get_days_left("ci.json")) == (0o600, 1, 90)
    assert run("ci.json", "node ls").code == 0
    with Client("ci.json") as client, pytest.raises(Refused):
        client.people.renew_certificate(csr=build_csr(generate_key()))
    assert file.read_text() == content


@pytest.mark.parametrize(
    "options",
    [
        "ci --role viewer --ttl 366d",
        "ci --role developer",
        "ci --role admin --tenant=",
        "ci --role operator --tenant shop --cluster lab",
        "ci --role admin --tenant shop --cluster lab --cluster edge",
        "ci --role admin --tenant unknown --cluster lab",
        "anna --role admin",
    ],
)
def test_invalid_credential_is_not_created(run, list_users, options):
    run("test", f"user create {options} --out ci.json").expect_error()
    assert (list(list_users()), Path("ci.json").exists()) == (["anna"], False)


def test_other_files_are_not_overwritten(run, spec):
    for path in (spec, spec.parent, contexts.context_path("test")):
        run("test", f"user create ci --role viewer --out {path}").expect_error("--out")


def test_users_and_credentials_cannot_share_a_name(run, create, add_user):
    add_user("ben", "")
    assert run("test", "user invite carl").code == 0
    create("ci", "--role viewer")
    for name in ("ben", "carl"):
        run("test", f"user create {name} --role viewer --out -").expect_error(name)
    run("test", "user invite ci").expect_error("credential")


def test_rotation_keeps_the_earlier_credential_and_ends_the_warning(beside, run, create, list_users, monkeypatch):
    monkeypatch.setattr(shared_cache, "TTL_SECONDS", 0)

    def has_warning():
        with Client() as client:
            concerns = [item for item in client.fleet.list_concerns().concerns if item.subject == "credentials"]
        assert list_users()["ci"]["expires_soon"] == bool(concerns)
        return bool(concerns)

    Path("old.json").write_text(Path(create("ci", "--role planner")).read_text())
    assert not has_warning()
    beside.server.ahead = 85 * DAY
    assert has_warning()
    run("test", "user create ci --role admin --out ci.json").expect_error("different permissions")
    create("ci", "--role planner")
    assert not has_warning()
    assert contexts.find("ci.json").key != contexts.find("old.json").key
    assert run("old.json", "node ls").code == 0


def test_credential_cannot_extend_its_access(beside, tenants, run, create):
    for file in (create("ci", "--role admin"), create("deploy", "--role admin --tenant shop")):
        for command in ("create ci --role admin --out -", "create other --role admin --out -", "invite other"):
            run(file, f"user {command}").expect_error("fixed lifetime")
    # A restored database can be older than the credential.
    beside.store(lambda store: store.users.put(replace(store.users.get("deploy@shop.lab"), certificates=())))
    run("deploy.json", "user invite other").expect_error("fixed lifetime")


def test_credential_does_not_outlive_a_creator_with_a_fixed_lifetime(beside, create):
    beside.context("fixed", Role.ADMIN)
    assert get_days_left(create("ci", "--role viewer", "fixed")) == 30


def test_revocation_includes_the_credentials_of_which_the_user_had_a_key(run, create, add_user, list_users):
    add_user("ben", "--role admin")
    create("ci", "--role admin", "ben", "bens.json")
    create("ci", "--role admin")
    create("other", "--role viewer")
    run("ci.json", "user revoke ben").expect_error("your own")
    preview = run("test", "user revoke ben --dry-run -o json")
    assert (json.loads(preview.out)["revoked_credentials"], ": ci." in preview.err) == (["people/ci"], True)
    assert json.loads(run("test", "user revoke ben -o json").out)["revoked_credentials"] == ["people/ci"]
    assert [run(file, "node ls").code for file in ("bens.json", "ci.json", "other.json")] == [1, 1, 0]
    assert run(create("ci", "--role viewer"), "node ls").code == 0
    assert (run("bens.json", "node ls").code, list_users()["ci"]["creators"]) == (1, ["anna"])


@pytest.mark.parametrize("has_expired", [False, True])
def test_credential_survives_its_creator_on_request_or_once_rotated(beside, run, create, add_user, has_expired):
    add_user("ben", "--role admin")
    create("ci", "--role viewer --ttl 1h", "ben")
    create("ci", "--role viewer")
    beside.server.ahead = 7200 if has_expired else 0
    assert run("test", "user revoke ben" if has_expired else "user revoke ben --keep-credentials").code == 0
    assert run("ci.json", "node ls").code == 0


def test_tenant_admin_manages_only_that_tenant(tenants, run, create, add_user, list_users):
    add_user("alice", "--tenant shop --role admin")
    add_user("erin", "--tenant blog")
    add_user("bob", "", "alice")
    add_user("dora", "--role read-only", "alice")
    create("ci", "--role developer", "alice")
    assert {name: user["role"] for name, user in list_users("alice").items()} == {
        "alice@shop.lab": "tenant-admin",
        "bob@shop.lab": "tenant-developer",
        "ci@shop.lab": "tenant-developer",
        "dora@shop.lab": "tenant-read-only",
    }
    assert "anna" not in run("alice", "user ls -o json").out
    for command in ("invite x --tenant blog", "create x --role admin --tenant blog --out -"):
        run("alice", f"user {command}").expect_error("outside that tenant")
    for name in ("erin", "erin@blog.lab", "erin --tenant blog", "anna"):
        run("alice", f"user revoke {name}").expect_error()
    with Client("alice") as client, pytest.raises(Denied):
        client.people.create_credential(name="people/x", role="admin", csr=build_csr(generate_key()))
    run("bob", "user create x --role developer --out -").expect_error("tenant-admin")

    assert run("alice", "user revoke bob").code == 0
    assert run("test", "user revoke alice --tenant shop").code == 0
    revoked = [name for name, user in list_users().items() if user["state"] == "revoked"]
    assert revoked == ["alice@shop.lab", "bob@shop.lab", "ci@shop.lab"]


@pytest.mark.parametrize(
    "encode", [str, lambda text: base64.encodebytes(text.encode()).decode()], ids=["json", "base64"]
)
def test_variable_works_without_a_home_or_a_writable_directory(tenants, run, fairlead, spec, monkeypatch, encode):
    secret = run("test", "user create ci --role developer --tenant shop --out -").out
    viewer = run("test", "user create eyes --role viewer --out -").out
    monkeypatch.delenv("FAIRLEAD_CONFIG")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(spec))  # Not even root can create a directory in a file.
    monkeypatch.setattr("os.path.expanduser", str)
    monkeypatch.setenv("KUBECONFIG", "kubeconfig")
    monkeypatch.setenv(VARIABLE, encode(secret))

    assert fairlead("kubeconfig", "--merge").code == 0
    text = Path("kubeconfig").read_text()
    config = yaml.safe_load(text)
    assert ("PRIVATE" in text, "certificate-authority-data" in config["clusters"][0]["cluster"]) == (False, True)
    plugin = config["users"][0]["user"]["exec"]
    monkeypatch.setenv("FAIRLEAD_CONFIG", plugin["env"][0]["value"])
    result = fairlead(*plugin["args"])
    assert (json.loads(result.out)["kind"], result.err) == ("ExecCredential", "")

    monkeypatch.setenv(VARIABLE, encode(viewer))
    assert fairlead("status").code == 0
    with Client() as client:
        assert client.clusters.get_cluster(name="clusters/lab").cluster.name == "clusters/lab"


def test_kubectl_does_not_get_the_cached_certificate_of_another_credential(tenants, run, fairlead, monkeypatch):
    monkeypatch.setenv(VARIABLE, run("test", "user create ci --role developer --tenant shop --out -").out)
    arguments = yaml.safe_load(fairlead("kubeconfig").out)["users"][0]["user"]["exec"]["args"]
    assert replay_entry(arguments) == 0
    monkeypatch.setenv(VARIABLE, run("test", "user create eyes --role read-only --tenant shop --out -").out)
    assert replay_entry(arguments) is None
    monkeypatch.delenv(VARIABLE)
    fairlead(*arguments).expect_error(VARIABLE)


def test_variable_can_have_quotes_or_a_byte_order_mark(run, fairlead, monkeypatch):
    secret = run("test", "user create ci --role viewer --out -").out.strip()
    encoded = base64.b64encode(secret.encode("utf-8-sig")).decode()
    for value in (f"'{secret}'", f'"{secret}"', json.dumps(secret), f"\ufeff{secret}", f'"{encoded}"'):
        monkeypatch.setenv(VARIABLE, value)
        assert fairlead("node", "ls").code == 0


def test_damaged_variable_is_not_printed_and_selects_no_other_context(run, fairlead, monkeypatch):
    secret = run("test", "user create ci --role viewer --out -").out
    key_line = json.loads(secret)["key"].splitlines()[1]
    for value in ("", secret[:-20], secret.replace('"fleet_id"', '"id"'), "hunter2", "{" + "[" * 5000, "é"):
        monkeypatch.setenv(VARIABLE, value)
        result = fairlead("node", "ls")
        result.expect_error(VARIABLE)
        assert (key_line in result.err, "hunter2" in result.err) == (False, False)
    assert run("test", "node ls").code == 0


def test_planner_plans_without_seeing_secrets_and_an_admin_applies_that_plan(beside, run, create, spec):
    def write_secret(value):
        metadata = {"name": "db", "namespace": "default"}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"password": value}}
        Path("secret.yaml").write_text(yaml.safe_dump(secret))

    beside.agent("lab-1")
    spec.write_text(f"{SPEC}  manifests: [secret.yaml]\n")
    write_secret("first-password")
    planner = create("plan", "--role planner --cluster lab")
    admin = create("apply", "--role admin --cluster lab")
    assert run(planner, "plan -f cluster.yaml").code == 2
    assert run(admin, "apply -f cluster.yaml").code == 0
    assert run(planner, "plan -f cluster.yaml").code == 0

    write_secret("second-password")
    commands = ("apply -f cluster.yaml --dry-run", "cluster show lab", "rollout history lab", "events", "status")
    results = [run(planner, f"{command} {output}") for command in commands for output in ("", "-o json")]
    assert [result for result in results if result.code or "denied" in result.out + result.err] == []
    with Client(planner) as client:
        revision = client.clusters.get_revision(cluster="clusters/lab")
    seen = f"{results} {revision}"
    assert ("first-password" in seen, base64.b64encode(b"first-password").decode() in seen) == (False, False)
    for command in ("apply -f cluster.yaml", "node cordon lab-1", "credential lab --read-only", "kubeconfig lab"):
        run(planner, command).expect_error("planner")
    with Client(planner) as client, pytest.raises(Denied) as denied:
        client.clusters.get_hook_logs()
    assert denied.value.reason == Reason.ROLE_TOO_LOW
    assert run(admin, f"apply -f cluster.yaml --pin {json.loads(results[1].out)['pin']}").code == 0


def test_planner_can_call_no_method_that_changes_the_fleet_or_returns_secrets():
    rules = {method: rule for method, rule in RULES.items() if Role.PLANNER in rule.roles}
    assert [method for method, rule in rules.items() if rule.audited and rule.scope is not ClusterScope.SELF] == []


def test_admin_credential_cannot_export_keys_or_configure_sso(tenants, create):
    with Client(Path(create("ci", "--role admin"))) as client:
        with pytest.raises(Denied):
            client.clusters.export_cluster(name="clusters/lab")
        with pytest.raises(Denied):
            client.sso.set_sso_settings()


def test_invitation_and_failed_login_name_the_port(fairlead, monkeypatch):
    invited = fairlead("user", "invite", "ben")
    secret, _, address = invited.out.strip().partition("@")
    assert f"ports {address.rpartition(':')[2]} and" in " ".join(invited.err.split())

    port = reserve_port()
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{secret}@127.0.0.1:{port}".encode())))
    assert f"open TCP port {port}" in " ".join(fairlead("login").err.split())
