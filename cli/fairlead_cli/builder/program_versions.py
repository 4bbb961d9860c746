"""Writes the versions of third-party programs into image tags, linker flags and download URLs. No I/O.

The pinned versions come from versions.toml. Another patch replaces the pinned one under the same recipe and module
names. Its Go module is marked with `unpinned_release`, and gets its dependency pins when it is compiled.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from fairlead_cli.builder.kubernetes_releases import strip_release_suffix
from fairlead_cli.builder.recipe import GoModule, Recipe
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_wire.images.versions import (
    IMAGE_TEMPLATES,
    PROGRAMS,
    Versions,
    format_image,
    get_pinned_versions,
    list_image_programs,
    validate_versions,
)

VERSION_PLACEHOLDER = "{version}"
Table = dict[str, Any]
"""The content of a TOML file."""


def complete_recipe(name: str, table: Table) -> Table:
    """Return a recipe.toml with its pinned image references. A tag may name a program, as in `{registry}`."""
    images = table.get("images")
    if images is None and name in IMAGE_TEMPLATES:
        image = format_image(name, get_pinned_versions())
        return table | {"images": [image], "tagged_programs": list_image_programs(name)}
    if not isinstance(images, list):
        return table
    programs = [program for program in PROGRAMS if f"{{{program}}}" in str(images)]
    for program in programs:
        images = [str(image).replace(f"{{{program}}}", PROGRAMS[program].version) for image in images]
    return table | {"images": images, "tagged_programs": programs}


def complete_module(name: str, table: Table) -> Table:
    """Return a module.toml with the Go module and the pinned version of its program, if versions.toml lists it."""
    if name not in PROGRAMS:
        return table
    return table | {"package": PROGRAMS[name].module, "version": PROGRAMS[name].version}


def apply_versions(catalog: RecipeCatalog) -> RecipeCatalog:
    """Return the catalog with its requested `versions`, and without `{version}` in linker flags and URLs.

    Raises Invalid unless each version is a patch of the pinned minor version.
    """
    validate_versions(catalog.versions, catalog.kubernetes)
    requested = {
        catalog.resolve_for_release(program, catalog.kubernetes): version
        for program, version in catalog.versions.items()
    }
    versions = {name: requested.get(name, module.version) for name, module in catalog.modules.items()}
    modules = {name: _set_version(module, versions[name]) for name, module in catalog.modules.items()}
    recipes = {name: _retag(name, recipe, versions) for name, recipe in catalog.recipes.items()}
    downloads = tuple(
        download.model_copy(update={"url": download.url.replace(VERSION_PLACEHOLDER, versions[download.module])})
        for download in catalog.downloads
        if download.module in versions
    )
    return replace(catalog, recipes=recipes, modules=modules, downloads=downloads)


def _set_version(module: GoModule, version: str) -> GoModule:
    """Return a Go module that builds this version of its program."""
    update: Table = {"ldflags": tuple(flag.replace(VERSION_PLACEHOLDER, version) for flag in module.ldflags)}
    if version != module.version:
        update["unpinned_release"] = f"v{version}"
    return module.model_copy(update=update)


def _retag(name: str, recipe: Recipe, module_versions: Versions) -> Recipe:
    """Return a recipe whose tag has the versions of its Go modules, if the image can be patched."""
    template = strip_release_suffix(name)
    if template not in IMAGE_TEMPLATES or not recipe.tagged_programs:
        return recipe
    versions = {strip_release_suffix(module): module_versions[module] for module in recipe.modules}
    return recipe.model_copy(update={"images": (format_image(template, versions),)})
