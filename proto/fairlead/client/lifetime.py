"""Reads the validity period of a certificate (RFC 5280, 4.1). No I/O.

Every command needs this, so it parses DER itself to avoid the slow import of `cryptography`. No trust decision depends
on the result.
"""

from __future__ import annotations

import math
from binascii import a2b_base64
from datetime import datetime
from typing import NamedTuple

from fairlead_wire.security.renewal_policy import is_renewable

_SEQUENCE, _UTC_TIME, _LONG_FORM = 0x30, 0x17, 0x80
_INVITED_OID = bytes.fromhex("060355040c")  # the subject's title, as set by `fairlead_wire.security.identity`
_POLICY_OID = bytes.fromhex("060355040d")  # the subject's description


class Lifetime(NamedTuple):
    """The validity period of a certificate in Unix time, and whether the client may renew it."""

    begins: float
    ends: float
    renewable: bool = False

    def is_due(self, now: float) -> bool:
        """Return whether the certificate is renewable and more than a third of its lifetime has passed."""
        return self.renewable and now > self.begins + (self.ends - self.begins) / 3


def lifetime(chain: str) -> Lifetime:
    """Return the validity period of the first certificate in a PEM chain, or an unlimited one if it is malformed."""
    try:
        [(_, certificate)] = _parse_der_elements(a2b_base64(chain.split("-----")[2]))
        _, signed = _parse_der_elements(certificate)[0]
        _algorithm, _issuer, validity, subject, *_ = (
            content for tag, content in _parse_der_elements(signed) if tag == _SEQUENCE
        )
        begins, ends = (_parse_der_time(*element) for element in _parse_der_elements(validity))
        _, has_policy, rest = subject.partition(_POLICY_OID)
        policy = _parse_der_elements(rest)[0][1].decode() if has_policy else ""
    except (ValueError, IndexError):
        return Lifetime(0.0, math.inf)
    return Lifetime(begins, ends, _INVITED_OID in subject or is_renewable(policy, ends - begins))


def _parse_der_elements(der: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and content of each top-level DER element."""
    elements = []
    while der:
        tag, length, offset = der[0], der[1], 2
        if length >= _LONG_FORM:
            offset += length - _LONG_FORM
            length = int.from_bytes(der[2:offset])
        if offset + length > len(der):
            raise ValueError("truncated DER element")
        elements.append((tag, der[offset : offset + length]))
        der = der[offset + length :]
    return elements


def _parse_der_time(tag: int, content: bytes) -> float:
    """Convert a DER UTCTime or GeneralizedTime to Unix time."""
    text = content.decode()
    if tag == _UTC_TIME:
        text = ("20" if text < "50" else "19") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}").timestamp()
