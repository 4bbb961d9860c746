"""A hostname on the loopback interface whose IPv6 addresses drop every connection attempt, while IPv4 works."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import contextmanager

HOSTNAME = "dual-stack.test"
_RESOLVER = """
import socket
def resolve(host, port, *arguments, original=socket.getaddrinfo, **keywords):
    if host != {hostname!r}:
        return original(host, port, *arguments, **keywords)
    dropped = (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("::ffff:127.0.0.1", {dropped_port}, 0, 0))
    return [*[dropped] * 8, *original("127.0.0.1", port, socket.AF_INET, socket.SOCK_STREAM)]
socket.getaddrinfo = resolve
"""


@contextmanager
def drop_ipv6(hostname: str = HOSTNAME) -> Iterator[str]:
    """Resolve a name to eight silent IPv6 addresses and 127.0.0.1. Yield Python code that does so in a subprocess.

    Linux drops a connection attempt if the listener's queue is full. Eight addresses with a timeout of 15 seconds each
    exceed a test's time limit, so a client that tries them in turn fails. The addresses are IPv4-mapped, so
    the machine needs no IPv6 address.
    """
    original = socket.getaddrinfo
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener:
        port = listener.getsockname()[1]
        code = _RESOLVER.format(hostname=hostname, dropped_port=port)
        with socket.create_connection(("127.0.0.1", port), timeout=10):
            exec(code, {})
            try:
                yield code
            finally:
                socket.getaddrinfo = original
