"""Decides which versions an update requests. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from fairlead_wire.errors import Invalid
from fairlead_wire.images.versions import (
    IMAGE_TEMPLATES,
    KUBERNETES,
    Versions,
    find_newest_patch,
    get_pinned_versions,
    get_series,
    list_image_programs,
    raise_versions,
)
from fairlead_wire.protocol.facts import parse_version

DEBIAN = "debian"
"""The name for `--only` of Debian's security updates."""


@dataclass(frozen=True)
class VersionChange:
    """A program's current and new version. `is_tested` is set if this release was tested with the new one."""

    program: str
    current: str
    new: str
    is_tested: bool


def parse_kubernetes_option(text: str, current: str, tested: Sequence[str]) -> tuple[str, bool]:
    """Return the version for --kubernetes, and whether the user has chosen its patch. Versions have no `v`.

    A minor version stands for its newest tested patch, or for the current one if that is newer. Raises `Invalid`.
    """
    match = re.fullmatch(r"v?(1\.[0-9]{1,3})(\.[0-9]{1,3})?", text.strip().lower())
    if match is None:
        raise Invalid(f"{text!r} is not a Kubernetes version.", f"Use a version such as {get_series(tested[-1])}.")
    patches = [version for version in (*tested, current) if get_series(version) == match[1]]
    if not patches:
        minors = " and ".join(dict.fromkeys(map(get_series, tested)))
        raise Invalid(
            f"Kubernetes {match[1]} is not supported. This version of Fairlead supports {minors}.",
            "A later minor version requires a later release of Fairlead.",
        )
    version = match[1] + match[2] if match[2] else max(patches, key=parse_version)
    if parse_version(version) < parse_version(current):
        raise Invalid(
            f"Kubernetes {version} is older than the cluster's {current}.",
            "To return to an earlier version, run `fairlead rollout undo`.",
        )
    return version, bool(match[2])


def validate_selection(only: Collection[str], current: Versions) -> None:
    """Raise `Invalid` if --only names something that the cluster does not run."""
    if unknown := sorted(set(only) - {*current, DEBIAN}):
        raise Invalid(
            f"The cluster does not run {unknown[0]!r}.", f"Choose from: {', '.join(sorted({*current, DEBIAN}))}."
        )


def find_minimum_versions(current: Versions, kubernetes: str) -> dict[str, str]:
    """Return the versions of an update that selects no program.

    A patch update keeps them all. A minor upgrade is an ordinary revision, which has at least the pinned versions.
    """
    pinned = {name: item for name, item in get_pinned_versions(f"v{kubernetes}").items() if name in current}
    if get_series(kubernetes) == get_series(current[KUBERNETES]):
        return {name: current[name] for name in pinned} | {KUBERNETES: kubernetes}
    return raise_versions(pinned, current) | {KUBERNETES: kubernetes}


def list_unpatchable(versions: Versions) -> set[str]:
    """Return the programs in the images that this release cannot build, because it pins another series for them."""
    pinned = get_pinned_versions(f"v{versions[KUBERNETES]}")
    moved = {name for name in versions.keys() & pinned if get_series(versions[name]) != get_series(pinned[name])}
    images = (programs for programs in map(list_image_programs, IMAGE_TEMPLATES) if not moved.isdisjoint(programs))
    return {name for programs in images for name in programs}


def choose_versions(minimum: Versions, offered: Mapping[str, Iterable[str]], only: Collection[str]) -> dict[str, str]:
    """Return the newest offered patch of each selected program. An empty selection includes all."""
    return {
        name: find_newest_patch(version, offered.get(name, ())) if name in only or not only else version
        for name, version in minimum.items()
    }


def list_changes(current: Versions, chosen: Versions, tested_kubernetes: Collection[str]) -> list[VersionChange]:
    """Return the programs whose version changes, by name."""
    tested = {
        *get_pinned_versions(f"v{chosen[KUBERNETES]}").items(),
        *((KUBERNETES, item) for item in tested_kubernetes),
    }
    return [
        VersionChange(name, current[name], version, (name, version) in tested)
        for name, version in sorted(chosen.items())
        if version != current[name]
    ]
