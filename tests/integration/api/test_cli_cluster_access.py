"""Exec and static kubeconfigs: who gets which identity, the plugin's cache, and what a revocation ends."""

from __future__ import annotations

import json
import stat
import subprocess
import sys
import time
from base64 import b64decode
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from fairlead_cli.kubeconfigs import credential_plugin
from fairlead_cli.lab import product_cli
from fairlead_cli.local_state import contexts
from fairlead_controller.api.actions import planning
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.security.keys import KeyName, KeyStep
from fairlead_controller.pki.key_rings import (
    generate_version,
    read_rings,
    store_ring,
    with_next_key,
)
from fairlead_controller.store.repositories import kubeconfigs as kubeconfig_repository
from fairlead_testing.controller.cli_runner import SPEC
from fairlead_testing.ports import reserve_port
from fairlead_wire.errors import FairleadError
from fairlead_wire.security.identity import Role

slow = pytest.mark.slow


@pytest.fixture
def add_user(beside):
    """A function that saves a context with the user's name."""

    def save(name, role, **options):
        issued = beside.server.authority.issue_user(name, role, **options)
        context = replace(contexts.find("test"), name=name.removeprefix("sso:"))
        contexts.save(replace(context, certificate=issued.chain.decode(), key=issued.key.decode()))

    return save


@pytest.fixture
def advance_clock(monkeypatch):
    """A function that moves the plugin's clock forward by some seconds."""

    class ShiftedTime:
        offset, strftime, gmtime = 0.0, time.strftime, time.gmtime

        def time(self):
            return time.time() + self.offset

    clock = ShiftedTime()
    monkeypatch.setattr(credential_plugin, "time", clock)
    return lambda seconds: setattr(clock, "offset", clock.offset + seconds)


def create_exec(fairlead, *options):
    """Return the `exec` section of a new exec kubeconfig, and its CA file."""
    result = fairlead("kubeconfig", "lab", "--exec", *options)
    assert result.code == 0, result
    config = yaml.safe_load(result.out)
    return config["users"][0]["user"]["exec"], Path(config["clusters"][0]["cluster"]["certificate-authority"])


def read_certificate(result):
    assert result.code == 0, result
    return x509.load_pem_x509_certificate(json.loads(result.out)["status"]["clientCertificateData"].encode())


def read_identity(certificate):
    """Return the groups, followed by the user name."""
    oids = (x509.NameOID.ORGANIZATION_NAME, x509.NameOID.COMMON_NAME)
    return [attribute.value for oid in oids for attribute in certificate.subject.get_attributes_for_oid(oid)]


def list_static(fairlead, *options):
    return json.loads(fairlead("kubeconfigs", *options, "-o", "json").out)


def start_rotation(beside):
    version = generate_version("lab", KeyName.CLUSTER, beside.server.clock)
    change_ring(beside, lambda ring: with_next_key(KeyName.CLUSTER, ring, version))


def apply_step(beside, step):
    change_ring(beside, lambda ring: ring.apply_step(step))


def change_ring(beside, change) -> None:
    ring = beside.store(lambda repositories: read_rings(repositories, "lab"))[KeyName.CLUSTER]
    beside.store(lambda repositories: store_ring(repositories, "lab", KeyName.CLUSTER, change(ring)))


def test_exec_kubeconfig_works_with_a_context_file(fairlead, cluster, tmp_path):
    file = tmp_path / "ci.json"
    file.write_bytes(contexts.context_path("test").read_bytes())
    plugin, ca_file = create_exec(fairlead, "--context", str(file))
    assert ca_file.is_relative_to(contexts.config_directory())
    for entry in ca_file.parents[2].iterdir():
        if entry.is_file():
            entry.unlink()
    assert read_certificate(fairlead(*plugin["args"]))


