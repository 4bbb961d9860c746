"""Moves the pinned versions in this checkout to their newest published patches, and prints a report in Markdown.

    make update-pins
    make update-pins ARGS='runc traefik'

A program that cannot be moved keeps its files. The command exits with code 1 if anything failed, and you can run it
again to continue. It compiles nothing.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
import tomllib
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from fairlead_cli.builder.cache import BuildCache, get_default_cache_root
from fairlead_cli.builder.go import build, pins
from fairlead_cli.builder.kubernetes_releases import KUBERNETES, get_minor_version, strip_release_suffix
from fairlead_cli.builder.recipe import Download, GoBinary
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.upstream.download import fetch_checksum
from fairlead_cli.builder.upstream.locations import read_locations
from fairlead_cli.builder.upstream.publication import select_published_patches
from fairlead_cli.builder.upstream.pull import fetch_index_digest
from fairlead_cli.builder.variant import BuildVariant
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import ROOT
from fairlead_wire.errors import FairleadError, Invalid
from fairlead_wire.images.patch_listing import PatchListing, list_module_versions, select_newer_patches
from fairlead_wire.images.platforms import SUPPORTED_PLATFORMS, get_architecture
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.images.versions import PROGRAMS, find_newest_patch, get_pinned_versions
from pin_tools import add_release, pin_edits

VERSIONS = Path("proto/fairlead_wire/images/versions.toml")
REQUIREMENTS_PAGE = Path("docs/getting-started/requirements.md")
LOOKUP_SECONDS = 60.0
MOVING_TAG = ":latest"
NEXT_STEPS = 'Before you merge these changes, follow "Update the pinned versions" in deploy/images/README.md.'


@dataclass
class Report:
    """The lines about changes, about newer patches that were not taken, and about failures."""

    changed: list[str] = field(default_factory=list)
    manual: list[str] = field(default_factory=list)
    unpublished: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)

    @contextmanager
    def record_failure(self, subject: str) -> Iterator[None]:
        """Record an error, so that the other programs are still updated."""
        try:
            yield
        except FairleadError as error:
            self.failed.append(f"{subject}: {' '.join(error.message.split())}")

    def format(self) -> str:
        """Return the report as Markdown."""
        sections = {
            "Changed": self.changed,
            "Require a manual update": self.manual,
            "Tagged, but not published": self.unpublished,
            "Failed": self.failed,
        }
        parts = ["\n- ".join([f"## {title}\n", *lines]) for title, lines in sections.items() if lines]
        if self.changed:
            parts.append(NEXT_STEPS)
        return "\n\n".join(parts) or "All pinned versions are the newest patches."


def update_pins(root: Path, programs: Collection[str], cache: BuildCache, step: StepReporter) -> Report:
    """Update the named programs, or all programs, in the checkout at `root`. Raises Invalid for an unknown name."""
    if unknown := set(programs).difference(PROGRAMS):
        raise Invalid(f"Unknown program `{min(unknown)}`.", f"Choose from: {', '.join(PROGRAMS)}.")
    report = Report()
    moved: dict[str, str] = {}  # by Go module, because this process has already read the old versions.toml
    for program in programs or PROGRAMS:
        with report.record_failure(program):
            available = list_module_versions(PROGRAMS[program].module)
            if program == KUBERNETES:
                _add_kubernetes_patches(root, available, report)
            elif program in get_pinned_versions():
                moved |= _move_program(root, program, available, cache, step, report)
            elif (newest := find_newest_patch(PROGRAMS[program].version, available)) != PROGRAMS[program].version:
                report.manual.append(f"{program} {PROGRAMS[program].version} → {newest}")
    recipes = load_recipes(root)
    releases = {release: _load_release(root, recipes, release, moved) for release in recipes.releases}
    _edit(root / REQUIREMENTS_PAGE, partial(pin_edits.replace_release_rows, releases=releases))
    _pin_artifacts(root / VERSIONS, releases, step, report)
    return report


def _choose_patch(program: str, current: str, available: Sequence[str], report: Report) -> str:
    """Return the newest patch whose images and files are published. Returns `current` if that cannot be checked."""
    tagged = select_newer_patches(current, available)
    if not tagged:
        return current
    listing = select_published_patches(PatchListing({program: tagged}), get_pinned_versions(), LOOKUP_SECONDS)
    newest = find_newest_patch(current, listing.newer.get(program, ()))
    if listing.failures:
        report.failed.append(f"{program}: {listing.failures[program]}")
    elif newest != tagged[0]:
        report.unpublished.append(f"{program} {tagged[0]}")
    return newest


def _move_program(
    root: Path, program: str, available: Sequence[str], cache: BuildCache, step: StepReporter, report: Report
) -> dict[str, str]:
    """Move each pinned minor version of a program to its newest patch, and return the new versions by Go module."""
    recipes = load_recipes(root)
    moved = {}
    for name, module in recipes.modules.items():
        if strip_release_suffix(name) != program:
            continue
        newest = _choose_patch(program, module.version, available, report)
        if newest == module.version:
            continue
        with report.record_failure(f"{program} {newest}"):
            excluded = pins.move_module(recipes, name, f"v{newest}", cache, step)
            _edit(root / VERSIONS, partial(pin_edits.replace_version, program=program, old=module.version, new=newest))
            moved[name] = newest
            review = f". Review its new `exclude` lines: {', '.join(excluded)}" if excluded else ""
            report.changed.append(f"{program} {module.version} → {newest}{review}")
    return moved


def _add_kubernetes_patches(root: Path, available: Sequence[str], report: Report) -> None:
    """Add the newest patch of each supported minor version as a tested release. The default release stays the same."""
    recipes = load_recipes(root)
    for tested in {get_minor_version(release): release for release in recipes.releases}.values():
        release = f"v{_choose_patch(KUBERNETES, tested.removeprefix('v'), available, report)}"
        with report.record_failure(f"Kubernetes {release}"):
            add_release.add_pins(recipes, release, "", add_release.install_go)
            entry = add_release.format_catalog_entry(recipes, release)
            _edit(root / add_release.CATALOG, partial(pin_edits.add_catalog_entry, release=release, entry=entry))
            if release != tested:
                report.changed.append(f"Kubernetes {release} is a new tested release")


def _load_release(root: Path, recipes: RecipeCatalog, release: str, moved: Mapping[str, str]) -> RecipeCatalog:
    """Return the recipes of a Kubernetes release with the new versions of its programs."""
    modules = {program: recipes.resolve_for_release(program, release) for program in get_pinned_versions()}
    return load_recipes(root, release, {program: moved[name] for program, name in modules.items() if name in moved})


def _pin_artifacts(path: Path, releases: Mapping[str, RecipeCatalog], step: StepReporter, report: Report) -> None:
    """Add the missing digests and checksums of the tested releases to versions.toml. An entry is never changed."""
    locations = read_locations(os.environ)
    images = sorted({image for release, recipes in releases.items() for image in _list_images(recipes, release)})
    files = {item.url: item for release, recipes in releases.items() for item in _list_downloads(recipes, release)}
    digests = {image: partial(fetch_index_digest, image, locations, step) for image in images}
    checksums = {url: partial(fetch_checksum, locations.locate_file(url), files[url].checksums, step) for url in files}
    _add_missing(path, "digests", digests, "Only the registry, through `make update-pins`.", report)
    _add_missing(path, "checksums", checksums, "Only the download site, through `make update-pins`.", report)
    _edit(path, partial(pin_edits.prune_entries, current={*images, *files}))


def _add_missing(path: Path, table: str, lookups: Mapping[str, Callable[[], str]], source: str, report: Report) -> None:
    """Look up the keys that a table of versions.toml does not have, and add their values."""
    pinned = tomllib.loads(path.read_text(encoding="utf-8"))[table]
    found = {}
    for key, look_up in lookups.items():
        if key not in pinned:
            with report.record_failure(f"{key} is not pinned"):
                found[key] = look_up()
                report.changed.append(f"{key} is pinned to {found[key]}")
    _edit(path, partial(pin_edits.add_entries, table=table, entries=found, source=source))


def _list_images(recipes: RecipeCatalog, release: str) -> list[str]:
    """Return the full references of a release's upstream images, except those with a moving tag."""
    names = {recipes.resolve_for_release(strip_release_suffix(name), release) for name in recipes.recipes}
    images = (recipes.recipes[name].images[0] for name in names if recipes.recipes[name].upstream)
    return [normalize_reference(image) for image in images if not image.endswith(MOVING_TAG)]


