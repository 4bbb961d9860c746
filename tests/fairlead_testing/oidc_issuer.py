"""A minimal OpenID Connect issuer on loopback. It serves discovery and its key over HTTPS, and signs any claims."""

from __future__ import annotations

import base64
import json
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, utils

from fairlead_wire.security.identity import encode_certificate_pem, encode_key_pem, generate_key

ADDRESS = "127.0.0.1"


class OidcIssuer(ThreadingHTTPServer):
    """An issuer at `url`. Its self-signed `certificate` is also its CA."""

    def __init__(self, directory: Path) -> None:
        super().__init__((ADDRESS, 0), _Handler)
        self.url, self._key = f"https://{ADDRESS}:{self.server_port}", generate_key()
        self.certificate = _build_certificate(self._key)
        (directory / "issuer.pem").write_bytes(self.certificate.encode() + encode_key_pem(self._key))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(directory / "issuer.pem")
        self.socket = context.wrap_socket(self.socket, server_side=True)

    def sign(self, **claims: Any) -> str:
        """Return an ID token that is valid for ten minutes."""
        parts = ({"alg": "ES256"}, {"iss": self.url, "exp": int(time.time()) + 600, **claims})
        message = ".".join(_encode(json.dumps(part).encode()) for part in parts)
        r, s = utils.decode_dss_signature(self._key.sign(message.encode(), ec.ECDSA(hashes.SHA256())))
        return f"{message}.{_encode(r.to_bytes(32) + s.to_bytes(32))}"

    def build_document(self, path: str) -> dict[str, Any]:
        """Return the key set or the discovery document."""
        point = self._key.public_key().public_numbers()
        key = {"kty": "EC", "crv": "P-256", "x": _encode(point.x.to_bytes(32)), "y": _encode(point.y.to_bytes(32))}
        return {"keys": [key]} if path == "/keys" else {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}


class _Handler(BaseHTTPRequestHandler):
    server: OidcIssuer

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(self.server.build_document(self.path)).encode())


@contextmanager
def run_oidc_issuer(directory: Path) -> Iterator[OidcIssuer]:
    """Run an issuer on a free port."""
    with OidcIssuer(directory) as issuer:
        threading.Thread(target=issuer.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield issuer
        finally:
            issuer.shutdown()


def _encode(content: bytes) -> str:
    return base64.urlsafe_b64encode(content).rstrip(b"=").decode()


def _build_certificate(key: ec.EllipticCurvePrivateKey) -> str:
    name, now = x509.Name.from_rfc4514_string("CN=issuer"), datetime.now(UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(IPv4Address(ADDRESS))]), False)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), True)
    return encode_certificate_pem(builder.sign(key, hashes.SHA256())).decode()
