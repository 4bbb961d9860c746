"""Loads and validates the image recipes, and derives their variants."""

from __future__ import annotations

import tomllib
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

from pydantic import ValidationError

from fairlead_cli.builder import kubernetes_releases, program_versions, python_files
from fairlead_cli.builder.go.toolchain import select_go_release
from fairlead_cli.builder.program_versions import Table
from fairlead_cli.builder.recipe import GoModule, Recipe, RecipeModel, UpstreamPins
from fairlead_cli.builder.recipe_catalog import GO_DIRECTORY, RELEASE_RECIPE, RecipeCatalog
from fairlead_cli.system.shipped_files import RECIPES
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.images.versions import VERSIONS_FILE, Versions, format_image, parse_upstream_pins

T = TypeVar("T", bound=RecipeModel)


def load_recipes(root: Path, kubernetes: str = "", versions: Versions | None = None) -> RecipeCatalog:
    """Load all recipes that ship with Fairlead. Raises Invalid with every problem in every file.

    If `kubernetes` is another patch of a supported minor version, the catalog also has the recipes of that patch.
    `versions` replace the pinned versions of other programs, in the recipes that this Kubernetes version uses.
    """
    directory = root / RECIPES
    problems: list[Problem] = []
    recipe_files = sorted(directory.glob("*/recipe.toml"))
    module_files = sorted(directory.glob(f"{GO_DIRECTORY}/*/module.toml"))
    recipes = dict(_parse_toml_files(recipe_files, Recipe, program_versions.complete_recipe, problems))
    modules = dict(_parse_toml_files(module_files, GoModule, program_versions.complete_module, problems))
    if not recipes and not problems:
        raise Invalid(f"No image recipes found in {directory}.", "Reinstall Fairlead, which includes the recipes.")
    recipes = {name: _expand_version(recipe, root) for name, recipe in recipes.items()}
    pins = _validate_upstream_pins(problems)
    catalog = RecipeCatalog(
        directory, recipes, modules, pins.digests, pins.downloads, pins.checksums, kubernetes, dict(versions or {})
    )
    catalog = _add_release_variants(catalog, problems)
    catalog = _add_etcd_variants(catalog, problems)
    problems += list(_find_dangling_references(catalog))
    if problems:
        raise Invalid("The image recipes are invalid.", "Fix these errors and try again.", problems)
    if kubernetes:
        catalog = _add_unpinned_release(catalog, kubernetes)
    return program_versions.apply_versions(catalog)


def _validate_upstream_pins(problems: list[Problem]) -> UpstreamPins:
    """Return the downloads, digests and checksums of versions.toml, or append their errors to `problems`."""
    try:
        return UpstreamPins.model_validate(parse_upstream_pins())
    except ValidationError as error:
        problems += _list_problems(VERSIONS_FILE.name, error)
        return UpstreamPins()


def _add_unpinned_release(catalog: RecipeCatalog, release: str) -> RecipeCatalog:
    """Return the catalog with recipes and a Go module for a supported patch that has no .mod file."""
    template = kubernetes_releases.find_template_release(release, catalog.releases)
    if not template or release in catalog.releases:
        return catalog
    pinned = catalog.modules[catalog.resolve_for_release(kubernetes_releases.KUBERNETES, template)]
    module = kubernetes_releases.derive_module(
        catalog.modules[kubernetes_releases.KUBERNETES], catalog.release, release
    )
    module = module.model_copy(update={"pins": pinned.pins, "go": pinned.go, "unpinned_release": release})
    return replace(
        catalog,
        recipes={**catalog.recipes, **kubernetes_releases.derive_recipes(catalog.recipes, catalog.release, release)},
        modules={
            **catalog.modules,
            kubernetes_releases.add_release_suffix(kubernetes_releases.KUBERNETES, release): module,
        },
    )


def _add_release_variants(catalog: RecipeCatalog, problems: list[Problem]) -> RecipeCatalog:
    """Return the catalog with recipes and a Go module for each additional release that has a .mod file."""
    if RELEASE_RECIPE not in catalog.recipes or kubernetes_releases.KUBERNETES not in catalog.modules:
        return catalog
    recipes, modules = dict(catalog.recipes), dict(catalog.modules)
    pins = {
        path.stem: path
        for path in catalog.get_module_dir(kubernetes_releases.KUBERNETES).glob(kubernetes_releases.PINS_GLOB)
    }
    for release in kubernetes_releases.sort_releases(pins):
        module = kubernetes_releases.derive_module(
            catalog.modules[kubernetes_releases.KUBERNETES], catalog.release, release
        )
        modules[kubernetes_releases.add_release_suffix(kubernetes_releases.KUBERNETES, release)] = _select_go(
            module, pins[release], problems
        )
        recipes |= kubernetes_releases.derive_recipes(catalog.recipes, catalog.release, release)
    return replace(catalog, recipes=recipes, modules=modules)


