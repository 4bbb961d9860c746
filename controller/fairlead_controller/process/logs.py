"""Configures logging as console text or JSON, with one line per event and secrets redacted."""

from __future__ import annotations

import logging
import sys
from typing import Any

import structlog

from fairlead_controller.wiring.config import LogFormat
from fairlead_wire.util.terminal_text import EscapingFormatter, escape_controls

_SECRET_WORDS = ("secret", "token", "password", "passphrase", "private", "key")
_NON_SECRET_KEYS = frozenset({"token_id", "key_digest"})


def configure_logging(log_format: LogFormat) -> None:
    """Send the records of structlog and the standard library to standard error."""
    shared: list[Any] = [
        structlog.contextvars.merge_contextvars,
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper("iso", utc=True),
        redact_secrets,
    ]
    structlog.configure(
        processors=[*shared, *_build_renderers(log_format)],
        wrapper_class=structlog.make_filtering_bound_logger(logging.INFO),
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        cache_logger_on_first_use=True,
    )
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(EscapingFormatter("%(levelname)s %(name)s: %(message)s"))
    logging.basicConfig(level=logging.WARNING, handlers=[handler])


def redact_secrets(_logger: object, _method: str, record: Any) -> Any:
    """Replace the values of log keys whose names suggest a secret."""
    for name in record:
        if name not in _NON_SECRET_KEYS and any(word in name.lower() for word in _SECRET_WORDS):
            record[name] = "…"
    return record


def _escape_values(_logger: object, _method: str, record: Any) -> Any:
    """Escape control characters in each value, before the console renderer adds its own colors."""
    for name, value in record.items():
        text = value if isinstance(value, str) else repr(value)
        if (escaped := escape_controls(text)) != text:
            record[name] = escaped
    return record


def _build_renderers(log_format: LogFormat) -> list[Any]:
    """Return the final structlog processors for the log format."""
    if log_format == "json":
        return [structlog.processors.format_exc_info, structlog.processors.JSONRenderer()]
    format_traceback = structlog.dev.plain_traceback
    console = structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty(), exception_formatter=format_traceback)
    return [structlog.processors.format_exc_info, _escape_values, console]
