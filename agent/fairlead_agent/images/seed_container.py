"""Defines the seed container: the CNCF registry as a pull-through cache of the fleet's registry. No I/O."""

from __future__ import annotations

from typing import Any

from fairlead_agent.runtime.container_spec import HASH_LABEL
from fairlead_agent.runtime.port import SEED_LABEL
from fairlead_wire.images.registry_config import (
    NODES_FILE_ENV,
    UPSTREAM_CA_ENV,
    UPSTREAM_CERTIFICATE_ENV,
    UPSTREAM_KEY_ENV,
    RegistryFiles,
)
from fairlead_wire.protocol.task import Limits, compute_digest, to_canonical_json

NAME = "fairlead-seed"
VOLUME = "fairlead-seed"
"""The volume for cached images. It is removed with the seed."""
CONFIG_DIRECTORY = "/seed"
STORAGE_DIRECTORY = "/var/lib/registry"
CA_FILE = "authority.crt"
CONFIG_FILE = "config.json"
NODES_FILE = "allowed-nodes"
"""The IDs of the nodes that the seed serves. The registry reads the file for each request."""
SERVER_CERTIFICATE_FILE, SERVER_KEY_FILE = "server.crt", "server.key"
"""The seed's TLS serving certificate and key."""
CLIENT_CERTIFICATE_FILE, CLIENT_KEY_FILE = "client.crt", "client.key"
"""The client certificate and key that the seed presents to the fleet's registry."""
FILES = RegistryFiles(
    STORAGE_DIRECTORY,
    f"{CONFIG_DIRECTORY}/{SERVER_CERTIFICATE_FILE}",
    f"{CONFIG_DIRECTORY}/{SERVER_KEY_FILE}",
    f"{CONFIG_DIRECTORY}/{CA_FILE}",
)


def build_create_body(image: str, host_directory: str, files_digest: str, has_node_list: bool) -> dict[str, Any]:
    """Build the body of Docker's POST /containers/create for the seed registry, the zone's image cache.

    `host_directory` contains the seed's certificates and configuration. `files_digest` covers the files that the
    registry reads only at startup. Without a node list, the seed serves every certificate with a node's role.
    """
    limits = Limits()
    config: dict[str, Any] = {
        "Image": image,
        "User": "0:0",
        "Cmd": ["serve", f"{CONFIG_DIRECTORY}/{CONFIG_FILE}"],
        "Env": [
            f"{UPSTREAM_CA_ENV}={CONFIG_DIRECTORY}/{CA_FILE}",
            f"{UPSTREAM_CERTIFICATE_ENV}={CONFIG_DIRECTORY}/{CLIENT_CERTIFICATE_FILE}",
            f"{UPSTREAM_KEY_ENV}={CONFIG_DIRECTORY}/{CLIENT_KEY_FILE}",
        ],
        "Healthcheck": {"Test": ["NONE"]},
        "HostConfig": {
            "NetworkMode": "host",
            "RestartPolicy": {"Name": "always"},
            "ReadonlyRootfs": True,
            "CapDrop": ["ALL"],
            "SecurityOpt": ["label=disable", "no-new-privileges"],
            "LogConfig": {
                "Type": "json-file",
                "Config": {"max-size": str(limits.log_bytes), "max-file": str(limits.log_files)},
            },
            "Mounts": [
                {"Type": "bind", "Source": host_directory, "Target": CONFIG_DIRECTORY, "ReadOnly": True},
                {"Type": "volume", "Source": VOLUME, "Target": STORAGE_DIRECTORY},
            ],
        },
    }
    if has_node_list:
        config["Env"].append(f"{NODES_FILE_ENV}={CONFIG_DIRECTORY}/{NODES_FILE}")
    config_hash = compute_digest(to_canonical_json([config, files_digest]).encode())
    return config | {"Labels": {SEED_LABEL: "", HASH_LABEL: config_hash}}
