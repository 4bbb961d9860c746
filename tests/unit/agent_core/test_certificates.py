"""Which component certificates are valid, and when they are renewed."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_agent.components.certificates import check_certificate
from fairlead_agent.identity.renewer import pick_renewal_time
from fairlead_agent.machine import renewal
from fairlead_agent.machine.events import record_file_event
from fairlead_controller.pki.signing import read_expiry
from fairlead_testing.agent.harness import FakeIssuer, run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service, with_certificate_input
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import CertificateSpec, Subject
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key

NOW = 1_800_000_000.0
YEAR = 365 * 86_400
SPEC = CertificateSpec("/a.crt", "cluster", "system:node:a", "system:nodes", ("a",), ("10.0.0.1", "::1"), True, True)
KEY = generate_key()


def issue_certificate(spec: CertificateSpec) -> bytes:
    issuer = FakeIssuer(lambda: (spec,), lambda: NOW)
    return asyncio.run(issuer.issue("lab", [(spec.path, build_csr(KEY))]))[spec.path]


PEM = issue_certificate(SPEC)


def test_agent_reports_the_expiry_of_the_file_and_of_its_replacement() -> None:
    spec = replace(SPEC, path="/etc/kubernetes/pki/etcd/peer.crt")

    async def main() -> None:
        async with run_agent("etcd:1") as agent:

            def is_reported() -> bool:
                file, report = agent.host.files.get(spec.path), agent.get_observation(spec.path, Subject.FILE)
                return file is not None and report is not None and report.expires_at == read_expiry(file.content)

            await agent.assign(build_assignment(with_certificate_input(build_service("etcd", port=2379), spec), spec))
            await agent.until(is_reported)
            await agent.advance_time(5)
            old = agent.host.files.pop(spec.path).content
            agent.loop._submit(record_file_event)
            await agent.until(is_reported)
            assert read_expiry(agent.host.files[spec.path].content) > read_expiry(old)

    run_virtual(main())


def test_certificate_matching_its_spec_is_valid() -> None:
    state = check_certificate(SPEC, PEM, encode_key_pem(KEY), NOW, 1.0)
    assert (state.valid, state.present) == (True, True)
    assert state.not_after == pytest.approx(NOW + YEAR)


@pytest.mark.parametrize(
    "other",
    [
        replace(SPEC, common_name="b"),
        replace(SPEC, organization=""),
        replace(SPEC, dns_names=("a", "b")),
        replace(SPEC, ip_addresses=("10.0.0.2", "::1")),
        replace(SPEC, server=False),
        replace(SPEC, client=False),
        replace(SPEC, issuer="00" * 20),
    ],
)
def test_certificate_differing_from_its_spec_is_invalid(other: CertificateSpec) -> None:
    state = check_certificate(other, PEM, encode_key_pem(KEY), NOW, 1.0)
    assert (state.valid, state.present) == (False, True)


def test_ip_address_notation_does_not_affect_validity() -> None:
    expanded_spec = replace(SPEC, ip_addresses=("10.0.0.1", "0:0:0:0:0:0:0:1"))
    assert check_certificate(expanded_spec, PEM, encode_key_pem(KEY), NOW, 1.0).valid


@pytest.mark.parametrize(
    ("certificate", "key", "wall"),
    [
        (b"", encode_key_pem(KEY), NOW),
        (PEM, b"", NOW),
        (PEM, encode_key_pem(generate_key()), NOW),
        (b"rubbish", encode_key_pem(KEY), NOW),
        (PEM, b"rubbish", NOW),
        (PEM, encode_key_pem(KEY), NOW + YEAR),
    ],
    ids=["no certificate", "no key", "another key", "rubbish", "a rubbish key", "ended"],
)
def test_unusable_certificate_is_invalid(certificate: bytes, key: bytes, wall: float) -> None:
    assert not check_certificate(SPEC, certificate, key, wall, 1.0).valid


@given(st.floats(0, 1, exclude_max=True))
def test_agent_certificate_renews_at_50_to_70_percent_of_lifetime(random: float) -> None:
    assert 50.0 <= pick_renewal_time(0.0, 100.0, random) <= 70.0


def test_component_certificates_renew_at_half_lifetime() -> None:
    assert not renewal.is_renewal_due(0.0, 100.0, 49.9)
    assert renewal.is_renewal_due(0.0, 100.0, 50.0)
