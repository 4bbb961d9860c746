"""Finds the files and the variables that a project's Compose files refer to.

Docker Compose reports neither its includes nor the values that it substituted.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml

from fairlead_cli.deploy.translation.inputs import Document
from fairlead_wire.errors import Invalid
from fairlead_wire.kubernetes.object_fields import get_field, get_map
from fairlead_wire.reasons import Reason

_BaseLoader: Any = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
_VARIABLE_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_REFERENCE = re.compile(rf"\$(?:\$|\{{?({_VARIABLE_NAME.pattern}))")
_YAML_LITERAL = re.compile(r"null|true|false|-?(0|[1-9][0-9]{0,19})(\.[0-9]+)?(e[+-][0-9]+)?")


class _Composer(yaml.composer.Composer):
    def compose_node(self: Any, parent: Any, index: Any) -> Any:
        """Return the next node. As in Compose, an anchor can be defined again."""
        if not self.check_event(yaml.AliasEvent):
            self.anchors.pop(self.peek_event().anchor, None)
        return super().compose_node(parent, index)


class YamlLoader(_Composer, _BaseLoader):  # type: ignore[misc]
    """Parses YAML into nodes."""

    def __init__(self, stream: str | bytes) -> None:
        _BaseLoader.__init__(self, stream)
        self.anchors = {}


@dataclass(frozen=True)
class Scope:
    """The directory of a Compose file's relative paths, and the env files with its variables. The last file wins."""

    directory: Path
    env_files: Sequence[Path]


@dataclass
class References:
    """Collects the files and the variables of the normalized project `document`, without those of unused services.

    `interpolate` lets Compose substitute the variables in some texts. `values` has None for a variable that is not
    set. `command_values` has the variables in each service's command, entrypoint and health check.
    """

    document: Document
    interpolate: Callable[[Mapping[str, str], Scope], Mapping[str, str]]
    files: list[Path] = field(default_factory=list)
    env_files: list[Path] = field(default_factory=list)
    values: dict[str, str | None] = field(default_factory=dict)
    command_values: dict[str, dict[str, str]] = field(default_factory=dict)

    def add_project(self, files: Sequence[Path], scope: Scope) -> None:
        """Add the main project or an included project. Compose has already rejected cycles."""
        documents = [document for path in files for document in self._load(path)]
        names = {name for path in scope.env_files for name in self._add_env_file(path)}
        names.update(*map(self._find_shared_names, documents))
        commands: dict[str, set[str]] = {}
        for service in get_map(self.document, "services"):
            # A key that `!override` or `!reset` replaces still counts, which can only add checks.
            for spec, spec_scope in self._list_specs(documents, service, scope):
                names |= self._add_service(spec, spec_scope)
                texts = [spec.get("command"), spec.get("entrypoint"), get_field(spec, "healthcheck", "test")]
                commands.setdefault(service, set()).update(_find_names(texts))
        values = self._read_variables(names, scope)
        for name, value in values.items():
            # An included project can have its own value.
            is_shared = self.values.get(name, value) == value
            self.values[name if is_shared else f"{name} in {scope.directory.name}"] = value
        for service, used_names in commands.items():
            self.command_values.setdefault(service, {}).update({name: values[name] or "" for name in used_names})
        for document in documents:
            for entry in _to_list(document.get("include")):
                self._add_include(entry if isinstance(entry, dict) else {"path": entry}, scope)

    def _find_shared_names(self, document: Document) -> set[str]:
        """Return the variables that a file refers to outside its services."""
        sections = ("secrets", "configs", "volumes", "networks")
        used = [get_map(document, section, name) for section in sections for name in get_map(self.document, section)]
        names = _find_names([*used, document.get("include"), document.get("x-fairlead")])
        return names | {item["environment"] for item in used if item.get("environment")}

    def _add_include(self, entry: Document, scope: Scope) -> None:
        if files := self._resolve(entry.get("path"), scope):
            directory = next(iter(self._resolve(entry.get("project_directory"), scope)), files[0].parent)
            env_files = self._resolve(entry.get("env_file"), scope) or find_default_env_files(directory)
            self.add_project(files, Scope(directory, [*env_files, *scope.env_files]))

    def _list_specs(self, documents: list[Document], service: str, scope: Scope) -> Iterator[tuple[Document, Scope]]:
        """Yield a service's definition in each document, and the definitions that it extends."""
        for document in documents:
            spec = dict(get_map(document, "services", service))
            yield spec, scope
            if base := spec.get("extends"):
                name = self._expand(base["service"] if isinstance(base, dict) else base, scope)
                file = get_field(spec, "extends", "file")
                if not file:
                    yield from self._list_specs([document], name, scope)
                for path in self._resolve(file, scope):
                    yield from self._list_specs(self._load(path), name, replace(scope, directory=path.parent))

    def _add_service(self, spec: Document, scope: Scope) -> set[str]:
        names = _find_names(spec)
        for variables in (spec.get("environment"), get_field(spec, "build", "args")):
            if isinstance(variables, dict):
                names |= {name for name, value in variables.items() if value is None}
            else:
                names |= {str(entry) for entry in _to_list(variables) if "=" not in str(entry)}
        paths = [entry["path"] if isinstance(entry, dict) else entry for entry in _to_list(spec.get("env_file"))]
        self.files += self._resolve(spec.get("label_file"), scope)
        return names.union(*map(self._add_env_file, self._resolve(paths, scope)))

    def _add_env_file(self, path: Path) -> set[str]:
        """Add an env file, and return the variables that it refers to or passes through."""
        if not path.is_file():
            return set()
        self.env_files.append(path)
        lines = [line.strip() for line in path.read_text(encoding="utf-8-sig", errors="replace").splitlines()]
        passed = set(filter(_VARIABLE_NAME.fullmatch, lines))
        return passed | _find_names([line for line in lines if not line.startswith("#")])

    def _read_variables(self, names: set[str], scope: Scope) -> dict[str, str | None]:
        """Return the values. The output of `config --environment` is ambiguous if a value has several lines."""
        values = {name: os.environ.get(name) for name in sorted(names)}
        missing = [name for name, value in values.items() if value is None and _VARIABLE_NAME.fullmatch(name)]
        if missing and scope.env_files:
            # The prefix distinguishes an empty variable from a missing one.
            found = self.interpolate({name: f"${{{name}+=}}${{{name}-}}" for name in missing}, scope)
            values |= {name: value[1:] for name, value in found.items() if value}
        return values

    def _expand(self, text: object, scope: Scope) -> str:
        return self.interpolate({"text": str(text)}, scope)["text"] if "$" in str(text) else str(text)

    def _resolve(self, texts: object, scope: Scope) -> list[Path]:
        """Return those of these paths that exist. An optional file or a remote include does not."""
        paths = (join_path(scope.directory, self._expand(text, scope)) for text in _to_list(texts))
        return list(filter(Path.exists, paths))

    def _load(self, path: Path) -> list[Document]:
        self.files.append(path)
        return load_documents(path)