def _list_downloads(recipes: RecipeCatalog, release: str) -> Iterator[Download]:
    """Yield a release's released files for all architectures."""
    for download in recipes.downloads:
        binary = GoBinary(module=recipes.resolve_for_release(download.module, release), name=download.programs[0])
        for architecture in map(get_architecture, SUPPORTED_PLATFORMS):
            if found := BuildVariant(recipes, "upstream", architecture).find_download(binary):
                yield found


def _edit(path: Path, change: Callable[[str], str]) -> None:
    path.write_text(change(path.read_text(encoding="utf-8")), encoding="utf-8")


def main(arguments: Sequence[str]) -> int:
    """Run the command and return its exit code."""
    parser = argparse.ArgumentParser(
        "PYTHONPATH=deploy python -m pin_tools.update_pins",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("programs", nargs="*", help="Programs to move, such as runc. Default: all.")
    options = parser.parse_args(arguments)
    os.environ.update(build.build_checksum_environment())  # for every `go` command that writes a .sum file
    cache = BuildCache(get_default_cache_root(os.environ, Path.home()))
    try:
        add_release.require_checkout()
        print("Looking up the newest patches. Each new patch can take a few minutes.", file=sys.stderr)
        report = update_pins(ROOT, options.programs, cache, StepReporter("pins", ignore_progress, time.monotonic))
    except FairleadError as error:
        print(f"error: {error.message}\n{error.next_step}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("Interrupted. Run the command again to continue.", file=sys.stderr)
        return add_release.INTERRUPTED_EXIT_CODE
    print(report.format())
    return 1 if report.failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
