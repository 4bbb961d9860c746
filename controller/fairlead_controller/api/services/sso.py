"""The gRPC services that configure single sign-on (SSO) and issue certificates to its users."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cryptography import x509

from fairlead.api.v1 import sso_pb2 as pb
from fairlead.api.v1 import sso_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.access import current_call
from fairlead_controller.api.actions.node_backup import wait_for_node_backup
from fairlead_controller.api.actions.sso.logins import BROWSER_LOGIN_SECONDS, Completion, SsoLogins, Waiting
from fairlead_controller.api.actions.sso.settings import check_with_provider, describe_mapping, parse_settings
from fairlead_controller.api.actions.sso.users import log_out_all_users
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import SESSIONS, USERS, parse_resource_name
from fairlead_controller.api.services.web import Dashboard
from fairlead_controller.api.subjects import MAX_SUBJECT_LENGTH
from fairlead_controller.api.views.endpoints import announce_endpoints, format_enrollment_addresses
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.api.views.role_warnings import list_role_warnings
from fairlead_controller.fleet_state.tenant_members import has_tenant
from fairlead_controller.grpc_server.caller import get_peer_address
from fairlead_controller.model.security.sso import ROLES, SsoSettings
from fairlead_controller.pki.csr import extract_public_key
from fairlead_controller.pki.signing import IssueStamp, read_expiry
from fairlead_controller.pki.users import certify_user, read_issuer
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Principal, hash_public_key, parse_tenant_scope
from fairlead_wire.security.sso import DEFAULT_REDIRECT_PORT, LoginAddress, build_loopback_uri, is_sso_name

DASHBOARD_CALLBACK_PATH = "/login/sso/callback"
DAY_SECONDS = 86_400


class SsoService(sso_pb2_grpc.SsoServiceServicer):
    """Shows, sets and deletes the SSO settings, and readmits revoked users."""

    def __init__(self, deps: ApiDependencies, dashboard: Dashboard) -> None:
        self._deps = deps
        self._dashboard = dashboard

    async def GetSsoSettings(self, request: pb.GetSsoSettingsRequest, context: Any) -> pb.GetSsoSettingsResponse:
        """Return the settings without the client secret."""
        settings = await self._deps.store.read(lambda repositories: repositories.sso_settings.get())
        return pb.GetSsoSettingsResponse(settings=await self._build_message(settings) if settings else None)

    async def SetSsoSettings(self, request: pb.SetSsoSettingsRequest, context: Any) -> pb.SetSsoSettingsResponse:
        """Check and store the settings. Log out all SSO users if the settings may grant less than before."""
        stored = await self._deps.store.read(lambda repositories: repositories.sso_settings.get())
        requested = parse_settings(request, stored)
        groups = " ".join(map(describe_mapping, requested.mappings))
        current_call.get().subject = f"{requested.issuer} client={requested.client_id} {groups}"[:MAX_SUBJECT_LENGTH]
        settings, notes = await check_with_provider(requested)
        now = self._deps.clock.now()

        def store_settings(repositories: Repositories) -> list[str]:
            # The cluster's next change would silently remove a mapping to a tenant that does not exist.
            for scope in filter(None, (parse_tenant_scope(mapping.tenant) for mapping in settings.mappings)):
                if not has_tenant(repositories, scope):
                    raise Missing(f"Tenant {scope} not found.", "Add the tenant to spec.tenants and apply the spec.")
            previous = repositories.sso_settings.get()
            repositories.sso_settings.put(settings)
            message = f"Set the OIDC provider to {settings.issuer}, with the groups {groups}."
            mutations.record_event(repositories, now, "sso-set", message)
            keeps_sessions = previous is None or settings.allows_sessions_of(previous)
            return [] if keeps_sessions else log_out_all_users(repositories, now)

        names = await mutations.commit_change(self._deps, store_settings, self._disconnect)
        notes += await wait_for_node_backup(self._deps)
        existing = await self._deps.store.read(lambda repositories: repositories.clusters.all())
        named = {name for mapping in settings.mappings if not mapping.tenant for name in mapping.clusters}
        unknown = named - {cluster.name for cluster in existing}
        notes += [
            f"Cluster {name} does not exist. Its groups get access once it is created." for name in sorted(unknown)
        ]
        for mapping in settings.mappings:
            notes += list_role_warnings(f"each member of group {mapping.group}", mapping.role, mapping.clusters)
        return pb.SetSsoSettingsResponse(
            settings=await self._build_message(settings), notes=notes, logged_out_users=len(names)
        )

    async def DeleteSsoSettings(
        self, request: pb.DeleteSsoSettingsRequest, context: Any
    ) -> pb.DeleteSsoSettingsResponse:
        """Delete the settings and log out all SSO users."""
        response = pb.DeleteSsoSettingsResponse()
        now = self._deps.clock.now()

        def delete_settings(repositories: Repositories) -> list[str]:
            if (settings := repositories.sso_settings.get()) is None:
                return []
            response.deleted = True
            repositories.sso_settings.remove()
            mutations.record_event(repositories, now, "sso-removed", f"Removed the OIDC provider {settings.issuer}.")
            return log_out_all_users(repositories, now)

        names = await mutations.commit_change(self._deps, delete_settings, self._disconnect)
        response.notes.extend(await wait_for_node_backup(self._deps))
        response.logged_out_users = len(names)
        return response

    async def AllowSsoUser(self, request: pb.AllowSsoUserRequest, context: Any) -> pb.AllowSsoUserResponse:
        """Let a revoked user log in again. The next login binds the name to its account."""
        name = parse_resource_name(USERS, request.name)
        now = self._deps.clock.now()

        def allow_user(repositories: Repositories) -> bool:
            user = repositories.users.get(name)
            if user is None or not is_sso_name(name):
                raise Missing(
                    f"Single sign-on user {name!r} not found.",
                    "Run `fairlead user ls` to list users. The names of single sign-on users start with `sso:`.",
                    reason=Reason.PERSON_NOT_FOUND,
                )
            if user.revoked_at:
                repositories.users.put(replace(user, revoked_at=0.0, sso_identity=""))
                mutations.record_event(repositories, now, "sso-user-allowed", f"Allowed user {name} to log in again.")
            return bool(user.revoked_at)

        return pb.AllowSsoUserResponse(was_revoked=await mutations.commit_change(self._deps, allow_user))

    async def _disconnect(self, names: list[str]) -> None:
        """Cancel the running calls and close the dashboard pages of users who were logged out."""
        for name in names:
            self._deps.authorizer.cancel_calls(name)
        self._deps.feed.publish(SESSIONS)

    async def _build_message(self, settings: SsoSettings) -> pb.SsoSettings:
        dashboard_uris = [self._dashboard.url + DASHBOARD_CALLBACK_PATH] if self._dashboard.url else []
        return pb.SsoSettings(
            issuer=settings.issuer,
            client_id=settings.client_id,
            scopes=settings.scopes,
            username_claim=settings.username_claim,
            groups_claim=settings.groups_claim,
            mappings=[pb.SsoGroupMapping(**vars(mapping)) for mapping in settings.mappings],
            session_seconds=settings.session_seconds,
            ca_certificates=settings.ca_bundle,
            has_client_secret=bool(settings.client_secret),
            login_address=await self._deps.store.read(_read_login_address),
            redirect_uris=[build_loopback_uri(DEFAULT_REDIRECT_PORT), *dashboard_uris],
        )


class SsoLoginService(sso_pb2_grpc.SsoLoginServiceServicer):
    """Logs CLI users in on the enrollment listener."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self._logins = SsoLogins(deps, "cli")

    async def StartSsoLogin(self, request: pb.StartSsoLoginRequest, context: Any) -> pb.StartSsoLoginResponse:
        """Start a browser flow that redirects to the caller's loopback port, or a device flow."""
        address = get_peer_address(context)
        if not 0 <= request.redirect_port <= 65_535:
            raise Invalid(f"{request.redirect_port} is not a valid port.", "Use a port from 1 to 65535.")
        if request.redirect_port:
            login = await self._logins.start_browser_flow(address, build_loopback_uri(request.redirect_port))
            return pb.StartSsoLoginResponse(
                ticket=login.ticket, url=login.url, state=login.state, ttl_seconds=BROWSER_LOGIN_SECONDS
            )
        ticket, device = await self._logins.start_device_flow(address)
        return pb.StartSsoLoginResponse(
            ticket=ticket,
            url=device.url,
            user_code=device.user_code,
            poll_seconds=device.poll_seconds,
            ttl_seconds=device.ttl_seconds,
        )

    async def FinishSsoLogin(self, request: pb.FinishSsoLoginRequest, context: Any) -> pb.FinishSsoLoginResponse:
        """Complete a login, and return a certificate that expires with the session and cannot be renewed."""
        if request.role not in ("", *ROLES):
            raise Invalid("The requested role does not exist.", f"Use one of: {', '.join(ROLES)}.")
        key = extract_public_key(request.csr)

        def certify(repositories: Repositories, principal: Principal, seconds: int) -> pb.FinishSsoLoginResponse:
            stamp = IssueStamp.generate(self._deps.clock)
            chain = certify_user(repositories, principal, key, seconds / DAY_SECONDS, stamp)
            return pb.FinishSsoLoginResponse(
                certificate=chain.decode(),
                fleet_endpoint=read_issuer(repositories)[0].fleet_endpoint,
                expire_time=to_timestamp(read_expiry(chain)),
            )

        completion = Completion(
            request.ticket, get_peer_address(context), request.code, role=request.role, tenant=request.tenant
        )
        fleet = await self._deps.store.read(lambda repositories: repositories.fleets.get())
        announce_endpoints(context, fleet, self._deps.endpoints.holders)
        result = await self._logins.complete(completion, certify)
        return pb.FinishSsoLoginResponse(slow_down=result.slow_down) if isinstance(result, Waiting) else result


def _read_login_address(repositories: Repositories) -> str:
    fleet, ca = read_issuer(repositories)
    digest = hash_public_key(x509.load_pem_x509_certificate(ca.certificate))
    return str(LoginAddress(digest, format_enrollment_addresses(fleet)))
