"""Rewrites a new destination's URL if Apprise would read it differently from the user who wrote it. No I/O."""

from __future__ import annotations

import re
from urllib.parse import quote, unquote

_IMPLICIT_TLS_PORT = "465"
_MAIL_OPTION = re.compile(r"[?&](?:bcc|cc|from|mode|name|pass|password|reply|smtp|to|user)=", re.IGNORECASE)
_MAIL_SERVER = re.compile(r"(?:[\w.-]+|\[[0-9a-fA-F:]+\])(?::(?P<port>\d+))?(?:/(?![^?]*:\d)[^?]*)?(?:\?[\w+:-]+=.*)?")
"""A host, a port, recipients and options. A path with a port is the end of a password."""
_MAIL_URL = re.compile(rf"(?:[^@/?# ]*@)?{_MAIL_SERVER.pattern}")
_WEBHOOK_SCHEMES = ("form", "forms", "json", "jsons")
_WEBHOOK_OPTIONS = frozenset(
    {"attach-as", "cto", "emojis", "format", "method", "optional", "overflow", "pass", "password", "port", "redirect"}
    | {"retry", "rto", "store", "tz", "user", "verify", "wait"}
)
"""Apprise interprets these, and would drop every other query parameter unless it has a prefix."""


def normalize_url(url: str) -> str:
    """Return a URL in the form that Apprise requires. A URL that already has that form keeps its meaning."""
    scheme, separator, rest = url.partition("://")
    if scheme.lower() in ("mailto", "mailtos"):
        rest = _normalize_mail(rest)
    elif scheme.lower() in _WEBHOOK_SCHEMES:
        rest = _keep_query(rest)
    return f"{scheme}{separator}{rest}"


def _normalize_mail(rest: str) -> str:
    """Encode the login, send from a user name that is an address, and use implicit TLS on its port."""
    options = {match[0][1:-1].lower() for match in _MAIL_OPTION.finditer(rest)}
    added = []
    if (index := _find_end_of_unencoded_login(rest)) is not None:
        user, _, password = (quote(unquote(part), safe="") for part in rest[:index].partition(":"))
        rest = f"{user}:{password}{rest[index:]}"
        if "%40" in user and "from" not in options:
            added.append(f"from={user}")
    if (parts := _MAIL_URL.fullmatch(rest)) and parts["port"] == _IMPLICIT_TLS_PORT and "mode" not in options:
        added.append("mode=ssl")
    return f"{rest}{'&' if '?' in rest else '?'}{'&'.join(added)}" if added else rest


def _find_end_of_unencoded_login(rest: str) -> int | None:
    """Return the index of the "@" before the server, or None if the URL is valid as it is.

    A valid URL is never reinterpreted, because its password could then go to the domain of a recipient in its path.
    """
    if _MAIL_URL.fullmatch(rest):
        return None
    end = option.start() if (option := _MAIL_OPTION.search(rest)) else len(rest)
    positions = (index for index in range(end) if rest[index] == "@" and ":" in rest[:index])
    return next((index for index in positions if _MAIL_SERVER.fullmatch(rest, index + 1)), None)


def _keep_query(rest: str) -> str:
    """Mark a webhook's own query parameters, so that Apprise sends them."""
    address, separator, query = rest.partition("?")
    return address + separator + "&".join(map(_mark_parameter, query.split("&")))


def _mark_parameter(parameter: str) -> str:
    name = unquote(parameter.partition("=")[0]).lower()
    is_for_apprise = not name or name in _WEBHOOK_OPTIONS or name.startswith(("+", "-", ":", " "))
    return parameter if is_for_apprise else f"-{parameter}"
