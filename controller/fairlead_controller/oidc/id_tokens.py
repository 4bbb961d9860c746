"""Validates ID tokens with PyJWT (OpenID Connect Core 1.0, 3.1.3.7). No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import jwt

from fairlead_controller.model.security.sso import SsoSettings
from fairlead_controller.oidc.discovery import SIGNING_ALGORITHMS
from fairlead_controller.oidc.transport import quote_text
from fairlead_wire.errors import Denied
from fairlead_wire.reasons import Reason
from fairlead_wire.util.storable_text import MAX_KEY_BYTES, describe_unstorable

CLOCK_SKEW_SECONDS = 60
JsonWebKey = dict[str, Any]


def list_signing_keys(key_set: Mapping[str, Any]) -> list[JsonWebKey]:
    """Return the public keys in a JSON Web Key Set (JWKS) that can verify signatures."""
    keys = key_set.get("keys")
    return [
        key
        for key in (keys if isinstance(keys, list) else ())
        if isinstance(key, dict) and key.get("kty") in ("RSA", "EC", "OKP") and key.get("use", "sig") == "sig"
    ]


def verify_id_token(token: str, keys: Sequence[JsonWebKey], settings: SsoSettings, nonce: str) -> Mapping[str, Any]:
    """Return the claims of a valid ID token, or raise `Denied`. `nonce` is empty in the device flow, which has none."""
    try:
        claims = _decode(token, keys, settings)
    except jwt.PyJWTError as error:
        raise _build_invalid_token_error(quote_text(error)) from None
    except OverflowError:  # JSON parsers accept Infinity
        raise _build_invalid_token_error("one of its times is not a finite number") from None
    if claims.get("azp", settings.client_id) != settings.client_id:
        raise _build_invalid_token_error("it was issued to another client")
    if nonce and claims.get("nonce") != nonce:
        raise _build_invalid_token_error("it belongs to another login (wrong nonce)")
    if not claims["sub"]:
        raise _build_invalid_token_error("its subject is empty")
    if character := describe_unstorable(claims["sub"]):
        raise _build_invalid_token_error(f"its subject (`sub`) contains {character}")
    if len(claims["sub"].encode()) > MAX_KEY_BYTES:
        raise _build_invalid_token_error(f"its subject (`sub`) is longer than {MAX_KEY_BYTES} bytes")
    return claims


def _decode(token: str, keys: Sequence[JsonWebKey], settings: SsoSettings) -> Mapping[str, Any]:
    """Verify a token's signature, issuer, audience and times, and return its claims. Raises `PyJWTError`."""
    header = jwt.get_unverified_header(token)
    if (algorithm := header.get("alg")) not in SIGNING_ALGORITHMS:
        raise jwt.InvalidAlgorithmError(f"the algorithm {algorithm!r} is not allowed")
    failure: jwt.PyJWTError = jwt.InvalidKeyError("the provider does not publish its signing key")
    for key in keys:
        if header.get("kid") not in (None, key.get("kid")) or key.get("alg", algorithm) != algorithm:
            continue
        try:
            return jwt.decode(
                token,
                jwt.PyJWK(key, algorithm),
                algorithms=SIGNING_ALGORITHMS,
                audience=settings.client_id,
                issuer=settings.issuer,
                leeway=CLOCK_SKEW_SECONDS,
                options={"require": ["iss", "sub", "aud", "exp", "iat"], "enforce_minimum_key_length": True},
            )
        except (jwt.InvalidSignatureError, jwt.InvalidKeyError) as error:
            failure = error
    raise failure


def _build_invalid_token_error(cause: str) -> Denied:
    return Denied(
        f"The provider's ID token is not valid: {cause}.",
        "Ask a fleet admin to check `fairlead user sso show` and the clocks of the controller and the provider.",
        reason=Reason.SSO_LOGIN_FAILED,
    )
