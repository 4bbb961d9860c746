"""Looks up the loaded image recipes and Go modules, and their variants for each Kubernetes release."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from fairlead_cli.builder import kubernetes_releases
from fairlead_cli.builder.recipe import Download, GoBinary, GoModule, Recipe
from fairlead_wire.errors import Invalid
from fairlead_wire.images.references import to_familiar_name
from fairlead_wire.images.versions import Versions

RELEASE_RECIPE = "kube-apiserver"  # the recipe whose image tag is the default Kubernetes release
GO_DIRECTORY = "go"  # next to the recipes, with one subdirectory for each Go module


@dataclass(frozen=True)
class RecipeCatalog:
    """All recipes and Go modules under deploy/images/ by directory name, and the pins of upstream's artifacts.

    `kubernetes` and `versions` are the arguments of `load_recipes`.
    """

    directory: Path
    recipes: Mapping[str, Recipe]
    modules: Mapping[str, GoModule]
    digests: Mapping[str, str] = field(default_factory=dict)
    downloads: tuple[Download, ...] = ()
    checksums: Mapping[str, str] = field(default_factory=dict)
    kubernetes: str = ""
    versions: Versions = field(default_factory=dict)

    @property
    def release(self) -> str:
        """The default Kubernetes release, such as "v1.37.2"."""
        return self.recipes[RELEASE_RECIPE].images[0].rpartition(":")[2]

    @property
    def releases(self) -> list[str]:
        """All Kubernetes releases that can be built, oldest first."""
        others = (
            name.partition("@")[2]
            for name in self.recipes
            if name.startswith(kubernetes_releases.add_release_suffix(RELEASE_RECIPE, ""))
        )
        return kubernetes_releases.sort_releases((self.release, *others))

    def resolve_for_release(self, name: str, release: str) -> str:
        """Return the name of a release's variant of a recipe or Go module, or `name` if it uses the default one."""
        variants = (
            kubernetes_releases.add_release_suffix(name, each)
            for each in (release, kubernetes_releases.get_minor_version(release))
        )
        return next((variant for variant in variants if variant in self.recipes or variant in self.modules), name)

    def get_recipe_dir(self, name: str) -> Path:
        """Return the directory with a recipe's files."""
        return self.directory / kubernetes_releases.strip_release_suffix(name)

    def get_module_dir(self, name: str) -> Path:
        """Return the directory with a Go module's go.mod."""
        return self.directory / GO_DIRECTORY / kubernetes_releases.strip_release_suffix(name)

    def resolve_name(self, query: str) -> str:
        """Return the recipe name for a recipe name, an image reference or NAME@RELEASE. Raises Invalid."""
        if query in self.recipes:
            return query
        base, _, release = query.partition("@")
        if release and base in self.recipes and release in self.releases:
            return self.resolve_for_release(base, release)
        for name, recipe in self.recipes.items():
            if to_familiar_name(query) in map(to_familiar_name, recipe.images):
                return name
        raise Invalid(f"No recipe found for image `{query}`.", f"Choose from: {', '.join(sorted(self.recipes))}.")

    def find_binary(self, name: str, release: str = "") -> GoBinary:
        """Return a Go program of a Kubernetes release. Raises Invalid if no module builds it."""
        return GoBinary(module=self.resolve_for_release(self.find_module_for_binary(name), release), name=name)

    def find_module_for_binary(self, binary: str) -> str:
        """Return the name of the Go module that builds a program. Raises Invalid if there is none."""
        for name, module in self.modules.items():
            if binary in module.binaries:
                return name
        raise Invalid(f"No Go module under {self.directory} builds `{binary}`.", "Add it to a module.toml.")
