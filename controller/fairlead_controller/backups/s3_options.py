"""Validates the S3 settings that users enter. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from urllib.parse import urlsplit

from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.security.ca_bundle import normalize_ca_file
from fairlead_wire.security.s3_credentials import S3Credentials
from fairlead_wire.util.hosts import is_host, is_host_name

SCHEME = "s3://"
MAX_PREFIX_BYTES = 512
"""An S3 key has at most 1,024 bytes."""
_BUCKET = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{1,253}[A-Za-z0-9]")
_REGION = re.compile(r"[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?")
_ACCESS_KEY_ID = re.compile(r"[!-~]{1,256}")
_SESSION_TOKEN = re.compile(r"[!-~]{0,16384}")
_MAX_SECRET_LENGTH = 1024


@dataclass(frozen=True)
class S3Options:
    """S3 settings as a user entered them. `url` is "s3://BUCKET[/PREFIX]", and `ca_file` is PEM or DER."""

    url: str
    credentials: S3Credentials
    endpoint: str = ""
    region: str = ""
    ca_file: bytes = b""
    include_images: bool = False
    addressing_style: str = ""
    use_proxy: bool = False


def is_s3_url(text: str) -> bool:
    """Return whether the text starts with "s3://"."""
    return text.strip().lower().startswith(SCHEME)


def format_s3_url(settings: S3Settings) -> str:
    """Return the bucket and prefix as "s3://BUCKET[/PREFIX]"."""
    return f"{SCHEME}{settings.bucket}/{settings.prefix}".removesuffix("/")


def parse_s3_options(options: S3Options) -> S3Settings:
    """Return normalized settings. Raises `Invalid` with all problems. An endpoint without a scheme uses HTTPS."""
    bucket, _, prefix = options.url.strip()[len(SCHEME) :].partition("/")
    endpoint = options.endpoint.strip()
    settings = S3Settings(
        bucket if is_s3_url(options.url) else "",
        options.credentials.access_key_id.strip(),
        options.credentials.secret_access_key.strip(),
        (f"https://{endpoint}" if endpoint and "://" not in endpoint else endpoint).rstrip("/"),
        options.region.strip(),
        "/".join(filter(None, prefix.split("/"))),
        normalize_ca_file(options.ca_file, "The CA file") if options.ca_file else "",
        options.include_images,
        options.addressing_style.strip().lower(),
        options.use_proxy,
        options.credentials.session_token.strip(),
    )
    if problems := list(_list_problems(settings)):
        summary = "; ".join(map(str, problems))
        raise Invalid(f"Invalid S3 settings ({summary}).", "Correct the settings and try again.", problems)
    return settings


def _list_problems(settings: S3Settings) -> Iterator[Problem]:
    """Yield the problems with the settings. They quote no URL, because a user may have put a secret into it."""
    yield from _list_url_problems(settings)
    yield from _list_server_problems(settings)
    yield from _list_credential_problems(settings)


def _list_url_problems(settings: S3Settings) -> Iterator[Problem]:
    if not _BUCKET.fullmatch(settings.bucket):
        yield Problem("url", "must be s3://BUCKET or s3://BUCKET/PREFIX, with the server's address as the endpoint")
    prefix = settings.prefix
    if not prefix.isprintable() or len(prefix.encode()) > MAX_PREFIX_BYTES or {".", ".."} & set(prefix.split("/")):
        yield Problem("url", f"the prefix must be a path of at most {MAX_PREFIX_BYTES} bytes, without . or ..")


def _list_server_problems(settings: S3Settings) -> Iterator[Problem]:
    if settings.endpoint and not _is_valid_endpoint(settings.endpoint):
        yield Problem("endpoint", "must be https://HOST[:PORT] or http://HOST[:PORT], without credentials")
    elif (
        settings.addressing_style == "virtual"
        and (host := urlsplit(settings.endpoint).hostname)
        and not is_host_name(host)
    ):
        yield Problem("addressing_style", "virtual requires an endpoint with a hostname")
    if settings.addressing_style not in ("", "path", "virtual"):
        yield Problem("addressing_style", "must be path or virtual")
    if settings.ca_bundle and settings.endpoint.lower().startswith("http://"):
        yield Problem("ca_file", "requires an https:// endpoint")
    if settings.region and not _REGION.fullmatch(settings.region):
        yield Problem("region", "must be a name such as eu-central-1")


def _list_credential_problems(settings: S3Settings) -> Iterator[Problem]:
    if not _ACCESS_KEY_ID.fullmatch(settings.access_key_id):
        yield Problem("access_key_id", "is required, and must be ASCII text without spaces")
    if not (0 < len(settings.secret_access_key) <= _MAX_SECRET_LENGTH and settings.secret_access_key.isprintable()):
        yield Problem("secret_access_key", "is required, and must be a single line")
    if not _SESSION_TOKEN.fullmatch(settings.session_token):
        yield Problem("session_token", "must be ASCII text without spaces, of at most 16 KiB")


def _is_valid_endpoint(endpoint: str) -> bool:
    try:
        parts = urlsplit(endpoint)
        has_address = is_host(parts.hostname or "") and parts.port != 0
    except ValueError:
        return False
    return has_address and parts.scheme in ("http", "https") and not re.search(r"[^!-~]|[@?#]", endpoint)
