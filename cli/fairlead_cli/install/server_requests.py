"""Sends HTTP requests from a server that has only curl or Python, while this machine decides what to request.

sshd can limit a connection to very few sessions, so all requests of one round share a session. A task is an ordinary
function that calls `send`. If the response is not known yet, `send` aborts the task. After the round, the task runs
again from its start with the recorded responses. A task must therefore have no other effects.
"""

from __future__ import annotations

import base64
import http.client
import inspect
import io
import json
import re
import socket
import urllib.request
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import cache
from types import SimpleNamespace
from typing import NamedTuple, TypeVar, cast

from fairlead_cli.builder.bounded_download import DownloadFailed
from fairlead_cli.builder.upstream.docker_settings import Login, find_login
from fairlead_cli.install.hosts import Host
from fairlead_wire.util import happy_eyeballs
from fairlead_wire.util.http_client import USER_AGENT

T = TypeVar("T")

_RESPONSE = re.compile(rb"(?:HTTP/\S+ 1\d\d.*?\r\n\r\n)*HTTP/\S+ ([2-5]\d\d)[^\n]*\n(.*)", re.DOTALL)


class NoResponse(DownloadFailed):
    """A request got no HTTP response. The text is dns, tls, timeout or connection."""


class _Call(NamedTuple):
    """The arguments of `send_request` in `deploy/install/downloads.sh`, and a number that makes a retry distinct."""

    proxy: str
    options: str
    attempt: int


class _NotSentYet(Exception):
    """Aborts a task. The argument is its next `_Call`."""


class ServerRequests:
    """The requests of one server and their responses. Credentials stay in memory, and travel only on standard input."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._read = cache(host.read)
        self._outputs: dict[_Call, bytes] = {}

    def run(self, tasks: Sequence[Callable[[], T]]) -> list[T]:
        """Return the result of each task."""
        while True:
            results = []
            calls: dict[_Call, None] = {}
            for task in tasks:
                try:
                    results.append(task())
                except _NotSentYet as pending:
                    calls[pending.args[0]] = None
            if not calls:
                return results
            self._send_round(list(calls))

    def send(self, request: urllib.request.Request, proxy: str, attempt: int = 0) -> http.client.HTTPResponse:
        """Return the start of a response, without following redirects. Call it only in a task. Raises NoResponse."""
        if not re.fullmatch(r"(?i)https?://[!-~]+", request.full_url):
            raise NoResponse("connection")
        call = _Call(proxy, _format_curl_options(request), attempt)
        if call not in self._outputs:
            raise _NotSentYet(call)
        return _parse_response(self._outputs[call], request)

    def find_login(self, registry: str) -> Login | None:
        """Return the login that root's pulls on the server use for a registry."""
        return find_login(
            registry,
            lambda: self._read("read_docker_config"),
            lambda helper, server: self._read("query_credential_helper", helper, server),
        )

    def _send_round(self, calls: Sequence[_Call]) -> None:
        arguments = [argument for call in calls for argument in (call.proxy, call.options)]
        output = self._host.read("send_requests", inspect.getsource(happy_eyeballs), *arguments)
        encoded: dict[int, str] = defaultdict(str)
        for number, part in re.findall(r"^(\d+) ([A-Za-z0-9+/=]+)$", output, re.MULTILINE):
            encoded[int(number)] += part
        for number, call in enumerate(calls):
            self._outputs[call] = base64.b64decode(encoded[number])


def _format_curl_options(request: urllib.request.Request) -> str:
    """Return a request as a configuration file of curl. Each value is also a JSON string, which cannot end its line."""
    options = [("url", request.full_url), ("header", f"User-Agent: {USER_AGENT}")]
    options += [("header", f"{name}: {value}") for name, value in request.header_items()]
    if isinstance(request.data, bytes):
        options.append(("data-raw", request.data.decode()))
    lines = [f"{name} = {json.dumps(value)}" for name, value in options]
    if request.get_method() == "HEAD":
        lines.append("head")
    return "\n".join(lines)


def _parse_response(output: bytes, request: urllib.request.Request) -> http.client.HTTPResponse:
    """Parse the output of `send_request`, in which the HTTP version can be 2 and a chunked body is already decoded."""
    match = _RESPONSE.fullmatch(output)
    if not match:
        cause = output.decode(errors="replace").strip()
        raise NoResponse(cause if cause in ("dns", "tls", "timeout") else "connection")
    content = b"HTTP/1.0 %b\r\n%b" % (match[1], re.sub(rb"(?im)^transfer-encoding:.*\n", b"", match[2]))
    source = SimpleNamespace(makefile=lambda _: io.BytesIO(content))
    reply = http.client.HTTPResponse(cast(socket.socket, source), method=request.get_method())
    reply.url = request.full_url
    try:
        reply.begin()
    except http.client.HTTPException:
        raise NoResponse("connection") from None
    return reply