def _add_etcd_variants(catalog: RecipeCatalog, problems: list[Problem]) -> RecipeCatalog:
    """Return the catalog with an etcd recipe and Go module for each minor version that pins its own etcd."""
    if kubernetes_releases.ETCD not in catalog.recipes or kubernetes_releases.ETCD not in catalog.modules:
        return catalog
    recipes, modules = dict(catalog.recipes), dict(catalog.modules)
    for path in sorted(catalog.get_module_dir(kubernetes_releases.ETCD).glob(kubernetes_releases.PINS_GLOB)):
        version = kubernetes_releases.parse_etcd_version(path.read_text(encoding="utf-8"))
        if not version:
            problems.append(
                Problem(f"{kubernetes_releases.ETCD}/{path.name}", "go.etcd.io/etcd/server/v3 is not required")
            )
            continue
        name = kubernetes_releases.add_release_suffix(kubernetes_releases.ETCD, path.stem)
        module = modules[kubernetes_releases.ETCD].model_copy(update={"pins": path.name, "version": version})
        modules[name] = _select_go(module, path, problems)
        tag = format_image(kubernetes_releases.ETCD, {kubernetes_releases.ETCD: version}).rpartition(":")[2]
        recipes[name] = kubernetes_releases.retag_recipe(
            recipes[kubernetes_releases.ETCD], tag, kubernetes_releases.ETCD, path.stem
        )
    return replace(catalog, recipes=recipes, modules=modules)


def _select_go(module: GoModule, pins: Path, problems: list[Problem]) -> GoModule:
    """Return a module's variant with the Go release that its .mod file requires."""
    go = select_go_release(pins.read_text(encoding="utf-8"))
    if not go:
        problems.append(Problem(f"{pins.parent.name}/{pins.name}", "no pinned Go release matches its `go` line"))
    return module.model_copy(update={"go": go})


def _parse_toml_files(
    paths: list[Path], model: type[T], complete: Callable[[str, Table], Table], problems: list[Problem]
) -> Iterator[tuple[str, T]]:
    """Yield the directory name and model of each valid file, and append the errors of the others to `problems`.

    `complete` receives the name and the file's content, and adds the values from versions.toml.
    """
    for path in paths:
        label = f"{path.parent.name}/{path.name}"
        try:
            table = complete(path.parent.name, tomllib.loads(path.read_text(encoding="utf-8")))
            yield path.parent.name, model.model_validate(table)
        except tomllib.TOMLDecodeError as error:
            problems.append(Problem(label, str(error)))
        except ValidationError as error:
            problems += _list_problems(label, error)


def _list_problems(label: str, error: ValidationError) -> list[Problem]:
    """Return a problem for each validation error in the file that `label` names."""
    return [Problem(f"{label}: {_format_location(detail['loc'])}", detail["msg"]) for detail in error.errors()]


def _expand_version(recipe: Recipe, root: Path) -> Recipe:
    """Replace `{version}` in the recipe's image tags with the version in pyproject.toml."""
    if not any("{version}" in image for image in recipe.images):
        return recipe
    version = python_files.read_project_table(root)["version"]
    return recipe.model_copy(update={"images": tuple(image.replace("{version}", version) for image in recipe.images)})


def _format_location(location: tuple[Any, ...]) -> str:
    """Join the location of a pydantic validation error into a dotted path."""
    return ".".join(map(str, location))


def _find_dangling_references(catalog: RecipeCatalog) -> Iterator[Problem]:
    """Yield a problem for each base, Go module, program or file that a recipe refers to and that does not exist."""
    for name, recipe in catalog.recipes.items():
        if recipe.base and recipe.base not in catalog.recipes:
            yield Problem(f"{name}/recipe.toml: base", f"recipe `{recipe.base}` not found")
        for binary in recipe.binaries:
            module = catalog.modules.get(binary.module)
            if module is None or binary.name not in module.binaries:
                yield Problem(
                    f"{name}/recipe.toml", f"Go module `{binary.module}` does not build a binary named `{binary.name}`"
                )
        for absent in sorted(recipe.source_modules - catalog.modules.keys()):
            yield Problem(f"{name}/recipe.toml", f"Go module `{absent}` not found")
        for file in recipe.files.values():
            if not (catalog.get_recipe_dir(name) / file).is_file():
                yield Problem(f"{name}/recipe.toml: files", f"file `{file}` not found in the recipe's directory")
