"""Decides which images are taken from the cache, pulled or built. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Literal

from fairlead_cli.builder.recipe import GoBinary
from fairlead_cli.builder.variant import BuildVariant

ImageOrigin = Literal["cached", "pull", "build"]


@dataclass(frozen=True)
class PlannedImage:
    """One image of a build plan. `requested` is false for an image that is needed only as a base."""

    name: str
    origin: ImageOrigin
    requested: bool = True


def plan_builds(variant: BuildVariant, names: Iterable[str], is_cached: Callable[[str], bool]) -> list[PlannedImage]:
    """Return the requested images and the base images that their builds need, each base before the images on it."""
    requested = list(dict.fromkeys(names))
    planned: dict[str, PlannedImage] = {}

    def visit(name: str) -> None:
        if name in planned:
            return
        origin: ImageOrigin = "cached" if is_cached(name) else "pull" if variant.is_pulled(name) else "build"
        if origin == "build" and (base := variant.recipes.recipes[name].base):
            visit(base)
        planned[name] = PlannedImage(name, origin, name in requested)

    for name in requested:
        visit(name)
    return list(planned.values())


def list_needed_binaries(variant: BuildVariant, planned: Iterable[PlannedImage]) -> list[GoBinary]:
    """Return the programs of all images that must be built."""
    recipes = variant.recipes.recipes
    return [binary for image in planned if image.origin == "build" for binary in recipes[image.name].binaries]