def test_exec_kubeconfig_gets_ten_minute_certificates_until_the_user_is_revoked(
    beside, fairlead, cluster, add_user, advance_clock
):
    add_user("ben", Role.ADMIN)
    plugin, ca_file = create_exec(fairlead, "--context", "ben")
    first = fairlead(*plugin["args"])
    certificate, document = read_certificate(first), json.loads(first.out)
    assert (document["apiVersion"], document["kind"], first.err) == (plugin["apiVersion"], "ExecCredential", "")
    assert read_identity(certificate) == ["fairlead:cluster-admins", "fairlead:ben"]
    assert 540 < certificate.not_valid_after_utc.timestamp() - beside.server.clock.now() <= 600
    key = load_pem_private_key(document["status"]["clientKeyData"].encode(), None)
    assert certificate.public_key() == key.public_key()
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(ca_file.read_bytes()))
    [cache_file] = (beside.folder / "kube" / "cache").iterdir()
    assert stat.S_IMODE(cache_file.stat().st_mode) == 0o600

    assert fairlead(*plugin["args"]).out == first.out
    advance_clock(61)
    assert read_certificate(fairlead(*plugin["args"])) != certificate

    assert fairlead("user", "revoke", "ben").code == 0
    advance_clock(61)
    refused = fairlead(*plugin["args"])
    refused.expect_error("lab", "revoked", "fairlead user invite")
    assert refused.out == ""
    assert "PRIVATE KEY" not in cache_file.read_text()


@slow
@pytest.mark.parametrize(
    ("role", "allowed"),
    [
        (
            Role.ADMIN,
            {
                "": ["fairlead:cluster-admins", "fairlead:ben"],
                "--read-only": ["fairlead:readers", "fairlead:user:ben"],
                "--read-only --user carl": ["fairlead:readers", "fairlead:user:carl"],
                "--group ops --group dev": ["dev", "ops", "fairlead:user:ben"],
                "--tenant shop": ["tenant:shop:ben"],
                "--tenant shop --user carl": ["tenant:shop:carl"],
            },
        ),
        (
            Role.OPERATOR,
            {"--read-only": ["fairlead:readers", "fairlead:user:ben"], "--tenant shop": ["tenant:shop:ben"]},
        ),
        (Role.VIEWER, {"--tenant shop": ["tenant:shop:ben"]}),
    ],
)
def test_each_role_gets_only_its_identities(fairlead, cluster, spec, add_user, role, allowed):
    spec.write_text(f"{SPEC}  tenants: {{shop: {{admins: [ben, carl]}}, blog: {{admins: [carl]}}}}\n")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    add_user("ben", role, clusters=("lab",))
    requests = ("", "--read-only", "--read-only --user carl", "--group ops --group dev")
    identities = {}
    for options in (*requests, "--tenant shop", "--tenant shop --user carl", "--tenant blog"):
        arguments = ("lab", *options.split(), "--context", "ben")
        if (result := fairlead("credential", *arguments)).code == 0:
            identities[options] = read_identity(read_certificate(result))
        static = fairlead("kubeconfig", *arguments, "--static")
        assert (static.code == 0) == (role is Role.ADMIN and options in allowed), static
    assert identities == allowed


@slow
def test_denial_suggests_a_command_that_works_and_is_audited(fairlead, cluster, add_user, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "merged"))
    add_user("ben", Role.OPERATOR)
    denied = fairlead("kubeconfig", "lab", "--merge", "--context", "ben")
    assert fairlead(*denied.err.split("`")[1].split()[1:]).code == 0
    assert yaml.safe_load((tmp_path / "merged").read_text())["current-context"] == "fairlead-lab+read-only"
    lines = map(json.loads, fairlead("audit", "ls", "--user", "ben", "-o", "json").out.splitlines())
    assert [(line["method"], line["outcome"] == "ROLE_TOO_LOW") for line in lines] == [
        ("IssueCredential", True),
        ("IssueCredential", False),
    ]


@slow
def test_invalid_access_is_refused_for_both_kinds(fairlead, cluster):
    cases = {
        ("--group", "system:masters"): "reserved",
        ("--group", "dev", "--group", "System:Nodes"): "reserved",
        ("--group", "fairlead:cluster-admins"): "reserved",
        ("--group", ""): "1 to 64",
        ("--group", "x" * 65): "1 to 64",
        ("--group", " system:masters"): "space",
        ("--group", "dev", "--read-only"): "only one",
        ("--user", "carl"): "another user",
        ("--read-only", "--user", "a b"): "valid user name",
    }
    for options, term in cases.items():
        for kind in ("--exec", "--static"):
            fairlead("kubeconfig", "lab", kind, *options).expect_error(term)
    fairlead("kubeconfig", "lab", "--exec", "--ttl", "8h").expect_error("--static")
    assert list_static(fairlead) == []


