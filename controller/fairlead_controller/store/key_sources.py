"""Loads the encryption key from a key file, a systemd credential or a passphrase file.

The key is never passed in command-line arguments or environment variables.
"""

from __future__ import annotations

import base64
import os
import stat
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from unicodedata import normalize

from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from fairlead_controller.store.encryption import KEY_BYTES
from fairlead_wire.errors import Invalid, Missing, Refused
from fairlead_wire.util.atomic_files import write_private
from fairlead_wire.util.text_files import decode_text, read_limited

KEY_FILE = "seal.key"
"""The default name of the key file in the data directory."""
CREDENTIAL_NAME = "fairlead-key"
SALT_BYTES = 16
MIN_PASSPHRASE_LENGTH = 12
# RFC 7914 with 64 MiB of memory. This takes about 0.2 s at each start.
_SCRYPT_PARAMETERS = {"n": 2**16, "r": 8, "p": 1}
# The prefix, suffix and encoding with which editors and PowerShell save a line.
_SAVED_FORMS = (
    ("", "", "utf-8"),
    ("\ufeff", "", "utf-8"),
    ("\ufeff", "", "utf-16-le"),
    ("\ufeff", "\r\n", "utf-16-le"),
)


class KeyKind(StrEnum):
    """The ways in which the encryption key can be provided."""

    FILE = "file"
    CREDENTIAL = "credential"
    PASSPHRASE = "passphrase"  # noqa: S105  # a kind of key, not a secret


@dataclass(frozen=True)
class KeySource:
    """The kind and location of the encryption key.

    `path` is empty for a systemd credential, which is located through $CREDENTIALS_DIRECTORY.
    """

    kind: KeyKind
    path: str = ""


def ensure_key_file(path: Path, random_bytes: Callable[[int], bytes]) -> None:
    """Write a new random key to a file with mode 0600, unless the file exists."""
    if not path.exists():
        write_private(path, base64.b64encode(random_bytes(KEY_BYTES)) + b"\n")


def load_key(source: KeySource, salt: bytes, environment: Mapping[str, str] = os.environ) -> bytes:
    """Return the 32-byte encryption key for a new database. Raises `Missing`, `Refused` or `Invalid`."""
    if source.kind is KeyKind.CREDENTIAL:
        # For a unit with `User=`, systemd grants access through an ACL, which appears as mode 0440.
        return _read_key_file(_get_credential_path(environment), check_mode=False)
    if source.kind is KeyKind.FILE:
        return _read_key_file(Path(source.path))
    passphrase = _list_passphrase_forms(Path(source.path))[0]
    if len(passphrase) < MIN_PASSPHRASE_LENGTH:
        raise Invalid(
            f"The passphrase in {source.path} is shorter than {MIN_PASSPHRASE_LENGTH} characters.",
            "Use a longer passphrase.",
        )
    return _derive_key(passphrase, salt)


def find_key(source: KeySource, salt: bytes, matches: Callable[[bytes], bool]) -> bytes | None:
    """Return the key of existing data, or None if `matches` accepts no key from the source. Raises like `load_key`."""
    if source.kind is not KeyKind.PASSPHRASE:
        return key if matches(key := load_key(source, salt)) else None
    return next(filter(matches, (_derive_key(form, salt) for form in _list_passphrase_forms(Path(source.path)))), None)


def _get_credential_path(environment: Mapping[str, str]) -> Path:
    """Return the path of the systemd credential. Raises `Missing` if systemd passed no credentials."""
    directory = environment.get("CREDENTIALS_DIRECTORY")
    if not directory:
        raise Missing(
            "The encryption key is configured as a systemd credential, but systemd passed no credentials.",
            f"Start the controller from a systemd unit with `LoadCredentialEncrypted={CREDENTIAL_NAME}:FILE`.",
        )
    return Path(directory) / CREDENTIAL_NAME


def _read_key_file(path: Path, check_mode: bool = True) -> bytes:
    """Read and decode a base64-encoded key. Raises `Invalid` unless it has 32 bytes."""
    text = decode_text(_read_secret_file(path, check_mode), str(path)).strip()
    try:
        key = base64.b64decode(text, validate=True)
    except ValueError:
        key = b""
    if len(key) != KEY_BYTES:
        raise Invalid(
            f"{path} is not a valid encryption key: expected {KEY_BYTES} bytes encoded as base64.",
            "Restore the key file that `fairlead-controller init` created. For a new fleet, generate a key with "
            "`openssl rand -base64 32`.",
        )
    return key


def _list_passphrase_forms(path: Path) -> list[bytes]:
    """Return a passphrase as UTF-8 in NFC, followed by the other forms in which it may have been saved.

    Fleets that were created by 0.2.0 or earlier derive their key from the bytes of the original file.
    """
    content = _read_secret_file(path)
    try:
        text = decode_text(content, str(path)).encode().strip().decode()
    except Invalid:  # random bytes, or a legacy code page
        return [content.strip()]
    normalized, *others = (
        f"{prefix}{spelling}{suffix}".encode(encoding)
        for prefix, suffix, encoding in _SAVED_FORMS
        for spelling in (normalize("NFC", text), normalize("NFD", text))
    )
    return list(dict.fromkeys(form.strip() for form in (normalized, content, *others)))


def _derive_key(passphrase: bytes, salt: bytes) -> bytes:
    return Scrypt(salt=salt, length=KEY_BYTES, **_SCRYPT_PARAMETERS).derive(passphrase)


def _read_secret_file(path: Path, check_mode: bool = True) -> bytes:
    """Read a secret file. Raises `Missing` if it is unreadable, and `Refused` if other users have access to it."""
    try:
        mode = path.stat().st_mode
        with path.open("rb") as file:
            content = read_limited(file, str(path))
    except OSError as error:
        raise Missing(
            f"Cannot read the encryption key {path}: {error.strerror}.",
            "Restore the file, or specify its new location with --key-file.",
        ) from None
    if check_mode and mode & (stat.S_IRWXG | stat.S_IRWXO):
        raise Refused(f"The encryption key {path} is accessible to other users.", f"Run `chmod 600 {path}`.")
    return content
