"""Keeps the log of a failed Helm hook out of the messages that viewers can read. No I/O.

A hook can log any password, and redaction finds only some. The record of a release ends its message with a heading and
the log, and agents of 0.4.0 report that text unchanged. Both agents and the controller therefore move it to
`Observation.log`. The controller keeps that field in memory, and shows it only to the roles that can read logs.
"""

from __future__ import annotations

import re
from dataclasses import replace

from fairlead_wire.protocol.assignment import Observation

_HEADING = "Last log lines of pod "
"""Agents of 0.4.0 write and read this text, so it must never be reworded."""
_EXCERPT = re.compile(rf"{_HEADING}(\S+):.*", re.DOTALL)
_HINT = "Run `fairlead cluster hook-logs` as an operator or admin to read the log of pod "


def format_hook_log(pod: str, log: str) -> str:
    """Return the text that ends a message with the log of the pod "NAMESPACE/NAME"."""
    return f"{_HEADING}{pod}:\n{log}"


def parse_hook_log(excerpt: str) -> tuple[str, str]:
    """Return the pod and the log in a result of `format_hook_log`."""
    heading, _, log = excerpt.partition("\n")
    return heading.removeprefix(_HEADING).removesuffix(":"), log


def remove_hook_log(message: str) -> str:
    """Return a message in which the command that shows a hook's log replaces that log."""
    return _EXCERPT.sub(lambda match: f"{_HINT}{match[1]}.", message)


def separate_hook_log(observation: Observation) -> Observation:
    """Return an observation with any hook's log moved from `message` to `log`."""
    match = _EXCERPT.search(observation.message)
    if match is None:
        return observation
    return replace(observation, message=remove_hook_log(observation.message), log=match[0])


def has_hook_log(message: str) -> bool:
    """Return whether a message refers to the log of a hook."""
    return _HINT in message


def restore_hook_log(message: str, excerpt: str) -> str:
    """Return a message that ends with a hook's log if it refers to that log, or else the unchanged message."""
    pod, _ = parse_hook_log(excerpt)
    hint = f"{_HINT}{pod}."
    return f"{message.replace(hint, '').rstrip()} {excerpt}" if hint in message else message
