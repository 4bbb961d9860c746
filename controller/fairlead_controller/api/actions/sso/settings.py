"""Validates single sign-on settings, and checks them against the provider."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from fairlead.api.v1 import sso_pb2 as pb
from fairlead_controller.api.actions.grants import validate_grant
from fairlead_controller.api.actions.sso.logins import create_provider
from fairlead_controller.model.security.sso import GroupMapping, SsoSettings
from fairlead_controller.oidc.discovery import is_https_url
from fairlead_wire.errors import Invalid, Problem, Refused, Unreachable
from fairlead_wire.security.ca_bundle import normalize_ca_file

MIN_SESSION_SECONDS = 300
MAX_SESSION_SECONDS = 24 * 3600
MAX_MAPPINGS = 200
MAX_CLUSTERS = 100
"""The limit applies to all mappings together, because one certificate may list all of these clusters."""
MAX_SCOPES = 20
MAX_TEXT_LENGTH = 256
MAX_SECRET_LENGTH = 4096
DEFAULT_SCOPES = ("email", "profile", "groups")
_SCOPE_PATTERN = re.compile(r"[!#-\[\]-~]{1,256}")  # RFC 6749, 3.3


def parse_settings(request: pb.SetSsoSettingsRequest, previous: SsoSettings | None) -> SsoSettings:
    """Return the settings in a request, with defaults for all but the scopes. Raises `Invalid`."""
    message = request.settings
    if problems := [*_validate_provider(message), *_validate_mappings(message), *_validate_secret(request, previous)]:
        raise Invalid("Invalid single sign-on settings.", "Run `fairlead user sso set --help` for usage.", problems)
    mappings = (GroupMapping(item.group, item.role, tuple(sorted(set(item.clusters)))) for item in message.mappings)
    return SsoSettings(
        message.issuer,
        message.client_id,
        tuple(dict.fromkeys(mappings)),
        tuple(message.scopes),
        message.username_claim or SsoSettings.username_claim,
        message.groups_claim or SsoSettings.groups_claim,
        message.session_seconds or SsoSettings.session_seconds,
        normalize_ca_file(message.ca_certificates.encode(), "The CA file") if message.ca_certificates else "",
        previous.client_secret if previous and request.keep_client_secret else request.client_secret,
    )


async def check_with_provider(settings: SsoSettings) -> tuple[SsoSettings, list[str]]:
    """Check the provider's discovery document and keys, and return the settings with their scopes, and notes.

    Raises `Refused` if the provider is unreachable or unsuitable.
    """
    provider = create_provider(settings)
    try:
        metadata = await provider.fetch_metadata()
        await provider.fetch_signing_keys()
    except (Unreachable, Refused) as error:
        raise Refused(f"{error.message} Nothing was changed.", error.next_step, reason=error.reason) from None
    # Providers reject unknown scopes, but need not announce all that they know.
    supported = metadata.scopes or ("email", "profile")
    scopes = settings.scopes or [scope for scope in DEFAULT_SCOPES if scope in supported]
    notes = [
        f"The provider does not list the scope {scope}. Logins fail if the provider rejects it."
        for scope in scopes
        if metadata.scopes and scope not in metadata.scopes
    ]
    if not metadata.device_endpoint:
        notes.append("The provider does not support the device flow, so `fairlead login` requires a browser.")
    return replace(settings, scopes=tuple(dict.fromkeys(("openid", *scopes)))), notes


def describe_mapping(mapping: GroupMapping) -> str:
    """Return a group mapping in the form GROUP=ROLE[:CLUSTER,...], as `fairlead user sso set --group` accepts it."""
    return f"{mapping.group}={mapping.role}{':' if mapping.clusters else ''}{','.join(mapping.clusters)}"


def _is_short_text(text: str) -> bool:
    return 0 < len(text) <= MAX_TEXT_LENGTH and text.isprintable()


def _validate_provider(message: pb.SsoSettings) -> Iterator[Problem]:
    if not is_https_url(message.issuer) or len(message.issuer) > MAX_TEXT_LENGTH or set(message.issuer) & set("?#"):
        yield Problem("issuer", "must be an https:// URL without credentials, query or fragment")
    for name in ("client_id", "username_claim", "groups_claim"):
        if not _is_short_text(value := getattr(message, name)) and (value or name == "client_id"):
            yield Problem(name, f"must have 1 to {MAX_TEXT_LENGTH} printable characters")
    if len(message.scopes) > MAX_SCOPES or not all(map(_SCOPE_PATTERN.fullmatch, message.scopes)):
        yield Problem("scopes", f"must be at most {MAX_SCOPES} names without spaces or quotes")
    if message.session_seconds and not MIN_SESSION_SECONDS <= message.session_seconds <= MAX_SESSION_SECONDS:
        yield Problem("session_seconds", "must be between 5 minutes and 24 hours")


def _validate_mappings(message: pb.SsoSettings) -> Iterator[Problem]:
    if not 0 < len(message.mappings) <= MAX_MAPPINGS:
        yield Problem("mappings", f"must have 1 to {MAX_MAPPINGS} entries")
    if len({cluster for mapping in message.mappings for cluster in mapping.clusters}) > MAX_CLUSTERS:
        yield Problem("mappings", f"must name at most {MAX_CLUSTERS} clusters")
    for index, mapping in enumerate(message.mappings[:MAX_MAPPINGS]):
        if not _is_short_text(mapping.group):
            yield Problem(f"mappings[{index}].group", f"must have 1 to {MAX_TEXT_LENGTH} printable characters")
        for problem in validate_grant(mapping.role, mapping.clusters):
            yield Problem(f"mappings[{index}].{problem.where}", problem.what)


def _validate_secret(request: pb.SetSsoSettingsRequest, previous: SsoSettings | None) -> Iterator[Problem]:
    if len(request.client_secret) > MAX_SECRET_LENGTH or not request.client_secret.isprintable():
        yield Problem("client_secret", f"must be one line of at most {MAX_SECRET_LENGTH} characters")
    if not request.keep_client_secret:
        return
    if request.client_secret:
        yield Problem("keep_client_secret", "cannot be combined with a new client secret")
    # Otherwise an admin could read the secret by sending it to another server.
    client = (request.settings.issuer, request.settings.client_id)
    if previous is None or not previous.client_secret or (previous.issuer, previous.client_id) != client:
        yield Problem("keep_client_secret", "requires a stored secret for the same issuer and client ID")
