"""Derives from the recipes which programs a build from upstream must still compile."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_cli.builder.plan import list_needed_binaries, plan_builds
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.variant import BuildVariant
from fairlead_cli.lab.images.image_source import AGENT_IMAGES, HOST_IMAGES
from fairlead_cli.lab.images.selection import select_images
from fairlead_cli.lab.names import AddonSet
from fairlead_cli.system.shipped_files import ROOT


def list_compiled_programs(variant: BuildVariant, recipe_names: Iterable[str]) -> set[str]:
    """Return the names of the programs that these images need and that upstream does not release."""
    planned = plan_builds(variant, recipe_names, lambda _: False)
    return {binary.name for binary in list_needed_binaries(variant, planned) if not variant.find_download(binary)}


def list_compiled_lab_programs() -> set[str]:
    """Return the programs that `fairlead lab up` compiles with its defaults, upstream's images and an empty cache."""
    recipes = load_recipes(ROOT)
    names = (*select_images(AddonSet.ALL, (), can_defer=False).initial, *HOST_IMAGES, *AGENT_IMAGES)
    recipe_names = [recipes.resolve_for_release(name, recipes.release) for name in names]
    return list_compiled_programs(BuildVariant(recipes, "upstream", "amd64"), recipe_names)
