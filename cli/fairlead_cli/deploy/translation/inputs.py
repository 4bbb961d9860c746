"""The inputs of a translation: the project, its local files and images, and the cluster's limits."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from enum import StrEnum
from typing import Any

from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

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
    cannot be copied. `outside` is the real path if that is outside the project, and otherwise "".
    """

    kind: PathKind
    files: Mapping[str, LocalFile] = field(default_factory=dict)
    failure: str = ""
    outside: str = ""


@dataclass(frozen=True)
class Inputs:
    """The origin of a project and the options that selected it. Each release stores these fields.

    A release by version 0.6.0 has the defaults. `source` identifies the repository and the project's path in it.
    The paths in `files` and `env_files` are relative to the project's directory, unless the user named an absolute path
    outside the checkout. `variables` has the names of the variables that the Compose files refer to and that were not
    empty. `location` is the project's directory on the machine that read it.
    """

    source: str = ""
    files: Sequence[str] = ()
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    variables: Sequence[str] = ()
    location: str = field(default="", compare=False)

    @property
    def selection(self) -> object:
        """The options that a command without its own options repeats."""
        return self.files, self.env_files, self.profiles

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> Inputs:
        """Return the inputs that `asdict` converted. Keys that a later version adds are ignored."""
        values: Document = {item.name: document[item.name] for item in fields(cls) if item.name in document}
        values |= {name: tuple(value) for name, value in values.items() if isinstance(value, list)}
        return cls(**values)


@dataclass(frozen=True)
class Project:
    """A Compose project, as Docker Compose has normalized it.

    `paths` has the sources of bind mounts, configs and secrets. `variables` has the environment variables from which
    configs and secrets get their content. `read_files` has the short paths of all Compose files and env files that
    were read, and `env_files` has the absolute paths of the env files. `substitutions` has the value of each variable
    that the Compose files refer to, which is "" if the variable is not set. `command_substitutions` has, by service,
    those of its command, entrypoint and health check. `home` is the directory with which Compose has replaced `~`.
    """

    document: Document = field(repr=False)
    directory: str
    paths: Mapping[str, LocalPath] = field(default_factory=dict)
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    inputs: Inputs = Inputs()
    read_files: Sequence[str] = ()
    env_files: Sequence[str] = ()
    substitutions: Mapping[str, str] = field(default_factory=dict, repr=False)
    command_substitutions: Mapping[str, Mapping[str, str]] = field(default_factory=dict, repr=False)
    home: str = "~"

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
    the ID in Docker of an image that the project builds. `is_local_only` is whether the image was neither pulled nor
    built by the project. It is None in a record of version 0.6.0.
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
    is_local_only: bool | None = None


@dataclass(frozen=True)
class Target:
    """The properties of the namespace that receives a release.

    `hosts` has the "[SERVICE][:PORT]" of each hostname from `--host`. A quota of 0 is unlimited.
    `default_memory_bytes` is the limit that the namespace gives a container without one. `salt` keeps users who cannot
    read Secrets from guessing a password from a Secret's name. `port_names` has the names of the published ports in
    the running release, by service and port. `templates` has the pod templates of the running release, by service.
    `networks` has the facts that network isolation needs.
    """

    hosts: Mapping[str, str] = field(default_factory=dict)
    memory_quota_bytes: int = 0
    storage_quota_bytes: int = 0
    default_memory_bytes: int = 0
    uses_containerd: bool = False
    port_names: Mapping[str, Mapping[int, str]] = field(default_factory=dict)
    salt: str = field(default="", repr=False)
    templates: Mapping[str, Document] = field(default_factory=dict)
    is_tenant: bool = False
    networks: Document = field(default_factory=dict)


def check_source(previous: Inputs, current: Inputs, is_named: bool) -> str:
    """Return a warning if a project that `-p` named gets another source, or "". Without `-p`, raise `Refused`."""
    # The source of a directory without a remote is its path, which still matches after it gets a remote.
    if previous.source in ("", current.source, current.location):
        return ""
    if is_named:
        return f"The project's source changes from {previous.source} to {current.source}."
    raise Refused(
        f"A project with this name was deployed from {previous.source}, but this is {current.source}. "
        "Nothing was changed.",
        "Add `-p NAME` with a new name for a separate project, or with this name if you mean the deployed project.",
        reason=Reason.RELEASE_REJECTED,
    )


def list_lost_variables(previous: Inputs, project: Project) -> list[str]:
    """Return the variables that had a value, and that the files still refer to, but that are now unset or empty."""
    return [name for name in previous.variables if project.substitutions.get(name) == ""]
