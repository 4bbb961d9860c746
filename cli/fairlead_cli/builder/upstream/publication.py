"""Selects the patches whose upstream images and released files exist. A project tags its source before it has them."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from urllib.error import HTTPError

from fairlead_cli.builder.bounded_download import DownloadFailed, read_url
from fairlead_cli.builder.recipe import Download, UpstreamPins
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.upstream.download import MAX_CHECKSUM_BYTES
from fairlead_cli.builder.upstream.locations import (
    DOWNLOAD_MIRROR_VARIABLE,
    REGISTRY_MIRROR_VARIABLE,
    UpstreamLocations,
    read_locations,
)
from fairlead_cli.builder.upstream.routes import list_repositories
from fairlead_cli.builder.upstream.tag_listing import TagListClient
from fairlead_cli.system import shipped_files
from fairlead_wire.errors import Unreachable
from fairlead_wire.images.patch_listing import PatchListing
from fairlead_wire.images.platforms import SUPPORTED_PLATFORMS, get_architecture
from fairlead_wire.images.references import get_repository
from fairlead_wire.images.versions import KUBERNETES, Versions, format_image, list_image_programs, parse_upstream_pins
from fairlead_wire.util.parallel_lookups import run_lookups

TIMEOUT_ERROR = Unreachable(
    "The registry or download site did not respond in time.",
    f"Try again later, or set {REGISTRY_MIRROR_VARIABLE} and {DOWNLOAD_MIRROR_VARIABLE} to mirrors.",
)
ADVICE = (
    "Try again later, run `docker login` on this machine if the registry limits anonymous requests, or set "
    f"{REGISTRY_MIRROR_VARIABLE} to a mirror."
)


@dataclass(frozen=True)
class _Lookup:
    """A request for one file or one repository's tags. `find_missing` returns the program's unpublished patches."""

    key: str
    program: str
    find_missing: Callable[[], set[str]]


def select_published_patches(listing: PatchListing, versions: Versions, seconds: float) -> PatchListing:
    """Return the listing without the patches that miss an upstream image or file. `versions` are the current ones.

    A program that cannot be checked within `seconds` moves to `failures`. Raises `Invalid` for an invalid mirror.
    """
    if not listing.newer:
        return listing
    deadline = time.monotonic() + seconds
    lookups: dict[str, Callable[[], set[str]]] = {}
    programs: dict[str, str] = {}  # by lookup
    for lookup in _list_lookups(listing.newer, versions, deadline):
        lookups[lookup.key] = lookup.find_missing
        programs.setdefault(lookup.key, lookup.program)
    results, errors = run_lookups(lookups, deadline - time.monotonic(), TIMEOUT_ERROR)
    missing = {(programs[key], patch) for key, result in results.items() for patch in result}
    failures = {programs[key]: str(error) for key, error in sorted(errors.items())}
    newer = {}
    for program, patches in listing.newer.items():
        published = tuple(patch for patch in patches if (program, patch) not in missing)
        if published and program not in failures:
            newer[program] = published
    return PatchListing(newer, {**listing.failures, **failures})


def _list_lookups(newer: Mapping[str, Sequence[str]], versions: Versions, deadline: float) -> Iterator[_Lookup]:
    """Yield a lookup for each released file of the `newer` patches, and for each repository of their images."""
    locations = read_locations(os.environ)
    recipes = load_recipes(shipped_files.ROOT)
    downloads = UpstreamPins.model_validate(parse_upstream_pins()).downloads  # their URLs still have placeholders
    for program, patches in newer.items():
        by_repository: dict[str, dict[str, str]] = {}
        for patch in patches:
            for reference in _list_pulled_images(recipes, program, {**versions, program: patch}):
                by_repository.setdefault(get_repository(reference), {})[reference] = patch
            for download in (item for item in downloads if item.module == program):
                find_file = partial(_find_missing_file, download, patch, locations)
                yield _Lookup(f"{download.url} {patch}", program, find_file)
        for repository, references in by_repository.items():
            yield _Lookup(repository, program, partial(_find_missing_images, references, locations, deadline))


def _find_missing_file(download: Download, patch: str, locations: UpstreamLocations) -> set[str]:
    """Return the patch if its file has no published checksum. Raises `Unreachable`.

    One architecture is enough, because a mirror may have only that of its fleet.
    """
    for architecture in map(get_architecture, SUPPORTED_PLATFORMS):
        file_url = download.url.format(version=patch, release=f"v{patch}", architecture=architecture)
        parent, _, name = locations.locate_file(file_url).rpartition("/")
        url = f"{parent}/{download.checksums.format(file=name)}"
        try:
            if list(read_url(url, MAX_CHECKSUM_BYTES)):
                return set()
        except DownloadFailed as error:
            is_absent = isinstance(error.__cause__, HTTPError) and error.__cause__.code == HTTPStatus.NOT_FOUND
            if not is_absent:
                advice = f"Try again later, or set {DOWNLOAD_MIRROR_VARIABLE} to a mirror."
                raise Unreachable(f"Cannot read {url}: {error}.", advice) from error
    return {patch}


def _list_pulled_images(catalog: RecipeCatalog, program: str, versions: Versions) -> set[str]:
    """Return the references of the upstream images that contain a program."""
    pulled = {name: recipe.images[0] for name, recipe in catalog.recipes.items() if recipe.upstream}
    if program == KUBERNETES:
        images = (image for image in pulled.values() if image.endswith(f":{catalog.release}"))
        return {f"{get_repository(image)}:v{versions[KUBERNETES]}" for image in images}
    return {format_image(name, versions) for name in pulled if program in list_image_programs(name)}


def _find_missing_images(references: Mapping[str, str], locations: UpstreamLocations, deadline: float) -> set[str]:
    """Return the patches without an image. `references` maps one repository's images to their patches."""
    by_tag = {reference.rpartition(":")[2]: patch for reference, patch in references.items()}
    [repository] = list_repositories(min(references), locations, ())
    try:
        return {by_tag[tag] for tag in by_tag.keys() - TagListClient(repository, deadline).find_tags(set(by_tag))}
    except DownloadFailed as error:
        raise Unreachable(f"Cannot list the tags of {get_repository(min(references))}: {error}.", ADVICE) from error
