"""Collects the errors that the controller and agents log, except those that an injected fault explains."""

from __future__ import annotations

import logging
import traceback
from collections.abc import Iterator, MutableMapping
from contextlib import contextmanager
from typing import Any

import structlog

from fairlead_wire.errors import FairleadError


@contextmanager
def collect_unexpected_errors() -> Iterator[list[str]]:
    """Suppress log output inside the block and collect the messages of unexpected errors."""
    errors: list[str] = []
    handler = _AgentErrorHandler(errors)
    log = logging.getLogger("fairlead_agent")
    propagated, level = log.propagate, log.level
    log.addHandler(handler)
    log.propagate = False
    log.setLevel(logging.ERROR)
    previous = structlog.get_config()
    structlog.configure(
        processors=[lambda logger, name, event: _record_controller_error(errors, event)],
        wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR),
    )
    try:
        yield errors
    finally:
        structlog.configure(**previous)
        log.removeHandler(handler)
        log.propagate = propagated
        log.setLevel(level)


class _AgentErrorHandler(logging.Handler):
    def __init__(self, errors: list[str]) -> None:
        super().__init__()
        self._errors = errors

    def emit(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        self._errors.append(f"an agent logged: {record.getMessage()}{_format_traceback(error)}")


def _record_controller_error(errors: list[str], event: MutableMapping[str, Any]) -> str:
    error = event.get("exc_info")
    if error is True:
        import sys

        error = sys.exc_info()[1]
    # The supervisor logs a `FairleadError`, such as a full database, with its next step instead of a traceback.
    is_restart = event.get("event") == "background task failed, restarting" and "next_step" in event
    if not isinstance(error, FairleadError) and not is_restart:
        errors.append(f"the controller logged: {event.get('event')}{_format_traceback(error)}")
    raise structlog.DropEvent


def _format_traceback(error: Any) -> str:
    return "\n" + "".join(traceback.format_exception(error)) if isinstance(error, BaseException) else ""