@slow
def test_only_static_issues_a_key_that_cannot_be_revoked(fairlead, cluster, tmp_path, monkeypatch):
    path = tmp_path / "kubeconfig"
    monkeypatch.setenv("KUBECONFIG", str(path))
    assert "client-key-data" not in fairlead("kubeconfig", "lab").out
    fairlead("kubeconfig", "lab", "--ttl", "8h").expect_error("--static")
    assert list_static(fairlead) == []
    cases = {"--merge": True, "--merge --static": False, f"--out {path}": True, f"--static --out {path}": False}
    for options, is_exec in cases.items():
        assert fairlead("kubeconfig", "lab", *options.split()).code == 0
        config = yaml.safe_load(path.read_text())
        [user], [server] = config["users"], config["clusters"]
        assert set(user["user"]) == ({"exec"} if is_exec else {"client-certificate-data", "client-key-data"})
        assert ("certificate-authority-data" in server["cluster"]) != is_exec


@slow
def test_merge_is_never_static_with_an_older_controller(fairlead, cluster, tmp_path, monkeypatch):
    async def fail_as_unimplemented(*_):
        error = FairleadError("Too old.")
        error.code = "UNIMPLEMENTED"
        raise error

    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "merged"))
    monkeypatch.setattr("fairlead_cli.commands.access.kubeconfig.create_exec_kubeconfig", fail_as_unimplemented)
    assert (fairlead("kubeconfig", "lab", "--merge").code, list_static(fairlead)) == (1, [])


@slow
def test_read_only_access_requires_an_apply_after_an_upgrade(beside, fairlead, spec, monkeypatch):
    def list_reader_objects():
        assignment = beside.store(lambda repositories: repositories.assignments.get("id-lab-1"))
        return [item for item in assignment.objects if "fairlead:readers" in item.name]

    beside.agent("lab-1")
    with monkeypatch.context() as earlier:
        earlier.setattr(planning, "LATEST_EDITION", Edition.NODE_POOLS)
        assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert list_reader_objects() == []
    fairlead("credential", "lab", "--read-only").expect_error("fairlead apply")
    assert fairlead("credential", "lab").code == 0
    assert "fairlead:readers" in fairlead("plan", "-f", "cluster.yaml").out
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert len(list_reader_objects()) == 3
    assert fairlead("credential", "lab", "--read-only").code == 0


@slow
def test_repeated_requests_are_audited_once_an_hour(beside, fairlead, cluster, advance_clock):
    def request_three_times():
        for _ in range(3):
            advance_clock(61)
            assert fairlead("credential", "lab").code == 0
        lines = beside.store(lambda repositories: repositories.audit.list_page())
        return [line.subject for line in lines if line.method == "IssueCredential"]

    beside.server.ahead = 3600 - beside.server.clock.now() % 3600 + 60
    subject = "clusters/lab user=fairlead:anna groups=fairlead:cluster-admins"
    assert request_three_times() == [subject]
    beside.server.ahead += 3600
    assert request_three_times() == [subject, subject]
    assert "kubeconfig" not in fairlead("events").out
    assert list_static(fairlead) == []


@slow
def test_cached_certificate_bridges_a_controller_outage(fairlead, cluster, advance_clock, monkeypatch):
    plugin, _ = create_exec(fairlead)
    cached, find = fairlead(*plugin["args"]).out, contexts.find
    monkeypatch.setattr(contexts, "find", lambda name: replace(find(name), endpoint=f"127.0.0.1:{reserve_port()}"))
    advance_clock(120)
    bridged = fairlead(*plugin["args"])
    assert (bridged.code, bridged.out, "Warning" in bridged.err) == (0, cached, True)
    assert fairlead(*plugin["args"]).err == ""  # The next attempt is postponed.
    advance_clock(480)
    fairlead(*plugin["args"]).expect_error("Cannot connect", "static kubeconfig")


