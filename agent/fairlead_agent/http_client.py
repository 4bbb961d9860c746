"""The interface of the agent's HTTP clients, and the decoding of their responses."""

from __future__ import annotations

import json
from typing import Any, Protocol

JSON_TYPE = "application/json"
NO_RESPONSE = 0
MAX_MESSAGE_LENGTH = 200


class HttpClient(Protocol):
    """Sends HTTP requests to one server."""

    async def request(
        self, method: str, target: str, body: bytes | None, content_type: str, accept: str = JSON_TYPE
    ) -> tuple[int, str]:
        """Send a request and return the status and body, or `NO_RESPONSE` and the error."""
        ...


async def read_status(client: HttpClient, target: str) -> int:
    """Return the HTTP status of a health endpoint."""
    status, _ = await client.request("GET", target, None, JSON_TYPE)
    return status


def decode_object(text: str) -> dict[str, Any] | None:
    """Return the JSON object in a text, or None if the text is anything else."""
    try:
        document = json.loads(text)
    except ValueError:
        return None
    return document if isinstance(document, dict) else None


def extract_error_message(body: str) -> str:
    """Return the error in a response body: a Kubernetes Status message, the failed health checks, or the text."""
    if "message" in (document := decode_object(body) or {}):
        return str(document["message"])
    failed = [line for line in body.splitlines() if line.startswith("[-]")]
    return shorten_to_line("; ".join(failed) or body)


def shorten_to_line(text: str) -> str:
    """Collapse all whitespace and truncate the text to fit in a message."""
    line = " ".join(text.split())
    return line if len(line) <= MAX_MESSAGE_LENGTH else f"{line[: MAX_MESSAGE_LENGTH - 1]}…"
