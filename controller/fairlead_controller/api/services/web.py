"""The gRPC service for dashboard access and sessions."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, Protocol

from fairlead.api.v1 import web_pb2 as pb
from fairlead.api.v1 import web_pb2_grpc
from fairlead_controller.api.access import current_call, get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import (
    SESSIONS,
    build_not_found_error,
    format_resource_name,
    parse_resource_name,
)
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.user import SessionKind, WebSession
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.security.identity import TENANT_ROLES, USER_ROLES, Role
from fairlead_wire.security.join_token import hash_secret
from fairlead_wire.util.cancellation import run_shielded

CODE_TTL_SECONDS = 60.0
SESSION_TTL_SECONDS = 12 * 3600.0
MAX_SESSION_DAYS = 365
MAX_SESSIONS = 100  # Per user.
FRAME_BYTES = 64 * 1024
_KINDS = {pb.WebSessionKind.Value(f"WEB_SESSION_KIND_{kind.name}"): kind for kind in SessionKind}


class Dashboard(Protocol):
    """The interface through which the API reaches the dashboard's web server.

    `url` is empty unless the dashboard has its own port. `ca_certificate` is in PEM format, and is set only if the
    controller issued the dashboard's certificate.
    """

    url: str
    ca_certificate: bytes

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a plain HTTP connection to the dashboard."""
        ...


class WebService(web_pb2_grpc.WebServiceServicer):
    """Manages dashboard sessions and tunnels HTTP connections to the dashboard."""

    def __init__(self, deps: ApiDependencies, dashboard: Dashboard) -> None:
        self._deps = deps
        self._dashboard = dashboard

    async def GetWeb(self, request: pb.GetWebRequest, context: Any) -> pb.GetWebResponse:
        """Return the dashboard's URL and CA certificate."""
        return pb.GetWebResponse(url=self._dashboard.url, authority=self._dashboard.ca_certificate.decode())

    async def CreateWebSession(self, request: pb.CreateWebSessionRequest, context: Any) -> pb.CreateWebSessionResponse:
        """Create a dashboard or metrics session for the caller, and return its secret."""
        clock = self._deps.clock
        secret = clock.random_bytes(16).hex()
        now = clock.now()
        session = _build_session(request, clock.random_bytes(5).hex(), secret, now)

        def store_session(repositories: Repositories) -> None:
            """Delete expired sessions and store the new one. Raises `Refused` if the user has too many."""
            sessions = repositories.web_sessions.all()
            repositories.web_sessions.remove(existing for existing in sessions if not existing.is_valid(now))
            if sum(existing.name == session.name and existing.is_valid(now) for existing in sessions) >= MAX_SESSIONS:
                raise Refused(
                    f"User {session.name} has reached the limit of {MAX_SESSIONS} dashboard sessions.",
                    "Revoke unused sessions with `fairlead web revoke`.",
                )
            repositories.web_sessions.put(session)

        await self._deps.store.write(store_session)
        return pb.CreateWebSessionResponse(session=_build_session_message(session), secret=secret)

    async def ListWebSessions(self, request: pb.ListWebSessionsRequest, context: Any) -> pb.ListWebSessionsResponse:
        """Return one page of the active sessions that the caller may see."""
        sessions = await self._list_visible_sessions()
        entries, next_token = paginate(
            sessions, lambda session: (session.created_at, session.id), SESSIONS, request.page_size, request.page_token
        )
        return pb.ListWebSessionsResponse(sessions=map(_build_session_message, entries), next_page_token=next_token)

    async def RevokeWebSession(self, request: pb.RevokeWebSessionRequest, context: Any) -> pb.RevokeWebSessionResponse:
        """Revoke a dashboard or metrics session."""
        name = parse_resource_name(SESSIONS, request.name)
        session = next((candidate for candidate in await self._list_visible_sessions() if candidate.id == name), None)
        if session is None:
            raise build_not_found_error(SESSIONS, name)
        await delete_session(self._deps, session)
        return pb.RevokeWebSessionResponse()

    async def OpenWebRelay(
        self, requests: AsyncIterator[pb.OpenWebRelayRequest], context: Any
    ) -> AsyncIterator[pb.OpenWebRelayResponse]:
        """Tunnel one HTTP connection to the dashboard."""
        reader, writer = await self._dashboard.connect()

        async def forward_requests() -> None:
            async for request in requests:
                writer.write(request.data)
                await writer.drain()
            writer.write_eof()

        sender = asyncio.create_task(forward_requests())
        try:
            with suppress(ConnectionError):
                while data := await reader.read(FRAME_BYTES):
                    yield pb.OpenWebRelayResponse(data=data)
        finally:
            sender.cancel()
            writer.transport.abort()  # `close` would keep the connection until the dashboard reads all data.
            await asyncio.gather(sender, return_exceptions=True)

    async def _list_visible_sessions(self) -> list[WebSession]:
        """Return the caller's active sessions, or those of all users if the caller is an admin of the whole fleet."""
        caller = get_caller()
        now = self._deps.clock.now()
        is_fleet_admin = caller.role is Role.ADMIN and not caller.clusters
        sessions = await self._deps.store.read(lambda repositories: repositories.web_sessions.all())
        return [
            session for session in sessions if session.is_valid(now) and (is_fleet_admin or session.name == caller.name)
        ]


