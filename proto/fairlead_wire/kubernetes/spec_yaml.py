"""The only YAML loader for a cluster spec. The controller validates its result, and the client finds files in it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import yaml

from fairlead_wire.kubernetes.manifest_paths import MAX_SPEC_LENGTH
from fairlead_wire.util.text_files import normalize_invisible

MAX_VALUES = 50_000
MAX_DEPTH = 40
_MAX_EXCERPT_LENGTH = 40
_STRING_TAG = "tag:yaml.org,2002:str"


class UnsupportedYamlError(yaml.YAMLError):
    """The YAML is invalid or unsupported at `line`, which is counted from 1."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(f"line {line}: {message}")
        self.line = line
        self.message = message


class _Loader(yaml.SafeLoader):
    """A YAML loader that reads every key as a string, including `yes` and `010`."""

    def flatten_mapping(self, node: yaml.MappingNode) -> None:
        super().flatten_mapping(node)
        for key, _ in node.value:
            if isinstance(key, yaml.ScalarNode):
                key.tag = _STRING_TAG

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        try:
            return super().construct_object(node, deep)
        except ValueError:  # an impossible date, or a number with thousands of digits
            raise UnsupportedYamlError(
                node.start_mark.line + 1,
                f"YAML reads {format_excerpt(node.value)} as an invalid date or number. Put it in quotes.",
            ) from None


@dataclass(frozen=True)
class SpecDocument:
    """The values of a spec. `root` has their positions in `text`, which has no invisible characters."""

    content: Any
    root: yaml.Node | None
    text: str


def load_spec_document(text: str) -> SpecDocument:
    """Parse the YAML of a spec.

    Raises `yaml.YAMLError` for invalid YAML or several documents, and `UnsupportedYamlError` for YAML that a spec
    cannot use.
    """
    if len(text) > MAX_SPEC_LENGTH:
        raise UnsupportedYamlError(1, f"the spec has {len(text)} characters. The limit is {MAX_SPEC_LENGTH}.")
    text = normalize_invisible(text)
    try:
        _check_complexity(text)
    except (ValueError, OverflowError):
        raise yaml.YAMLError("an escape sequence is not a Unicode character") from None
    loader = _Loader(text)
    try:
        root = loader.get_single_node()
        return SpecDocument(loader.construct_document(root) if root is not None else None, root, text)
    finally:
        loader.dispose()


def format_excerpt(text: str) -> str:
    """Return the first line of a text, truncated for use in a message."""
    line, _, more = text.strip().partition("\n")
    return f"{line[:_MAX_EXCERPT_LENGTH]}..." if more or len(line) > _MAX_EXCERPT_LENGTH else line


def _check_complexity(text: str) -> None:
    """Reject aliases and oversized documents before any value is built.

    A few nested aliases can expand to billions of values, or refer to themselves.
    """
    depth = 0
    for count, event in enumerate(yaml.parse(text, yaml.SafeLoader)):
        line = event.start_mark.line + 1 if event.start_mark else 1
        depth += isinstance(event, yaml.CollectionStartEvent) - isinstance(event, yaml.CollectionEndEvent)
        if isinstance(event, yaml.AliasEvent):
            raise UnsupportedYamlError(
                line, "YAML aliases are not supported in a spec. Replace the alias with its value."
            )
        if count > MAX_VALUES:
            raise UnsupportedYamlError(line, f"the spec has more than {MAX_VALUES} keys and values. Reduce its size.")
        if depth > MAX_DEPTH:
            raise UnsupportedYamlError(line, "the YAML is nested too deeply. Check that the file is a cluster spec.")
