"""Decodes text files that users wrote, including files from Windows editors and spreadsheets.

UTF-8 and UTF-16 are accepted, with or without a byte order mark (BOM) and with any line endings. A legacy code page is
never guessed, because the same byte is a different character in each one.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import BinaryIO
from unicodedata import category

from fairlead_wire.errors import Invalid

MAX_TEXT_BYTES = 64 << 20
_CHUNK_BYTES = 64 << 10
_BOM = "\ufeff"
_INVISIBLE_CATEGORIES = ("Zs", "Cf")
"""The Unicode categories of spaces and formatting characters."""
_LINE_END = re.compile(r"(?<!\r)\r+\n")  # the lookbehind keeps long runs of CR linear


def read_text(path: Path, comment: str = "") -> str:
    """Read a text file and decode it with `decode_text`. Raises `OSError` or `Invalid`."""
    with path.open("rb") as file:
        return decode_text(read_limited(file, str(path)), str(path), comment)


def read_stream_text(stream: BinaryIO, name: str) -> str:
    """Read an open file, such as stdin, and decode it with `decode_text`. Raises `OSError` or `Invalid`."""
    return decode_text(read_limited(stream, name), name)


def read_limited(stream: BinaryIO, name: str) -> bytes:
    """Read the open file `name`. Raises `Invalid` at the size limit, because a wrong file may be huge or endless."""
    chunks = []  # one read of the maximum size would allocate all of it
    for _ in range(MAX_TEXT_BYTES // _CHUNK_BYTES):
        chunks.append(stream.read(_CHUNK_BYTES))
        if len(chunks[-1]) < _CHUNK_BYTES:
            return b"".join(chunks)
    if stream.read(1):
        raise Invalid(f"The size of {name} exceeds {MAX_TEXT_BYTES >> 20} MiB.", "Check that it is the correct file.")
    return b"".join(chunks)


def decode_text(content: bytes, name: str, comment: str = "") -> str:
    """Decode the content of the file `name`, remove its BOM and normalize its line endings.

    Lines that start with `comment` may use any code page, because only users read them. Raises `Invalid` with the
    number of the first undecodable line. The error omits the line itself, which may contain a secret.
    """
    encoding = json.detect_encoding(content)
    if comment and encoding.startswith("utf-8"):
        content = b"\n".join(_repair_comment_line(line, comment.encode()) for line in content.split(b"\n"))
    try:
        text = content.decode(encoding)
        error_offset = text.find("\0")
    except UnicodeDecodeError as error:
        text = content[: error.start].decode(encoding, "replace")
        error_offset = len(text)
    if error_offset >= 0:
        line = text.count("\n", 0, error_offset) + 1
        raise Invalid(f"Line {line} of {name} is not valid UTF-8 text.", "Save the file as UTF-8 and try again.")
    text = _LINE_END.sub("\n", text.removeprefix(_BOM))
    return text if "\n" in text else text.replace("\r", "\n")


def normalize_invisible(text: str) -> str:
    """Replace every kind of Unicode space with a plain space, and remove invisible formatting characters."""
    categories = {ord(letter): category(letter) for letter in ("" if text.isascii() else set(text))}
    return text.translate(
        {letter: " " if kind == "Zs" else None for letter, kind in categories.items() if kind in _INVISIBLE_CATEGORIES}
    )


def _repair_comment_line(content: bytes, comment: bytes) -> bytes:
    """Replace invalid UTF-8 in a line of a user's text file if the line is a comment."""
    return content.decode(errors="replace").encode() if content.lstrip().startswith(comment) else content
