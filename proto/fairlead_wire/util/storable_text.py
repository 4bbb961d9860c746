"""Detects and repairs text that a database cannot store.

PostgreSQL rejects NUL characters and long index keys, although SQLite accepts them. Neither can store a lone surrogate,
which is how Python represents an undecodable byte.
"""

from __future__ import annotations

import hashlib
import re

MAX_KEY_BYTES = 2048
"""The limit for a name or ID in UTF-8. A PostgreSQL index entry has at most 2,704 bytes, including other columns."""
_UNSTORABLE = re.compile("[\x00\ud800-\udfff]")
_REPLACEMENT_CHARACTER = "\ufffd"
_DIGEST_LENGTH = 16


def describe_unstorable(text: str) -> str:
    """Return the first character that a database cannot store, such as "a NUL character", or "" if there is none."""
    if (match := _UNSTORABLE.search(text)) is None:
        return ""
    return "a NUL character" if match[0] == "\0" else f"an invalid Unicode character (U+{ord(match[0]):04X})"


def clean_text(text: str) -> str:
    """Replace each NUL character and lone surrogate with U+FFFD, the Unicode replacement character."""
    return text if text.isascii() and "\0" not in text else _UNSTORABLE.sub(_REPLACEMENT_CHARACTER, text)


def clean_key(text: str) -> str:
    """Clean text for an indexed column and shorten it to `MAX_KEY_BYTES`.

    Shortened text ends with a digest, so that different keys stay different.
    """
    cleaned = clean_text(text)
    if len(encoded := cleaned.encode()) <= MAX_KEY_BYTES:
        return cleaned
    suffix = f"...{hashlib.sha256(encoded).hexdigest()[:_DIGEST_LENGTH]}"
    return encoded[: MAX_KEY_BYTES - len(suffix)].decode(errors="ignore") + suffix
