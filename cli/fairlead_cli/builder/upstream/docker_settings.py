"""Reads the settings with which Docker reaches registries, so that a pull works wherever `docker pull` works."""

from __future__ import annotations

import base64
import json
import os
import socket
import ssl
import subprocess
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from fairlead_cli.images.errors import ImageError
from fairlead_wire.images.references import DOCKER_HUB

CERTIFICATE_DIRECTORIES = ("/etc/docker/certs.d", "~/.config/docker/certs.d", "~/.docker/certs.d")
"""The directories of Docker Engine, rootless Docker and Docker Desktop."""
LOOPBACK_CIDRS = ("127.0.0.0/8", "::1/128")
HUB_LOGIN_SERVER = "https://index.docker.io/v1/"
HELPER_TIMEOUT_SECONDS = 60.0
IDENTITY_TOKEN_USER = "<token>"  # noqa: S105  # the username of a login whose secret is an OAuth refresh token
MASKED_CREDENTIALS = "xxxxx"


@dataclass(frozen=True)
class DaemonSettings:
    """The daemon's `registry-mirrors`, `insecure-registries` and proxies. `proxies` has the keys of `getproxies`."""

    hub_mirrors: tuple[str, ...] = ()
    insecure_hosts: tuple[str, ...] = ()
    insecure_cidrs: tuple[str, ...] = LOOPBACK_CIDRS
    proxies: Mapping[str, str] = field(default_factory=dict)

    def is_insecure(self, host: str) -> bool:
        """Return whether Docker would use a registry at "HOST[:PORT]" without TLS or with an unverified certificate."""
        if host in self.insecure_hosts:
            return True
        if not self.insecure_cidrs:
            return False
        try:
            addresses = socket.getaddrinfo(urlsplit(f"//{host}").hostname, None)
        except (OSError, ValueError):  # only a proxy may be able to resolve the name
            return False
        return any(ip_address(entry[4][0]) in ip_network(cidr) for entry in addresses for cidr in self.insecure_cidrs)


@dataclass(frozen=True)
class Login:
    """The credentials that `docker login` has stored for a registry."""

    username: str
    secret: str = field(repr=False)


def parse_daemon_settings(info: Mapping[str, Any]) -> DaemonSettings:
    """Return the settings in the output of `docker info`, which is empty without a Docker Engine."""
    registries = info.get("RegistryConfig") or {}
    indexes = registries.get("IndexConfigs") or {}
    proxies = {"http": info.get("HttpProxy"), "https": info.get("HttpsProxy"), "no": info.get("NoProxy")}
    return DaemonSettings(
        tuple(registries.get("Mirrors") or ()),
        tuple(host for host, index in indexes.items() if not index.get("Secure", True)),
        (*LOOPBACK_CIDRS, *(registries.get("InsecureRegistryCIDRs") or ())),
        {name: value for name, value in proxies.items() if value and MASKED_CREDENTIALS not in value},
    )


def _read_config() -> bytes:
    return Path(os.environ.get("DOCKER_CONFIG") or "~/.docker", "config.json").expanduser().read_bytes()


def _query_helper(helper: str, server: str) -> str:
    command = [f"docker-credential-{helper}", "get"]
    return subprocess.run(
        command, input=server, capture_output=True, text=True, timeout=HELPER_TIMEOUT_SECONDS, check=True
    ).stdout


def get_login_server(host: str) -> str:
    """Return a registry's key in Docker's configuration."""
    return HUB_LOGIN_SERVER if host == DOCKER_HUB else host


def format_login_command(host: str) -> str:
    """Return the command that logs in to a registry."""
    return "docker login" if host == DOCKER_HUB else f"docker login {host}"


def find_login(
    host: str,
    read_config: Callable[[], str | bytes] = _read_config,
    query_helper: Callable[[str, str], str] = _query_helper,
) -> Login | None:
    """Return a registry's login from Docker's configuration or its credential helper, by default on this machine.

    An unreadable login counts as none, because upstream's images are public.
    """
    server = get_login_server(host)
    invalid_json = (ValueError, KeyError, TypeError, AttributeError)
    with suppress(subprocess.SubprocessError, OSError, RuntimeError, *invalid_json):
        config = json.loads(read_config())
        if helper := (config.get("credHelpers") or {}).get(server, config.get("credsStore")):
            stored = json.loads(query_helper(helper, server))
            return Login(stored["Username"], stored["Secret"]) if stored["Secret"] else None
        entries = {_parse_host(name): entry for name, entry in config["auths"].items()}
        return _parse_login(config["auths"].get(server) or entries[_parse_host(server)])
    return None


def _parse_host(server: str) -> str:
    """Return the host of a key in `auths`, which may be a URL."""
    return server.rpartition("://")[2].partition("/")[0]


def _parse_login(entry: Mapping[str, str]) -> Login:
    if entry.get("identitytoken"):
        return Login(IDENTITY_TOKEN_USER, entry["identitytoken"])
    if not entry.get("auth"):
        return Login(entry["username"], entry["password"])
    username, password = base64.b64decode(entry["auth"]).decode().split(":", 1)
    return Login(username, password)


def create_tls_context(host: str, is_insecure: bool) -> ssl.SSLContext:
    """Create a context with the system's CAs, and a registry's CAs and client certificate from `certs.d`."""
    context = ssl.create_default_context()
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # since Python 3.13, it rejects private CAs that Docker accepts
    if is_insecure:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    for directory in CERTIFICATE_DIRECTORIES:
        for path in _list_files(directory, host):
            try:
                if path.suffix == ".crt":
                    context.load_verify_locations(path)
                elif path.suffix == ".cert":
                    context.load_cert_chain(path, path.with_suffix(".key"), password="")
            except PermissionError:  # only the daemon may read the file, and the registry may not require it
                continue
            except OSError as error:
                raise ImageError(
                    f"Cannot load the certificate {path}: {error}.", "Replace or remove the file."
                ) from error
    return context


def _list_files(directory: str, host: str) -> list[Path]:
    try:
        return sorted(Path(directory, host).expanduser().iterdir())
    except (OSError, RuntimeError):  # RuntimeError means that the user has no home directory
        return []
