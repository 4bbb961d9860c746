"""Ports for servers that a test starts later, starts again, or never starts."""

import socket


def reserve_port() -> int:
    """A port at which nobody listens, and which the kernel gives to nobody else while this process lives.

    A port that is only tried and let go may be given out again at once: to this test, to the one beside it, or to a
    connection. So it stays bound. Servers listen there all the same, since they set SO_REUSEADDR.
    """
    with socket.socket() as held:
        held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        held.bind(("", 0))
        port = int(held.getsockname()[1])
        held.detach()
    return port
