"""An SMTP server and a webhook that record the notifications that they receive."""

from __future__ import annotations

import email
import email.policy
import json
import socketserver
import threading
import time
from base64 import b64decode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler

SECRET = "only-in-tests"
"""A part of each URL that must not appear anywhere else."""
FORMER_ADDRESS = "former@example.test"


@dataclass(frozen=True)
class Received:
    """One message. `headers` has the header names of an email."""

    time: float
    title: str
    body: str
    headers: tuple[str, ...] = ()

    @property
    def label(self) -> str:
        """The type in the title: such as Failure, Warning or Resolved."""
        return self.title.partition("] ")[2].partition(":")[0]


@dataclass
class Receivers:
    """The URLs of both servers, and what they have received. The webhook responds with `status`.

    A path that starts with /301/ or /308/ redirects to the rest of the path. The SMTP server rejects `FORMER_ADDRESS`.
    """

    smtp_url: str = ""
    webhook_url: str = ""
    heartbeat_url: str = ""
    status: int = 200
    emails: list[Received] = field(default_factory=list)
    posts: list[Received] = field(default_factory=list)
    heartbeats: int = 0
    logins: list[tuple[str, ...]] = field(default_factory=list)
    paths: list[str] = field(default_factory=list)
    delay_seconds: float = 0.0


_SMTP_REPLIES = {b"EHLO": b"250-test\r\n250 AUTH PLAIN\r\n", b"AUTH": b"235 ok\r\n", b"QUIT": b"221 bye\r\n"}


class _Server(socketserver.ThreadingTCPServer):
    daemon_threads = True
    receivers: Receivers


class _SmtpHandler(socketserver.StreamRequestHandler):
    timeout = 30
    server: _Server

    def handle(self) -> None:
        self.wfile.write(b"220 test\r\n")
        for line in self.rfile:
            command = line[:4].upper()
            if command == b"DATA":
                self.wfile.write(b"354 continue\r\n")
                self._read_message()
            if command == b"AUTH":
                self.server.receivers.logins.append(tuple(b64decode(line.split()[2]).decode().split("\0")[1:]))
            is_rejected = command == b"RCPT" and FORMER_ADDRESS.encode() in line
            self.wfile.write(b"550 unknown\r\n" if is_rejected else _SMTP_REPLIES.get(command, b"250 ok\r\n"))

    def _read_message(self) -> None:
        lines = []
        for line in self.rfile:
            if line == b".\r\n":
                message = email.message_from_bytes(b"".join(lines), policy=email.policy.default)
                body = message.get_body(("plain",)).get_content()
                self.server.receivers.emails.append(Received(time.time(), message["Subject"], body, tuple(message)))
                return
            lines.append(line.removeprefix(b"."))


class _WebhookHandler(BaseHTTPRequestHandler):
    timeout = 30
    server: _Server

    def do_GET(self) -> None:
        self.server.receivers.heartbeats += 1
        self._respond()

    def do_POST(self) -> None:
        content = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path.startswith(("/301/", "/308/")):
            self.send_response(int(self.path[1:4]))
            self.send_header("Location", self.path[4:])
            self.send_header("Content-Length", "0")
            self.end_headers()
            return
        self.server.receivers.paths.append(self.path)
        if self.server.receivers.status == 200:
            self.server.receivers.posts.append(Received(time.time(), content["title"], content["message"]))
        time.sleep(self.server.receivers.delay_seconds)
        self._respond()

    def _respond(self) -> None:
        self.send_response(self.server.receivers.status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *arguments: object) -> None:
        pass


@contextmanager
def run_receivers(address: str = "127.0.0.1") -> Iterator[Receivers]:
    """Run both servers on free ports of an IPv4 address of this machine."""
    receivers = Receivers()
    with ExitStack() as stack:

        def start(handler: type[socketserver.BaseRequestHandler]) -> str:
            server = stack.enter_context(_Server((address, 0), handler))
            server.receivers = receivers
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            stack.callback(server.shutdown)
            return f"{address}:{server.server_address[1]}"

        smtp = start(_SmtpHandler)
        webhook = start(_WebhookHandler)
        receivers.smtp_url = f"mailto://{smtp}?from=fleet@example.test&to={SECRET}@example.test"
        receivers.webhook_url = f"json://{webhook}/{SECRET}"
        receivers.heartbeat_url = f"http://{webhook}/{SECRET}"
        yield receivers
