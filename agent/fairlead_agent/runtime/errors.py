"""Converts Docker's error responses to the exceptions of `runtime.port`. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fairlead_agent.runtime.port import (
    EngineTimeout,
    EngineUnavailable,
    NameTaken,
    NoSuchContainer,
    NoSuchImage,
    RuntimeFailure,
)
from fairlead_wire.protocol.assignment import DOCKER_UNREACHABLE_MESSAGE

_FAILURES_BY_MESSAGE: tuple[tuple[int, str, type[RuntimeFailure]], ...] = (
    (404, "no such container", NoSuchContainer),
    (404, "no such image", NoSuchImage),
    (409, "is already in use by container", NameTaken),
)
"""The HTTP status, a lowercase fragment of Docker's message, and the exception class.

The status alone is ambiguous: starting a container also returns 404 if its program is missing.
"""
UNTRUSTED_CA = "certificate signed by unknown authority"
"""Go's error for a registry whose certificate authority (CA) Docker does not trust."""
UNTRUSTED_CA_FIX = (
    "run `fairlead images registry set HOST --ca-file FILE` to install the CA in /etc/docker/certs.d on all nodes "
    "(HOST:PORT if the image name has a port)"
)


def build_api_failure(status: int | None, explanation: str) -> RuntimeFailure:
    """Return the RuntimeFailure for an error response of the Engine, with Docker's message as its text."""
    message = explanation.strip() or f"Docker returned HTTP {status} without an error message"
    matches = (
        kind
        for expected_status, fragment, kind in _FAILURES_BY_MESSAGE
        if status == expected_status and fragment in message.lower()
    )
    failure = next(matches, RuntimeFailure)(message)
    failure.status = status or 0
    return failure


def find_progress_error(progress: Mapping[str, Any]) -> str | None:
    """Return the error in one progress message of a pull, build or load, or None if it reports no error.

    The `error` field is deprecated since API 1.48 and will be removed. Older Engines send both fields.
    """
    if "errorDetail" not in progress and "error" not in progress:
        return None
    return str((progress.get("errorDetail") or {}).get("message") or progress.get("error") or "unknown Docker error")


def build_pull_failure(reference: str, reason: str) -> NoSuchImage:
    """Return the exception for an image that could not be pulled."""
    failure = NoSuchImage(f"cannot pull image {reference}: {reason.strip()}")
    failure.reason = reason.strip()
    return failure


def build_unreachable_failure(reason: str) -> EngineUnavailable:
    """Return the exception for a Docker Engine that cannot be reached."""
    return EngineUnavailable(
        f"{DOCKER_UNREACHABLE_MESSAGE} ({reason})",
        "start Docker on the node, for example with `systemctl start docker`.",
    )


def build_timeout_failure(reason: str) -> EngineTimeout:
    """Return the exception for a request that the Docker Engine did not complete in time."""
    return EngineTimeout(
        f"Docker did not respond in time ({reason}) and may still be processing the request",
        "check the result before you try again.",
    )
