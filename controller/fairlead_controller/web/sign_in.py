"""Dashboard authentication. A single-use code is exchanged for a cookie that identifies a session."""

from __future__ import annotations

from dataclasses import replace

from starlette.requests import Request
from starlette.responses import Response

from fairlead_controller.api.authorization import AUDIT_TOPIC
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import SESSIONS
from fairlead_controller.api.services.web import delete_session
from fairlead_controller.model.user import SessionKind, WebSession
from fairlead_controller.store.port import Repositories
from fairlead_controller.web.security import parse_host_header
from fairlead_wire.errors import Unidentified
from fairlead_wire.security.audit_chain import OUTCOME_DONE, AuditLine
from fairlead_wire.security.join_token import hash_secret


class SessionAuthenticator:
    """Signs browsers in and out on one dashboard listener. Sessions for the other listener are not accepted."""

    def __init__(self, deps: ApiDependencies, kind: SessionKind) -> None:
        self._deps = deps
        self._kind = kind

    @property
    def is_https(self) -> bool:
        """Whether the listener is the dashboard's own HTTPS port, and not the tunnel of `fairlead web`."""
        return self._kind is SessionKind.BROWSER

    async def authenticate_browser(self, request: Request) -> WebSession:
        """Return the session that the request's cookie identifies. Raises `Unidentified`."""
        return await self._require_session(request.cookies.get(self._get_cookie_name(request), ""), self._kind)

    async def authenticate_scraper(self, request: Request) -> WebSession:
        """Return the metrics session that the request's bearer token identifies. Raises `Unidentified`."""
        return await self._require_session(
            request.headers.get("authorization", "").removeprefix("Bearer "), SessionKind.METRICS
        )

    async def watch_for_revocation(self, request: Request) -> None:
        """Wait until the request's session is revoked, then raise `Unidentified`."""
        while True:
            version = self._deps.feed.get_version(SESSIONS)
            await self.authenticate_browser(request)
            await self._deps.feed.wait_for_change(SESSIONS, version)

    async def sign_in(self, request: Request, code: str, response: Response) -> None:
        """Redeem a sign-in code and set the session cookie on the response. Raises `Unidentified`."""
        cookie = self._deps.clock.random_bytes(32).hex()
        now = self._deps.clock.now()

        def find_session_by_code(repositories: Repositories) -> WebSession:
            session = repositories.web_sessions.get_by_secret_hash(hash_secret(code))
            if not (session and session.code_ends_at and session.kind is self._kind and session.is_valid(now)):
                raise Unidentified(
                    "The sign-in code is invalid, was already used, or expired after 1 minute.",
                    "Run `fairlead web` to get a new code.",
                )
            return session

        def redeem_code(repositories: Repositories) -> WebSession:
            session = find_session_by_code(repositories)
            repositories.web_sessions.put(replace(session, secret_hash=hash_secret(cookie), code_ends_at=0.0))
            line = AuditLine(
                principal=session.name, role=session.role, address=get_client_address(request), outcome=OUTCOME_DONE
            )
            repositories.audit.append(replace(line, method="SignIn", subject=f"{SESSIONS}/{session.id}"), now)
            return session

        # Check first, so that an invalid code never takes the write lock.
        await self._deps.store.read(find_session_by_code)
        session = await self._deps.store.write(redeem_code)
        self._deps.feed.publish(AUDIT_TOPIC)
        self.set_cookie(request, response, cookie, int(session.ends_at - now))

    async def sign_out(self, request: Request, response: Response) -> None:
        """Delete the request's session and clear its cookie."""
        await delete_session(self._deps, await self.authenticate_browser(request))
        self.set_cookie(request, response, "", 0)

    async def _require_session(self, secret: str, kind: SessionKind) -> WebSession:
        """Return the active session of this kind that has the secret. Raises `Unidentified`."""
        session = await self._deps.store.read(
            lambda repositories: repositories.web_sessions.get_by_secret_hash(hash_secret(secret))
        )
        if (
            not session
            or session.code_ends_at
            or session.kind is not kind
            or not session.is_valid(self._deps.clock.now())
        ):
            command = "fairlead fleet metrics token" if kind is SessionKind.METRICS else "fairlead web"
            raise Unidentified(
                "The session or token is invalid or has expired.", f"Run `{command}` to create a new one."
            )
        return session

    def set_cookie(self, request: Request, response: Response, cookie: str, max_age: int) -> None:
        """Set the session cookie on a response, for `max_age` seconds."""
        secure = self._kind is SessionKind.BROWSER
        response.set_cookie(
            self._get_cookie_name(request), cookie, max_age, secure=secure, httponly=True, samesite="lax"
        )

    def _get_cookie_name(self, request: Request) -> str:
        """Return the session cookie's name, which includes the port.

        Browsers share cookies across ports, and a user may have the dashboards of two fleets open.
        """
        return f"{'__Host-' if self._kind is SessionKind.BROWSER else ''}fairlead-{parse_host_header(request)[1]}"


def get_client_address(request: Request) -> str:
    """Return the client's IP address for the audit log, or "fairlead web" for a tunneled connection."""
    return request.client.host.removeprefix("::ffff:") if request.client else "fairlead web"