@slow
def test_credential_does_not_outlast_the_callers_certificate(beside, fairlead, cluster):
    expiry = x509.load_pem_x509_certificate(contexts.find("test").certificate.encode()).not_valid_after_utc
    beside.server.ahead = expiry.timestamp() - beside.server.clock.now() - 120
    assert read_certificate(fairlead("credential", "lab")).not_valid_after_utc <= expiry


@slow
def test_sso_user_gets_no_access_beyond_the_login(beside, fairlead, cluster, spec, add_user):
    spec.write_text(f"{SPEC}  tenants: {{shop: {{admins: ['sso:ben']}}}}\n")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    add_user("sso:ben", Role.ADMIN, days=1)
    assert fairlead("kubeconfig", "lab", "--static", "--context", "ben").code == 0
    [record] = beside.store(lambda repositories: repositories.kubeconfigs.list_unexpired(0))
    assert record.expires_at - record.issued_at <= 86_400
    tenant = fairlead("credential", "lab", "--tenant", "shop", "--context", "ben")
    assert read_identity(read_certificate(tenant)) == ["tenant:shop:sso:ben"]


@slow
def test_cache_is_not_used_after_a_new_login_or_if_it_is_damaged(beside, fairlead, cluster, add_user):
    add_user("ben", Role.ADMIN)
    plugin, _ = create_exec(fairlead, "--context", "ben")
    [cache_file] = (beside.folder / "kube" / "cache").iterdir()
    for damage in ("", "[]", '{"output": 1}'):
        cache_file.write_text(damage)
        assert read_certificate(fairlead(*plugin["args"]))
    add_user("ben", Role.VIEWER)
    fairlead(*plugin["args"]).expect_error("viewer")


