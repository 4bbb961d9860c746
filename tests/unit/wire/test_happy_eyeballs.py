"""Connections to hosts with IPv6 and IPv4 addresses, of which some drop or refuse the attempt."""

import socket
import threading
from contextlib import ExitStack

import pytest

from fairlead_testing.dropped_ipv6 import HOSTNAME, drop_ipv6
from fairlead_wire.util import happy_eyeballs
from fairlead_wire.util.happy_eyeballs import create_connection


@pytest.fixture(autouse=True)
def attempts(monkeypatch):
    """Return the family of each attempt of the test, in a process that has no preference yet."""
    families = []
    start = happy_eyeballs._start

    def record_attempt(target, *options):
        if threading.current_thread() is threading.main_thread():  # Clients of earlier tests may still be retrying.
            families.append(target.family)
        return start(target, *options)

    monkeypatch.setattr(happy_eyeballs, "_preferred_family", None)
    monkeypatch.setattr(happy_eyeballs, "_start", record_attempt)
    return families


def resolve_to(monkeypatch, *sockets):
    entries = [(item.family, item.type, 0, "", item.getsockname()) for item in sockets]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_: entries)


def test_only_the_first_connection_waits_for_dropped_ipv6(attempts):
    with drop_ipv6(), socket.create_server(("127.0.0.1", 0)) as server:
        for _ in range(3):
            create_connection((HOSTNAME, server.getsockname()[1]), 60).close()
    assert attempts == [socket.AF_INET6, *[socket.AF_INET] * 3]
    assert happy_eyeballs.ATTEMPT_DELAY_SECONDS < 1


@pytest.mark.parametrize("preferred", [None, socket.AF_INET])
def test_ipv6_is_used_if_it_is_first_or_ipv4_fails(monkeypatch, preferred):
    monkeypatch.setattr(happy_eyeballs, "_preferred_family", preferred)
    with socket.socket(socket.AF_INET6) as server, socket.socket() as closed:
        server.bind(("::ffff:127.0.0.1", 0))
        server.listen()
        closed.bind(("127.0.0.1", 0))
        resolve_to(monkeypatch, server, closed)
        with create_connection((HOSTNAME, 1), 7, None, [(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)]) as connection:
            assert connection.family == socket.AF_INET6
            assert connection.gettimeout() == 7
            assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


def test_refusal_of_every_address_is_raised(monkeypatch, attempts):
    with ExitStack() as stack:
        closed = [stack.enter_context(socket.socket()) for _ in range(2)]
        for item in closed:
            item.bind(("127.0.0.1", 0))
        resolve_to(monkeypatch, *closed)
        with pytest.raises(ConnectionRefusedError):
            create_connection((HOSTNAME, 1))
    assert len(attempts) == 2


def test_malformed_hostname_is_a_failed_lookup():
    with pytest.raises(socket.gaierror):
        create_connection(("sso..invalid", 443))


def test_timeout_limits_all_attempts_together(attempts):
    with drop_ipv6(), pytest.raises(TimeoutError):
        create_connection((HOSTNAME, 0), 0.01)
    assert attempts == [socket.AF_INET6]
