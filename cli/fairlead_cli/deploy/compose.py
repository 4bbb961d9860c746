"""Selects the files of a project, and runs Docker Compose to read and to build it.

Only the command's options and the project's last release select files, env files and profiles. Compose would also use
an override file and variables such as COMPOSE_FILE, which differ between machines. Compose therefore gets all its
options explicitly. `read_name` needs no history, and `recall` completes the options from the history.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache, cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from fairlead_cli.deploy.compose_files import (
    References,
    Scope,
    YamlLoader,
    find_default_env_files,
    join_path,
    load_documents,
    to_value,
)
from fairlead_cli.deploy.local_files import find_home, read_mounted_paths
from fairlead_cli.deploy.source import find_checkout, find_repository, identify_source
from fairlead_cli.deploy.translation.inputs import Document, Inputs, Project, check_source
from fairlead_cli.images.engine import BUILD_TIMEOUT_SECONDS
from fairlead_cli.images.process import run_tool
from fairlead_wire.errors import Invalid, Missing, Refused
from fairlead_wire.kubernetes.object_fields import get_map
from fairlead_wire.reasons import Reason

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDE_FILES = tuple(
    f"{name}.override.{suffix}" for name in ("compose", "docker-compose") for suffix in ("yml", "yaml")
)
DOCKERFILE = "Dockerfile"
CONFIG_TIMEOUT_SECONDS = 60
MAX_CONFIG_BYTES = 4 << 20
MAX_ERROR_LENGTH = 2000
_DOCKERFILE_PROJECT = b"services: {web: {build: .}}\n"
_OTHER_FILES = ("*compose*.yaml", "*compose*.yml")
_NO_PROFILES = {"COMPOSE_PROFILES": ""}
_IGNORED_VARIABLES = {
    "COMPOSE_FILE": "files",
    "COMPOSE_ENV_FILES": "env_files",
    "COMPOSE_DISABLE_ENV_FILE": "env_files",
    "COMPOSE_PROFILES": "profiles",
}
_FLAGS = {"files": "-f", "env_files": "--env-file", "profiles": "--profile"}


@dataclass(frozen=True)
class ComposeOptions:
    """The options that select a project, as for `docker compose`. An empty text clears the remembered values."""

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
            "env-file": self.env_files or [os.devnull],  # Otherwise, COMPOSE_ENV_FILES would apply.
            "profile": self.profiles,
        }
        return [f"--{name}={value}" for name, items in values.items() for value in items if value]


class Compose:
    """Docker Compose for one project."""

    def __init__(self, options: ComposeOptions, dockerfile_project: Path) -> None:
        logical = Path(os.environ.get("PWD", ""))
        self._cwd = logical if logical.is_absolute() and logical.resolve() == Path.cwd() else Path.cwd()
        self._options = options
        self._dockerfile_project = dockerfile_project
        self._named_files = [join_path(self._cwd, name) for name in options.files if name]
        _require_files(self._named_files, "Correct the path after `-f`.")
        # The nearest default file, or else files such as compose.production.yaml.
        self._nearby = _find_above(self._cwd, DEFAULT_FILES)[:1] or _find_above(self._cwd, _OTHER_FILES)
        self._default_files = [path for path in self._nearby if path.name in DEFAULT_FILES]
        if (self._cwd / DOCKERFILE).is_file() and not _find_in(self._cwd, DEFAULT_FILES):
            self._default_files = [self._cwd / DOCKERFILE]
        found = self._named_files or self._default_files or self._nearby
        self._nearest_directory = found[0].parent if found else self._cwd
        self._directory = self._nearest_directory
        has_default = not self._named_files and _find_in(self._directory, DEFAULT_FILES)
        self._overrides = _find_in(self._directory, OVERRIDE_FILES)[:1] if has_default else []
        self._inputs = Inputs()
        self._warnings: list[str] = []

    def read_name(self) -> str:
        """Return the project's name, without requiring its variables or its other files. Raises `Invalid`."""
        return self._options.project.lower() or self._name_and_variables[0]

    def read_origin(self, known: Inputs) -> Inputs:
        """Return the source and the location of the project here. `known` has the inputs of its last release."""
        directory = self._choose_directory(known)
        return Inputs(identify_source(directory), location=str(directory.resolve()))

    def recall(self, previous: Inputs | None) -> Compose:
        """Complete the options from the last release, or None for a new project. Raises `Invalid` or `Refused`."""
        known = previous or Inputs()
        self._directory = self._choose_directory(known)
        origin = self.read_origin(known)
        check_source(known, origin, bool(self._options.project))
        defaults = Inputs(files=self._to_portable_values("files", map(str, self._default_files)))
        remembered = known if known.files else defaults
        given: Document = {
            key: self._to_portable_values(key, values) for key in _FLAGS if (values := getattr(self._options, key))
        }
        self._inputs = replace(remembered, source=origin.source, location=origin.location, **given)
        self._check_ignored_inputs(previous)
        if not self._inputs.files:
            found = "".join(f" Found {os.path.relpath(path)}." for path in self._nearby)
            raise Invalid(
                f"This directory has no compose.yaml and no Dockerfile.{found}",
                "Name the Compose files with `-f`, or an existing project with `-p`.",
                reason=Reason.COMPOSE_INVALID,
            )
        for key in ("files", "env_files"):
            paths = [join_path(self._directory, name) for name in getattr(self._inputs, key)]
            _require_files(paths, f"The last release used it. Add the file, or select others with `{_FLAGS[key]}`.")
        if self._inputs.files == (DOCKERFILE,) and "files" not in given:
            self._check_dockerfile(previous)
        return self

    def read_project(self, warn: Callable[[str], None]) -> Project:
        """Return the project with the files that it mounts. Without `recall`, it is a new project. Raises `Invalid`."""
        options = self._select()
        with ThreadPoolExecutor() as pool:
            # The JSON format omits all extensions below the top level.
            result, as_yaml = pool.map(_run_config, (options, options), ("json", "yaml"))
        for line in dict.fromkeys((*self._warnings, *_list_messages(result.stderr))):
            warn(line)
        document = json.loads(result.stdout)
        _copy_extensions(yaml.compose(as_yaml.stdout, YamlLoader), document)
        document = _unescape_dollars(document)
        found = References(document, lambda texts, scope: _interpolate(options.project, "", texts, scope)["x-values"])
        found.add_project(list(map(Path, options.files)), Scope(self._directory, list(map(Path, options.env_files))))
        files = [self._directory / DOCKERFILE if path == self._dockerfile_project else path for path in found.files]
        definitions = (*get_map(document, "secrets").values(), *get_map(document, "configs").values())
        names = {item["environment"] for item in definitions if "environment" in item}
        link_targets = map(Path.resolve, filter(Path.is_symlink, found.env_files))
        return Project(
            document,
            str(self._directory),
            read_mounted_paths(document, self._directory),
            {name: value for name, value in found.values.items() if name in names and value is not None},
            replace(self._inputs, variables=tuple(sorted(name for name, value in found.values.items() if value))),
            tuple(dict.fromkeys(os.path.relpath(path, self._directory) for path in (*files, *found.env_files))),
            tuple(dict.fromkeys(map(str, (*found.env_files, *link_targets)))),
            {name: value or "" for name, value in found.values.items()},
            found.command_values,
            find_home(),
        )

    def build(self, services: Sequence[str], platform: str, host: str, on_line: Callable[[str], None]) -> None:
        """Build the images of these services in the Docker Engine at `host`. Raises `ImageError`."""
        arguments = self._select().to_arguments()
        repeat = f"docker compose {shlex.join(arguments)} build"
        if self._inputs.files == (DOCKERFILE,):
            repeat = "docker build ."
        # An attestation would turn the image into an index, which differs in every build.
        env = {"DOCKER_HOST": host, "DOCKER_DEFAULT_PLATFORM": platform, "BUILDX_NO_DEFAULT_ATTESTATIONS": "1"}
        run_tool(
            [*_find_program(), "--progress=plain", *arguments, "build", "--", *services],
            timeout=BUILD_TIMEOUT_SECONDS,
            advice=f"Correct the build. `DOCKER_DEFAULT_PLATFORM={platform} {repeat}` repeats it.",
            env=env | _NO_PROFILES,
            on_line=on_line,
        )

    def _select(self) -> ComposeOptions:
        """Return the options that leave no choice to Compose."""
        if not self._inputs.files:
            self.recall(None)
        directory = self._directory
        paths = [join_path(directory, name) for name in self._inputs.files]
        files = [str(self._dockerfile_project if path == directory / DOCKERFILE else path) for path in paths]
        env_files = [join_path(directory, name) for name in self._inputs.env_files] or find_default_env_files(directory)
        return ComposeOptions(self.read_name(), files, list(map(str, env_files)), self._inputs.profiles, str(directory))

    @cached_property
    def _name_and_variables(self) -> tuple[str, Mapping[str, str]]:
        """The project's name, and the values of `_IGNORED_VARIABLES` in the environment or the env files."""
        directory = self._nearest_directory
        env_files = [join_path(self._cwd, name) for name in self._options.env_files if name]
        _require_files(env_files, "Correct the path after `--env-file`.")
        directories = (directory,) if self._named_files else (directory, self._cwd)
        scope = Scope(directory, env_files or [path for item in directories for path in find_default_env_files(item)])
        files = self._named_files or [path for path in self._nearby if path.parent == directory]
        names = self._read_declared_names(files)
        texts = {name: f"${{{name}-}}" for name in _IGNORED_VARIABLES}
        result = _interpolate(self._options.project, names[-1] if names else "", texts, scope)
        if not self._named_files and not self._options.project:
            self._check_names(result["name"], names, result["x-values"]["COMPOSE_FILE"])
        return result["name"], result["x-values"]

    def _check_names(self, name: str, declared: Sequence[str], compose_file: str) -> None:
        """Raise `Invalid` if the user may mean another project, such as staging, that an ignored file names."""
        paths = (join_path(self._cwd, path) for path in compose_file.split(os.pathsep))
        ignored = list(filter(Path.is_file, paths)) or self._overrides
        others = self._read_declared_names(ignored)[-1:]
        if ignored and self._default_files and ignored[0].parent != self._nearest_directory:
            others = others or [ignored[0].parent.name]
        if len(set(declared)) > 1 or set(others) - {name, *declared}:
            raise Invalid(
                f"The Compose files name different projects: {', '.join(sorted({name, *declared, *others}))}.",
                "Select the project with `-p`, or its files with `-f`.",
                reason=Reason.COMPOSE_INVALID,
            )

    def _read_declared_names(self, files: Sequence[Path]) -> list[str]:
        """Return each `name` in some Compose files before any substitution. `-p` replaces them."""
        paths = [] if self._options.project else [path for path in files if path.is_file() and path.name != DOCKERFILE]
        return [str(item["name"]) for path in paths for item in load_documents(path) if item.get("name")]

    def _choose_directory(self, known: Inputs) -> Path:
        """Return the project's directory. `-p` also finds it from a directory above or below it."""
        found = self._nearest_directory
        root, repository = find_repository(found)
        if self._named_files or not Path(known.source).is_relative_to(repository):
            return found
        remembered = root / Path(known.source).relative_to(repository)
        real = found.resolve()
        is_related = remembered.is_relative_to(real) or real.is_relative_to(remembered)
        is_selected = (is_related and self._options.project) or not self._default_files
        has_files = all((remembered / name).exists() for name in known.files)
        return remembered if is_selected and has_files and remembered != real else found

    def _to_portable_values(self, key: str, values: Iterable[str]) -> tuple[str, ...]:
        """Return the values of an option in a form that is equal in all checkouts."""
        names = list(filter(None, values))
        if key == "profiles":
            return tuple(sorted(set(names)))
        root = find_checkout(self._directory)
        stored = []
        for name in names:
            path = join_path(self._cwd, name)
            is_outside = Path(name).is_absolute() and not path.parent.resolve().is_relative_to(root)
            stored.append(
                name if is_outside else os.path.relpath(path.parent.resolve() / path.name, self._directory.resolve())
            )
        return tuple(stored)

    def _check_ignored_inputs(self, previous: Inputs | None) -> None:
        """Report the variables and the override file that Compose would use. If the intent is unknown, refuse."""
        is_remembered = bool(previous and previous.files)
        for name, key in _IGNORED_VARIABLES.items():
            if self._name_and_variables[1][name] and not getattr(self._options, key):
                message = f"{name} is set, but `fairlead deploy` ignores it."
                if not is_remembered:
                    raise _build_choice_error(message, f"Unset it, or replace it with `{_FLAGS[key]}`.")
                self._warnings.append(message)
        if self._overrides and not is_remembered:
            message = f"{self._overrides[0].name} is ignored unless `-f` names it."
            if previous:  # Version 0.6.0 may have deployed the file.
                raise _build_choice_error(message, "Name each file that you want to deploy with `-f`.")
            self._warnings.append(message)

    def _check_dockerfile(self, previous: Inputs | None) -> None:
        """Keep a Dockerfile that may belong to a Compose project from becoming a new project."""
        files = [path for path in self._nearby if path.name in DEFAULT_FILES or path.parent == self._cwd]
        if files and previous is None:
            other = os.path.relpath(files[0])
            message = f"The project could be the Dockerfile alone, or {other}."
            raise _build_choice_error(message, f"Add `-f {DOCKERFILE}` or `-f {shlex.quote(other)}`.")
        if files and files[0].name in DEFAULT_FILES and files[0].parent == self._directory:
            self._warnings.append(f"{files[0].name} is ignored, because the project is a Dockerfile. `-f` selects it.")


