"""Finds the log line that explains why a program exited, and judges whether the error is transient.

Each program has its own log format. Most print more after the error than before it, such as usage text, stack traces or
a generic failure message. `tests/unit/agent_core/test_exit_reason.py` has real samples.
"""

from __future__ import annotations

import json
import re
from enum import Enum, auto

MAX_REASON_LENGTH = 1000


class _LineKind(Enum):
    """Classifies a log line by how much it explains about an exit."""

    ERROR = auto()  # an error, marked as such by its format
    INFO = auto()  # information that explains nothing
    TRACE_START = auto()  # starts a usage text or stack trace, which continues for many lines
    PLAIN = auto()  # unformatted: the first of consecutive lines is the error, and the rest are details


_ERROR_LEVELS = frozenset(("e", "f", "error", "fatal", "panic", "dpanic", "alert", "emerg"))
_KLOG = re.compile(r"([IWEF])\d{4} [\d:.]+ +\d+ [^ \]]+:\d+\] (.*)")
_LOGRUS = re.compile(r"time=\S+ level=(\w+) (.*)")
_BRACKETS = re.compile(r"\[(\w+)\] +(?:\(\d+\) : )?(.*)")
_FIELD = re.compile(r'(\w+)=("(?:[^"\\]|\\.)*"|\S+)')
_QUOTED = re.compile(r'"(?:[^"\\]|\\.)*"')
_BLOCK = re.compile(r"=<\n((?:\t.*\n)+) >")
_DATE = re.compile(r"^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d ")
_UNFORMATTED_ERROR = re.compile(
    r"Error: |panic: |fatal error: |flag provided but not defined|flag needs an argument|invalid .* flag "
)
_USAGE_OR_TRACE = re.compile(r"Usage\b|usage: |goroutine \d+ ")
# Messages of Kubernetes components and etcd that only state that an error occurred.
_GENERIC_MESSAGES = ("command failed", "discovery failed")
# Lines that the API server logs as errors at every start, and that CoreDNS and HAProxy log without a level.
_NOISE = re.compile(
    r"The manifest file is empty|maxprocs: |CoreDNS-|linux/|\S*:\d+(?: on \S+)?$|Flag .* has been deprecated"
    r"|config : (?:Fatal e|E)rror"
)

_TRANSIENT_ERROR = re.compile(
    # another service did not respond or refused the request
    r"\b(get|post|put|patch|delete) \"?https?://|\bdial (tcp|udp|unix)\b|\bread (tcp|udp)\b|rpc error|cannot connect to"
    r"|connection (refused|reset)|timed out|timeout contacting|deadline exceeded|context canceled|waiting for"
    r"|is forbidden: user|unauthorized|nodes? \S+ not found|cidr not assigned|leaderelection lost|no leader"
    # the server is temporarily out of a resource
    r"|no space left|cannot allocate memory|too many open files|resource temporarily unavailable",
    re.IGNORECASE,
)


def extract_exit_reason(log: str) -> str:
    """Return the log line that explains why the program exited, or "" if there is none.

    The timestamp, source location and level are removed.
    """
    reason = ""
    previous_kind = _LineKind.INFO
    for line in _BLOCK.sub(_flatten_block, log).splitlines():
        if not line.strip():
            continue
        kind, text = _parse_line(line.strip())
        if kind is _LineKind.ERROR or (kind is _LineKind.PLAIN and previous_kind is _LineKind.INFO):
            reason = text
        previous_kind = previous_kind if kind is _LineKind.PLAIN and previous_kind is not _LineKind.INFO else kind
    return reason if len(reason) <= MAX_REASON_LENGTH else f"{reason[: MAX_REASON_LENGTH - 1]}…"


def is_transient(line: str) -> bool:
    """Return whether an exit reason may be gone at the program's next start without any change on this node."""
    return _TRANSIENT_ERROR.search(line) is not None


def is_same_reason(first: str, second: str) -> bool:
    """Return whether two exit reasons are equal except for numbers, such as ports, memory addresses and times."""
    return _mask_numbers(first) == _mask_numbers(second)


def _parse_line(line: str) -> tuple[_LineKind, str]:
    """Return the severity class and message of a container's log line in JSON, klog, logrus or plain format."""
    if line.startswith("{"):
        return _parse_json_line(line)
    for pattern in (_KLOG, _LOGRUS, _BRACKETS):
        if match := pattern.fullmatch(line):
            return _LineKind.INFO if _NOISE.match(match[2]) else _classify_level(match[1]), _extract_message(match[2])
    line = _DATE.sub("", line)
    if _USAGE_OR_TRACE.match(line):
        return _LineKind.TRACE_START, ""
    if _NOISE.match(line):
        return _LineKind.INFO, ""
    return (_LineKind.ERROR if _UNFORMATTED_ERROR.match(line) else _LineKind.PLAIN), line.removeprefix("Error: ")


def _parse_json_line(line: str) -> tuple[_LineKind, str]:
    """Return the kind and message of a line that starts with "{". etcd writes such lines in the format of zap."""
    try:
        record = json.loads(line)
    except (ValueError, RecursionError):
        return _LineKind.PLAIN, line
    if "level" not in record:
        return _LineKind.PLAIN, line
    message = _join_message_and_error(str(record.get("msg", "")), str(record.get("error", "")))
    return _classify_level(str(record["level"])), message


def _classify_level(level: str) -> _LineKind:
    """Return `_LineKind.ERROR` for an error log level, and `_LineKind.INFO` for any other level."""
    return _LineKind.ERROR if level.lower() in _ERROR_LEVELS else _LineKind.INFO


def _extract_message(text: str) -> str:
    """Return the message and error of a structured log line such as `"message" err="error" where="x"`."""
    fields = {name: _unquote(value) for name, value in _FIELD.findall(text)}
    quoted = _QUOTED.match(text)
    message = fields.get("msg", "") or (_unquote(quoted[0]) if quoted else "")
    return _join_message_and_error(message, fields.get("err", "") or fields.get("error", "")) if message else text


def _join_message_and_error(message: str, error: str) -> str:
    """Return "message: error", or only the error if the message adds nothing."""
    if error and (message in _GENERIC_MESSAGES or error.lower().startswith(message.lower())):
        return error
    return f"{message}: {error}" if error else message


def _unquote(value: str) -> str:
    """Unquote a Go string literal, whose syntax is nearly that of JSON."""
    try:
        return " ".join(str(json.loads(value)).split()) if value.startswith('"') else value
    except ValueError:
        return value.strip('"')


def _flatten_block(block: re.Match[str]) -> str:
    """Convert a multi-line klog value, which is written as a block, to a quoted value on one line."""
    return f"={json.dumps(' '.join(block[1].split()))}"


def _mask_numbers(line: str) -> str:
    """Replace every decimal or hexadecimal number in a log line with "#"."""
    return re.sub(r"0x[0-9a-f]+|\d+", "#", line)
