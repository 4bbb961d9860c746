"""Loads a YAML document and records the line of each value."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import yaml

from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.spec_yaml import format_excerpt, load_spec_document
from fairlead_wire.util.storable_text import clean_text, describe_unstorable


class LineIndex:
    """Maps field paths such as "spec.network.pods" to their line numbers and source text."""

    def __init__(self, root: yaml.Node | None, file_name: str, text: str) -> None:
        self._file_name = file_name
        self._text = text
        self._lines: dict[str, int] = {}
        self._values: dict[str, yaml.Node] = {}
        self._duplicates: list[Problem] = []
        if root is not None:
            self._index_node(root, ())

    def format_location(self, path: str) -> str:
        """Return a field's location, such as "cluster.yaml:12 spec.network.pods"."""
        return f"{self._file_name}:{self.find_line(path)} {path}"

    def find_line(self, path: str) -> int:
        """Return the line of a field, or of its closest ancestor if the field is missing."""
        while path not in self._lines and path:
            path = path.rpartition(".")[0]
        return self._lines.get(path, 1)

    def get_source_text(self, path: str) -> str:
        """Return a value as it was typed, such as `010` instead of 8, or "" if there is none."""
        node = self._values.get(path)
        if node is None:
            return ""
        scalar = isinstance(node, yaml.ScalarNode)
        return format_excerpt(node.value if scalar else self._text[node.start_mark.index : node.end_mark.index])

    def list_duplicate_keys(self) -> list[Problem]:
        """Return a problem for each repeated key, of which YAML would silently use the last."""
        return self._duplicates

    def list_unstorable_text(self) -> list[Problem]:
        """Return a problem for each key or value with an escape sequence that a database cannot store."""
        problems = []
        for path, node in self._values.items():
            value = node.value if isinstance(node, yaml.ScalarNode) else ""
            if character := describe_unstorable(path + value):
                message = f"must not contain {character}. Remove the escape sequence."
                problems.append(Problem(clean_text(self.format_location(path)), message))
        return problems

    def sort_by_line(self, problems: Iterable[Problem]) -> list[Problem]:
        """Sort problems by the line of their field."""
        return sorted(problems, key=lambda problem: self.find_line(problem.where.partition(" ")[2]))

    def _index_node(self, node: yaml.Node, path: tuple[str, ...]) -> None:
        """Record the line and the YAML node of a value and of all values inside it."""
        self._lines.setdefault(".".join(path), node.start_mark.line + 1)
        self._values[".".join(path)] = node
        if isinstance(node, yaml.MappingNode):
            self._index_mapping(node, path)
        elif isinstance(node, yaml.SequenceNode):
            for index, item in enumerate(node.value):
                self._index_node(item, (*path, str(index)))

    def _index_mapping(self, node: yaml.MappingNode, path: tuple[str, ...]) -> None:
        """Record the line of each key of a mapping, and a problem for each repeated key."""
        key_lines: dict[str, int] = {}
        for key, value in node.value:
            line = key.start_mark.line + 1
            name = str(key.value)
            if name in key_lines:
                field_path = ".".join((*path, name))
                message = f"duplicate key (first defined on line {key_lines[name]}). Remove one of them."
                self._duplicates.append(Problem(f"{self._file_name}:{line} {field_path}", message))
            key_lines[name] = line
            self._lines[".".join((*path, name))] = line
            self._index_node(value, (*path, name))


def load_yaml_with_lines(text: str, file_name: str) -> tuple[Any, LineIndex]:
    """Return the content of a YAML document and its line index. Raises the errors of `load_spec_document`."""
    document = load_spec_document(text)
    return document.content, LineIndex(document.root, file_name, document.text)
