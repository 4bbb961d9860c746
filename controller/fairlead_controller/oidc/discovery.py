"""Parses a provider's discovery document (OpenID Connect Discovery 1.0). No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, TypeGuard
from urllib.parse import urlsplit

from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

SIGNING_ALGORITHMS = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA")
"""The accepted ID token signatures. All are asymmetric, so a client secret cannot be used to forge a token."""
_URL_PATTERN = re.compile(r"https://[!-~]{1,2000}")


@dataclass(frozen=True)
class ProviderMetadata:
    """The endpoints and features of a provider. An empty value means that the provider does not announce it."""

    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    device_endpoint: str
    user_info_endpoint: str
    scopes: tuple[str, ...]
    client_authentication: tuple[str, ...]


def build_discovery_url(issuer: str) -> str:
    """Return the URL of an issuer's discovery document."""
    return f"{issuer.rstrip('/')}/.well-known/openid-configuration"


def is_https_url(value: object) -> TypeGuard[str]:
    """Return whether a value is an HTTPS URL with a host, and without credentials or unprintable characters."""
    if not isinstance(value, str) or not _URL_PATTERN.fullmatch(value):
        return False
    try:
        parts = urlsplit(value)
        return bool(parts.hostname) and parts.port != 0 and "@" not in parts.netloc
    except ValueError:
        return False


def parse_metadata(issuer: str, document: Mapping[str, Any]) -> ProviderMetadata:
    """Return the metadata in a discovery document. Raises `Refused` if Fairlead cannot use the provider safely."""
    if (announced := document.get("issuer")) != issuer:
        raise Refused(
            f"The provider's discovery document has the issuer {str(announced)[:200]!r}, not {issuer!r}.",
            "Use the issuer URL exactly as the provider reports it, including any trailing slash.",
            reason=Reason.SSO_PROVIDER_FAILED,
        )
    endpoints = ("authorization_endpoint", "token_endpoint", "jwks_uri")
    for name in endpoints:
        if not is_https_url(document.get(name)):
            raise _build_unsupported_error(issuer, f"an HTTPS URL as `{name}`")
    for name, accepted, feature in (
        ("response_types_supported", ("code",), "the authorization code flow"),
        ("code_challenge_methods_supported", ("S256",), "PKCE with S256"),
        ("id_token_signing_alg_values_supported", SIGNING_ALGORITHMS, "ID tokens that are signed with a public key"),
    ):
        if (offered := _list_strings(document, name)) and set(offered).isdisjoint(accepted):
            raise _build_unsupported_error(issuer, feature)
    device_endpoint = document.get("device_authorization_endpoint")
    user_info_endpoint = document.get("userinfo_endpoint")
    return ProviderMetadata(
        authorization_endpoint=document["authorization_endpoint"],
        token_endpoint=document["token_endpoint"],
        jwks_uri=document["jwks_uri"],
        device_endpoint=device_endpoint if is_https_url(device_endpoint) else "",
        user_info_endpoint=user_info_endpoint if is_https_url(user_info_endpoint) else "",
        scopes=_list_strings(document, "scopes_supported"),
        client_authentication=_list_strings(document, "token_endpoint_auth_methods_supported"),
    )


def _list_strings(document: Mapping[str, Any], name: str) -> tuple[str, ...]:
    values = document.get(name)
    return tuple(value for value in values if isinstance(value, str)) if isinstance(values, list) else ()


def _build_unsupported_error(issuer: str, feature: str) -> Refused:
    return Refused(
        f"The discovery document of {issuer} does not offer {feature}.",
        "Change the provider's configuration, or use another provider.",
        reason=Reason.SSO_PROVIDER_FAILED,
    )
