"""The gRPC service for the destinations of notifications, and for silences."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any

from fairlead.api.v1 import notifications_pb2 as pb
from fairlead.api.v1 import notifications_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.core import Core
from fairlead_controller.api.resource_names import CLUSTERS, NODES, build_not_found_error
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.fleet_state.tenant_members import has_tenant
from fairlead_controller.model.notifications import (
    CONTROLLER_UNREACHABLE,
    MAX_DESTINATIONS,
    MAX_SILENCES,
    SETTINGS_TOPIC,
    Destination,
    NotificationSettings,
    Silence,
)
from fairlead_controller.notifications.decisions.messages import build_test_delivery
from fairlead_controller.notifications.delivery import deliver, record_outcomes, request_heartbeat
from fairlead_controller.notifications.urls import normalize_url
from fairlead_controller.plan.status.checks import CHECKS
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Invalid, Missing, Refused
from fairlead_wire.protocol.notifications import Delivery, Outcome
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import TenantScope

MAX_URL_LENGTH = 4_096
MAX_NAME_PREFIX = 24
MAX_SILENCE_SECONDS = 365 * 86_400
_NAME = re.compile(r"[a-z0-9][a-z0-9-]{0,39}")
_HEARTBEAT_URL = re.compile(r"https?://[^/@?#]+([/?].*)?")
_SCHEME = re.compile(r"([a-z][a-z0-9]{0,19})://")
_URL_HINT = "Run `fairlead notify add --help` for examples."


class NotificationService(notifications_pb2_grpc.NotificationServiceServicer):
    """Adds, tests and removes destinations, and manages silences.

    The released API also has the switch of the daily patch check here. `set_patch_check` implements it.
    """

    def __init__(self, core: Core, set_patch_check: Callable[[bool], Awaitable[None]]) -> None:
        self._core = core
        self._set_patch_check = set_patch_check
        self._sender_lock = asyncio.Lock()  # each test starts a process

    async def GetNotificationSettings(
        self, request: pb.GetNotificationSettingsRequest, context: Any
    ) -> pb.GetNotificationSettingsResponse:
        """Return the destinations without their URLs, and the current silences."""
        settings = await self._read_settings()
        return pb.GetNotificationSettingsResponse(
            destinations=map(_build_destination_message, settings.destinations),
            silences=map(_build_silence_message, settings.list_silences(self._core.clock.now())),
            patch_check_enabled=settings.patch_check is not None,
            supports_tenants=True,
        )

    async def AddDestination(self, request: pb.AddDestinationRequest, context: Any) -> pb.AddDestinationResponse:
        """Test a URL, and store it."""
        _validate_request(request)
        draft = await self._core.store.read(partial(_build_destination, request=request))
        [outcome] = await self._test([draft], request.skip_test)
        if outcome.is_invalid:
            raise Invalid(f"{outcome.error} Nothing was changed.", _URL_HINT)
        if outcome.error or outcome.warning:
            raise Refused(
                f"The test failed. {outcome.error or outcome.warning} Nothing was changed.",
                "Check the URL, and that the controller can reach the service. To store it anyway, add --skip-test.",
                reason=Reason.NOTIFICATION_FAILED,
            )

        def store_destination(repositories: Repositories) -> Destination:
            settings = repositories.notifications.get_settings()
            added = _build_destination(repositories, request)
            added = replace(added, service=outcome.service or added.service)
            others = [item for item in settings.destinations if not _is_replaced(item, added)]
            repositories.notifications.put_settings(replace(settings, destinations=(*others, added)))
            self._record(repositories, "destination-added", f"Added the notification destination {added.name}.")
            return added

        added = await mutations.commit_change(self._core, store_destination, self._publish)
        return pb.AddDestinationResponse(destination=_build_destination_message(added))

    async def RemoveDestination(
        self, request: pb.RemoveDestinationRequest, context: Any
    ) -> pb.RemoveDestinationResponse:
        """Remove a destination."""

        def remove_destination(repositories: Repositories) -> None:
            settings = repositories.notifications.get_settings()
            removed = _get_destination(settings, request.name)
            others = tuple(item for item in settings.destinations if item != removed)
            repositories.notifications.put_settings(replace(settings, destinations=others))
            self._record(repositories, "destination-removed", f"Removed the notification destination {removed.name}.")

        await mutations.commit_change(self._core, remove_destination, self._publish)
        return pb.RemoveDestinationResponse()

    async def TestDestinations(self, request: pb.TestDestinationsRequest, context: Any) -> pb.TestDestinationsResponse:
        """Send a test message to one destination or to all, and store the results."""
        settings = await self._read_settings()
        tested = [_get_destination(settings, request.name)] if request.name else settings.destinations
        outcomes = await self._test(tested)
        failures = sum(bool(outcome.error or outcome.warning) for outcome in outcomes)

        def store_results(repositories: Repositories) -> None:
            record_outcomes(repositories, dict(zip(tested, outcomes, strict=True)), self._core.clock.now())
            message = f"Tested {len(tested)} notification destination(s). {failures} failed."
            self._record(repositories, "destinations-tested", message)

        await mutations.commit_change(self._core, store_results)
        names = {item.name for item in tested}
        results = (item for item in (await self._read_settings()).destinations if item.name in names)
        return pb.TestDestinationsResponse(destinations=map(_build_destination_message, results))

    async def CreateSilence(self, request: pb.CreateSilenceRequest, context: Any) -> pb.CreateSilenceResponse:
        """Create a silence, and delete the expired ones."""
        if not 0 < request.duration_seconds <= MAX_SILENCE_SECONDS:
            raise Invalid("A silence must last between 1 second and 365 days.", "Use a duration such as 2h or 30d.")
        now = self._core.clock.now()
        filters = request.silence
        silence = Silence(
            self._core.clock.random_bytes(4).hex(),
            now + request.duration_seconds,
            filters.code,
            filters.cluster,
            filters.node,
            get_caller().name,
        )

        def store_silence(repositories: Repositories) -> None:
            _validate_filters(repositories, silence)
            settings = repositories.notifications.get_settings()
            others = settings.list_silences(now)
            if len(others) >= MAX_SILENCES:
                raise Refused(f"The limit is {MAX_SILENCES} silences.", "Delete one with `fairlead notify unsilence`.")
            repositories.notifications.put_settings(replace(settings, silences=(*others, silence)))
            scope = " ".join(filter(None, (silence.code, silence.cluster, silence.node))) or "all concerns"
            message = f"Created silence {silence.id} for {request.duration_seconds} s: {scope}."
            self._record(repositories, "silence-created", message)

        await mutations.commit_change(self._core, store_silence, self._publish)
        return pb.CreateSilenceResponse(silence=_build_silence_message(silence))

    async def DeleteSilence(self, request: pb.DeleteSilenceRequest, context: Any) -> pb.DeleteSilenceResponse:
        """Delete a silence."""

        def delete_silence(repositories: Repositories) -> None:
            settings = repositories.notifications.get_settings()
            others = tuple(item for item in settings.silences if item.id != request.id)
            if others == settings.silences:
                next_step = "Run `fairlead notify ls` to list the silences."
                raise Missing("The silence does not exist.", next_step, reason=Reason.SILENCE_NOT_FOUND)
            repositories.notifications.put_settings(replace(settings, silences=others))
            self._record(repositories, "silence-deleted", f"Deleted silence {request.id}.")

        await mutations.commit_change(self._core, delete_silence, self._publish)
        return pb.DeleteSilenceResponse()

    async def SetPatchCheck(self, request: pb.SetPatchCheckRequest, context: Any) -> pb.SetPatchCheckResponse:
        """Enable or disable the daily check for newer patches."""
        await self._set_patch_check(request.enabled)
        return pb.SetPatchCheckResponse()

    async def _publish(self, result: object) -> None:
        self._core.feed.publish(SETTINGS_TOPIC)

    async def _read_settings(self) -> NotificationSettings:
        return await self._core.store.read(lambda repositories: repositories.notifications.get_settings())

    def _record(self, repositories: Repositories, kind: str, message: str) -> None:
        mutations.record_event(repositories, self._core.clock.now(), kind, message)

    async def _test(self, destinations: Sequence[Destination], only_validate: bool = False) -> list[Outcome]:
        receivers = [item for item in destinations if not item.is_heartbeat]
        heartbeats = [item for item in destinations if item.is_heartbeat and not only_validate]
        deliveries = [
            Delivery(item.url) if only_validate else build_test_delivery(item.name, item.url) for item in receivers
        ]
        async with self._sender_lock:
            beats = asyncio.gather(*(request_heartbeat(item.url) for item in heartbeats))
            sent, requested = await asyncio.gather(deliver(deliveries), beats)
        outcomes = dict(zip((*receivers, *heartbeats), (*sent, *requested), strict=True))
        return [outcomes.get(item, Outcome()) for item in destinations]


def _validate_request(request: pb.AddDestinationRequest) -> None:
    """Raise `Invalid` without quoting the request, because a user can confuse the name with the URL."""
    if request.name and not _NAME.fullmatch(request.name):
        raise Invalid("The name is invalid.", "Use up to 40 lowercase letters, digits and hyphens.")
    url = request.url
    if not url or len(url) > MAX_URL_LENGTH or not url.isprintable() or " " in _remove_mail_login(url):
        raise Invalid(f"The URL must have 1 to {MAX_URL_LENGTH} characters, without spaces.", _URL_HINT)
    if request.heartbeat and not _HEARTBEAT_URL.fullmatch(url):
        raise Invalid("A heartbeat URL must start with https:// or http://, and have no user name.", _URL_HINT)
    if request.heartbeat and request.tenant:
        raise Invalid("A heartbeat belongs to the whole fleet.", "Remove --tenant or --heartbeat.")


def _remove_mail_login(url: str) -> str:
    """A mail password can contain spaces."""
    return url.rpartition("@")[2] if url.lower().startswith("mailto") else url


def _is_replaced(item: Destination, added: Destination) -> bool:
    """Version 0.5.0 stored each URL as the user wrote it."""
    return item.name == added.name or (normalize_url(item.url), item.tenant) == (added.url, added.tenant)


def _find_tenant(repositories: Repositories, name: str) -> str:
    """Return CLUSTER/TENANT for a tenant's name, with or without its cluster. Raises `Missing` or `Invalid`."""
    scopes = (
        TenantScope(item.name, tenant) for item in repositories.clusters.all() for tenant in item.spec.spec.tenants
    )
    matches = [str(scope) for scope in scopes if name in (scope.name, str(scope)) and has_tenant(repositories, scope)]
    if not matches:
        raise Missing("The tenant does not exist.", "Run `fairlead tenant ls`.")
    if matches[1:]:
        raise Invalid("Several clusters have this tenant.", f"Use one of: {', '.join(matches)}.")
    return matches[0]


