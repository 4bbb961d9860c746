"""Tests the downloads of a build before the prompt, from the server that builds the images."""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from urllib.parse import urlsplit

from fairlead_cli.bringup.steps import MAX_PARALLEL_STEPS, cancel_on_exit
from fairlead_cli.builder.upstream.docker_settings import parse_daemon_settings
from fairlead_cli.builder.upstream.locations import MIRROR_VARIABLES
from fairlead_cli.bundle.kubernetes_release import list_kubernetes_release_recipes
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.checks import DOWNLOAD_CHECK, Failure, check_build, require_no_failures
from fairlead_cli.install.download_probes import DownloadSettings, Probe, Request, list_probes
from fairlead_cli.install.facts import Server
from fairlead_cli.install.images import ImageSupply
from fairlead_cli.install.mirrors import read_mirror_settings
from fairlead_cli.render.console import print_err

_CAUSES = {
    "dns": "the DNS lookup failed",
    "tls": "the TLS handshake failed or the certificate is not trusted",
    "timeout": "the request timed out",
    "connection": "the connection failed",
    "403": "HTTP status 403, so the site or a proxy blocks this server",
}


def require_downloads(images: ImageSupply, access: FleetAccess, alternatives: Sequence[Server] = ()) -> None:
    """Raise `Refused` if the server cannot download an input of its build. A resumed build only gets a warning.

    `alternatives` are the servers that could be listed first instead, and so get the controller and the build.
    """
    server = images.server
    if images.bundle or DOWNLOAD_CHECK in access.skipped_checks:
        return
    print_err(f"Testing downloads on {server.host.name}…")
    blocked = _find_blocked(images)
    if blocked is None:
        print_err(f"Warning: The downloads are not tested, because {server.host.name} has neither curl nor Python.")
    if not blocked:
        return
    failures = [f"- {description}" for description in _describe_by_host(blocked)]
    if server.facts.has_build:
        warning = f"Warning: These downloads fail on {server.host.name}. The build needs them unless they are cached:"
        print_err("\n".join((warning, *failures)))
        return
    lines = ["The server cannot download everything that the build requires:", *failures]
    if other := _find_other_builder(images, alternatives):
        lines.append(f"{other.host.name} can download everything. To build and run the controller on that server, run:")
        lines.append(f"  {_put_first(access.retry_command, server, other)}")
    else:
        settings = ", ".join(dict.fromkeys(probe.setting for probe, _ in blocked if probe.setting))
        mirror = f", or set a mirror with {settings}" if settings else ""
        lines.append(f"Check the server's firewall and proxy{mirror}.")
    require_no_failures([Failure(server, DOWNLOAD_CHECK, "\n    ".join(lines), is_build_failure=True)])


def _find_blocked(images: ImageSupply) -> list[tuple[Probe, str]] | None:
    """Return each failed probe with the result of its first request, or None if the server cannot send requests."""
    host = images.server.host
    values = dict(re.findall(r"^(\w+)=(.+)$", host.read("print_download_settings"), re.MULTILINE))
    if "can_probe" not in values:
        return None
    variant = images.load_variant()
    names = list_kubernetes_release_recipes(images.release, variant.recipes, only=images.names)
    probes = list(list_probes(variant, names, _parse_settings(values)))
    results: dict[Request, str] = {}

    def has_failed(probe: Probe) -> bool:
        outcomes = [results.get(request, "") for request in probe.requests]
        if "tls" in outcomes and "has_public_cas" not in values:
            return False
        return not any(re.fullmatch(probe.accepted, outcome) for outcome in outcomes)

    # Most servers need only the first request of each probe.
    for selection in (slice(1), slice(1, None)):
        requests = [*dict.fromkeys(item for probe in filter(has_failed, probes) for item in probe.requests[selection])]
        output = host.read("probe_downloads", *chain.from_iterable(requests)) if requests else ""
        for number, result in re.findall(r"^(\d+) (\w+)$", output, re.MULTILINE):
            results[requests[int(number)]] = result
    return [(probe, results.get(probe.requests[0], "connection")) for probe in filter(has_failed, probes)]


def _parse_settings(values: Mapping[str, str]) -> DownloadSettings:
    """Combine the output of `print_download_settings` with the workstation's mirrors, which take precedence."""
    own = {name: values[name] for name in MIRROR_VARIABLES if name in values}
    info = {}
    with suppress(ValueError):  # there is no output without Docker
        info = json.loads(values.get("docker_info", ""))
    return DownloadSettings(
        {**own, **read_mirror_settings(os.environ).variables},
        parse_daemon_settings(info) if info else None,
        has_go_settings="has_go_settings" in values,
        has_pip_settings="has_pip_settings" in values,
        has_container_proxy="has_container_proxy" in values,
    )


def _describe_by_host(blocked: Sequence[tuple[Probe, str]]) -> list[str]:
    """Return one line for each host and result."""
    urls: dict[tuple[str, str], list[str]] = {}
    for probe, result in blocked:
        url = probe.requests[0].url
        urls.setdefault((urlsplit(url).netloc, result), []).append(url)
    lines = []
    for (_, result), (first, *others) in urls.items():
        more = f" and {len(others)} more" if others else ""
        lines.append(f"{first}{more}: {_CAUSES.get(result, f'HTTP status {result}')}")
    return lines


def _find_other_builder(images: ImageSupply, servers: Sequence[Server]) -> Server | None:
    """Return the first server that is suitable for the build, and can download all of its inputs."""
    suitable = [server for server in servers if not any(check_build(server, images.estimate_disk_kib()))]
    with ThreadPoolExecutor(MAX_PARALLEL_STEPS) as pool, cancel_on_exit():
        results = list(pool.map(lambda server: _find_blocked(replace(images, server=server)), suitable))
    return next((server for server, blocked in zip(suitable, results, strict=True) if blocked == []), None)


def _put_first(command: str, first: Server, other: Server) -> str:
    """Return the command with two servers swapped. --address must then be an address of the other server."""
    words = shlex.split(command)
    start = words.index("install") if "install" in words else 0
    positions = [words.index(server.host.target, start) for server in (first, other)]
    words[positions[0]] = other.host.target
    words[positions[1]] = first.host.target
    if "--address" in words:
        words[words.index("--address") + 1] = other.node_address
    return shlex.join(words)