@contextmanager
def open_compose(options: ComposeOptions) -> Iterator[Compose]:
    """Yield Compose for a project. A directory with only a Dockerfile is a project with the service `web`."""
    with TemporaryDirectory(prefix="fairlead-") as directory:
        path = Path(directory, DEFAULT_FILES[0])
        path.write_bytes(_DOCKERFILE_PROJECT)
        yield Compose(options, path)


def _find_in(directory: Path, patterns: Sequence[str]) -> list[Path]:
    return [path for pattern in patterns for path in sorted(directory.glob(pattern)) if path.is_file()]


def _find_above(directory: Path, patterns: Sequence[str]) -> list[Path]:
    """Return the matching files of the nearest directory that has any."""
    return next(filter(None, (_find_in(path, patterns) for path in (directory, *directory.parents))), [])


def _require_files(paths: Iterable[Path], next_step: str) -> None:
    for path in paths:
        if not path.exists():
            raise Invalid(f"{os.path.relpath(path)} does not exist.", next_step, reason=Reason.COMPOSE_INVALID)


def _build_choice_error(message: str, next_step: str) -> Refused:
    next_step += " The project remembers your options."
    return Refused(f"{message} Nothing was changed.", next_step, reason=Reason.RELEASE_REJECTED)


def _interpolate(project: str, declared_name: str, texts: Mapping[str, str], scope: Scope) -> Any:
    """Return a project without services, in whose `x-values` Compose has substituted the variables."""
    options = ComposeOptions(project, ["-"], list(map(str, scope.env_files)), directory=str(scope.directory))
    document = {"services": {}, "x-values": texts} | ({"name": declared_name} if declared_name else {})
    return _unescape_dollars(json.loads(_run_config(options, "json", json.dumps(document, ensure_ascii=False)).stdout))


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


def _run_config(options: ComposeOptions, output: str, text: str = "") -> subprocess.CompletedProcess[str]:
    try:
        result = subprocess.run(
            [*_find_program(), *options.to_arguments(), "config", f"--format={output}"],
            env=None if text else os.environ | _NO_PROFILES,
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
        "Correct the files. `docker compose config` checks them.",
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
                target[key.value] = to_value(child)


def _unescape_dollars(value: Any) -> Any:
    """Return the real values. Compose prints `$` as `$$`, so that its output is a valid input."""
    if isinstance(value, dict):
        return {_unescape_dollars(key): _unescape_dollars(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_unescape_dollars(item) for item in value]
    return value.replace("$$", "$") if isinstance(value, str) else value
