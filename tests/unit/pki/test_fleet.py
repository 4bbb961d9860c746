"""The fleet's CA and the certificates that it issues to nodes, users, the controller and the registry."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address, IPv6Address, ip_address

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from fairlead_controller.pki.fleet_ca import is_issued_by, issue_registry_certificate
from fairlead_controller.pki.signing import CertificateProfile, read_expiry, sign_certificate
from fairlead_testing.certificates import FleetCa
from fairlead_wire.errors import Invalid
from fairlead_wire.security.identity import Principal, Role, generate_key, load_key, parse_principal

NOW = 1_795_000_000.0
NOW_DATETIME = datetime.fromtimestamp(NOW, UTC)


@pytest.fixture(scope="module")
def fleet() -> FleetCa:
    return FleetCa(NOW)


def load_chain(pem: bytes) -> list[x509.Certificate]:
    return x509.load_pem_x509_certificates(pem)


def test_ca_lasts_ten_years_and_signs_only_leaves(fleet: FleetCa) -> None:
    (root,) = load_chain(fleet.record.certificate)
    assert root.not_valid_before_utc.year == 2020, "a CA from a clock that was ahead must work too"
    assert root.not_valid_after_utc == NOW_DATETIME + timedelta(days=3650)
    constraints = root.extensions.get_extension_for_class(x509.BasicConstraints)
    assert (constraints.critical, constraints.value) == (True, x509.BasicConstraints(ca=True, path_length=0))
    usage = root.extensions.get_extension_for_class(x509.KeyUsage).value
    assert usage.key_cert_sign
    assert load_key(fleet.record.key).public_key() == root.public_key()


def test_node_certificate_identifies_node_for_thirty_days(fleet: FleetCa) -> None:
    credentials = fleet.node("node-1")
    leaf, root = load_chain(credentials.chain)
    assert root == x509.load_pem_x509_certificate(credentials.authority)
    assert parse_principal(leaf) == Principal("node-1", Role.AGENT)
    assert leaf.not_valid_before_utc == NOW_DATETIME - timedelta(hours=1)
    assert leaf.not_valid_after_utc == NOW_DATETIME + timedelta(days=30)
    usages = leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usages) == [ExtendedKeyUsageOID.CLIENT_AUTH]
    assert load_key(credentials.key).public_key() == leaf.public_key()


def test_the_controllers_certificate_has_the_fixed_name(fleet: FleetCa) -> None:
    leaf, _ = load_chain(fleet.issue_server().chain)
    names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["controller.f1eet"]
    usages = leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usages) == [ExtendedKeyUsageOID.SERVER_AUTH]
    assert parse_principal(leaf) is None


@pytest.mark.parametrize("role", [Role.ADMIN, Role.OPERATOR, Role.VIEWER])
def test_user_certificate_has_name_role_and_lifetime(fleet: FleetCa, role: Role) -> None:
    leaf, _ = load_chain(fleet.issue_user("alice@example.com", role, days=7).chain)
    assert parse_principal(leaf) == Principal("alice@example.com", role)
    assert leaf.not_valid_after_utc == NOW_DATETIME + timedelta(days=7)


def test_only_certificates_signed_by_ca_are_recognized(fleet: FleetCa) -> None:
    other_ca = FleetCa(NOW)
    leaf, _ = load_chain(fleet.node("node-1").chain)
    assert is_issued_by(fleet.record, leaf)
    assert not is_issued_by(other_ca.record, leaf)


def test_serial_numbers_differ_and_are_positive(fleet: FleetCa) -> None:
    serials = {load_chain(fleet.node("node-1").chain)[0].serial_number for _ in range(20)}
    assert len(serials) == 20
    assert all(0 < serial < 2**159 for serial in serials)


def test_no_leaf_outlives_its_ca(fleet: FleetCa) -> None:
    expiring_ca = FleetCa(NOW)
    expiring_ca.now = NOW + 3649 * 86_400
    leaf, root = load_chain(expiring_ca.node("node-1").chain)
    assert leaf.not_valid_after_utc == root.not_valid_after_utc
    assert read_expiry(expiring_ca.record.certificate) == root.not_valid_after_utc.timestamp()


@pytest.mark.parametrize(
    ("profile", "expected"),
    [
        (CertificateProfile("x" * 65, client=True), "shorter name"),
        (CertificateProfile("x"), "key usage"),
        (CertificateProfile("x", client=True, days=0), "0 days"),
    ],
)
def test_invalid_profile_is_rejected(fleet: FleetCa, profile: CertificateProfile, expected: str) -> None:
    with pytest.raises(Invalid, match=expected):
        sign_certificate(fleet.record, generate_key().public_key(), profile, fleet.stamp())


@pytest.mark.parametrize(("minutes", "good"), [(-55, True), (-65, False), (0, True)])
def test_certificate_tolerates_clock_one_hour_behind(fleet: FleetCa, minutes: int, good: bool) -> None:
    credentials = fleet.node("node-1")
    leaf, _ = load_chain(credentials.chain)
    local_time = NOW_DATETIME + timedelta(minutes=minutes)
    assert (leaf.not_valid_before_utc <= local_time <= leaf.not_valid_after_utc) is good


@pytest.mark.parametrize(
    ("host", "names", "addresses"),
    [
        ("controller.example.com", ["controller.example.com"], []),
        ("192.0.2.10", [], [ip_address("192.0.2.10")]),
        ("2001:db8::10", [], [ip_address("2001:db8::10")]),
    ],
)
def test_the_registrys_certificate_names_the_host_as_nodes_reach_it(
    fleet: FleetCa, host: str, names: list[str], addresses: list[IPv4Address | IPv6Address]
) -> None:
    chain = issue_registry_certificate(fleet.record, fleet.fleet_id, host, generate_key().public_key(), fleet.stamp())
    leaf, _ = load_chain(chain)
    alternative_names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert alternative_names.get_values_for_type(x509.DNSName) == names
    assert alternative_names.get_values_for_type(x509.IPAddress) == addresses
    usages = leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usages) == [ExtendedKeyUsageOID.SERVER_AUTH]
    assert parse_principal(leaf) is None
