"""Runs a single connectivity check (TCP connect, HTTP GET or DNS lookup) on a prepared socket."""

from __future__ import annotations

import asyncio
import os
import secrets
import socket
import struct
from collections.abc import Awaitable, Callable, Mapping

from dns.exception import DNSException

from fairlead_agent.machine.outcomes import ProbeResult
from fairlead_agent.pod_network import dns
from fairlead_agent.timeouts import timeout_unless_overloaded
from fairlead_wire.protocol.assignment import Question, QuestionKind

TIMEOUT_SECONDS = 2.0
DNS_PORT = 53
NO_OUTSIDE_NAMES = "neither pods nor the host can resolve external DNS names"
MAX_HTTP_RESPONSE_BYTES = 1024
_TCP_KINDS = (QuestionKind.CONNECT, QuestionKind.FETCH)

Resolvers = Callable[[], Awaitable[tuple[str, ...]]]
"""Returns the addresses of the DNS servers that the host itself uses."""


class CheckFailed(Exception):
    """A connectivity check failed. The message is a lowercase fragment without a period."""


def open_check_socket(check: Question) -> socket.socket:
    """Open a non-blocking socket for a connectivity check in the calling thread's network namespace.

    Raises OSError if the check's source address does not exist in that namespace.
    """
    is_connect_check = check.kind is QuestionKind.CONNECT
    kind = socket.SOCK_STREAM if check.kind in _TCP_KINDS else socket.SOCK_DGRAM
    sock = socket.socket(socket.AF_INET6 if ":" in check.host else socket.AF_INET, kind | socket.SOCK_NONBLOCK)
    try:
        if is_connect_check:
            _abort_handshake_on_close(sock)
        if check.source:
            sock.bind((check.source, 0))
    except OSError:
        sock.close()
        raise
    return sock


def _abort_handshake_on_close(sock: socket.socket) -> None:
    """Configure a TCP socket to reset its connection before the peer's application can accept it.

    The final ACK of the handshake is delayed, and closing the socket sends a reset. Otherwise, servers would log a
    failed handshake every few seconds.
    """
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


async def run_check(check: Question, sock: socket.socket, resolvers: Resolvers) -> ProbeResult:
    """Run a connectivity check and return its result. An unreachable target is a failed result, not an exception."""
    try:
        return ProbeResult(True, await _HANDLERS_BY_KIND[check.kind](check, sock, resolvers))
    except CheckFailed as failure:
        return ProbeResult(False, str(failure))


async def can_connect(host: str, port: int) -> bool:
    """Return whether a TCP port accepts a connection from the host's network namespace."""
    with open_check_socket(Question("", QuestionKind.CONNECT, "", host, port)) as sock:
        try:
            await _connect_socket(sock, host, port)
        except CheckFailed:
            return False
    return True


async def _check_connect(check: Question, sock: socket.socket, resolvers: Resolvers) -> str:
    """Check that the target accepts a TCP connection."""
    await _connect_socket(sock, check.host, check.port)
    return ""


async def _check_http(check: Question, sock: socket.socket, resolvers: Resolvers) -> str:
    """Check that an HTTP GET request returns a 2xx status.

    Only the status line and the start of the body are needed, and they arrive together.
    """
    loop = asyncio.get_running_loop()
    await _connect_socket(sock, check.host, check.port)
    try:
        async with timeout_unless_overloaded(TIMEOUT_SECONDS):
            await loop.sock_sendall(sock, f"GET {check.text} HTTP/1.0\r\n\r\n".encode())
            response = b""
            while len(response) < MAX_HTTP_RESPONSE_BYTES and (
                chunk := await loop.sock_recv(sock, MAX_HTTP_RESPONSE_BYTES)
            ):
                response += chunk
    except (TimeoutError, OSError):
        raise CheckFailed(f"no response from {check.host}:{check.port}") from None
    head, _, body = response.decode(errors="replace").partition("\r\n\r\n")
    code = head.partition(" ")[2][:3]
    if not code:
        raise CheckFailed(f"no response from {check.host}:{check.port}")
    if not code.startswith("2"):
        raise CheckFailed(f"{check.host}:{check.port} returned HTTP {code}: {' '.join(body.split())}")
    return ""


