"""Digests of the names and sizes of sets of files. A fingerprint is a sum, so the order of the files has no effect."""

from __future__ import annotations

import hashlib

from fairlead_controller.model.backups.volumes import EMPTY_FINGERPRINT

_MODULUS = 2**256


def add_file(fingerprint: str, name: str, size: int) -> str:
    """Return a fingerprint that also includes a file."""
    return combine_fingerprints(fingerprint, hashlib.sha256(f"{name} {size}".encode()).hexdigest())


def combine_fingerprints(*fingerprints: str) -> str:
    """Return the fingerprint of the files of all arguments."""
    total = sum(int(fingerprint, 16) for fingerprint in fingerprints) % _MODULUS
    return f"{total:064x}" if total else EMPTY_FINGERPRINT