def _build_destination(repositories: Repositories, request: pb.AddDestinationRequest) -> Destination:
    """Return the requested destination. A known URL keeps its name. Raises `Refused` if there are too many."""
    stored = repositories.notifications.get_settings().destinations
    tenant = _find_tenant(repositories, request.tenant) if request.tenant else ""
    scheme = match[1] if (match := _SCHEME.match(request.url)) else "service"
    added = Destination(request.name, normalize_url(request.url), scheme, request.heartbeat, tenant=tenant)
    added = replace(added, name=added.name or _choose_name(added, stored))
    if any(item.name == added.name and item.tenant != tenant for item in stored):
        raise Refused(
            "A destination with this name receives other concerns. Nothing was changed.",
            "Use another --name, or the same --tenant as in `fairlead notify ls`.",
        )
    if sum(item.tenant == tenant and not _is_replaced(item, added) for item in stored) >= MAX_DESTINATIONS:
        raise Refused(f"The limit is {MAX_DESTINATIONS} destinations.", "Remove one with `fairlead notify rm NAME`.")
    return added


def _choose_name(added: Destination, stored: Sequence[Destination]) -> str:
    if known := next((item for item in stored if _is_replaced(item, added)), None):
        return known.name
    stem = "heartbeat" if added.is_heartbeat else added.service
    if added.tenant:
        stem = f"{added.tenant.partition('/')[2][:MAX_NAME_PREFIX]}-{stem}"
    names = {item.name for item in stored}
    candidates = (f"{stem}-{number}" if number > 1 else stem for number in count(1))
    return next(name for name in candidates if name not in names)


