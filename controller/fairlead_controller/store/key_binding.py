"""Binds a database to its encryption key through a single table row."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

from sqlalchemy import Engine
from sqlmodel import Session

from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.key_sources import KEY_FILE, SALT_BYTES, KeyKind, KeySource, find_key, load_key
from fairlead_controller.store.tables import KeyBindingRow
from fairlead_wire.errors import Missing, Refused

_ROW_ID = 1


def bind_key(engine: Engine, source: KeySource, random_bytes: Callable[[int], bytes]) -> ValueCipher:
    """Bind a new database to the key at `source`, and return its cipher.

    If the database is already bound, the key is verified instead. Raises `Refused` if it is bound to another key
    source.
    """
    with Session(engine) as session, session.begin():
        row = session.get(KeyBindingRow, _ROW_ID)
        if row is None:
            salt = random_bytes(SALT_BYTES)
            cipher = ValueCipher(load_key(source, salt), random_bytes)
            session.add(_make_binding_row(source, salt, cipher))
            return cipher
        if source != _row_to_key_source(row):
            raise Refused(
                f"The database is already encrypted with the key in {_describe_key_source(_row_to_key_source(row))}.",
                "Use that key, or use an empty directory for --data.",
            )
        return _load_verified_cipher(row, source)


def unlock_database(engine: Engine, source: KeySource | None, remember: bool) -> ValueCipher:
    """Load and verify the database's encryption key, and return its cipher.

    `source` overrides the stored location of the key. With `remember`, that location is stored for later starts.

    Raises `Missing` if the key does not exist, and `Refused` if it is the wrong key.
    """
    with Session(engine) as session, session.begin():
        row = session.get(KeyBindingRow, _ROW_ID)
        if row is None:
            raise Missing(
                "The database is not initialized.", "Run `fairlead-controller init` again with this data directory."
            )
        cipher = _load_verified_cipher(row, source or _row_to_key_source(row))
        if remember and source not in (None, _row_to_key_source(row)):
            session.merge(_make_binding_row(source or _row_to_key_source(row), row.salt, cipher))
        return cipher


def find_moved_key(engine: Engine, data_dir: Path) -> KeySource | None:
    """Return the key file in the data directory if the stored key file no longer exists, as after a move."""
    with Session(engine) as session:
        row = session.get(KeyBindingRow, _ROW_ID)
        is_missing = row is not None and row.kind == KeyKind.FILE and not Path(row.path).exists()
    local_path = (data_dir / KEY_FILE).resolve()
    return KeySource(KeyKind.FILE, str(local_path)) if is_missing and local_path.exists() else None


def read_salt(engine: Engine) -> bytes:
    """Return the salt of a database that is bound to a key."""
    with Session(engine) as session:
        return session.get_one(KeyBindingRow, _ROW_ID).salt


def _load_verified_cipher(row: KeyBindingRow, source: KeySource) -> ValueCipher:
    """Load the key and return its cipher. Raises `Refused` if the key does not match the row's key check."""
    key = find_key(source, row.salt, lambda key: ValueCipher(key, os.urandom).matches_key_check(row.sealed_check))
    if key is None:
        raise Refused(
            f"The encryption key in {_describe_key_source(source)} does not match this database.",
            "Restore the original key, or specify its location with --key-file.",
        )
    return ValueCipher(key, os.urandom)


def _describe_key_source(source: KeySource) -> str:
    return source.path or f"the systemd {source.kind.value}"


def _row_to_key_source(row: KeyBindingRow) -> KeySource:
    return KeySource(KeyKind(row.kind), row.path)


def _make_binding_row(source: KeySource, salt: bytes, cipher: ValueCipher) -> KeyBindingRow:
    """Build the row that stores the encryption key's location, its salt and a marker that verifies the key."""
    return KeyBindingRow(
        id=_ROW_ID, kind=source.kind.value, path=source.path, salt=salt, sealed_check=cipher.make_key_check()
    )
