"""Decides whether an error in a sandbox is caused by the snapshot or by the node. No I/O."""

from __future__ import annotations

import re

from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import decode_object, extract_error_message, shorten_to_line
from fairlead_agent.runtime.temporary import ProcessState
from fairlead_agent.verification.tasks import APISERVER

RETRY_ADVICE = "Check the node's load, memory and disk with `fairlead fleet top`, then try again"
_DATA_EXIT_CODES = (1, 2, 3, 4)
"""The exit codes of etcd and etcdutl for errors and panics. Higher codes are signals, or come from Docker."""
_NODE_ERRORS = re.compile(
    "no space left|disk quota|cannot allocate memory|out of memory|input/output error|read-only file system|"
    "permission denied|operation not permitted|too many open files|resource temporarily unavailable|exec format|"
    "flag provided but not defined|unknown flag|timed out|i/o timeout|deadline exceeded|connection refused|"
    "connection reset|context canceled|conversion webhook",
    re.IGNORECASE,
)
_KILLED_EXIT_CODES = (137, 143)
_RESOURCE_ERRORS = re.compile("no space left|disk quota|cannot allocate memory|out of memory|input/output error")
_KLOG_LINE = re.compile(r"([EF])\d{4} [\d:.]+ +\d+ \S+\] (.*)")
_KLOG_ERROR = re.compile(r'"command failed" err="(.*)"')
_FLAG_ERRORS = ("flag provided but not defined", "invalid value ", "invalid boolean ")
MAX_STARTUP_ERROR_LENGTH = 500
_FILE_ERRORS = {
    "missing hash": "the snapshot file is truncated, or it was not saved with `etcdctl snapshot save`",
    "expected sha256": "the snapshot file is corrupted, because its content does not match its embedded checksum",
    "seek ": "the snapshot file is empty or truncated",
}
"""Maps a part of an error from `etcdutl snapshot restore` to its meaning."""
_CORRUPT_OBJECT = re.compile(r"corrupt object, Code: \d+, Key: ([^\s,]+)")
_ERROR_PREFIXES = ("Error: ", "panic: ", "fatal error: ")
_QUOTED_OBJECT = re.compile(r" in '.*", re.DOTALL)
"""The API server appends the stored object to some decoding errors, and that object may be a Secret."""


class SnapshotUnusable(Exception):
    """The snapshot cannot be restored because of its content. The message is the reason."""


class StartupFailed(Exception):
    """A program does not start with its version and flags. The message is the decisive log line."""


def explain_exit(program: str, state: ProcessState, log: str) -> Exception:
    """Return the exception for a program of the sandbox that exited with an error."""
    if state.is_oom_killed:
        return HostFailure(
            f"the temporary {program} ran out of memory. Add memory to the node, or move pods to other nodes"
        )
    reason = _find_error_line(log) or f"exit code {state.exit_code}"
    # The API server reads no objects before it listens, so its exit does not prove that the snapshot is damaged.
    if program == APISERVER or state.exit_code not in _DATA_EXIT_CODES or _NODE_ERRORS.search(reason):
        return HostFailure(f"the temporary {program} exited with code {state.exit_code}: {reason}. {RETRY_ADVICE}")
    meanings = (meaning for error, meaning in _FILE_ERRORS.items() if error in reason)
    return SnapshotUnusable(next(meanings, f"{program} cannot read the snapshot: {reason}"))


def explain_startup_failure(program: str, state: ProcessState, log: str) -> Exception:
    """Return the exception for a program that exited in a rehearsal, or that is still not ready."""
    reason = _find_startup_error(log)
    if state.is_oom_killed:
        return explain_exit(program, state, log)
    if state.exit_code in _KILLED_EXIT_CODES or _RESOURCE_ERRORS.search(reason):
        return HostFailure(f"the temporary {program} exited with code {state.exit_code}: {reason}. {RETRY_ADVICE}")
    if state.pid:
        return StartupFailed(f"not ready within its start timeout. Last error: {reason or 'none'}")
    return StartupFailed(reason or f"exit code {state.exit_code}")


def explain_response(action: str, status: int, body: str) -> Exception:
    """Return the exception for a failed request to the sandbox. Status 0 means that there was no response."""
    message = extract_error_message(body)
    if corrupt := _CORRUPT_OBJECT.search(message):
        return SnapshotUnusable(f"cannot {action}: the object at {corrupt[1]} cannot be decoded")
    reason = shorten_to_line(_QUOTED_OBJECT.sub("", message)) or f"HTTP status {status}"
    if status == 500 and not _NODE_ERRORS.search(reason):
        return SnapshotUnusable(f"cannot {action}: {reason}")
    return HostFailure(f"cannot {action} in the temporary copy of the snapshot: {reason}. {RETRY_ADVICE}")


def _find_error_line(log: str) -> str:
    """Return the reason for a Go program's exit from the end of its log."""
    lines = [line.strip() for line in log.splitlines() if line.strip()]
    errors = [line for line in lines if line.startswith(_ERROR_PREFIXES)]
    line = (errors or lines or [""])[-1].removeprefix("Error: ")
    if "msg" in (entry := decode_object(line) or {}):
        line = f"{entry['msg']}: {entry['error']}" if "error" in entry else str(entry["msg"])
    return shorten_to_line(line).rstrip(".")


def _find_startup_error(log: str) -> str:
    """Return the log line that best explains a failed start: a fatal error, else the last error, else the last line."""
    lines = [line.strip() for line in log.splitlines() if line.strip()]
    fatal: list[str] = []
    errors: list[str] = []
    for line in lines:
        if line.startswith((*_ERROR_PREFIXES, *_FLAG_ERRORS)):
            fatal.append(line.removeprefix("Error: "))
        elif klog := _KLOG_LINE.match(line):
            severity, message = klog.groups()
            if failed := _KLOG_ERROR.match(message):
                fatal.append(failed[1].replace('\\"', '"'))
            elif severity == "F":
                fatal.append(message)
            else:
                errors.append(message)
        elif (json_error := _parse_json_error(line)) is not None:
            errors.append(json_error)
    if fatal:
        best = fatal[0]
    elif errors:
        best = errors[-1]
    else:
        best = lines[-1] if lines else ""
    return " ".join(_QUOTED_OBJECT.sub("", best).split())[:MAX_STARTUP_ERROR_LENGTH].rstrip(".")


def _parse_json_error(line: str) -> str | None:
    """Return the message and the error of a JSON log line, or None if the line reports no error."""
    mentions_error = '"err' in line or '"fatal"' in line
    entry = decode_object(line) or {}
    if not mentions_error or "msg" not in entry:
        return None
    return ": ".join(filter(None, (entry["msg"], str(entry.get("error") or entry.get("err") or ""))))
