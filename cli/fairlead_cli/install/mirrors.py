"""Reads the workstation's mirror settings for a build on a server, and separates their credentials. No I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import unquote

from fairlead_cli.builder.upstream.locations import DEBIAN_MIRROR_VARIABLE, MIRROR_VARIABLES, read_locations
from fairlead_wire.errors import Invalid

_PRIVATE_PROXY = re.compile(r"https://([^:/]+):([^/]+)@([^/@\s]+)(/[^@]*)?")


@dataclass(frozen=True)
class MirrorSettings:
    """Environment variables without credentials, and a netrc file with the credentials of the Go module proxies.

    Go's own settings file is not suitable, because `go` exports its GOPROXY to every program that it starts.
    """

    variables: Mapping[str, str]
    netrc: str = field(repr=False)


def read_mirror_settings(environment: Mapping[str, str]) -> MirrorSettings:
    """Return the settings. Raises `Invalid` for credentials that the build cannot keep private."""
    read_locations(environment)
    variables = {name: environment[name] for name in MIRROR_VARIABLES if environment.get(name)}
    if "@" in variables.get(DEBIAN_MIRROR_VARIABLE, ""):
        raise Invalid(
            f"{DEBIAN_MIRROR_VARIABLE} must not contain credentials, because the server's process list shows the URL.",
            f"Use a mirror without credentials, or run `unset {DEBIAN_MIRROR_VARIABLE}`.",
        )
    logins: dict[str, str] = {}
    for entry in re.split(r"[,|]", variables.get("GOPROXY", "")):
        if "@" in entry:
            url, host, login = _split_credentials(entry.strip())
            variables["GOPROXY"] = variables["GOPROXY"].replace(entry, url, 1)
            if logins.setdefault(host, login) != login:
                raise Invalid(
                    f"GOPROXY has different credentials for {host}, but the build can use only one login per host.",
                    "Use the same credentials in each entry for that host, or use --bundle.",
                )
    netrc = "".join(f"machine {host} {login}\n" for host, login in logins.items())
    return MirrorSettings(variables, netrc)


def _split_credentials(url: str) -> tuple[str, str, str]:
    """Return a proxy's URL without its credentials, its host, and its login in the netrc format."""
    match = _PRIVATE_PROXY.fullmatch(url)
    if not match or re.search(r"\s", unquote(match[1] + match[2])):
        raise Invalid(
            "Cannot send the credentials in GOPROXY to the server.",
            "Use the form https://USER:PASSWORD@HOST, percent-encoded and without spaces, or use --bundle.",
        )
    user, password, host, path = match.groups("")
    return f"https://{host}{path}", host, f"login {unquote(user)} password {unquote(password)}"
