"""User certificates are renewed in the background, and a failed renewal does not affect the command."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import time
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509

from fairlead import Client
from fairlead.api.v1 import people_pb2
from fairlead.client import contexts, renewal
from fairlead.client.lifetime import lifetime
from fairlead_cli.connection.client import run_with_client
from fairlead_controller.pki.fleet_ca import issue_chain, issue_user_certificate, reissue_client_certificate
from fairlead_controller.pki.signing import CertificateProfile
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.process import wait_until
from fairlead_wire.errors import Refused
from fairlead_wire.security.identity import (
    Principal,
    Role,
    build_csr,
    build_subject_attributes,
    encode_key_pem,
    generate_key,
)

DAY = 86_400
COMMAND = """import sys; from fairlead_cli.main import main
print(main(["node", "ls", "-o", "name"]), "cryptography" in sys.modules)"""


@pytest.fixture(autouse=True)
def _on_a_busy_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(renewal, "GRACE_SECONDS", 20.0)


def install_aged_certificate(beside: ThreadedServer, days: float, invited: bool = True) -> Path:
    """Give the current context a 30-day certificate that was issued `days` ago, and return the context's path."""
    ca, key = beside.server.authority, generate_key()
    principal, stamp = Principal("anna", Role.ADMIN, invited=invited), replace(ca.stamp(), now=time.time() - days * DAY)
    chain = issue_user_certificate(ca.record, principal, key.public_key(), 30, stamp)
    return contexts.save(replace(contexts.find(), certificate=chain.decode(), key=encode_key_pem(key).decode()))


def get_days_left() -> int:
    return round((lifetime(contexts.find().certificate).ends - time.time()) / DAY)


def count_renewals(beside: ThreadedServer) -> int:
    return sum(method.endswith("/RenewCertificate") for method in beside.server.calls.methods)


def can_run_command(fairlead: Run) -> bool:
    result = fairlead("node", "ls")
    return (result.code, result.err) == (0, "")


def test_recent_certificate_is_not_renewed(beside: ThreadedServer) -> None:
    install_aged_certificate(beside, 9)
    assert subprocess.check_output([sys.executable, "-c", COMMAND], text=True, timeout=60).split() == ["0", "False"]
    assert count_renewals(beside) == 0


def test_a_command_renews_once_with_a_new_key(beside: ThreadedServer, fairlead: Run, tmp_path: Path) -> None:
    link = install_aged_certificate(beside, 11)
    file = link.rename(tmp_path / "kept elsewhere")
    link.symlink_to(file)
    before = {**json.loads(file.read_text()), "note": "mine"}
    file.write_text(json.dumps(before))
    assert can_run_command(fairlead)
    assert can_run_command(fairlead)
    after = json.loads(file.read_text())
    assert {key for key in before if before[key] != after[key]} == {"key", "certificate"}
    assert (get_days_left(), count_renewals(beside), file.stat().st_mode & 0o777, link.is_symlink()) == (
        30,
        1,
        0o600,
        True,
    )
    assert not list(tmp_path.rglob(".*"))


@pytest.mark.slow
def test_concurrent_commands_leave_a_valid_renewed_certificate(beside: ThreadedServer, fairlead: Run) -> None:
    install_aged_certificate(beside, 11)
    command = [sys.executable, "-c", f"from fairlead.client import renewal; renewal.GRACE_SECONDS = 20; {COMMAND}"]
    processes = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for _ in range(3)]
    assert [process.communicate(timeout=60)[0].split()[0] for process in processes] == ["0"] * 3
    assert get_days_left() == 30
    assert can_run_command(fairlead)


def test_non_renewable_certificate_is_not_renewed(beside: ThreadedServer, fairlead: Run) -> None:
    install_aged_certificate(beside, 11, invited=False)
    assert (can_run_command(fairlead), count_renewals(beside)) == (True, 0)
    request = people_pb2.RenewCertificateRequest(csr=build_csr(generate_key()))
    with pytest.raises(Refused, match="cannot be renewed"):
        run_with_client("", lambda client: client.call(client.people.RenewCertificate, request))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("renewable", "days", "is_renewed"),
    [(True, 365, True), (False, 365, False), (None, 365, True), (None, 300, False)],
    ids=["default", "--ttl", "default of 0.3.0", "--ttl of 0.3.0"],
)
@pytest.mark.parametrize("is_reissued", [False, True])
def test_admin_cert_is_renewed_unless_its_lifetime_was_chosen(beside, renewable, days, is_renewed, is_reissued) -> None:
    ca, key = beside.server.authority, generate_key()
    stamp = replace(ca.stamp(), now=time.time() - 200 * DAY)
    attributes = () if renewable is None else build_subject_attributes(Principal("", Role.ADMIN, renewable=renewable))
    profile = CertificateProfile("anna", "admin", client=True, days=days, attributes=attributes)
    chain = issue_chain(ca.record, key.public_key(), profile, stamp)
    if is_reissued:  # as in a fleet CA rotation, which shortens the validity period
        later = replace(stamp, now=stamp.now + 10 * DAY)
        chain = reissue_client_certificate(ca.record, x509.load_pem_x509_certificate(chain), key.public_key(), later)
    contexts.save(replace(contexts.find(), certificate=chain.decode(), key=encode_key_pem(key).decode()))
    with Client() as client, nullcontext() if is_renewed else pytest.raises(Refused):
        client.people.renew_certificate(csr=build_csr(generate_key()))
    assert get_days_left() == (365 if is_renewed else days - 200)
    assert lifetime(contexts.find().certificate).renewable == is_renewed


