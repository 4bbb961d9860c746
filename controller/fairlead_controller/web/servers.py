"""Runs uvicorn in the controller's event loop, with one server for each dashboard listener."""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import Context

import uvicorn
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.member_limits import MAX_DASHBOARD_CONNECTIONS
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.model.user import SessionKind
from fairlead_controller.web.pages import Pages
from fairlead_controller.web.routes import Routes
from fairlead_controller.web.sign_in import SessionAuthenticator


class _EmbeddedServer(uvicorn.Server):
    """A uvicorn server that does not install signal handlers."""

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leave signal handling to the controller."""
        yield


def _check_lease(app: ASGIApp, require_lease: Callable[[], None]) -> ASGIApp:
    """Return an application that checks the leader's lease before each request and each part of a response."""

    async def serve_as_leader(scope: Scope, receive: Receive, send: Send) -> None:
        async def send_as_leader(message: Message) -> None:
            require_lease()
            await send(message)

        require_lease()
        await app(scope, receive, send_as_leader)

    return serve_as_leader


class DashboardServers:
    """Starts and stops the dashboard's HTTP servers, which share one page cache."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self._pages = Pages(deps)
        self._closing = asyncio.Event()
        self._background = BackgroundTasks()
        self._servers: list[_EmbeddedServer] = []

    def start(
        self, listener: socket.socket, kind: SessionKind, hosts: Sequence[str], tls: ssl.SSLContext | None
    ) -> None:
        """Start serving the dashboard on a listening socket, for sessions of the given kind."""
        app = Routes(self._deps, self._pages, SessionAuthenticator(self._deps, kind), self._closing).build_app(hosts)
        config = uvicorn.Config(
            _check_lease(app, self._deps.require_lease) if self._deps.require_lease else app,
            http="h11",
            ws="none",
            lifespan="off",
            log_config=None,
            access_log=False,
            server_header=False,
            proxy_headers=False,
            limit_concurrency=MAX_DASHBOARD_CONNECTIONS,
            timeout_graceful_shutdown=1,
        )
        config.load()
        config.ssl = tls
        self._servers.append(server := _EmbeddedServer(config))
        # Use an empty context, so that the server does not inherit the context of the call that started it.
        Context().run(self._background.start, server.serve([listener]), f"dashboard ({kind})")

    async def close(self) -> None:
        """Stop all servers. Event streams are closed first, because uvicorn would wait for them."""
        self._closing.set()
        for server in self._servers:
            server.should_exit = True
        await self._background.wait_idle()
