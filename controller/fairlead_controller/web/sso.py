"""Signs browsers in to the dashboard with single sign-on: the authorization code flow with PKCE, state and nonce."""

from __future__ import annotations

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response

from fairlead_controller.api.actions.sso.logins import BROWSER_LOGIN_SECONDS, Completion, SsoLogins
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.services.sso import DASHBOARD_CALLBACK_PATH
from fairlead_controller.api.services.web import MAX_SESSIONS
from fairlead_controller.model.user import SessionKind, WebSession
from fairlead_controller.pki.users import record_certificate_holder
from fairlead_controller.store.port import Repositories
from fairlead_controller.web.security import parse_host_header
from fairlead_controller.web.sign_in import SessionAuthenticator, get_client_address
from fairlead_controller.wiring.config import format_endpoint
from fairlead_wire.errors import Denied
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Principal
from fairlead_wire.security.join_token import hash_secret

START_PATH = "/login/sso"
_STANDARD_ERRORS = ("access_denied", "invalid_request", "invalid_scope", "unauthorized_client", "server_error")


class SsoSignIn:
    """Runs the logins of the dashboard's HTTPS listener. A cookie binds each login to the browser that started it."""

    def __init__(self, deps: ApiDependencies, authenticator: SessionAuthenticator) -> None:
        self._deps = deps
        self._authenticator = authenticator
        self._logins = SsoLogins(deps, "dashboard")

    async def is_configured(self) -> bool:
        """Return whether the fleet has an OIDC provider."""
        return await self._deps.store.read(lambda repositories: repositories.sso_settings.get()) is not None

    async def start(self, request: Request) -> Response:
        """Redirect the browser to the provider. Raises `FairleadError`."""
        host, port = parse_host_header(request)
        redirect_uri = f"https://{format_endpoint(host, port or 443)}{DASHBOARD_CALLBACK_PATH}"
        login = await self._logins.start_browser_flow(get_client_address(request), redirect_uri)
        response = RedirectResponse(login.url, 303)
        _set_ticket_cookie(request, response, login.ticket, BROWSER_LOGIN_SECONDS)
        return response

    async def finish(self, request: Request) -> Response:
        """Verify the provider's redirect, create a session and redirect to the overview. Raises `FairleadError`."""
        query = request.query_params
        clock = self._deps.clock
        if "code" not in query:
            # Any site can link here, so the page repeats no free text from the query.
            cause = f" ({query['error']})" if query.get("error") in _STANDARD_ERRORS else ""
            raise Denied(
                f"The OIDC provider rejected the login{cause}.", "Log in again.", reason=Reason.SSO_LOGIN_FAILED
            )
        cookie = clock.random_bytes(32).hex()

        def create_session(repositories: Repositories, user: Principal, seconds: int) -> int:
            now = clock.now()
            session_id = clock.random_bytes(5).hex()
            _remove_surplus_sessions(repositories, user.name, now)
            access = (user.name, user.role, user.clusters, user.epoch)
            repositories.web_sessions.put(
                WebSession(session_id, SessionKind.BROWSER, hash_secret(cookie), *access, now, now + seconds)
            )
            record_certificate_holder(repositories, user, now + seconds, now, is_seen=True)
            return seconds

        ticket = request.cookies.get(_get_ticket_cookie_name(request), "")
        completion = Completion(ticket, get_client_address(request), query["code"], query.get("state", ""))
        seconds = await self._logins.complete(completion, create_session)
        assert isinstance(seconds, int), "only a device flow waits"
        response = RedirectResponse("/", 303)
        self._authenticator.set_cookie(request, response, cookie, seconds)
        _set_ticket_cookie(request, response, "", 0)
        return response


def _remove_surplus_sessions(repositories: Repositories, name: str, now: float) -> None:
    """Delete expired sessions, and the user's oldest sessions if another would exceed the limit."""
    sessions = repositories.web_sessions.all()
    own = [session for session in sessions if session.name == name and session.is_valid(now)]
    expired = [session for session in sessions if not session.is_valid(now)]
    repositories.web_sessions.remove([*expired, *own[: 1 - MAX_SESSIONS]])


def _set_ticket_cookie(request: Request, response: Response, ticket: str, max_age: int) -> None:
    # With SameSite=Strict, the browser would omit the cookie when the provider redirects back.
    response.set_cookie(_get_ticket_cookie_name(request), ticket, max_age, secure=True, httponly=True, samesite="lax")


def _get_ticket_cookie_name(request: Request) -> str:
    return f"__Host-fairlead-sso-{parse_host_header(request)[1]}"