def load_documents(path: Path) -> list[Document]:
    """Return the YAML documents of a Compose file, before any substitution. Raises `Invalid`."""
    try:
        values = [to_value(node) for node in yaml.compose_all(path.read_bytes(), YamlLoader)]
    except (OSError, RecursionError, TypeError, yaml.YAMLError) as error:
        raise Invalid(
            f"Cannot read {os.path.relpath(path)}: {' '.join(str(error).split())}.",
            "Correct the file. `docker compose config` checks it.",
            reason=Reason.COMPOSE_INVALID,
        ) from None
    return [value for value in values if isinstance(value, dict)]


def to_value(node: yaml.Node) -> Any:
    """Return the value of a YAML node. PyYAML's own rules differ from Compose's, and fail for a text such as `=`."""
    if isinstance(node, yaml.MappingNode):
        value = {key.value: to_value(child) for key, child in node.value}
        for merged in _to_list(value.pop("<<", None)):
            value = merged | value
        return value
    if isinstance(node, yaml.ScalarNode):
        text = "null" if node.value in ("", "~") else node.value
        return json.loads(text) if not node.style and _YAML_LITERAL.fullmatch(text) else node.value
    return [to_value(child) for child in node.value]


def join_path(directory: Path, path: str) -> Path:
    """Return an absolute path. Like Compose, this keeps symbolic links."""
    return Path(os.path.normpath(directory / os.path.expanduser(path)))  # noqa: PTH111


def find_default_env_files(directory: Path) -> list[Path]:
    """Return a directory's .env, if it has one."""
    return list(filter(Path.is_file, [directory / ".env"]))


def _find_names(value: object) -> set[str]:
    return set(filter(None, _REFERENCE.findall(json.dumps(value))))


def _to_list(value: object) -> list[Any]:
    if isinstance(value, list):
        return value
    return [value] if value else []
