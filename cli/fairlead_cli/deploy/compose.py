"""Runs Docker Compose to read and to build a project, so that variables, overrides and profiles behave as usual."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from fairlead_cli.deploy.local_files import read_mounted_paths
from fairlead_cli.deploy.translation.inputs import Project
from fairlead_cli.images.engine import BUILD_TIMEOUT_SECONDS
from fairlead_cli.images.process import run_tool
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.kubernetes.object_fields import get_map
from fairlead_wire.reasons import Reason

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
CONFIG_TIMEOUT_SECONDS = 60
MAX_CONFIG_BYTES = 4 << 20
MAX_ERROR_LENGTH = 2000
_DOCKERFILE_PROJECT = "services: {web: {build: .}}\n"
_YAML_LOADER = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
_VARIABLE_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_YAML_LITERAL = re.compile(r"null|true|false|-?(0|[1-9][0-9]{0,19})(\.[0-9]+)?(e[+-][0-9]+)?")


@dataclass(frozen=True)
class ComposeOptions:
    """The options that select a project, as for `docker compose`."""

    project: str = ""
    files: Sequence[str] = ()
    env_files: Sequence[str] = ()
    profiles: Sequence[str] = ()
    directory: str = ""

    def to_arguments(self) -> list[str]:
        """Return the global options of `docker compose`."""
        values = {
            "project-name": [self.project.lower()],
            "project-directory": [self.directory],
            "file": self.files,
            "env-file": self.env_files,
            "profile": self.profiles,
        }
        return [f"--{name}={value}" for name, items in values.items() for value in items if value]


class Compose:
    """Docker Compose for one project."""

    def __init__(self, options: ComposeOptions) -> None:
        self._options = options

    def read_name(self) -> str:
        """Return the project's name, without requiring the `env_file` of its services. Raises `Invalid`."""
        try:
            result = self._run_config("--format=json", "--no-env-resolution")
        except Invalid:  # Older versions of Compose do not have that option.
            result = self._run_config("--format=json")
        return str(json.loads(result.stdout)["name"])

    def read_project(self, warn: Callable[[str], None]) -> Project:
        """Return the project with the files that it mounts. `warn` gets Compose's warnings. Raises `Invalid`."""
        result = self._run_config("--format=json")
        for line in dict.fromkeys(_list_messages(result.stderr)):
            warn(line)
        document = json.loads(result.stdout)
        # The JSON format omits all extensions below the top level.
        _copy_extensions(yaml.compose(self._run_config().stdout, _YAML_LOADER), document)
        document = _unescape_dollars(document)
        directory = self._find_directory()
        definitions = (*get_map(document, "secrets").values(), *get_map(document, "configs").values())
        names = {item["environment"] for item in definitions if "environment" in item}
        # Without `--file`, the .env in the current directory takes precedence over that of the project.
        variables = self._read_variables(names, directory)
        if not self._options.files and directory.resolve() != Path.cwd():
            variables |= self._read_variables(names, Path())
        return Project(document, str(directory), read_mounted_paths(document), variables)

    def build(self, services: Sequence[str], platform: str, host: str, on_line: Callable[[str], None]) -> None:
        """Build the images of these services in the Docker Engine at `host`. Raises `ImageError`."""
        run_tool(
            [*_find_program(), "--progress=plain", *self._options.to_arguments(), "build", "--", *services],
            timeout=BUILD_TIMEOUT_SECONDS,
            advice=f"Correct the build. `DOCKER_DEFAULT_PLATFORM={platform} docker compose build` repeats it.",
            # An attestation would turn the image into an index, which differs in every build.
            env={"DOCKER_HOST": host, "DOCKER_DEFAULT_PLATFORM": platform, "BUILDX_NO_DEFAULT_ATTESTATIONS": "1"},
            on_line=on_line,
        )

    def _find_directory(self) -> Path:
        """Return the directory to which relative paths refer. Like Compose, this keeps symbolic links."""
        logical = Path(os.environ.get("PWD", ""))
        current = logical if logical.is_absolute() and logical.resolve() == Path.cwd() else Path.cwd()
        first_file = self._options.files[0] if self._options.files else self._read_first_file()
        if self._options.directory or first_file:
            return Path(os.path.normpath(current / (self._options.directory or Path(first_file).parent)))
        return next(filter(_has_compose_file, (current, *current.parents)), current)

    def _read_first_file(self) -> str:
        """Return the first path in COMPOSE_FILE, or ""."""
        variables = self._read_variables(("COMPOSE_FILE", "COMPOSE_PATH_SEPARATOR"), Path())
        return variables.get("COMPOSE_FILE", "").split(variables.get("COMPOSE_PATH_SEPARATOR") or os.pathsep)[0]

    def _read_variables(self, names: Collection[str], directory: Path) -> dict[str, str]:
        """Return those of these variables that this process or the env files of a directory set.

        Compose substitutes them in a project without services. The output of `config --environment` is ambiguous,
        because a value can have several lines.
        """
        values = {name: os.environ[name] for name in names if name in os.environ}
        # The prefix distinguishes an empty variable from a missing one.
        templates = {name: f"${{{name}+=}}${{{name}-}}" for name in names if _VARIABLE_NAME.fullmatch(name)}
        if templates.keys() <= values.keys():
            return values
        options = ComposeOptions("variables", ["-"], self._options.env_files, directory=str(directory))
        query = json.dumps({"services": {}, "x-values": templates})
        result = Compose(options)._run_config("--format=json", text=query)
        found = _unescape_dollars(get_map(json.loads(result.stdout), "x-values"))
        return {name: value[1:] for name, value in found.items() if value} | values

    def _run_config(self, *arguments: str, text: str = "") -> subprocess.CompletedProcess[str]:
        return _run_config_command((*_find_program(), *self._options.to_arguments(), "config", *arguments), text)


