"""Computes the cache key of an image, a digest of all inputs that determine its content."""

from __future__ import annotations

from itertools import zip_longest
from pathlib import Path

from fairlead_cli.builder import python_files
from fairlead_cli.builder.cache import BuildCache, build_changed_sources_error, compute_key, compute_tree_digest
from fairlead_cli.builder.go import build
from fairlead_cli.builder.recipe import Download, Recipe
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.variant import BuildVariant, detect_architecture
from fairlead_cli.system.shipped_files import find_package_dirs

FORMAT_VERSION = "1"  # increase this when a change to the builder changes its output
MISSING_CA_BUNDLE = b""


class CacheKeys:
    """Computes and memoizes the cache keys and archive paths of one variant's images, by recipe name."""

    def __init__(self, variant: BuildVariant, root: Path, cache: BuildCache) -> None:
        self.variant = variant
        self._recipes = variant.recipes
        self._root = root
        self._cache = cache
        self._inputs: dict[str, list[str | bytes]] = {}

    def get_image_key(self, name: str) -> str:
        """Return the cache key of a recipe, which covers its base image and its programs."""
        if name not in self._inputs:
            list_inputs = self._list_pull_inputs if self.variant.is_pulled(name) else self._list_build_inputs
            self._inputs[name] = list_inputs(name, self._recipes.recipes[name])
        return compute_key(*self._inputs[name])

    def require_unchanged_image(self, name: str) -> None:
        """Raise ImageError if a built image's sources no longer match its key, or its recipe has changed."""
        recipe = self._recipes.recipes[name]
        inputs = zip_longest(self._inputs[name], self._list_build_inputs(name, recipe))
        # The build itself downloads a missing CA bundle.
        has_same_inputs = all(old in (new, MISSING_CA_BUNDLE) for old, new in inputs)
        if not has_same_inputs or self._reload_recipes().recipes.get(name) != recipe:
            raise build_changed_sources_error(name)

    def require_unchanged_module(self, name: str) -> None:
        """Raise ImageError if a Go module's settings have changed since the recipes were loaded."""
        if self._reload_recipes().modules.get(name) != self._recipes.modules[name]:
            raise build_changed_sources_error(name)

    def get_archive_name(self, name: str) -> str:
        """Return the name under which a recipe's archives are cached, so that variants do not evict each other."""
        source = "-upstream" if self.variant.has_upstream_parts(name) else ""
        architecture = "" if self.variant.architecture == detect_architecture() else f"-{self.variant.architecture}"
        return f"{name}{source}{architecture}"

    def get_archive_path(self, name: str) -> Path:
        """Return the cache path of a recipe's archive, which may not exist."""
        return self._cache.get_image_path(self.get_archive_name(name), self.get_image_key(name))

    def is_cached(self, name: str) -> bool:
        """Return whether the cache has a recipe's image."""
        return self.get_archive_path(name).exists()

    def get_module_key(self, name: str) -> str:
        """Return the cache key of a Go module's programs."""
        module, directory = self._recipes.modules[name], self._recipes.get_module_dir(name)
        return build.compute_module_key(module, directory, self.variant.architecture)

    def identify_download(self, download: Download) -> str:
        """Return a released file's URL and pinned checksum, so that a new pin does not accept an older download."""
        return download.url + self._recipes.checksums.get(download.url, "")

    def _reload_recipes(self) -> RecipeCatalog:
        """Load the recipes again. A key covers their files, which can be newer than the recipes in memory."""
        return load_recipes(self._root, self._recipes.kubernetes, self._recipes.versions)

    def _get_pinned_module_key(self, name: str) -> str:
        """Return the key of a Go module's pinned version, which provides C sources and plain files for every patch."""
        module = self._recipes.modules[name].model_copy(update={"unpinned_release": ""})
        return build.compute_module_key(module, self._recipes.get_module_dir(name), self.variant.architecture)

    def _list_pull_inputs(self, name: str, recipe: Recipe) -> list[str | bytes]:
        """Return what identifies an upstream image. A tag without a pinned digest is pulled again after a refresh."""
        version = self.variant.get_pinned_digest(name) or self._cache.read_refresh_stamp()
        if recipe.kind == "debian":  # a refresh must rebuild the images on it, which install the latest packages
            version += self._cache.read_refresh_stamp()
        return [FORMAT_VERSION, "pulled", self.variant.architecture, version, *recipe.images]

    def _list_build_inputs(self, name: str, recipe: Recipe) -> list[str | bytes]:
        """Return everything that determines a built image's content."""
        parts: list[str | bytes] = [
            FORMAT_VERSION,
            self.variant.architecture,
            compute_tree_digest(self._recipes.get_recipe_dir(name)),
        ]
        if recipe.base:
            parts.append(self.get_image_key(recipe.base))
        if recipe.tagged_programs:  # the recipe's files do not contain the tag
            parts += recipe.images
        compiled = {binary.module for binary in self.variant.list_compiled_binaries(name)}
        parts += map(self.get_module_key, sorted(compiled))
        parts += map(self._get_pinned_module_key, sorted(recipe.source_modules))
        parts += map(self.identify_download, self.variant.list_downloads(name))
        if recipe.kind == "debian" and (stamp := self._cache.read_refresh_stamp()):
            parts.append(stamp)
        if recipe.authorities:
            parts.append(python_files.find_ca_bundle(self._root, self._cache) or MISSING_CA_BUNDLE)
        if recipe.python == "dependencies":
            parts.append(python_files.compute_dependencies_key(self._root))
        if recipe.controller_dependencies:
            parts.append(python_files.compute_dependencies_key(self._root, for_controller=True))
        if recipe.python == "project":
            parts.append(python_files.compute_project_key(self._root, find_package_dirs()))
        return parts
