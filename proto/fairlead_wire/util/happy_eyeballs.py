"""Opens TCP connections with Happy Eyeballs (RFC 8305), so that a network that drops IPv6 or IPv4 causes no long wait.

Python tries a host's addresses one after another, each with the whole timeout. Here, the attempts alternate between the
address families and overlap. After a fallback, the process starts with the family that worked, so it waits only once.

The libraries for Happy Eyeballs require asyncio, and cannot run before pip has installed them. `fairlead install` also
sends this file to a server's own Python, so it must work on Python 3.8 and import only the standard library.
"""

from __future__ import annotations

import math
import os
import selectors
import socket
import time
from contextlib import suppress
from itertools import chain, zip_longest
from typing import Any, NamedTuple

ATTEMPT_DELAY_SECONDS = 0.25

_preferred_family: int | None = None
"""The family of the last fallback. Threads share it without a lock, because an outdated value costs only one delay."""


class _Target(NamedTuple):
    """An entry of `getaddrinfo`."""

    family: int
    kind: int
    protocol: int
    name: str
    address: Any


def create_connection(
    address: tuple[str, int], timeout: object = None, source_address: Any = None, socket_options: Any = None
) -> socket.socket:
    """Connect to the first address of a host that responds. The arguments are those of urllib3's function.

    `timeout` limits all attempts together, and then each operation on the socket. Libraries pass a marker for none.
    """
    global _preferred_family
    seconds = timeout if isinstance(timeout, (int, float)) else None
    host, port = address
    try:
        entries = socket.getaddrinfo(host.strip("[]"), port, 0, socket.SOCK_STREAM)
    except UnicodeError as error:  # urllib3 and its callers expect an OSError
        raise socket.gaierror(socket.EAI_NONAME, "the hostname is invalid") from error
    targets = _alternate_families([_Target(*entry) for entry in entries], _preferred_family)
    connection = _race(targets, math.inf if seconds is None else seconds, source_address, socket_options or ())
    if connection.family != targets[0].family:
        _preferred_family = connection.family
    connection.settimeout(seconds)
    return connection


def enable_in_urllib3() -> None:
    """Use `create_connection` for urllib3 in this process, and so for boto3 and Requests, which have no option."""
    from urllib3.util import connection

    connection.create_connection = create_connection


def _alternate_families(targets: list[_Target], first_family: int | None) -> list[_Target]:
    """Order the addresses so that their families alternate. Without `first_family`, the resolver's order decides."""
    families = sorted(dict.fromkeys(target.family for target in targets), key=lambda family: family != first_family)
    groups = [[target for target in targets if target.family == family] for family in families]
    return [target for target in chain.from_iterable(zip_longest(*groups)) if target]


def _race(targets: list[_Target], seconds: float, source_address: Any, options: Any) -> socket.socket:
    """Start an attempt after each delay or failure, and return the first socket that connects."""
    deadline = time.monotonic() + seconds
    waiting = list(targets)
    errors: list[OSError] = []
    with selectors.DefaultSelector() as attempts:
        try:
            while waiting or attempts.get_map():
                try:
                    if waiting:
                        attempts.register(_start(waiting.pop(0), source_address, options), selectors.EVENT_WRITE)
                    if connection := _wait(attempts, deadline, ATTEMPT_DELAY_SECONDS if waiting else math.inf):
                        return connection
                except OSError as error:
                    errors.append(error)
                if time.monotonic() >= deadline:
                    raise socket.timeout("timed out")  # noqa: UP041  # not a TimeoutError before Python 3.10
        finally:
            for key in list(attempts.get_map().values()):
                _unregister(attempts, key).close()
    # A refusal says more than the missing route of a host without IPv6.
    refusals = [error for error in errors if isinstance(error, ConnectionRefusedError)]
    raise (refusals or errors or [OSError("the host has no address")])[0]


def _start(target: _Target, source_address: Any, options: Any) -> socket.socket:
    """Return a socket that is connecting."""
    attempt = socket.socket(target.family, target.kind, target.protocol)
    try:
        attempt.setblocking(False)
        for option in options:
            attempt.setsockopt(*option)
        if source_address:
            attempt.bind(source_address)
        with suppress(BlockingIOError):
            attempt.connect(target.address)
    except BaseException:
        attempt.close()
        raise
    return attempt


def _wait(attempts: selectors.BaseSelector, deadline: float, max_seconds: float) -> socket.socket | None:
    """Return the next socket that connects, or None after a timeout. Raises the error of an attempt that fails."""
    seconds = min(deadline - time.monotonic(), max_seconds)
    finished = attempts.select(None if math.isinf(seconds) else seconds)
    if not finished:
        return None
    attempt = _unregister(attempts, finished[0][0])
    if code := attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        attempt.close()
        raise OSError(code, os.strerror(code))
    return attempt


def _unregister(attempts: selectors.BaseSelector, key: selectors.SelectorKey) -> socket.socket:
    attempts.unregister(key.fileobj)
    assert isinstance(key.fileobj, socket.socket)
    return key.fileobj
