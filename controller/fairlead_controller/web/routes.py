"""The dashboard's HTTP routes: pages, their event streams, sign-in, sign-out and metrics."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import parse_qsl

from starlette.applications import Starlette
from starlette.middleware.gzip import GZipMiddleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import HTMLResponse, PlainTextResponse, RedirectResponse, Response
from starlette.routing import BaseRoute, Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Receive, Scope, Send

from fairlead_controller.api.access import CallContext
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.services.sso import DASHBOARD_CALLBACK_PATH
from fairlead_controller.api.views.metrics import render_metrics
from fairlead_controller.model.user import WebSession
from fairlead_controller.web.calls import authorize_as_rpc
from fairlead_controller.web.event_stream import EventStream
from fairlead_controller.web.html import TEMPLATES
from fairlead_controller.web.member_pages import MemberPages
from fairlead_controller.web.pages import MEMBER_PAGE, PATHS, PageRequest, Pages
from fairlead_controller.web.security import SecurityMiddleware
from fairlead_controller.web.sign_in import SessionAuthenticator, get_client_address
from fairlead_controller.web.sso import START_PATH, SsoSignIn
from fairlead_wire.errors import Denied, FairleadError, Invalid, Missing, Unidentified, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Principal, Role

MAX_FORM_BYTES = 1024
FORM_TIMEOUT_SECONDS = 10.0
_HTTP_STATUS = {Invalid: 400, Unidentified: 401, Denied: 403, Missing: 404}


class Routes:
    """Handles the dashboard's HTTP requests. Setting `closing` closes all event streams."""

    def __init__(
        self, deps: ApiDependencies, pages: Pages, authenticator: SessionAuthenticator, closing: asyncio.Event
    ) -> None:
        self._deps = deps
        self._pages = pages
        self._get_page = MemberPages(deps, pages).get_page
        self._authenticator = authenticator
        self._closing = closing
        # A tunnel has no fixed URL that a provider could redirect to, and its user is already logged in.
        self._sso = SsoSignIn(deps, authenticator) if authenticator.is_https else None

    def build_app(self, hosts: Sequence[str]) -> ASGIApp:
        """Build the dashboard's ASGI application, which responds only to the given hostnames."""
        app = Starlette(
            routes=self.list_routes(), exception_handlers={FairleadError: _handle_error, 404: _handle_error}
        )
        return SecurityMiddleware(GZipMiddleware(app, compresslevel=5), hosts)

    def list_routes(self) -> list[BaseRoute]:
        """Return all routes of this listener."""
        routes: list[BaseRoute] = [
            *(Route(path, partial(self._serve_page, page)) for path, page in PATHS.items()),
            *(Route(f"/live/{{version}}{path}", partial(self._serve_stream, page)) for path, page in PATHS.items()),
            Route("/login", self._log_in, methods=["GET", "POST"]),
            Route("/logout", self._log_out, methods=["POST"]),
            Route("/metrics", self._serve_metrics),
            Mount("/static", StaticFiles(packages=[(__package__, "static")])),
        ]
        if self._sso:
            routes.append(Route(START_PATH, partial(self._run_sso_step, self._sso.start)))
            routes.append(Route(DASHBOARD_CALLBACK_PATH, partial(self._run_sso_step, self._sso.finish)))
        return routes

    async def _serve_page(self, name: str, request: Request) -> Response:
        """Authenticate and authorize the request, and return the page's HTML."""
        call, view = await self._authenticate_page_request(name, request)
        if call.principal.tenant and name == PATHS["/"]:
            return RedirectResponse(f"/{MEMBER_PAGE}", 303)
        page = self._get_page(view)
        async with authorize_as_rpc(self._deps, call, page.method, page.request):
            await page.fragments.cache.get()
        return _render_template(
            request, name, view=view, parts=page.fragments.html_by_id, version=page.fragments.version
        )

    async def _serve_stream(self, name: str, request: Request) -> ASGIApp:
        """Return the ASGI application that streams a page's live updates."""

        async def respond(scope: Scope, receive: Receive, send: Send) -> None:
            stream = EventStream(receive, send)
            await stream.start()
            try:
                call, view = await self._authenticate_page_request(name, request)
                await self._send_updates(replace(call, is_live_page=True), view, request, stream)
            except (Unidentified, Denied, Missing):
                # Browsers hide the status. Reloading the page shows the error.
                await stream.send_event("over")
            except FairleadError as error:
                # After any other error, the browser shows that it is disconnected, and reconnects.
                if error.reason == Reason.RATE_LIMITED:
                    await stream.send_event("busy")
            await stream.close()

        return respond

    async def _send_updates(self, call: CallContext, view: PageRequest, request: Request, stream: EventStream) -> None:
        """Send a page's fragments and logs until the browser disconnects, the session ends or the server stops."""
        page = self._get_page(view)
        async with authorize_as_rpc(self._deps, call, page.method, page.request):
            # Render before the first heartbeat, so that a page that fails to render never shows as live.
            await page.fragments.cache.get()
            logs = await page.list_logs() if page.list_logs else ()
            await stream.run(
                stream.send_fragments(page.fragments, request.path_params["version"]),
                *(stream.send_fragments(fragments) for fragments in page.deferred),
                *(follow(stream.send_event) for follow in logs),
                self._authenticator.watch_for_revocation(request),
                self._closing.wait(),
            )

    async def _log_in(self, request: Request) -> Response:
        """Show the sign-in form, or redeem its code and redirect to the overview."""
        if request.method != "POST":
            return await self._render_login(request)
        response = RedirectResponse("/", 303)
        try:
            await self._authenticator.sign_in(request, await _read_sign_in_code(request), response)
        except Unidentified as error:
            return await self._render_login(request, 403, str(error))
        return response

    async def _run_sso_step(self, step: Callable[[Request], Awaitable[Response]], request: Request) -> Response:
        """Run one step of single sign-on, and show the sign-in page with the error if it fails."""
        try:
            return await step(request)
        except FairleadError as error:
            return await self._render_login(request, 503 if isinstance(error, Unreachable) else 403, str(error))

    async def _render_login(self, request: Request, status: int = 200, failure: str = "") -> Response:
        sso_path = START_PATH if self._sso and await self._sso.is_configured() else ""
        return _render_template(request, "login", status, failure=failure, sso_path=sso_path)

    async def _log_out(self, request: Request) -> Response:
        response = RedirectResponse("/login", 303)
        await self._authenticator.sign_out(request, response)
        return response

    async def _serve_metrics(self, request: Request) -> Response:
        try:
            call = self._build_call_context(request, await self._authenticator.authenticate_scraper(request))
            async with authorize_as_rpc(self._deps, call, "FleetService/GetMetrics"):
                survey = await self._pages.collector.cache.get()
                text = await render_metrics(self._deps, survey, await self._pages.tenants.list_tenants(call.principal))
        except FairleadError as error:
            return PlainTextResponse(str(error), _HTTP_STATUS.get(type(error), 503))
        return Response(text, media_type="text/plain; version=0.0.4")

    async def _authenticate_page_request(self, name: str, request: Request) -> tuple[CallContext, PageRequest]:
        """Authenticate the browser, and return the call context and the inputs of the requested page."""
        call = self._build_call_context(request, await self._authenticator.authenticate_browser(request))
        request.state.who = caller = call.principal
        query = str(request.query_params)
        return call, PageRequest(name, request.path_params.get("name", ""), query, caller.role, caller.clusters)

    def _build_call_context(self, request: Request, session: WebSession) -> CallContext:
        caller = Principal(session.name, Role(session.role), session.clusters, session.epoch)
        return CallContext(
            caller, "", get_client_address(request), self._deps.clock.random_bytes(8).hex(), session.ends_at
        )


async def _read_sign_in_code(request: Request) -> str:
    """Return the code from the sign-in form, or "" if the body is too large or arrives too slowly."""
    body = b""
    with suppress(TimeoutError, ClientDisconnect):
        async with asyncio.timeout(FORM_TIMEOUT_SECONDS):
            async for chunk in request.stream():
                if len(body := body + chunk) > MAX_FORM_BYTES:
                    return ""
    return dict(parse_qsl(body.decode(errors="replace"))).get("code", "").strip()


async def _handle_error(request: Request, error: Exception) -> Response:
    """Render the error page, or redirect to the sign-in page if the user is not authenticated."""
    if isinstance(error, Unidentified):
        return RedirectResponse("/login", 303)
    page_error = error if isinstance(error, FairleadError) else Missing("Page not found.")
    return _render_template(request, "error", _HTTP_STATUS.get(type(page_error), 503), error=page_error)


def _render_template(request: Request, name: str, status: int = 200, version: str = "", **variables: Any) -> Response:
    base_variables = {"page": name, "who": getattr(request.state, "who", None), "theme": request.cookies.get("theme")}
    return HTMLResponse(
        TEMPLATES.get_template(f"{name}.html").render(base_variables, version=version, **variables), status
    )
