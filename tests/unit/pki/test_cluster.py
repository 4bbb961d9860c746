"""The CAs of a cluster, the certificates that they sign, and the validation of CSRs."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from hypothesis import example, given
from hypothesis import strategies as st

from fairlead_agent.components.certificates import check_certificate
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.pki.cluster import (
    CA_NAMES,
    build_cluster_pki,
    ensure_cluster_pki,
    generate_cluster_cas,
    issue_kubeconfig_certificate,
    read_cluster_pki,
    sign_planned_certificate,
)
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.key_rings import read_rings
from fairlead_controller.pki.signing import CertificateProfile, IssueStamp
from fairlead_controller.plan.desired import assignments
from fairlead_controller.plan.placement.etcd_members import plan_membership
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.controller.memory_store import MemoryStore, create_deterministic_random
from fairlead_testing.planner.world import build_cluster, build_fleet, build_node
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.protocol.assignment import CertificateSpec
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key

NOW = 1_795_000_000.0
CLOCK = Clock(lambda: NOW, create_deterministic_random())
STORE = MemoryStore()
STORE.now(lambda repositories: ensure_cluster_pki(repositories, "lab", CLOCK))
CSR = build_csr(generate_key(), "what the sender calls itself")

_LABEL = st.from_regex(r"[a-z0-9]([a-z0-9-]{0,10}[a-z0-9])?", fullmatch=True)
_NAMES = st.lists(_LABEL, min_size=1, max_size=3).map(".".join)
_TEXT = st.text(st.characters(codec="utf-8", exclude_categories=["C"]), max_size=64).filter(
    lambda value: len(value.encode()) <= 64
)
SPECS = st.builds(
    CertificateSpec,
    path=st.just("/etc/kubernetes/x.crt"),
    authority=st.sampled_from(CA_NAMES),
    common_name=_TEXT.filter(bool),
    organization=_TEXT,
    dns_names=st.lists(_NAMES, max_size=3, unique=True).map(tuple),
    ip_addresses=st.lists(st.ip_addresses().map(str), max_size=3, unique=True).map(tuple),
    server=st.booleans(),
    client=st.just(True),
    days=st.integers(1, 3000),
)


def sign_spec(spec: CertificateSpec, csr: bytes = CSR) -> x509.Certificate:
    pem = STORE.now(
        lambda repositories: sign_planned_certificate(
            read_rings(repositories, "lab"), "lab", spec, csr, IssueStamp.generate(CLOCK)
        )
    )
    return x509.load_pem_x509_certificate(pem)


def get_name_values(name: x509.Name, oid: x509.ObjectIdentifier) -> list[str]:
    return [str(item.value) for item in name.get_attributes_for_oid(oid)]


@given(SPECS)
def test_certificate_matches_its_spec(spec: CertificateSpec) -> None:
    certificate = sign_spec(spec)
    assert get_name_values(certificate.subject, NameOID.COMMON_NAME) == [spec.common_name]
    assert get_name_values(certificate.subject, NameOID.ORGANIZATION_NAME) == (
        [spec.organization] if spec.organization else []
    )
    assert len(list(certificate.subject)) == 1 + bool(spec.organization)
    assert _get_alternative_names(certificate) == (spec.dns_names, tuple(map(ip_address, spec.ip_addresses)))
    usages = set(certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value)
    expected = {ExtendedKeyUsageOID.CLIENT_AUTH} | ({ExtendedKeyUsageOID.SERVER_AUTH} if spec.server else set())
    assert usages == expected
    assert not certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    assert certificate.not_valid_before_utc == datetime.fromtimestamp(NOW, UTC) - timedelta(hours=1)
    assert certificate.not_valid_after_utc == datetime.fromtimestamp(NOW, UTC) + timedelta(days=spec.days)
    cas = STORE.now(lambda repositories: read_cluster_pki(repositories, "lab")).authorities
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(cas[spec.authority]))


def _get_alternative_names(certificate: x509.Certificate) -> tuple[object, object]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return (), ()
    return tuple(names.get_values_for_type(x509.DNSName)), tuple(names.get_values_for_type(x509.IPAddress))


SPEC = CertificateSpec("/a.crt", "etcd", "lab-1", server=True)


def build_custom_csr(key: object, **options: bool) -> bytes:
    builder = x509.CertificateSigningRequestBuilder().subject_name(
        x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "system:masters")])
    )
    if options.get("names"):
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("evil")]), critical=False)
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    algorithm = None if isinstance(key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return builder.sign(key, algorithm).public_bytes(serialization.Encoding.DER)  # type: ignore[arg-type]


def test_names_and_extensions_in_csr_are_ignored() -> None:
    certificate = sign_spec(SPEC, build_custom_csr(generate_key(), names=True))
    assert certificate.subject.rfc4514_string() == "CN=lab-1"
    assert _get_alternative_names(certificate) == ((), ())
    assert not certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca


@pytest.mark.parametrize("curve", [ec.SECP256R1(), ec.SECP384R1(), ec.SECP521R1()])
def test_supported_elliptic_curves_are_accepted(curve: ec.EllipticCurve) -> None:
    key = ec.generate_private_key(curve)
    assert sign_spec(SPEC, build_custom_csr(key)).public_key() == key.public_key()


def test_an_rsa_key_may_encipher_keys() -> None:
    key = rsa.generate_private_key(65537, 2048)
    certificate = sign_spec(SPEC, build_custom_csr(key))
    assert certificate.extensions.get_extension_for_class(x509.KeyUsage).value.key_encipherment
    assert certificate.public_key() == key.public_key()


@pytest.mark.parametrize(
    "key",
    [
        rsa.generate_private_key(65537, 1024),
        ec.generate_private_key(ec.SECP224R1()),
        ec.generate_private_key(ec.SECP256K1()),
        ed25519.Ed25519PrivateKey.generate(),
    ],
    ids=["rsa-1024", "p-224", "k-256", "ed25519"],
)
def test_weak_and_unusual_keys_are_refused(key: object) -> None:
    with pytest.raises(Invalid, match="P-256"):
        extract_public_key(build_custom_csr(key))


@given(st.binary(max_size=300))
def test_invalid_csr_is_rejected(content: bytes) -> None:
    with pytest.raises(Invalid):
        extract_public_key(content)


@given(st.integers(0, len(CSR) - 1), st.integers(0, 7))
@example(8, 0)  # Modifies the version field.
def test_modified_csr_is_rejected_or_yields_same_key(position: int, bit: int) -> None:
    changed = bytearray(CSR)
    changed[position] ^= 1 << bit
    with suppress(Invalid):
        assert extract_public_key(bytes(changed)) == extract_public_key(CSR)


def test_csr_not_signed_by_its_key_is_rejected() -> None:
    key, other = generate_key(), generate_key()
    spki = {private_key: _encode_spki(private_key) for private_key in (key, other)}
    assert len(spki[key]) == len(spki[other])
    forged = build_csr(key).replace(spki[key], spki[other])
    with pytest.raises(Invalid, match="not signed by its own key"):
        extract_public_key(forged)


def _encode_spki(key: ec.EllipticCurvePrivateKey) -> bytes:
    key_format = serialization.PublicFormat.SubjectPublicKeyInfo
    return key.public_key().public_bytes(serialization.Encoding.DER, key_format)


def test_oversized_csr_is_rejected() -> None:
    with pytest.raises(Invalid, match="16384 bytes"):
        extract_public_key(bytes(20_000))


@pytest.mark.parametrize("authority", ["service-account", "fleet", "", "../etcd"])
def test_unknown_ca_is_rejected(authority: str) -> None:
    with pytest.raises(Missing, match="Certificate authority"):
        sign_spec(replace(SPEC, authority=authority))


def test_cluster_without_cas_signs_nothing() -> None:
    with pytest.raises(Missing):
        STORE.now(
            lambda repositories: sign_planned_certificate(
                read_rings(repositories, "other"), "other", SPEC, CSR, IssueStamp.generate(CLOCK)
            )
        )
    assert STORE.now(lambda repositories: read_cluster_pki(repositories, "other")).authorities == {}


def test_cas_are_created_once() -> None:
    first = STORE.now(lambda repositories: ensure_cluster_pki(repositories, "again", CLOCK))
    assert STORE.now(lambda repositories: ensure_cluster_pki(repositories, "again", CLOCK)) == first
    assert set(first.authorities) == set(CA_NAMES)
    assert set(first.secrets) == {"sa.key", "sa.pub", "ca.key"}
    assert len(set(first.authorities.values())) == 3


def test_service_account_keys_match() -> None:
    secrets = build_cluster_pki(generate_cluster_cas("x", CLOCK)).secrets
    private = serialization.load_pem_private_key(secrets["sa.key"], None)
    assert private.public_key() == serialization.load_pem_public_key(secrets["sa.pub"])


def test_kubeconfig_certificate_is_signed_by_cluster_ca() -> None:
    profile = CertificateProfile("fairlead-admin", "fairlead:admins", client=True, days=1)
    pem, ca_pem = STORE.now(
        lambda repositories: issue_kubeconfig_certificate(repositories, "lab", profile, CSR, IssueStamp.generate(CLOCK))
    )
    certificate = x509.load_pem_x509_certificate(pem)
    assert get_name_values(certificate.subject, NameOID.ORGANIZATION_NAME) == ["fairlead:admins"]
    certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(ca_pem))


def test_repr_hides_private_keys() -> None:
    records = generate_cluster_cas("x", CLOCK)
    assert "PRIVATE" not in repr(records) + repr(build_cluster_pki(records))


@pytest.mark.parametrize("authority", CA_NAMES)
def test_node_detects_certificate_of_replaced_ca(authority: str) -> None:
    """Names and paths are identical in every cluster, including a cluster of a recreated fleet."""
    recreated_pki = build_cluster_pki(generate_cluster_cas("lab", CLOCK))
    pki, key = STORE.now(lambda repositories: read_cluster_pki(repositories, "lab")), generate_key()
    spec = CertificateSpec("/x.crt", authority, "x", client=True, issuer=pki.issuers[authority])
    pem = STORE.now(
        lambda repositories: sign_planned_certificate(
            read_rings(repositories, "lab"), "lab", spec, build_csr(key), IssueStamp.generate(CLOCK)
        )
    )
    assert check_certificate(spec, pem, encode_key_pem(key), NOW, 0.0).valid
    other = replace(spec, issuer=recreated_pki.issuers[authority])
    assert not check_certificate(other, pem, encode_key_pem(key), NOW, 0.0).valid


def test_each_planned_certificate_names_its_issuer() -> None:
    pki = STORE.now(lambda repositories: read_cluster_pki(repositories, "lab"))
    node = build_node()
    state = ClusterState(build_cluster(), build_fleet((node,)), pki)
    desired = assignments.build_desired_assignments(state, plan_membership(state))
    issuers = {certificate.path: certificate.issuer for certificate in desired[node.id].certificates}
    assert set(issuers.values()) == set(pki.issuers.values())
    assert issuers["/etc/kubernetes/pki/etcd/server.crt"] == pki.issuers["etcd"]