def test_certificate_from_a_clock_that_is_ahead_is_not_saved(beside: ThreadedServer, fairlead: Run) -> None:
    install_aged_certificate(beside, 11)
    beside.server.ahead = 5 * DAY
    assert can_run_command(fairlead)
    assert (count_renewals(beside), get_days_left()) == (1, 19)


def test_refused_renewal_is_retried_once_an_hour(beside: ThreadedServer, fairlead: Run, monkeypatch) -> None:
    def refuse(*_):
        raise Refused("Not now.", "Later.")

    monkeypatch.setattr("fairlead_controller.users.service.certify_user", refuse)
    file = install_aged_certificate(beside, 11)
    assert can_run_command(fairlead)
    assert can_run_command(fairlead)
    assert count_renewals(beside) == 1
    os.utime(contexts.renewal_mark(file), (0, time.time() - 3601))
    assert can_run_command(fairlead)
    assert (count_renewals(beside), get_days_left()) == (2, 19)


@pytest.mark.parametrize("controller", ["is older", "hangs"])
def test_command_works_if_the_controller_cannot_renew(
    controller: str, beside: ThreadedServer, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def intercept_renewal(continuation: Any, details: Any) -> Any:
        if not details.method.endswith("/RenewCertificate"):
            return await continuation(details)
        return await asyncio.Event().wait() if controller == "hangs" else None

    monkeypatch.setattr(beside.server.calls, "intercept_service", intercept_renewal)
    monkeypatch.setattr(renewal, "GRACE_SECONDS", 0.5)
    install_aged_certificate(beside, 11)
    assert can_run_command(fairlead)
    assert get_days_left() == 19


def test_read_only_context_file_is_not_renewed(beside: ThreadedServer, fairlead: Run) -> None:
    install_aged_certificate(beside, 11).chmod(0o400)
    assert can_run_command(fairlead)
    assert (count_renewals(beside), get_days_left()) == (0, 19)


@pytest.mark.parametrize(("day", "renewals"), [(320, 0), (340, 1)])
def test_renewal_in_memory_waits_for_the_expiry_warning(
    day: int, renewals: int, beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    issued = beside.server.authority.issue_user("anna", Role.ADMIN, 365, renewable=True)
    contexts.save(replace(contexts.find(), certificate=issued.chain.decode(), key=issued.key.decode())).chmod(0o400)
    monkeypatch.setattr(renewal, "time", type("Clock", (), {"time": lambda: time.time() + day * DAY}))
    run_with_client("", lambda client: renewal._CertificateRenewer(client, str).renew_if_due(long_running=True))
    assert count_renewals(beside) == renewals


@pytest.mark.slow
@pytest.mark.parametrize("mode", [0o600, 0o400])
def test_long_running_client_outlives_its_certificate(
    mode: int, beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By the controller's clock, the certificate expires while the watch is open."""
    clock_offset = [0.0]
    monkeypatch.setattr(renewal, "LOOK_SECONDS", 0.01)
    monkeypatch.setattr(renewal, "time", type("Clock", (), {"time": lambda: time.time() + clock_offset[0]}))
    install_aged_certificate(beside, 1).chmod(mode)
    with Client() as client:
        client.tokens.create_token()
        beside.server.ahead = lifetime(contexts.find().certificate).ends - time.time() - 4
        watch = client.fleet.watch_fleet()
        next(watch)
        clock_offset[0] = 10 * DAY
        beside.server.ahead = 0
        wait_until(lambda: count_renewals(beside) == 1)
        assert any(response.whole for response in watch), "the watch restarted"
        beside.server.ahead = 29.5 * DAY
        client.tokens.create_token()
    assert (count_renewals(beside), get_days_left()) == (1, 30 if mode == 0o600 else 29)