@contextmanager
def open_compose(options: ComposeOptions) -> Iterator[Compose]:
    """Yield Compose for a project. A directory with only a Dockerfile is a project with the service `web`."""
    is_selected = options.files or os.environ.get("COMPOSE_FILE") or _has_compose_file(Path.cwd())
    if is_selected or not Path("Dockerfile").is_file():
        yield Compose(options)
        return
    with TemporaryDirectory(prefix="fairlead-") as directory:
        path = Path(directory, DEFAULT_FILES[0])
        path.write_text(_DOCKERFILE_PROJECT, encoding="ascii")
        yield Compose(replace(options, files=[str(path)], directory="."))


def _has_compose_file(directory: Path) -> bool:
    return any((directory / name).is_file() for name in DEFAULT_FILES)


@cache
def _find_program() -> tuple[str, ...]:
    """Return the command that starts Docker Compose. Raises `Missing`."""
    for command in (("docker", "compose"), ("docker-compose",)):
        if shutil.which(command[0]):
            result = subprocess.run(
                [*command, "version", "--short"], capture_output=True, check=False, timeout=CONFIG_TIMEOUT_SECONDS
            )
            if result.returncode == 0 and not result.stdout.startswith(b"1."):
                return command
    raise Missing(
        "Docker Compose 2 or later is not installed.",
        "Install Docker's Compose plugin: https://docs.docker.com/compose/install/",
        reason=Reason.COMPOSE_INVALID,
    )


def _run_config_command(command: Sequence[str], text: str) -> subprocess.CompletedProcess[str]:
    try:
        result = subprocess.run(
            command,
            capture_output=True,
            check=False,
            input=text,
            encoding="utf-8",
            errors="replace",
            timeout=CONFIG_TIMEOUT_SECONDS,
        )
    except subprocess.TimeoutExpired:
        cause = f"it did not finish within {CONFIG_TIMEOUT_SECONDS} seconds"
    else:
        if result.returncode == 0 and len(result.stdout) <= MAX_CONFIG_BYTES:
            return result
        cause = " ".join(_list_messages(result.stderr))[-MAX_ERROR_LENGTH:].rstrip(".")
        if result.returncode == 0:
            cause = f"it is larger than {MAX_CONFIG_BYTES >> 20} MiB"
    raise Invalid(
        f"Docker Compose cannot read the project: {cause}.",
        "Run the command in a directory with a compose.yaml or a Dockerfile. `docker compose config` checks the files.",
        reason=Reason.COMPOSE_INVALID,
    )


def _list_messages(stderr: str) -> Iterator[str]:
    """Yield Compose's messages without the fields of its log format."""
    for line in filter(None, map(str.strip, stderr.splitlines())):
        _, found, quoted = line.partition(' msg="')
        yield quoted.removesuffix('"').replace('\\"', '"') if found else line


def _copy_extensions(node: yaml.Node | None, target: object) -> None:
    """Add the `x-` keys of a YAML document, at any depth, to the JSON form of the same document."""
    if isinstance(node, yaml.SequenceNode) and isinstance(target, list):
        for child, item in zip(node.value, target, strict=False):
            _copy_extensions(child, item)
    elif isinstance(node, yaml.MappingNode) and isinstance(target, dict):
        for key, child in node.value:
            if key.value in target:
                _copy_extensions(child, target[key.value])
            elif key.value.startswith("x-"):
                target[key.value] = _to_value(child)


def _to_value(node: yaml.Node) -> object:
    """Return the value of YAML that Compose printed. PyYAML's own rules differ, and fail for a text such as `=`."""
    if isinstance(node, yaml.MappingNode):
        return {key.value: _to_value(child) for key, child in node.value}
    if isinstance(node, yaml.ScalarNode):
        is_literal = not node.style and _YAML_LITERAL.fullmatch(node.value)
        return json.loads(node.value) if is_literal else node.value
    return [_to_value(child) for child in node.value]


def _unescape_dollars(value: Any) -> Any:
    """Return the real values. Compose prints `$` as `$$`, so that its output is a valid input."""
    if isinstance(value, dict):
        return {_unescape_dollars(key): _unescape_dollars(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_unescape_dollars(item) for item in value]
    return value.replace("$$", "$") if isinstance(value, str) else value