async def delete_session(deps: ApiDependencies, session: WebSession) -> None:
    """Delete a dashboard session and notify its open pages."""
    try:
        await run_shielded(deps.store.write(lambda repositories: repositories.web_sessions.remove([session])))
    finally:
        deps.feed.publish(SESSIONS)


def _build_session(request: pb.CreateWebSessionRequest, session_id: str, secret: str, now: float) -> WebSession:
    """Validate a request for a dashboard or metrics session, and build the session's record. Raises `Invalid`."""
    caller = get_caller()
    kind = _KINDS.get(request.kind)
    role = request.role or caller.role
    roles = TENANT_ROLES if caller.tenant else USER_ROLES
    allowed = roles[: roles.index(caller.role) + 1]
    if kind is None:
        raise Invalid(
            "The request does not specify a valid kind of dashboard session.",
            "Set `kind` to WEB_SESSION_KIND_BROWSER, WEB_SESSION_KIND_LOCAL or WEB_SESSION_KIND_METRICS.",
        )
    if role not in allowed:
        raise Invalid(
            f"User {caller.name} cannot create a session with the {role} role.", f"Use one of: {', '.join(allowed)}."
        )
    if not 0 <= request.days <= (MAX_SESSION_DAYS if role == Role.VIEWER else 0):
        raise Invalid(
            f"A dashboard session lasts 12 hours. Only viewer sessions can last longer, up to {MAX_SESSION_DAYS} days.",
            "Use --ttl together with --role viewer.",
        )
    expires_at = now + (request.days * 86_400 or SESSION_TTL_SECONDS)
    if not (caller.invited or caller.renewable):  # A session must not outlive a certificate that cannot be renewed.
        expires_at = min(expires_at, current_call.get().expires_at)
    code_expires_at = 0.0 if kind is SessionKind.METRICS else now + CODE_TTL_SECONDS
    return WebSession(
        session_id,
        kind,
        hash_secret(secret),
        caller.name,
        role,
        caller.clusters,
        caller.epoch,
        now,
        expires_at,
        code_expires_at,
    )


def _build_session_message(session: WebSession) -> pb.WebSession:
    return pb.WebSession(
        name=format_resource_name(SESSIONS, session.id),
        principal=session.name,
        role=session.role,
        kind=pb.WebSessionKind.Value(f"WEB_SESSION_KIND_{session.kind.name}"),
        create_time=to_timestamp(session.created_at),
        expire_time=to_timestamp(session.ends_at),
    )
