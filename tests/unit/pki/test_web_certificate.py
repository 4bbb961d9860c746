"""The dashboard's CA is valid for one host only. A user-provided certificate is reloaded when it changes."""

from __future__ import annotations

import asyncio
import ssl
from contextlib import nullcontext, suppress

import pytest

from fairlead_controller.pki.fleet_ca import generate_web_ca, issue_web_certificate
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.web.certificate import WebCertificate
from fairlead_controller.wiring.config import WebConfig, create_system_clock
from fairlead_wire.errors import Invalid
from fairlead_wire.security.identity import encode_key_pem, generate_key

CLOCK = create_system_clock()
HOSTS = ("fleet.example.org", "bank.example.org", "192.0.2.1", "2001:db8::1")


def write_certificate_and_key(directory, ca, host):
    key = generate_key()
    (directory / "crt").write_bytes(issue_web_certificate(ca, host, key.public_key(), IssueStamp.generate(CLOCK)))
    (directory / "key").write_text(encode_key_pem(key).decode().strip(), "utf-8-sig", newline="\r\n")
    return WebCertificate(WebConfig(7074, host, directory / "crt", directory / "key"), host, None, CLOCK)


def perform_handshake(certificate, ca, host):
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = ssl.create_default_context(cadata=ca.certificate.decode()).wrap_bio(
        to_client, to_server, server_hostname=host
    )
    for side in (client, certificate.context.wrap_bio(to_server, to_client, server_side=True)):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()


@pytest.mark.parametrize("own", HOSTS)
@pytest.mark.parametrize("posed", HOSTS)
async def test_dashboard_ca_cannot_sign_for_other_hosts(tmp_path, own, posed):
    ca = generate_web_ca("web", own, IssueStamp.generate(CLOCK))
    await (certificate := write_certificate_and_key(tmp_path, ca, posed)).load()
    with nullcontext() if own == posed else pytest.raises(ssl.SSLCertVerificationError, match="subtree violation"):
        perform_handshake(certificate, ca, posed)


async def test_renewed_certificate_is_loaded_unless_key_mismatches(tmp_path):
    old, new = (generate_web_ca("web", HOSTS[0], IssueStamp.generate(CLOCK)) for _ in range(2))
    await (certificate := write_certificate_and_key(tmp_path, old, HOSTS[0])).load()
    (tmp_path / "key").write_bytes(encode_key_pem(generate_key()))
    with pytest.raises(Invalid, match="does not match"):
        await certificate.load()
    perform_handshake(certificate, old, HOSTS[0])
    write_certificate_and_key(tmp_path, new, HOSTS[0])
    await certificate.load()
    perform_handshake(certificate, new, HOSTS[0])


async def test_a_failed_reload_reaches_the_supervisor(tmp_path, monkeypatch):
    monkeypatch.setattr("fairlead_controller.web.certificate.RELOAD_INTERVAL_SECONDS", 0)
    certificate = write_certificate_and_key(
        tmp_path, generate_web_ca("web", HOSTS[0], IssueStamp.generate(CLOCK)), HOSTS[0]
    )
    (tmp_path / "key").unlink()
    with pytest.raises(Invalid):
        await asyncio.wait_for(certificate.reload_periodically(), 5)