def _validate_filters(repositories: Repositories, silence: Silence) -> None:
    if silence.code not in ("", CONTROLLER_UNREACHABLE, *(check.code for check in CHECKS)):
        raise Invalid("The concern code does not exist.", "Run `fairlead status -o json` to see the current codes.")
    if silence.cluster and repositories.clusters.get(silence.cluster) is None:
        raise build_not_found_error(CLUSTERS, silence.cluster)
    if silence.node and all(node.name != silence.node for node in repositories.nodes.all()):
        raise build_not_found_error(NODES, silence.node)


def _get_destination(settings: NotificationSettings, name: str) -> Destination:
    for item in settings.destinations:
        if item.name == name:
            return item
    next_step = "Run `fairlead notify ls` to list the names."
    raise Missing("No destination has this name.", next_step, reason=Reason.DESTINATION_NOT_FOUND)


def _build_destination_message(item: Destination) -> pb.Destination:
    return pb.Destination(
        name=item.name,
        service=item.service,
        heartbeat=item.is_heartbeat,
        failure=item.failure,
        tenant=item.tenant,
        failure_time=to_timestamp(item.failing_since),
    )


def _build_silence_message(item: Silence) -> pb.Silence:
    return pb.Silence(
        id=item.id,
        code=item.code,
        cluster=item.cluster,
        node=item.node,
        expire_time=to_timestamp(item.until),
        creator=item.creator,
    )
