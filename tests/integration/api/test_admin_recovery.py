"""A fleet admin who logs in with an invitation receives the files for a takeover. No other user does."""

from __future__ import annotations

import asyncio
import io
import json
import shutil
import stat
import time
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from cryptography import x509

from fairlead.api.v1 import backups_pb2
from fairlead_cli.connection.client import run_with_client
from fairlead_cli.kubeconfigs import admin_recovery, emergency_kubeconfig
from fairlead_cli.kubeconfigs.api_client import ApiError
from fairlead_cli.kubeconfigs.credential_fallback import find_fallback
from fairlead_cli.kubeconfigs.kubernetes_access import AccessRequest
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.recovery_files import get_key_path, get_recovery_directory
from fairlead_cli.recovery import emergency_status
from fairlead_controller.plan.desired.certificates import READERS
from fairlead_testing.applications.api import FakeKubernetes
from fairlead_testing.applications.objects import HOST, build_site
from fairlead_testing.controller.cli_runner import SPEC
from fairlead_wire.errors import Denied, Unreachable
from fairlead_wire.security.identity import Role
from fairlead_wire.security.sso import USER_PREFIX

KEY = b"a2V5\n"


@pytest.fixture
def key_path(beside, fairlead, spec, tmp_path):
    """The path of the workstation's key. The fleet has a key file, and a cluster with a tenant."""
    (tmp_path / "seal.key").write_bytes(KEY)
    object.__setattr__(beside.server.deps, "key_file", tmp_path / "seal.key")
    beside.agent("lab-1")
    spec.write_text(f"{SPEC}  tenants: {{shop: {{}}}}\n")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    return get_key_path(contexts.find("test").fleet_id)


@pytest.fixture
def log_in(fairlead, monkeypatch):
    def run(name, options):
        invited = fairlead("--context", "test", "user", "invite", name, *options.split())
        assert invited.code == 0, invited
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(invited.out.encode())))
        result = fairlead("login", "--name", name)
        assert result.code == 0, result
        return result

    return run


def export_key(context):
    request = backups_pb2.ExportEncryptionKeyRequest()
    return run_with_client(context, lambda client: client.call(client.backups.ExportEncryptionKey, request)).key_file


def test_fleet_admin_receives_private_recovery_files_once_and_is_audited(key_path, log_in, fairlead):
    log_in("ben", "--role admin")
    emergency = emergency_kubeconfig.find_own(contexts.find("ben"), "lab")
    assert key_path.read_bytes() == KEY
    modes = [stat.S_IMODE(path.stat().st_mode) for path in (key_path, emergency.path, key_path.parent)]
    assert modes == [0o600, 0o600, 0o700]

    log_in("carl", "--role admin")  # on the same machine
    assert emergency_kubeconfig.read_file(emergency.path) == emergency
    audit = fairlead("user", "audit", "ls", "-o", "json").out
    entries = [json.loads(line) for line in audit.splitlines() if "ExportEncryptionKey" in line]
    assert {entry["principal"] for entry in entries} == {"ben"}


def test_saved_kubeconfig_is_read_only_also_after_its_renewal(key_path, log_in, monkeypatch):
    printed = log_in("ben", "--role admin").err
    context = contexts.find("ben")
    saved = emergency_kubeconfig.find_own(context, "lab")
    assert (str(key_path) in printed, str(saved.path) in printed) == (True, True)
    assert find_fallback(context, AccessRequest("lab"), key_path.with_name("ca"), time.time()) is None

    monkeypatch.setattr(emergency_kubeconfig.EmergencyKubeconfig, "needs_renewal", lambda *_: True)
    run_with_client("ben", emergency_kubeconfig.refresh_all)
    renewed = emergency_kubeconfig.find_own(context, "lab")
    assert renewed.serial != saved.serial
    for item in (saved, renewed):
        subject = x509.load_pem_x509_certificate(item.certificate.encode()).subject
        assert [group.value for group in subject.get_attributes_for_oid(x509.NameOID.ORGANIZATION_NAME)] == [READERS]
        assert item.validity.ends - item.validity.begins > 360 * 86_400


def test_status_without_the_controller_needs_no_secrets(monkeypatch):
    def get(path, patience):
        if "/secrets" in path or "/httproutes" in path:
            raise ApiError(403, "forbidden")
        return cluster.read(path)

    def describe(is_read_only):
        return asyncio.run(emergency_status._describe_cluster("lab", Mock(config={}, is_read_only=is_read_only)))

    cluster = FakeKubernetes(build_site())
    monkeypatch.setattr(emergency_status, "ApiClient", lambda _: Mock(get=lambda path, patience: cluster.read(path)))
    expected = describe(False)
    [ingress] = [item for item in cluster.objects if item["kind"] == "Ingress"]
    ingress["spec"]["tls"] = [{"hosts": [HOST], "secretName": "tls"}]
    monkeypatch.setattr(emergency_status, "ApiClient", lambda _: Mock(get=get))
    assert describe(True) == expected


def test_no_other_user_receives_the_key(key_path, log_in, fairlead, beside, tmp_path):
    roles = [f"--role {role}" for role in ("viewer", "planner", "operator", "admin --cluster lab")]
    roles += [f"--tenant shop --role tenant-{role}" for role in ("read-only", "developer", "admin")]
    for number, options in enumerate(roles):
        log_in(f"user{number}", options)
    contexts.use("test")
    created = fairlead("user", "create", "ci", "--role", "admin", "--out", str(tmp_path / "ci.json"))
    assert created.code == 0, created
    issued = beside.server.authority.issue_user(f"{USER_PREFIX}dora@example.com", Role.ADMIN)
    contexts.save(replace(contexts.find(), name="sso", certificate=issued.chain.decode(), key=issued.key.decode()))
    for context in (*(f"user{number}" for number in range(len(roles))), str(tmp_path / "ci.json"), "sso"):
        with pytest.raises(Denied):
            export_key(context)
    assert not key_path.parent.exists()
    assert export_key("test") == KEY


def test_key_outside_the_data_directory_is_not_exported(key_path, log_in, tmp_path):
    (tmp_path / "seal.key").unlink()
    log_in("ben", "--role admin")
    assert not key_path.exists()
    assert emergency_kubeconfig.find_own(contexts.find("ben"), "lab")


def test_next_command_saves_what_the_login_could_not(key_path, log_in, fairlead, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(admin_recovery, "_save_key", AsyncMock(side_effect=Unreachable("The call timed out.")))
        log_in("ben", "--role admin")
    assert not key_path.exists()
    assert fairlead("node", "ls").code == 0
    assert (key_path.read_bytes(), bool(emergency_kubeconfig.find_own(contexts.find("ben"), "lab"))) == (KEY, True)

    shutil.rmtree(get_recovery_directory(contexts.find().fleet_id))  # the user does not want the files
    assert (fairlead("node", "ls").code, key_path.exists()) == (0, False)
