"""Builds the configuration of the fleet's registries: read-only, mutual TLS, and no metadata cache to go stale.

The output is JSON, which is valid YAML. The format is described in docs/content/about/configuration.md of distribution
v3.1.2.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any

UPSTREAM_CA_ENV = "FAIRLEAD_UPSTREAM_AUTHORITY"
UPSTREAM_CERTIFICATE_ENV = "FAIRLEAD_UPSTREAM_CERTIFICATE"
UPSTREAM_KEY_ENV = "FAIRLEAD_UPSTREAM_KEY"
"""Environment variables with the paths of a pull-through cache's trusted CA, client certificate and key
(deploy/images/go/registry/upstream.go).
"""
OPEN_REPOSITORY_ENV = "FAIRLEAD_OPEN_REPOSITORY"
"""Environment variable that names the one repository that is served to clients other than nodes, by digest only
(deploy/images/go/registry/access.go).

An unmodified registry ignores it and serves nothing to such clients.
"""
NODES_SOCKET_ENV = "FAIRLEAD_NODES_SOCKET"
"""Environment variable with the Unix socket at which the controller's registry checks the node of each request.

The registry sends one line with the node ID, and serves the request only if the response is `ENROLLED_RESPONSE`
(deploy/images/go/registry/enrolled_nodes.go).
"""
ENROLLED_RESPONSE = b"enrolled"
NODES_FILE_ENV = "FAIRLEAD_NODES_FILE"
"""Environment variable with the path of a file that lists the IDs of the nodes that a seed serves, one per line."""
NODE_CHECK_PATH = "/fairlead/checks-nodes"
"""Returns 200 only if the registry enforces one of these two variables. Other registry programs ignore them."""
CACHE_TTL_HOURS = 7 * 24
"""How long a pull-through cache keeps an image. This equals the time for which a node keeps an unused image."""


@dataclass(frozen=True)
class RegistryFiles:
    """The paths of a registry's storage directory (`root`), TLS certificate, key and client CA."""

    root: str
    certificate: str
    key: str
    authority: str


def build_registry_config(files: RegistryFiles, address: str, secret: str) -> bytes:
    """Return the configuration of the registry that runs next to the controller.

    `address` is the "HOST:PORT" to listen on. `secret` is any random text, which a registry only uses for uploads.
    """
    storage = {
        "filesystem": {"rootdirectory": files.root},
        # Only the controller writes to the storage, so every upload passes its role checks and is audited.
        "maintenance": {"readonly": {"enabled": True}, "uploadpurging": {"enabled": False}},
        "redirect": {"disable": True},
    }
    return json.dumps(_build_common_config(files, address, secret) | {"storage": storage}).encode()


def build_pull_through_config(files: RegistryFiles, address: str, source: str, keeps_images: bool = False) -> bytes:
    """Return the configuration of a seed, a pull-through cache of the registry at `source` ("HOST:PORT").

    A pull-through cache always rejects pushes. With `keeps_images`, it expires nothing, because the controller may be
    down at that time.
    """
    ttl_hours = 0 if keeps_images else CACHE_TTL_HOURS
    cache_config = {
        "storage": {
            "filesystem": {"rootdirectory": files.root},
            "delete": {"enabled": True},  # required to expire old content
            "redirect": {"disable": True},
        },
        # Without a credential helper, the registry contacts its upstream at startup and panics if that fails
        # (registry/proxy/proxyauth.go). Our upstream never requests a password, so the helper never runs.
        "proxy": {"remoteurl": f"https://{source}", "ttl": f"{ttl_hours}h", "exec": {"command": "none"}},
        "middleware": {"repository": [{"name": "one-flight"}]},
    }
    return json.dumps(_build_common_config(files, address, "nothing is uploaded") | cache_config).encode()


def _build_common_config(files: RegistryFiles, address: str, secret: str) -> dict[str, Any]:
    """Return the logging, HTTP and TLS settings that all registries share."""
    tls = {
        "certificate": files.certificate,
        "key": files.key,
        "clientcas": [files.authority],
        "clientauth": "require-and-verify-client-cert",
        "minimumtls": "tls1.2",
    }
    return {
        "version": "0.1",
        "log": {"level": "warn", "formatter": "json", "accesslog": {"disabled": True}},
        "http": {"addr": address, "secret": secret, "headers": {"X-Content-Type-Options": ["nosniff"]}, "tls": tls},
    }
