"""Bundles of an image built from source in two directories with separate caches have the same digest."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.cache import BuildCache
from fairlead_cli.bundle import create
from fairlead_cli.system.shipped_files import RECIPES, ROOT
from fairlead_testing.images import small_bundle

# The fastest image to build: one C file from a Go module.
IMAGE, RECIPE_DIRECTORIES = "pause", ("pause", "go/kubernetes")


def build_bundle(checkout: Path, cache: Path) -> str:
    """Build a bundle of the image in a minimal checkout, and return the bundle's digest."""
    for directory in RECIPE_DIRECTORIES:
        shutil.copytree(ROOT / RECIPES / directory, checkout / RECIPES / directory)
    builder = ImageBuilder(checkout, cache=BuildCache(cache), source="source")
    inputs = list(create.read_input_images(builder.build([IMAGE]).values(), cache))
    contents = small_bundle.build_bundle_contents(inputs)
    create.write_bundle(contents, cache / "b.tar", small_bundle.build_silent_step())
    return contents.digest


@pytest.mark.external
def test_two_builds_from_source_produce_identical_bundles(tmp_path: Path) -> None:
    first = build_bundle(tmp_path / "one", tmp_path / "cache")
    second = build_bundle(tmp_path / "somewhere" / "else", tmp_path / "other" / "cache")
    assert first == second
    assert (tmp_path / "cache" / "b.tar").read_bytes() == (tmp_path / "other" / "cache" / "b.tar").read_bytes()
