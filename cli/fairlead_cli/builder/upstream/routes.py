"""Lists the registries that may have an upstream image, and the ways to connect to each. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit

from fairlead_cli.builder.upstream.docker_settings import LOOPBACK_CIDRS
from fairlead_cli.builder.upstream.locations import UpstreamLocations
from fairlead_wire.images.references import DOCKER_HUB, get_repository

DOCKER_HUB_URL = "https://registry-1.docker.io"


@dataclass(frozen=True)
class Repository:
    """The repository `name` in the registry at `url`. The first of `login_hosts` that has a login provides it."""

    url: str
    name: str
    login_hosts: tuple[str, ...]

    @property
    def host(self) -> str:
        """The registry's host, with its port if the URL has one."""
        return urlsplit(self.url).netloc


@dataclass(frozen=True)
class Route:
    """One way to connect to a registry: its URL, and proxy settings with the keys of `getproxies`."""

    url: str
    proxies: Mapping[str, str] = field(repr=False)

    def choose_proxies(self, url: str) -> dict[str, str]:
        """Return the proxy for a request by its scheme. As in Docker, NO_PROXY accepts CIDRs and implies loopback."""
        target = urlsplit(url)
        exceptions = (*self.proxies.get("no", "").lower().split(","), "localhost", *LOOPBACK_CIDRS)
        is_direct = any(_matches_exception(url, entry.strip()) for entry in exceptions)
        if is_direct or target.scheme not in self.proxies:
            return {}
        return {target.scheme: self.proxies[target.scheme]}


def list_repositories(reference: str, locations: UpstreamLocations, hub_mirrors: Sequence[str]) -> list[Repository]:
    """Return the repositories to try in order. Fairlead's mirror replaces all others."""
    full_name = get_repository(reference)
    if locations.registry_mirror:
        mirror = urlsplit(locations.registry_mirror)
        return [Repository(locations.registry_url, f"{mirror.path}/{full_name}".lstrip("/"), (mirror.netloc,))]
    host, _, name = full_name.partition("/")
    if host != DOCKER_HUB:
        return [Repository(f"https://{host}", name, (host,))]
    # Docker authenticates to these mirrors with the login for Docker Hub.
    mirrors = [Repository(url.rstrip("/"), name, (urlsplit(url).netloc, DOCKER_HUB)) for url in hub_mirrors]
    return [*mirrors, Repository(DOCKER_HUB_URL, name, (DOCKER_HUB,))]


def list_routes(
    url: str, is_insecure: bool, own_proxies: Mapping[str, str], daemon_proxies: Mapping[str, str]
) -> list[Route]:
    """Return the routes to try in order: as this process would connect, and as the daemon would. Proxies come first."""
    address = url.partition("://")[2]
    urls = [url, f"https://{address}"]
    if is_insecure:
        urls.append(f"http://{address}")
    routes: dict[tuple[str, ...], Route] = {}
    for candidate in dict.fromkeys(urls):
        alternatives = [Route(candidate, proxies) for proxies in (own_proxies, daemon_proxies)]
        for route in sorted(alternatives, key=lambda route: not route.choose_proxies(route.url)):
            routes.setdefault((candidate, *route.choose_proxies(candidate).values()), route)
    return list(routes.values())


def _matches_exception(url: str, entry: str) -> bool:
    """Return whether an entry of NO_PROXY covers a URL."""
    target = urlsplit(url)
    hostname = target.hostname or ""
    with suppress(ValueError):
        return ip_address(hostname) in ip_network(entry, strict=False)
    domain = entry.lstrip("*.")
    return entry == "*" or any(f".{name}".endswith(f".{domain}") for name in (hostname, target.netloc))