@slow
def test_cache_hit_imports_no_large_library_and_parallel_misses_succeed(beside, fairlead, cluster):
    plugin, _ = create_exec(fairlead)
    program = str(product_cli.find_executable("fairlead"))
    environment = {variable["name"]: variable["value"] for variable in plugin["env"]}
    options = {"env": environment, "text": True, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    command = [sys.executable, "-X", "importtime", program, *plugin["args"]]
    hit = subprocess.run(command, check=True, timeout=60, **options)
    assert json.loads(hit.stdout)["kind"] == "ExecCredential"
    imported = {line.rpartition("|")[2].strip() for line in hit.stderr.splitlines()}
    assert "fairlead_cli.kubeconfigs.credential_cache" in imported
    assert not imported & {"typer", "grpc", "cryptography", "yaml", "asyncio", "google.protobuf"}

    [cache_file] = (beside.folder / "kube" / "cache").iterdir()
    cache_file.unlink()
    for process in [subprocess.Popen([plugin["command"], *plugin["args"]], **options) for _ in range(3)]:
        assert json.loads(process.communicate(timeout=60)[0])["kind"] == "ExecCredential"
    assert list(cache_file.parent.iterdir()) == [cache_file]


@slow
def test_exec_kubeconfig_follows_a_rotation_and_a_static_one_is_marked(beside, fairlead, cluster, advance_clock):
    plugin, ca_file = create_exec(fairlead)
    old_ca = ca_file.read_text()
    assert fairlead("kubeconfig", "lab", "--static").code == 0
    start_rotation(beside)
    apply_step(beside, KeyStep.ACTIVATE)
    advance_clock(61)
    assert "new CA" in fairlead(*plugin["args"]).err
    assert len(x509.load_pem_x509_certificates(ca_file.read_bytes())) == 2
    assert fairlead("kubeconfig", "lab", "--static").code == 0
    assert [entry["state"] for entry in list_static(fairlead)] == ["valid", "valid"]

    apply_step(beside, KeyStep.DROP)
    advance_clock(61)
    renewed = fairlead(*plugin["args"])
    read_certificate(renewed).verify_directly_issued_by(x509.load_pem_x509_certificate(ca_file.read_bytes()))
    assert (old_ca in ca_file.read_text(), renewed.err) == (False, "")
    assert [entry["state"] for entry in list_static(fairlead)] == ["valid", "ca-dropped"]


def test_revocation_ends_join_tokens_and_reports_static_kubeconfigs(beside, fairlead, cluster, add_user):
    add_user("ben", Role.ADMIN)
    config = yaml.safe_load(fairlead("kubeconfig", "lab", "--static", "--context", "ben").out)
    certificate = x509.load_pem_x509_certificate(b64decode(config["users"][0]["user"]["client-certificate-data"]))
    assert fairlead("kubeconfig", "lab", "--static", "--read-only", "--user", "ben").code == 0
    assert fairlead("kubeconfig", "lab", "--static").code == 0
    for name in ("ben", "test"):
        assert fairlead("token", "create", "--context", name).code == 0

    revoked = fairlead("user", "revoke", "ben", "-o", "json")
    response, tokens = json.loads(revoked.out), beside.store(lambda repositories: repositories.tokens.all())
    assert {token.creator: bool(token.revoked_at) for token in tokens} == {"ben": True, "anna": False}
    assert response["revoked_tokens"] == [f"tokens/{token.id}" for token in tokens if token.revoked_at]
    assert [entry["subject"] for entry in response["valid_kubeconfigs"]] == ["fairlead:user:ben", "fairlead:ben"]
    assert int(response["valid_kubeconfigs"][1]["serial"], 16) == certificate.serial_number
    assert "fairlead cluster certs rotate lab --ca cluster" in revoked.err
    assert [(entry["user"], entry["requester"], entry["user_revoked"]) for entry in list_static(fairlead, "lab")] == [
        ("anna", "anna", False),
        ("ben", "anna", True),
        ("ben", "ben", True),
    ]
    assert "read-only  valid (user revoked)" in fairlead("kubeconfigs", "--user", "ben").out


@slow
def test_invitation_with_a_lower_role_ends_join_tokens(beside, fairlead, add_user):
    add_user("ben", Role.ADMIN, days=1)
    assert fairlead("token", "create", "--ttl", "7d", "--context", "ben").code == 0
    beside.server.ahead = 2 * 86_400
    for role, is_revoked in (("admin", False), ("operator", True)):
        assert fairlead("user", "invite", "ben", "--role", role).code == 0
        [token] = beside.store(lambda repositories: repositories.tokens.all())
        assert bool(token.revoked_at) == is_revoked


@slow
def test_records_are_bounded_without_hiding_the_longest_access(beside, fairlead, cluster, add_user, monkeypatch):
    def list_stored():
        records = beside.store(lambda repositories: repositories.kubeconfigs.list_unexpired(0))
        return sorted((record.requester, round((record.expires_at - record.issued_at) / 3600)) for record in records)

    monkeypatch.setattr(kubeconfig_repository, "MAX_RECORDS_PER_REQUESTER", 2)
    add_user("ben", Role.ADMIN)
    assert fairlead("kubeconfig", "lab", "--static", "--ttl", "1h", "--context", "ben").code == 0
    for hours in (9, 2, 4, 3):
        assert fairlead("kubeconfig", "lab", "--static", "--ttl", f"{hours}h").code == 0
    assert list_stored() == [("anna", 4), ("anna", 9), ("ben", 1)]
    beside.server.ahead = 5 * 3600
    assert len(list_static(fairlead)) == 1
    assert fairlead("kubeconfig", "lab", "--static", "--ttl", "1h").code == 0
    assert list_stored() == [("anna", 1), ("anna", 9)]


def test_kubeconfig_warns_of_access_that_cannot_be_revoked_or_includes_logs(fairlead, cluster):
    static = fairlead("kubeconfig", "lab", "--static").err
    read_only = fairlead("kubeconfig", "lab", "--exec", "--read-only").err
    assert ("certs rotate lab --ca cluster" in static, "logs" in static) == (True, False)
    assert ("certs rotate" in read_only, "logs" in read_only) == (False, True)
