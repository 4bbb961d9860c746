"""Edits the text of the files that list pinned versions, and keeps their comments. No I/O."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from fairlead_cli.builder.kubernetes_releases import ETCD, get_minor_version
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_wire.errors import Invalid

MAX_SUPERSEDED_PATCHES = 3
"""For each image or released file. A build of an older patch lists its inputs as unverified."""
PATCH_NUMBER = re.compile(r"(\d+\.\d+\.)(\d+)")
ENTRY = re.compile(r'^"([^"]+)" = .*\n', re.MULTILINE)
COMMENTED_ENTRIES = re.compile(r'(?:^#.*\n)*(?:^".*\n)+', re.MULTILINE)
RELEASE_ROWS = re.compile(r"(?:^\| v1\.\S+ \| \S+ \| \S+ \|\n)+", re.MULTILINE)


def replace_version(text: str, program: str, old: str, new: str) -> str:
    """Return versions.toml with another version of a program. `old` may be one of its `for_kubernetes` versions."""
    start, end = _find_table(text, f"programs.{program}")
    return text[:start] + text[start:end].replace(f'"{old}"', f'"{new}"') + text[end:]


def add_entries(text: str, table: str, entries: Mapping[str, str], source: str) -> str:
    """Return versions.toml with more digests or checksums, below a comment that names their source."""
    if not entries:
        return text
    _, end = _find_table(text, table)
    lines = [f"# {source}", *(f'"{key}" = "{value}"' for key, value in entries.items())]
    return text[:end] + "".join(f"{line}\n" for line in lines) + text[end:]


def prune_entries(text: str, current: Collection[str]) -> str:
    """Return versions.toml without the oldest superseded digests and checksums. `current` are the keys in use."""
    superseded: dict[str, list[str]] = {}
    for key in sorted(set(ENTRY.findall(text)).difference(current), key=_list_patch_numbers):
        superseded.setdefault(PATCH_NUMBER.sub(r"\1", key), []).append(key)
    expired = {key for keys in superseded.values() for key in keys[:-MAX_SUPERSEDED_PATCHES]}

    def prune(block: re.Match[str]) -> str:
        remaining = ENTRY.sub(lambda entry: "" if entry[1] in expired else entry[0], block[0])
        return remaining if ENTRY.search(remaining) else ""

    return COMMENTED_ENTRIES.sub(prune, text)


def add_catalog_entry(text: str, release: str, entry: str) -> str:
    """Return the controller's catalog with the entry of a minor version's newest patch. Raises Invalid."""
    if entry in text:
        return text
    prefix = entry.partition(release)[0] + get_minor_version(release)
    siblings = list(re.finditer(rf"^( *){re.escape(prefix)}\..*\n", text, re.MULTILINE))
    if not siblings:
        raise Invalid(f"The catalog has no release of {get_minor_version(release)}.", f"Add `{entry}` manually.")
    last = siblings[-1]
    return f"{text[: last.end()]}{last[1]}{entry}\n{text[last.end() :]}"


def replace_release_rows(text: str, releases: Mapping[str, RecipeCatalog]) -> str:
    """Return the manual's page with a table row for each tested Kubernetes release."""
    rows = ""
    for release, recipes in releases.items():
        images = (recipes.recipes[recipes.resolve_for_release(name, release)].images[0] for name in (ETCD, "coredns"))
        etcd, coredns = (image.rpartition(":")[2] for image in images)
        rows += f"| {release} | {etcd.partition('-')[0]} | {coredns} |\n"
    return RELEASE_ROWS.sub(rows, text, count=1)


def _find_table(text: str, name: str) -> tuple[int, int]:
    """Return the start and end of a TOML table's lines, which end at an empty line. Raises Invalid."""
    match = re.search(rf"^\[{re.escape(name)}\]\n((?:.+\n)*)", text, re.MULTILINE)
    if match is None:
        raise Invalid(f"versions.toml has no table [{name}].", "Restore the file with Git.")
    return match.span(1)


def _list_patch_numbers(key: str) -> list[int]:
    return [int(patch) for _, patch in PATCH_NUMBER.findall(key)]
