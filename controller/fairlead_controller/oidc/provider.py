"""Runs the authorization code flow with PKCE (RFC 7636) and the device flow (RFC 8628) against one provider."""

from __future__ import annotations

import base64
import hashlib
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Any
from urllib.parse import quote, urlencode

from fairlead_controller.model.security.sso import SsoSettings
from fairlead_controller.oidc.discovery import ProviderMetadata, build_discovery_url, is_https_url, parse_metadata
from fairlead_controller.oidc.id_tokens import JsonWebKey, list_signing_keys, verify_id_token
from fairlead_controller.oidc.transport import JsonResponse, Transport, build_provider_error, quote_text
from fairlead_wire.errors import Denied, FairleadError, Refused
from fairlead_wire.reasons import Reason

METADATA_TTL_SECONDS = 300.0
DEFAULT_POLL_SECONDS, MAX_POLL_SECONDS = 5, 60
MAX_DEVICE_SECONDS = 900
_DEVICE_GRANT = "urn:ietf:params:oauth:grant-type:device_code"


class Pending(Enum):
    """The provider's responses while a device flow waits for the user."""

    WAITING = "authorization_pending"
    SLOW_DOWN = "slow_down"


@dataclass(frozen=True)
class DeviceAuthorization:
    """A started device flow. The user confirms `user_code` at `url`."""

    url: str
    user_code: str
    poll_seconds: int
    ttl_seconds: int
    device_code: str = field(repr=False)


