"""The inputs of a translation: the project, its local files and images, and the cluster's limits."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

Document = dict[str, Any]
MAX_FILE_BYTES = 900 * 1024
"""The limit for all mounted files of a service. They share one Secret, which can have 1 MiB."""
MAX_FILES = 500
MAX_SEED_BYTES = 128 * 1024


class PathKind(StrEnum):
    """The type of a path on this machine. `SPECIAL` is a socket, a device or a pipe."""

    FILE = "file"
    DIRECTORY = "directory"
    MISSING = "missing"
    SPECIAL = "special"


@dataclass(frozen=True)
class LocalFile:
    """The content of a file that a service mounts."""

    content: bytes = field(repr=False)
    is_executable: bool = False


@dataclass(frozen=True)
class LocalPath:
    """A path that the project mounts.

    `files` has the contents by relative path, which is "" for a single file. `failure` is the reason why the contents
    cannot be copied.
    """

    kind: PathKind
    files: Mapping[str, LocalFile] = field(default_factory=dict)
    failure: str = ""


@dataclass(frozen=True)
class Project:
    """A Compose project, as Docker Compose has normalized it.

    `paths` has the sources of bind mounts, configs and secrets. `variables` has the environment variables from which
    configs and secrets get their content.
    """

    document: Document = field(repr=False)
    directory: str
    paths: Mapping[str, LocalPath] = field(default_factory=dict)
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)

    @property
    def name(self) -> str:
        return str(self.document["name"])

    @property
    def services(self) -> Mapping[str, Document]:
        return self.document.get("services") or {}


@dataclass(frozen=True)
class Image:
    """The image of a service. A release stores these fields, so that the next one does not need the image.

    `reference` is the name in pods. `source` is the name in Compose. `key` identifies the content, and is empty if the
    image was not inspected. `config` has the fields of Docker's image configuration that the translation reads.
    `users` has the user ID and group ID of each name. An image without a shell has `seeds`: a compressed tar archive
    in Base64 of each directory on which a volume is mounted, or "" if the directory does not exist. `built_id` is
    the ID in Docker of an image that the project builds.
    """

    reference: str
    source: str
    key: str = ""
    architecture: str = ""
    created: str = ""
    config: Document = field(default_factory=dict)
    users: Mapping[str, list[int]] = field(default_factory=dict)
    groups: Mapping[str, int] = field(default_factory=dict)
    has_shell: bool = True
    seeds: Mapping[str, str] = field(default_factory=dict)
    built_id: str = ""


@dataclass(frozen=True)
class Target:
    """The properties of the namespace that receives a release.

    `hosts` has the "[SERVICE][:PORT]" of each hostname from `--host`. A quota of 0 is unlimited.
    `default_memory_bytes` is the limit that the namespace gives a container without one. `salt` keeps users who cannot
    read Secrets from guessing a password from a Secret's name. `port_names` has the names of the published ports in
    the running release, by service and port.
    """

    hosts: Mapping[str, str] = field(default_factory=dict)
    memory_quota_bytes: int = 0
    storage_quota_bytes: int = 0
    default_memory_bytes: int = 0
    uses_containerd: bool = False
    port_names: Mapping[str, Mapping[int, str]] = field(default_factory=dict)
    salt: str = field(default="", repr=False)
