"""Rewrites the URLs that Apprise would read differently from the user who wrote them. No I/O."""

from __future__ import annotations

import re
from urllib.parse import quote, unquote

_IMPLICIT_TLS_PORT = "465"
_MAIL_OPTION = re.compile(r"[?&](?:bcc|cc|from|mode|name|pass|password|reply|smtp|to|user)=", re.IGNORECASE)
_MAIL_SERVER = re.compile(r"(?P<host>[\w.-]+|\[[0-9a-fA-F:]+\])(?::(?P<port>\d+))?(?P<path>/[^?]*)?(?:\?[\w+:-]+=.*)?")
_SERVER_WITHOUT_LOGIN = re.compile(r"(?:localhost|[\w-]+(?:\.[\w-]+)+):\d+/")
"""As in smtp.example.com:25/ops@example.com."""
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
    login, server = _split_login(rest)
    user, _, password = map(unquote, login.partition(":"))
    options = {match[0][1:-1].lower() for match in _MAIL_OPTION.finditer(server)}
    added = []
    if "@" in user and "from" not in options:
        added.append(f"from={quote(user, safe='')}")
    if (parts := _MAIL_SERVER.fullmatch(server)) and parts["port"] == _IMPLICIT_TLS_PORT and "mode" not in options:
        added.append("mode=ssl")
    if added:
        server += ("&" if "?" in server else "?") + "&".join(added)
    return f"{quote(user, safe='')}:{quote(password, safe='')}@{server}" if login else server


def _split_login(rest: str) -> tuple[str, str]:
    """Split at the "@" that a server follows. The user name, the password, the path and the options can have others."""
    end = option.start() if (option := _MAIL_OPTION.search(rest)) else len(rest)
    positions = (index for index in range(end) if rest[index] == "@" and ":" in rest[:index])
    index = next((index for index in positions if _is_server(rest[index + 1 :])), None)
    if index is None or _SERVER_WITHOUT_LOGIN.match(rest):
        return "", rest
    return rest[:index], rest[index + 1 :]


def _is_server(text: str) -> bool:
    """In doubt, the text is a server with recipients in its path, so that no password goes to a recipient's domain."""
    if (parts := _MAIL_SERVER.fullmatch(text)) is None:
        return False
    path = parts["path"] or ""
    is_end_of_password = "@" in path and (re.search(r":\d+$", path) or re.fullmatch(r"(?!localhost)\w+", parts["host"]))
    return not is_end_of_password


def _keep_query(rest: str) -> str:
    """Mark a webhook's own query parameters, so that Apprise sends them."""
    address, separator, query = rest.partition("?")
    return address + separator + "&".join(map(_mark_parameter, query.split("&")))


def _mark_parameter(parameter: str) -> str:
    name = unquote(parameter.partition("=")[0]).lower()
    is_for_apprise = not name or name in _WEBHOOK_OPTIONS or name.startswith(("+", "-", ":", " "))
    return parameter if is_for_apprise else f"-{parameter}"