class Provider:
    """The client of one OIDC provider.

    Every method raises `Unreachable` if the provider fails, and `Denied` if it rejects the login.
    """

    def __init__(self, settings: SsoSettings) -> None:
        self.settings, self._transport = settings, Transport(settings.ca_bundle)
        self._metadata: ProviderMetadata | None = None
        self._metadata_expires_at = 0.0

    async def fetch_metadata(self) -> ProviderMetadata:
        """Return the provider's discovery document, which is cached for 5 minutes."""
        if self._metadata is None or time.monotonic() > self._metadata_expires_at:
            document = await self._fetch_document(build_discovery_url(self.settings.issuer), "discovery document")
            self._metadata = parse_metadata(self.settings.issuer, document)
            self._metadata_expires_at = time.monotonic() + METADATA_TTL_SECONDS
        return self._metadata

    async def fetch_signing_keys(self) -> list[JsonWebKey]:
        """Return the provider's signing keys. They are not cached, so a key rotation takes effect immediately."""
        url = (await self.fetch_metadata()).jwks_uri
        if not (keys := list_signing_keys(await self._fetch_document(url, "key set"))):
            raise build_provider_error(f"{url} contains no public signing key.", "Check the provider's keys.")
        return keys

    async def build_authorization_url(self, redirect_uri: str, state: str, nonce: str, verifier: str) -> str:
        """Return the URL at which a browser starts the authorization code flow."""
        endpoint = (await self.fetch_metadata()).authorization_endpoint
        query = {"response_type": "code", "client_id": self.settings.client_id, "redirect_uri": redirect_uri}
        query |= {"state": state, "nonce": nonce, **self._build_login_parameters(verifier)}
        return f"{endpoint}{'&' if '?' in endpoint else '?'}{urlencode(query)}"

    async def redeem_code(self, code: str, redirect_uri: str, nonce: str, verifier: str) -> Mapping[str, Any]:
        """Exchange an authorization code for an ID token, and return the token's verified claims."""
        form = {"grant_type": "authorization_code", "code": code, "redirect_uri": redirect_uri}
        response = await self._post((await self.fetch_metadata()).token_endpoint, form | {"code_verifier": verifier})
        return await self._read_claims(response, nonce)

    async def start_device_flow(self, verifier: str) -> DeviceAuthorization:
        """Request a device code and a user code. Raises `Refused` if the provider has no device flow."""
        if not (endpoint := (await self.fetch_metadata()).device_endpoint):
            raise Refused(
                f"The OIDC provider {self.settings.issuer} does not support the device flow.",
                "Run `fairlead login --browser`. On a remote machine, forward its port with `ssh -L`.",
                reason=Reason.SSO_LOGIN_FAILED,
            )
        response = await self._post(endpoint, self._build_login_parameters(verifier))
        if response.status != 200:
            raise self._build_rejection(response)
        body = response.body
        # Google names the field `verification_url`.
        url = body.get("verification_uri_complete") or body.get("verification_uri") or body.get("verification_url")
        user_code, device_code = body.get("user_code"), body.get("device_code")
        if not (is_https_url(url) and isinstance(user_code, str) and isinstance(device_code, str) and device_code):
            raise build_provider_error(f"The response of {endpoint} has no device code, user code or HTTPS URL.")
        poll_seconds = _read_seconds(body.get("interval"), DEFAULT_POLL_SECONDS, MAX_POLL_SECONDS)
        ttl_seconds = _read_seconds(body.get("expires_in"), MAX_DEVICE_SECONDS, MAX_DEVICE_SECONDS)
        return DeviceAuthorization(url, quote_text(user_code), poll_seconds, ttl_seconds, device_code)

    async def poll_device_flow(self, device_code: str, verifier: str) -> Mapping[str, Any] | Pending:
        """Return the verified claims of the user who confirmed a device flow, or `Pending` if no user has yet."""
        form = {"grant_type": _DEVICE_GRANT, "device_code": device_code, "code_verifier": verifier}
        response = await self._post((await self.fetch_metadata()).token_endpoint, form)
        pending = next((state for state in Pending if state.value == response.body.get("error")), None)
        return pending or await self._read_claims(response, "")

    def _build_login_parameters(self, verifier: str) -> dict[str, str]:
        """Return the scopes and the PKCE challenge, which start both flows."""
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).decode().rstrip("=")
        return {"scope": " ".join(self.settings.scopes), "code_challenge": challenge, "code_challenge_method": "S256"}

    async def _fetch_document(self, url: str, description: str) -> Mapping[str, Any]:
        response = await self._transport.request(url)
        if response.status != 200 or not response.body:
            raise build_provider_error(
                f"{url} did not return the provider's {description} (HTTP status {response.status}).",
                "Check that the issuer URL is correct and that the provider is running.",
            )
        return response.body

    async def _post(self, url: str, form: dict[str, str]) -> JsonResponse:
        """Send a form with the client's credentials (RFC 6749, 2.3.1)."""
        client_id, secret = self.settings.client_id, self.settings.client_secret
        if not secret:
            return await self._transport.request(url, form | {"client_id": client_id})
        # Dex reads the credentials of a device flow only from the form.
        if "client_secret_post" in (await self.fetch_metadata()).client_authentication:
            return await self._transport.request(url, form | {"client_id": client_id, "client_secret": secret})
        credentials = base64.b64encode(f"{quote(client_id, safe='')}:{quote(secret, safe='')}".encode()).decode()
        return await self._transport.request(url, form, {"Authorization": f"Basic {credentials}"})

    async def _read_claims(self, response: JsonResponse, nonce: str) -> Mapping[str, Any]:
        """Return the verified claims of the ID token in a token response. All other tokens are discarded."""
        if response.status != 200 or "error" in response.body:
            raise self._build_rejection(response)
        if not isinstance(token := response.body.get("id_token"), str):
            raise build_provider_error(
                "The provider returned no ID token.", "Ask a fleet admin to allow the `openid` scope for the client."
            )
        return verify_id_token(token, await self.fetch_signing_keys(), self.settings, nonce)

    def _build_rejection(self, response: JsonResponse) -> FairleadError:
        """Build the error for a request that the provider did not accept."""
        if response.status >= 500 or not (code := response.body.get("error")):
            return build_provider_error(f"The OIDC provider responded with HTTP status {response.status}.")
        text = f"{code} ({description})" if (description := response.body.get("error_description")) else str(code)
        if self.settings.client_secret:
            text = text.replace(self.settings.client_secret, "[secret]")
        is_misconfigured = code in ("invalid_client", "unauthorized_client", "invalid_scope")
        return Denied(
            f"The OIDC provider rejected the login: {quote_text(text)}.",
            "Ask a fleet admin to check the client ID, client secret and scopes."
            if is_misconfigured
            else "Log in again.",
            reason=Reason.SSO_LOGIN_FAILED,
        )


def _read_seconds(value: object, default: int, maximum: int) -> int:
    return min(value, maximum) if isinstance(value, int) and value > 0 else default
