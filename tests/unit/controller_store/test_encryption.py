from __future__ import annotations

import base64
import hashlib
import os
import sqlite3
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_controller.model.fleet import CaRecord
from fairlead_controller.store.encryption import KEY_BYTES, ValueCipher
from fairlead_controller.store.key_sources import KeyKind, KeySource, ensure_key_file, load_key
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_testing.controller.memory_store import create_deterministic_random
from fairlead_wire.errors import FairleadError, Invalid, Missing, Refused

CIPHER = ValueCipher(bytes(KEY_BYTES), create_deterministic_random())
SALT = bytes(16)
PASSPHRASE, DECOMPOSED = "caf\u00e9 horse battery", "cafe\u0301 horse battery"


@given(st.binary(max_size=200), st.text(max_size=20))
def test_encrypted_value_decrypts_for_same_owner(plain: bytes, owner: str) -> None:
    ciphertext = CIPHER.encrypt(plain, owner)
    assert CIPHER.decrypt(ciphertext, owner) == plain
    assert ciphertext != CIPHER.encrypt(plain, owner)


@given(st.data())
def test_tampered_ciphertext_is_detected(data: st.DataObject) -> None:
    ciphertext = bytearray(CIPHER.encrypt(b"a secret", "row"))
    ciphertext[data.draw(st.integers(0, len(ciphertext) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    with pytest.raises(Refused, match="Restore"):
        CIPHER.decrypt(bytes(ciphertext), "row")


@pytest.mark.parametrize("sealed", [b"", b"\x01", b"\x02" + bytes(40)])
def test_unencrypted_value_fails_to_decrypt(sealed: bytes) -> None:
    with pytest.raises(Refused):
        CIPHER.decrypt(sealed, "row")


def test_value_moved_to_another_row_fails_to_decrypt() -> None:
    with pytest.raises(Refused, match="authority/b/etcd"):
        CIPHER.decrypt(CIPHER.encrypt(b"key", "authority/a/etcd"), "authority/b/etcd")


def test_wrong_key_fails_to_decrypt() -> None:
    other = ValueCipher(b"\x01" * KEY_BYTES, create_deterministic_random())
    with pytest.raises(Refused):
        other.decrypt(CIPHER.encrypt(b"", "row"), "row")
    assert not other.matches_key_check(CIPHER.make_key_check())
    assert CIPHER.matches_key_check(CIPHER.make_key_check())


def test_a_new_key_file_is_private_and_is_made_once(tmp_path: Path) -> None:
    path = tmp_path / "new" / "seal.key"
    ensure_key_file(path, os.urandom)
    before = path.read_bytes()
    ensure_key_file(path, os.urandom)
    assert path.read_bytes() == before
    assert path.stat().st_mode & 0o777 == 0o600
    assert len(load_key(KeySource(KeyKind.FILE, str(path)), SALT)) == KEY_BYTES


def _write_file(path: Path, content: bytes, mode: int = 0o600) -> str:
    path.write_bytes(content)
    path.chmod(mode)
    return str(path)


def test_key_is_loaded_from_systemd_credential(tmp_path: Path) -> None:
    _write_file(tmp_path / "fairlead-key", base64.b64encode(b"k" * KEY_BYTES), 0o440)
    source = KeySource(KeyKind.CREDENTIAL)
    assert load_key(source, SALT, {"CREDENTIALS_DIRECTORY": str(tmp_path)}) == b"k" * KEY_BYTES
    with pytest.raises(Missing, match="LoadCredentialEncrypted=fairlead-key"):
        load_key(source, SALT, {})


def test_key_is_derived_from_passphrase_and_salt(tmp_path: Path) -> None:
    source = KeySource(KeyKind.PASSPHRASE, _write_file(tmp_path / "phrase", b"correct horse battery\n"))
    assert load_key(source, SALT) == load_key(source, SALT) != load_key(source, b"1" * 16)


@pytest.mark.parametrize(
    ("kind", "content", "mode", "error", "expected"),
    [
        (KeyKind.FILE, b"not base64!", 0o600, Invalid, "openssl rand -base64 32"),
        (KeyKind.FILE, base64.b64encode(b"short"), 0o600, Invalid, "32 bytes"),
        (KeyKind.FILE, base64.b64encode(bytes(KEY_BYTES)), 0o640, Refused, "chmod 600"),
        (KeyKind.PASSPHRASE, "too short".encode("utf-16"), 0o600, Invalid, "longer"),
        (KeyKind.PASSPHRASE, b"too short", 0o600, Invalid, "longer"),
    ],
)
def test_invalid_key_error_includes_remedy(
    tmp_path: Path, kind: KeyKind, content: bytes, mode: int, error: type[FairleadError], expected: str
) -> None:
    with pytest.raises(error, match=expected):
        load_key(KeySource(kind, _write_file(tmp_path / "key", content, mode)), SALT)


def test_missing_key_error_names_its_path(tmp_path: Path) -> None:
    with pytest.raises(Missing, match=r"seal\.key.*--key-file"):
        load_key(KeySource(KeyKind.FILE, str(tmp_path / "seal.key")), SALT)


async def test_the_wrong_key_does_not_open_the_database(data: Path, key: KeySource, tmp_path: Path) -> None:
    await SqliteStore.create(data, key).close()
    other = tmp_path / "other.key"
    ensure_key_file(other, os.urandom)
    with pytest.raises(Refused, match="does not match"):
        SqliteStore.open_exclusive(data, KeySource(KeyKind.FILE, str(other)))
    await SqliteStore.open_exclusive(data).close()


async def test_moved_key_path_is_remembered(data: Path, key: KeySource, tmp_path: Path) -> None:
    await SqliteStore.create(data, key).close()
    moved = tmp_path / "moved.key"
    os.rename(key.path, moved)  # noqa: PTH104
    with pytest.raises(Missing, match="--key-file"):
        SqliteStore.open_exclusive(data)
    await SqliteStore.open_exclusive(data, KeySource(KeyKind.FILE, str(moved))).close()
    await SqliteStore.open_exclusive(data).close()


def list_files(directory: Path) -> list[Path]:
    return [path for path in directory.rglob("*") if path.is_file()]


async def test_no_secret_is_stored_in_plaintext(data: Path, key: KeySource) -> None:
    store = SqliteStore.create(data, key)
    await store.write(lambda r: r.cas.put(CaRecord("fleet", "fleet", b"public part", b"PRIVATE PART")))
    await store.backup_if_due(1_795_000_000.0)
    files = list_files(data)
    assert any(b"public part" in path.read_bytes() for path in files)
    assert not any(b"PRIVATE PART" in path.read_bytes() for path in files)
    assert all(path.stat().st_mode & 0o077 == 0 for path in files)
    await store.close()


def put_ca(repositories: Repositories, record: CaRecord) -> None:
    repositories.cas.put(record)


async def test_tampered_database_value_is_detected(data: Path, key: KeySource) -> None:
    store = SqliteStore.create(data, key)
    for scope in ("a", "b"):
        await store.write(partial(put_ca, record=CaRecord(scope, "etcd", b"", b"key")))
    with closing(sqlite3.connect(data / "fairlead.db")) as connection, connection:
        other = "(SELECT sealed_key FROM authority WHERE scope = 'b')"
        connection.execute(f"UPDATE authority SET sealed_key = {other} WHERE scope = 'a'")
    with pytest.raises(Refused, match=r"decrypt .*authority/a/etcd"):
        await store.read(lambda r: r.cas.get("a", "etcd"))
    await store.close()


@pytest.fixture
def cheap_scrypt(monkeypatch: pytest.MonkeyPatch) -> dict[str, int]:
    parameters = {"n": 2, "r": 8, "p": 1}
    monkeypatch.setattr("fairlead_controller.store.key_sources._SCRYPT_PARAMETERS", parameters)
    return parameters


@pytest.mark.usefixtures("cheap_scrypt")
def test_new_key_does_not_depend_on_how_the_passphrase_was_saved(tmp_path: Path) -> None:
    forms = (PASSPHRASE.encode(), DECOMPOSED.encode("utf-8-sig"), f"{PASSPHRASE}\r\n".encode("utf-16"))
    keys = {load_key(KeySource(KeyKind.PASSPHRASE, _write_file(tmp_path / "phrase", form)), SALT) for form in forms}
    assert len(keys) == 1


@pytest.mark.parametrize(
    ("original", "current"),
    [
        (DECOMPOSED.encode("utf-8-sig"), PASSPHRASE.encode()),
        (f"{PASSPHRASE}\r\n".encode("utf-16"), PASSPHRASE.encode()),
        ("too short".encode("utf-16-be"),) * 2,
        (PASSPHRASE.encode("latin-1"),) * 2,
    ],
)
async def test_passphrase_that_was_hashed_as_saved_still_unlocks(
    data: Path, tmp_path: Path, cheap_scrypt: dict[str, int], original: bytes, current: bytes
) -> None:
    source = KeySource(KeyKind.PASSPHRASE, _write_file(tmp_path / "phrase", current))
    with pytest.MonkeyPatch.context() as released:
        released.setattr(
            "fairlead_controller.store.key_binding.load_key",
            lambda _, salt: hashlib.scrypt(original.strip(), salt=salt, dklen=KEY_BYTES, **cheap_scrypt),
        )
        await SqliteStore.create(data, source).close()
    await SqliteStore.open_exclusive(data).close()
    _write_file(tmp_path / "phrase", b"cafe horse battery")
    with pytest.raises(Refused, match="does not match"):
        SqliteStore.open_exclusive(data)
