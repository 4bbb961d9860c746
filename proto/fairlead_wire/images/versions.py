"""Reads the pinned versions of third-party programs, and converts between versions and image references.

A fleet may run newer patches than the pinned ones. It never leaves a program's *series*, which is its minor version.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path

from fairlead_wire.errors import Invalid
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.protocol.facts import parse_version

Versions = Mapping[str, str]
"""Versions such as "1.5.4", by program name."""
VERSIONS_FILE = Path(__file__).with_name("versions.toml")
KUBERNETES = "kubernetes"
"""The spec has the version of this program."""
_FINAL_VERSION = r"(?:0|[1-9][0-9]{0,3})(?:\.(?:0|[1-9][0-9]{0,3})){2}"
_PLACEHOLDER = re.compile(r"\{([a-z-]+)\}")
_RELEASED_REFERENCES = {
    "fairlead/containerd:2.4.3-1-runc1.5.3": "fairlead/containerd:2.4.3-1",
    "fairlead/restic:0.18.1": "fairlead/restic:0.18",
}
"""The shorter references under which Fairlead 0.4.0 released these versions."""


@dataclass(frozen=True)
class Program:
    """A program's pinned version and Go module. `for_kubernetes` has other versions, by Kubernetes minor version."""

    version: str
    module: str
    for_kubernetes: Mapping[str, str] = field(default_factory=dict)


# Only the image builder needs the tables from [[downloads]] on, which take most of the time to parse.
_VERSIONS_TEXT, _UPSTREAM_HEADER, _UPSTREAM_TEXT = VERSIONS_FILE.read_text(encoding="utf-8").partition(
    "\n[[downloads]]"
)
_DOCUMENT = tomllib.loads(_VERSIONS_TEXT)
PROGRAMS: Mapping[str, Program] = {
    name: Program(entry["version"], entry["module"], entry.get("for_kubernetes", {}))
    for name, entry in _DOCUMENT["programs"].items()
}
IMAGE_TEMPLATES: Mapping[str, str] = _DOCUMENT["images"]
"""The references of the images that can be patched, by recipe name."""


def parse_upstream_pins() -> Mapping[str, object]:
    """Return the tables with the downloads, digests and checksums, which the image builder validates."""
    return tomllib.loads(_UPSTREAM_HEADER + _UPSTREAM_TEXT)


def list_image_programs(name: str) -> list[str]:
    """Return the programs that can be patched in a recipe's image."""
    return _PLACEHOLDER.findall(IMAGE_TEMPLATES.get(name, ""))


def get_pinned_versions(kubernetes: str = "") -> dict[str, str]:
    """Return the pinned versions of the programs that can be patched, for a Kubernetes version such as "v1.37.2"."""
    names = sorted({program for name in IMAGE_TEMPLATES for program in list_image_programs(name)})
    return {name: PROGRAMS[name].for_kubernetes.get(get_series(kubernetes), PROGRAMS[name].version) for name in names}


def get_series(version: str) -> str:
    """Return a version without its patch number."""
    return version.rpartition(".")[0]


def is_final_version(version: str) -> bool:
    """Return whether a version has three numbers, without a `v` and without a suffix such as `-rc.1`."""
    return re.fullmatch(_FINAL_VERSION, version) is not None


def find_newest_patch(current: str, candidates: Iterable[str]) -> str:
    """Return the newest final version in the series of `current`, which is never older than `current`."""
    patches = (item for item in candidates if is_final_version(item) and get_series(item) == get_series(current))
    return max((current, *patches), key=parse_version)


def raise_versions(versions: Versions, *others: Versions) -> dict[str, str]:
    """Return the versions, each raised to the newest patch of its series that one of the `others` has."""
    return {name: find_newest_patch(old, (item.get(name, "") for item in others)) for name, old in versions.items()}


def validate_versions(versions: Versions, kubernetes: str = "") -> None:
    """Raise `Invalid` unless each version is a final patch in the pinned series of a program that can be patched."""
    pinned = get_pinned_versions(kubernetes)
    for name, version in versions.items():
        if name not in pinned:
            raise Invalid(f"Unknown program {name[:60]!r}.", f"Choose from: {', '.join(pinned)}.")
        if not is_final_version(version) or get_series(version) != get_series(pinned[name]):
            raise Invalid(
                f"Version {version[:60]!r} of {name} is not a final patch of {get_series(pinned[name])}.",
                f"Use a version such as {pinned[name]}. Another minor version requires another release of Fairlead.",
            )


def format_image(name: str, versions: Versions) -> str:
    """Return the reference of a recipe's image with these versions."""
    reference = IMAGE_TEMPLATES[name].format_map(versions)
    return _RELEASED_REFERENCES.get(reference, reference)


def _compile_pattern(template: str) -> re.Pattern[str]:
    literals = _PLACEHOLDER.split(normalize_reference(template))[::2]
    # A later edition can raise a suffix such as `-1`, and must still recognize the versions of earlier revisions.
    parts = (re.sub(r"\\-[0-9]+", r"-[0-9]+", re.escape(literal)) for literal in literals)
    return re.compile(f"({_FINAL_VERSION})".join(parts))


_PATTERNS = {name: _compile_pattern(template) for name, template in IMAGE_TEMPLATES.items()}
_FULL_REFERENCES = {normalize_reference(old): normalize_reference(new) for new, old in _RELEASED_REFERENCES.items()}


@lru_cache(maxsize=1024)
def parse_image(reference: str) -> tuple[str, Versions]:
    """Return the recipe name and the versions in an image's tag. Both are empty if the image cannot be patched."""
    full = normalize_reference(reference)
    for name, pattern in _PATTERNS.items():
        if match := pattern.fullmatch(_FULL_REFERENCES.get(full, full)):
            return name, dict(zip(list_image_programs(name), match.groups(), strict=True))
    return "", {}


def read_image_versions(references: Iterable[str]) -> dict[str, str]:
    """Return the versions in the references of one release's images."""
    return {program: version for item in references for program, version in parse_image(item)[1].items()}


def format_version_options(versions: Versions, kubernetes: str) -> list[str]:
    """Return the options of `fairlead images bundle create` for the patches that differ from the pinned ones."""
    pinned = get_pinned_versions(kubernetes)
    return [
        f"--with={name}={version}"
        for name, version in sorted(versions.items())
        if version != pinned[name] and get_series(version) == get_series(pinned[name])
    ]


def format_bundle_command(kubernetes: str, references: Iterable[str], *options: str) -> str:
    """Return the command that creates a bundle with the versions of these images."""
    words = (
        f"--kubernetes {kubernetes}",
        *format_version_options(read_image_versions(references), kubernetes),
        *options,
    )
    return f"fairlead images bundle create {' '.join(words)} --out bundle.tar"
