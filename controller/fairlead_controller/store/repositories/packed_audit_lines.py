"""Stores audit lines from SQLite that PostgreSQL would reject, without breaking the hash chain.

The hash covers a line's exact text, so the text cannot be cleaned. The original line is stored as JSON in the `subject`
column instead. New lines never need this, because they are cleaned before they are hashed.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

from fairlead_wire.security.audit_chain import AuditLine
from fairlead_wire.util.storable_text import clean_key, clean_text

_PREFIX = "packed:"


def pack_line(line: AuditLine) -> AuditLine:
    """Return a line as PostgreSQL can store it. A line with only storable values is returned unchanged."""
    cleaned: dict[str, Any] = {
        name: clean_text(value) if isinstance(value, str) else value for name, value in vars(line).items()
    }
    cleaned["principal"] = clean_key(line.principal)
    if cleaned == vars(line):
        return line
    return AuditLine(**{**cleaned, "subject": _PREFIX + json.dumps(vars(line), sort_keys=True)})


def unpack_line(stored: AuditLine) -> AuditLine:
    """Return the original of a stored line. An altered row is returned as it is, so that its hash does not match."""
    if isinstance(stored.subject, str) and stored.subject.startswith(_PREFIX):
        with suppress(ValueError, TypeError, AttributeError):
            original = AuditLine(**json.loads(stored.subject.removeprefix(_PREFIX)))
            if pack_line(original) == stored:
                return original
    return stored
