"""CA files are accepted in the encodings that users have, and other files are refused with the cause."""

from __future__ import annotations

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs7

from fairlead_testing.certificates import FleetCa
from fairlead_wire.errors import Invalid
from fairlead_wire.security.ca_bundle import MAX_CA_FILE_BYTES, normalize_ca_file
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key

PEM, OTHER_PEM = (FleetCa(1_800_000_000, name).record.certificate for name in ("one", "two"))
CERTIFICATE, KEY = x509.load_pem_x509_certificate(PEM), generate_key()
WINDOWS_TEXT = PEM.decode().replace("\n", "\r\n")
ACCEPTED = {
    "pem": PEM,
    "crlf": WINDOWS_TEXT.encode(),
    "bom": WINDOWS_TEXT.encode("utf-8-sig"),
    "utf-16": WINDOWS_TEXT.encode("utf-16"),
    "utf-16-be": WINDOWS_TEXT.encode("utf-16-be"),
    "der": CERTIFICATE.public_bytes(Encoding.DER),
    "latin-1 comment": "subject=M\u00fcller CA\n".encode("latin-1") + PEM,
    "duplicate": PEM + PEM,
    "no final newline": PEM.rstrip(),
}
REFUSED = {
    "pem key": (encode_key_pem(KEY), "private key"),
    "certificate and key": (PEM + encode_key_pem(KEY), "private key"),
    "utf-16 key": (encode_key_pem(KEY).decode().encode("utf-16"), "private key"),
    "pkcs8 key": (KEY.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption()), "private key"),
    "sec1 key": (KEY.private_bytes(Encoding.DER, PrivateFormat.TraditionalOpenSSL, NoEncryption()), "private key"),
    "csr": (x509.load_der_x509_csr(build_csr(KEY)).public_bytes(Encoding.PEM), "signing request"),
    "pkcs7": (pkcs7.serialize_certificates([CERTIFICATE], Encoding.DER), "PKCS #7"),
    "html": (b"<html>Sign in</html>", "no certificate"),
    "empty": (b"", "no certificate"),
    "binary": (bytes(range(256)), "no certificate"),
    "cut off": (PEM + OTHER_PEM[:200], "incomplete"),
    "too large": (PEM + b" " * MAX_CA_FILE_BYTES, "larger than 128 KiB"),
}


@pytest.mark.parametrize("name", ACCEPTED)
def test_every_encoding_becomes_the_same_pem(name: str) -> None:
    assert normalize_ca_file(ACCEPTED[name], "ca.crt") == PEM.decode()


def test_bundle_keeps_all_certificates_in_order() -> None:
    assert normalize_ca_file(PEM + b"# next\n" + OTHER_PEM, "ca.crt") == (PEM + OTHER_PEM).decode()


@pytest.mark.parametrize("name", REFUSED)
def test_other_files_are_refused_with_the_cause(name: str) -> None:
    content, cause = REFUSED[name]
    with pytest.raises(Invalid, match=f"^ca.crt .*{cause}"):
        normalize_ca_file(content, "ca.crt")
