"""Validates HTTP proxy settings, and renders the files from which Docker reads them. No I/O.

Docker reads its proxy only at startup. A reload does not change it (moby, daemon/reload.go). The bypass list must
therefore stay the same when nodes, seeds and clusters are added.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from ipaddress import IPv4Address, ip_address, ip_network
from urllib.parse import quote

from fairlead_wire.errors import Problem
from fairlead_wire.util.hosts import is_host, is_host_name

ENVIRONMENT_FILE = "/etc/docker/fairlead-proxy.env"
DROP_IN_FILE = "/etc/systemd/system/docker.service.d/fairlead-proxy.conf"
DROP_IN = f"# Managed by Fairlead. See `fairlead proxy --help`.\n[Service]\nEnvironmentFile=-{ENVIRONMENT_FILE}\n"
"""Refers to a separate file, because every user of a host can read `Environment=` with `systemctl show`.

A change of this text would rewrite the file on every node.
"""
MARKER_VARIABLE = "FAIRLEAD_PROXY"
"""Shows that a running Docker loaded `ENVIRONMENT_FILE`, even after that file is deleted."""
RESTART_COMMAND = "systemctl daemon-reload && systemctl restart docker"
ALL_IPV4_ADDRESSES = "0.0.0.0/0"
"""Matches every URL whose host is an IPv4 address: nodes, seeds, pods, Services and virtual IPs.

Go compares a CIDR with the URL and not with the resolved address, so hostnames still use the proxy.
"""
MAX_CREDENTIAL_LENGTH = 1024
MAX_NO_PROXY_ENTRIES = 200
_URL_PATTERN = re.compile(r"https?://(?P<host>[A-Za-z0-9.-]+|\[[0-9A-Fa-f:]+\])(:(?P<port>[0-9]{1,5}))?/?")
_HOST_AND_PORT_PATTERN = re.compile(r"(?P<host>[^:]*|\[.*\])(:(?P<port>[0-9]{1,5}))?")


@dataclass(frozen=True)
class ProxySettings:
    """An HTTP proxy. `url` has no credentials. `no_proxy` lists the hosts, domains and CIDRs that bypass the proxy."""

    url: str
    username: str = ""
    password: str = field(default="", repr=False)
    no_proxy: tuple[str, ...] = ()


def list_proxy_problems(proxy: ProxySettings) -> Iterator[Problem]:
    """Yield every problem with a proxy's settings. No message repeats the URL, which may contain a password."""
    match = _URL_PATTERN.fullmatch(proxy.url)
    if "@" in proxy.url:
        yield Problem("url", "must not contain a username or password")
    elif not match or not is_host(match["host"].strip("[]")) or not 0 < int(match["port"] or 80) < 2**16:
        yield Problem("url", "must have the form http://HOST:PORT or https://HOST:PORT")
    if bool(proxy.username) != bool(proxy.password):
        yield Problem("password" if proxy.username else "username", "is missing (set both a username and a password)")
    for name, value in (("username", proxy.username), ("password", proxy.password)):
        if len(value) > MAX_CREDENTIAL_LENGTH or not value.isprintable():
            yield Problem(name, f"must be a single line of at most {MAX_CREDENTIAL_LENGTH} characters")
    if ":" in proxy.username:
        yield Problem("username", "must not contain a colon")
    if len(proxy.no_proxy) > MAX_NO_PROXY_ENTRIES:
        yield Problem("no_proxy", f"must have at most {MAX_NO_PROXY_ENTRIES} entries")
    for entry in proxy.no_proxy:
        if not _is_no_proxy_entry(entry):
            yield Problem("no_proxy", f"{entry!r} is not a hostname, a domain such as .example.com or a CIDR")


def build_no_proxy(hosts: Iterable[str], cluster_domain: str = "cluster.local") -> tuple[str, ...]:
    """Return a bypass list (NO_PROXY) that has all addresses within a fleet, followed by `hosts`."""
    return tuple(dict.fromkeys(("localhost", ALL_IPV4_ADDRESSES, ".svc", f".{cluster_domain}", *filter(None, hosts))))


def build_proxy_environment(proxy: ProxySettings) -> dict[str, str]:
    """Return the environment variables that make a Go program use a proxy."""
    scheme, _, address = proxy.url.partition("://")
    credentials = f"{quote(proxy.username, safe='')}:{quote(proxy.password, safe='')}@" if proxy.username else ""
    url = f"{scheme}://{credentials}{address}"
    return {"HTTP_PROXY": url, "HTTPS_PROXY": url, "NO_PROXY": ",".join(proxy.no_proxy)}


def render_environment_file(proxy: ProxySettings) -> str:
    """Return the content of `ENVIRONMENT_FILE` for valid settings. Both systemd and a shell can read it."""
    variables = {MARKER_VARIABLE: "1", **build_proxy_environment(proxy)}
    return "".join(f"{name}={value}\n" for name, value in variables.items())


def remove_credentials(url: str) -> str:
    """Return a proxy URL without its username and password."""
    prefix, _, address = url.rpartition("@")
    return f"{scheme[0]}{address}" if (scheme := re.match(r"[a-z0-9]+://", prefix)) else address


def is_bypassed(host: str, port: int, no_proxy: Iterable[str]) -> bool:
    """Return whether a Go program connects to a host directly. Follows golang.org/x/net/http/httpproxy."""
    host = host.lower()
    return (
        host == "localhost"
        or any(_is_in_network(host, network) for network in ("127.0.0.0/8", "::1/128"))
        or any(_matches_entry(host, port, entry.strip().lower()) for entry in no_proxy)
    )


def is_ipv4_address(host: str) -> bool:
    """Return whether a host is an IPv4 address, and so is covered by `ALL_IPV4_ADDRESSES`."""
    try:
        IPv4Address(host)
    except ValueError:
        return False
    return True


def _matches_entry(host: str, port: int, entry: str) -> bool:
    if entry == "*" or _is_in_network(host, entry):
        return True
    match = _HOST_AND_PORT_PATTERN.fullmatch(entry)
    if match is None or not match["host"] or int(match["port"] or port) != port:
        return False
    name = match["host"].strip("[]")
    if not is_host_name(host):
        return host == name
    name = name.removeprefix("*") if name.startswith("*.") else name
    return host.endswith(name) if name.startswith(".") else host == name or host.endswith(f".{name}")


def _is_in_network(host: str, network: str) -> bool:
    try:
        return ip_address(host) in ip_network(network, strict=False)
    except ValueError:
        return False


def _is_no_proxy_entry(entry: str) -> bool:
    if re.fullmatch(r"[0-9A-Fa-f.:]+(/[0-9]{1,3})?", entry) and _is_in_network(entry.partition("/")[0], entry):
        return True
    match = _HOST_AND_PORT_PATTERN.fullmatch(entry)
    return match is not None and (
        is_ipv4_address(match["host"]) or is_host_name(match["host"].removeprefix("*.").removeprefix("."))
    )