async def _check_dns(check: Question, sock: socket.socket, resolvers: Resolvers) -> str:
    """Check that a DNS server responds, and that it has the expected identity if the check specifies one."""
    response = await _query_dns(sock, check.host, check.port, check.text)
    if check.identity and response.identity != check.identity:
        raise CheckFailed(f"DNS server {check.host} is using an outdated configuration")
    return ""


async def _check_external_dns(check: Question, sock: socket.socket, resolvers: Resolvers) -> str:
    """Check the lookup of an external name, and tolerate a failure if the host cannot resolve the name either."""
    try:
        return await _check_dns(check, sock, resolvers)
    except CheckFailed:
        if await _can_host_resolve(check.text, await resolvers()):
            raise
        return NO_OUTSIDE_NAMES


async def _can_host_resolve(name: str, servers: tuple[str, ...]) -> bool:
    """Return whether any of the host's DNS servers responds to a query for `name`. They are queried concurrently."""

    async def is_responding(server: str) -> bool:
        family = socket.AF_INET6 if ":" in server else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
            try:
                await _query_dns(sock, server, DNS_PORT, name)
            except CheckFailed:
                return False
            return True

    return any(await asyncio.gather(*(is_responding(server) for server in servers)))


async def _query_dns(sock: socket.socket, host: str, port: int, name: str) -> dns.DnsResponse:
    """Send a DNS query and return the response. Raises CheckFailed on a timeout, SERVFAIL or REFUSED."""
    loop = asyncio.get_running_loop()
    query_id = secrets.randbits(16)
    await _connect_socket(sock, host, port)
    try:
        async with timeout_unless_overloaded(TIMEOUT_SECONDS):
            await loop.sock_sendall(sock, dns.encode_query(query_id, name))
            while (
                response := dns.decode_response(query_id, await loop.sock_recv(sock, dns.MAX_RESPONSE_BYTES))
            ) is None:
                pass
    except TimeoutError:
        raise CheckFailed(f"no response from DNS server {host} for {name}") from None
    except DNSException:  # The name cannot be encoded, for example because a label is too long.
        raise CheckFailed(f"{name} is not a valid DNS name") from None
    except OSError as error:
        raise _to_check_failure(error, host, port) from None
    if response.is_failure:
        raise CheckFailed(f"DNS server {host} returned {response.code.name} for {name}")
    return response


async def _connect_socket(sock: socket.socket, host: str, port: int) -> None:
    """Connect the socket, raising CheckFailed on a timeout or error."""
    try:
        async with timeout_unless_overloaded(TIMEOUT_SECONDS):
            await asyncio.get_running_loop().sock_connect(sock, (host, port))
    except TimeoutError:
        raise CheckFailed(f"no response from {host}:{port}") from None
    except OSError as error:
        raise _to_check_failure(error, host, port) from None


def _to_check_failure(error: OSError, host: str, port: int) -> CheckFailed:
    """Convert a socket error to a CheckFailed exception."""
    if isinstance(error, ConnectionRefusedError):
        return CheckFailed(f"{host}:{port} refused the connection")
    # asyncio replaces the kernel's error text with its own, so look it up by errno.
    return CheckFailed(f"cannot connect to {host}:{port}: {os.strerror(error.errno or 0)}")


_HANDLERS_BY_KIND: Mapping[QuestionKind, Callable[[Question, socket.socket, Resolvers], Awaitable[str]]] = {
    QuestionKind.CONNECT: _check_connect,
    QuestionKind.FETCH: _check_http,
    QuestionKind.RESOLVE: _check_dns,
    QuestionKind.RESOLVE_OUTSIDE: _check_external_dns,
}
