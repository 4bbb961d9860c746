"""Links audit log lines into a hash chain and verifies it. No I/O."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

OUTCOME_REQUESTED, OUTCOME_DONE, OUTCOME_ABANDONED = "asked", "done", "left"
"""The outcomes that are not error reason codes."""
MAX_BREAKS = 20


@dataclass(frozen=True)
class AuditLine:
    """One line of the audit log. The protobuf message of the same name describes the fields.

    An instance with all defaults is the predecessor of the first line.
    """

    number: int = 0
    time: str = ""
    principal: str = ""
    role: str = ""
    address: str = ""
    request: str = ""
    method: str = ""
    subject: str = ""
    outcome: str = ""
    previous: str = ""
    hash: str = ""


def hash_line(line: AuditLine) -> str:
    """Return the SHA-256 of all fields of the line except `hash`."""
    content = {key: value for key, value in vars(line).items() if key != "hash"}
    return hashlib.sha256(json.dumps(content, sort_keys=True, separators=(",", ":"), default=repr).encode()).hexdigest()


def link_line(line: AuditLine, previous: AuditLine) -> AuditLine:
    """Return an audit log line with the number and hashes that chain it to `previous`."""
    numbered = replace(line, number=previous.number + 1, previous=previous.hash)
    return replace(numbered, hash=hash_line(numbered))


class ChainVerifier:
    """Verifies an audit hash chain in batches, and records the first `MAX_BREAKS` breaks.

    The chain starts after the line `last_expired`, or at line 1.
    """

    def __init__(self, last_expired: AuditLine | None = None) -> None:
        self.last = last_expired or AuditLine()
        self.breaks: list[str] = []

    def verify_lines(self, lines: Iterable[AuditLine]) -> None:
        """Check the next audit log lines against the hash chain, and record altered or missing ones."""
        for line in lines:
            self.breaks += _find_breaks(self.last, line)
            del self.breaks[MAX_BREAKS:]
            self.last = line

    def verify_end(self, end: AuditLine) -> None:
        """Check that the chain ends with the number and hash of `end`, the line that is known to be last.

        Only this check detects a chain whose hashes were all recomputed.
        """
        if self.last.number < end.number:
            self.breaks.append(describe_missing_lines(self.last.number + 1, end.number))
        elif (self.last.number, self.last.hash) != (end.number, end.hash):
            self.breaks.append(
                f"Line {self.last.number} does not match the hash that the controller recorded for it: this line or "
                "an earlier one was altered or added."
            )


def _find_breaks(previous: AuditLine, line: AuditLine) -> Iterator[str]:
    """Yield a message for each way in which an audit log line is altered or does not follow the previous line."""
    if line.number > previous.number + 1:
        yield describe_missing_lines(previous.number + 1, line.number - 1)
    elif (line.number, line.previous) != (previous.number + 1, previous.hash):
        yield (
            f"The hash chain is broken between lines {previous.number} and {line.number}, so the audit log was "
            "modified at that point."
        )
    if line.hash != hash_line(line):
        yield f"Line {line.number} was altered."


def describe_missing_lines(first: int, last: int) -> str:
    """Return the message that audit log lines `first` to `last` are missing."""
    return f"Line {first} is missing." if first == last else f"Lines {first} to {last} are missing."
