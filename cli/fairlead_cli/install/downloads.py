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
from urllib.parse import urlsplit

from fairlead_cli.bringup.steps import MAX_PARALLEL_STEPS, cancel_on_exit
from fairlead_cli.builder.upstream.docker_settings import format_login_command, get_login_server, parse_daemon_settings
from fairlead_cli.builder.upstream.locations import MIRROR_VARIABLES
from fairlead_cli.bundle.kubernetes_release import list_kubernetes_release_recipes
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.checks import DOWNLOAD_CHECK, Failure, check_build, require_no_failures
from fairlead_cli.install.download_probes import DownloadSettings, list_probes
from fairlead_cli.install.facts import Server
from fairlead_cli.install.images import ImageSupply
from fairlead_cli.install.mirrors import read_mirror_settings
from fairlead_cli.install.probe_results import PULL_LIMIT, FailedDownload, run_probes
from fairlead_cli.render.console import print_err
from fairlead_wire.util.terminal_text import escape_controls

_CAUSES = {
    "dns": "the DNS lookup failed",
    "tls": "the TLS handshake failed or the certificate is not trusted",
    "timeout": "the request timed out",
    "connection": "the connection failed",
    "403": "HTTP status 403, so the site or a proxy blocks this server",
    "404": "HTTP status 404, so the file or tag does not exist",
    PULL_LIMIT: "the registry's pull limit is too low for the build, or is used up",
    "401": "HTTP status 401, so the registry requires a login, rejects the stored login, or has no such image",
    "invalid": "the response is invalid",
}
_LOGIN_CAUSES = ("401", PULL_LIMIT)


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
    failures += _list_special_advice(blocked, server)
    if server.facts.has_build:
        warning = f"Warning: These downloads fail on {server.host.name}. The build needs them unless they are cached:"
        print_err("\n".join((warning, *failures)))
        return
    lines = ["The server cannot download everything that the build requires:", *failures]
    if other := _find_other_builder(images, alternatives):
        lines.append(f"{other.host.name} can download everything. To build and run the controller on that server, run:")
        lines.append(f"  {_put_first(access.retry_command, server, other)}")
    else:
        lines.append(_format_advice(blocked, access.source_option))
    require_no_failures([Failure(server, DOWNLOAD_CHECK, "\n    ".join(lines), is_build_failure=True)])


def _find_blocked(images: ImageSupply) -> list[FailedDownload] | None:
    """Return the downloads that fail, or None if the server cannot send requests."""
    host = images.server.host
    values = dict(re.findall(r"^(\w+)=(.+)$", host.read("print_download_settings"), re.MULTILINE))
    if "can_probe" not in values:
        return None
    variant = images.load_variant()
    names = list_kubernetes_release_recipes(images.release, variant.recipes, only=images.names)
    settings = _parse_settings(values)
    return run_probes(host, list(list_probes(variant, names, settings)), settings)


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
        has_public_cas="has_public_cas" in values,
    )


def _describe_by_host(blocked: Sequence[FailedDownload]) -> list[str]:
    """Return one line for each host and cause."""
    urls: dict[tuple[str, str, str], list[str]] = {}
    for item in blocked:
        urls.setdefault((urlsplit(item.url).netloc, item.failed_host, item.cause), []).append(item.url)
    lines = []
    for (host, failed_host, cause), (first, *others) in urls.items():
        more = f" and {len(others)} more" if others else ""
        place = "" if failed_host == host else f", at {escape_controls(failed_host)}"
        lines.append(f"{first}{more}{place}: {_CAUSES.get(cause, f'HTTP status {cause}')}")
    return lines


def _list_special_advice(blocked: Sequence[FailedDownload], server: Server) -> list[str]:
    """Return the probes' own advice, and how to log in to each registry at which that can help."""
    lines = [item.probe.advice for item in blocked if item.probe.advice]
    lines += [
        _explain_login(item.registry, server) for item in blocked if item.registry and item.cause in _LOGIN_CAUSES
    ]
    return list(dict.fromkeys(lines))


def _explain_login(registry: str, server: Server) -> str:
    if not server.facts.needs_docker:
        return f"To log in to {registry}, run `{format_login_command(registry)}` as root on {server.host.name}."
    config = json.dumps({"auths": {get_login_server(registry): {"username": "USER", "password": "TOKEN"}}})
    return (
        f"Docker is not installed yet. To log in to {registry}, create /root/.docker/config.json as root on "
        f"{server.host.name}, with mode 600 and the content {config}"
    )


def _format_advice(blocked: Sequence[FailedDownload], source_option: str) -> str:
    settings = ", ".join(dict.fromkeys(item.probe.setting for item in blocked if item.probe.setting))
    if all(item.registry and item.cause in (*_LOGIN_CAUSES, "404") for item in blocked):
        build = f", or use `{source_option} source`" if source_option else ""
        return f"To avoid the registry, set {settings} to a mirror that has the images{build}."
    mirror = f", or set a mirror with {settings}" if settings else ""
    return f"Check the server's firewall and proxy{mirror}."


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
