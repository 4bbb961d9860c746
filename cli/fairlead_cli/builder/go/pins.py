"""Pins a Go module's dependencies to the versions that Kubernetes uses, so that all modules share compiled packages.

Use this command instead of `go mod tidy`:

    python -m fairlead_cli.builder.go.pins traefik

Go's build cache is keyed by the required version, so a `replace` directive would not work. Instead, any later version
that another dependency requires is excluded.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from fairlead_cli.builder.cache import BuildCache, get_default_cache_root
from fairlead_cli.builder.go import build, patch_pins, release_pins
from fairlead_cli.builder.go import toolchain as go_toolchain
from fairlead_cli.builder.kubernetes_releases import KUBERNETES
from fairlead_cli.builder.recipe import GoModule
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.process import run_tool
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import ROOT

STAGING_VERSION = "v0.0.0"  # the placeholder that Kubernetes requires for its staging modules
MAX_ROUNDS = 10
INDEPENDENT_MODULES = frozenset({"containerd", "cri-dockerd", "traefik"})
"""These keep their own library versions."""


def read_requirements(module_dir: Path, file: str = "go.mod") -> dict[str, str]:
    """Return the required version of each module in a directory's go.mod, by module path."""
    return release_pins.parse_requirements((module_dir / file).read_text(encoding="utf-8"))


def get_shared_versions(recipes: RecipeCatalog, name: str) -> dict[str, str]:
    """Return Kubernetes' dependency versions that a module must match, by module path.

    Modules with the same versions share their compiled packages. The result is empty for an independent module.
    """
    module = recipes.modules[name]
    if name in INDEPENDENT_MODULES:
        return {}
    pins = read_requirements(recipes.get_module_dir(KUBERNETES))
    exempt = {
        "k8s.io/kubernetes",
        *module.newer,
        *(path for path in pins if patch_pins.is_part_of_program(path, module)),
    }
    return {
        path: pins["k8s.io/api"] if pin == STAGING_VERSION else pin for path, pin in pins.items() if path not in exempt
    }


def find_version_drift(module_dir: Path, desired: Mapping[str, str]) -> dict[str, str]:
    """Return the requirements of a go.mod whose versions differ from the desired ones."""
    return {
        path: version
        for path, version in read_requirements(module_dir).items()
        if desired.get(path, version) != version
    }


def move_module(recipes: RecipeCatalog, name: str, release: str, cache: BuildCache, step: StepReporter) -> list[str]:
    """Pin another release of a module's program, such as "v1.5.4", and return the newly excluded library versions.

    A module that has Kubernetes' dependency versions keeps them. Raises ImageError, and then changes no file.
    """
    module, module_dir = recipes.modules[name], recipes.get_module_dir(name)
    pins = module_dir / module.pins
    before = {path: path.read_text(encoding="utf-8") for path in (pins, pins.with_suffix(".sum"))}
    shared = get_shared_versions(recipes, name)
    is_aligned = module.pins == release_pins.DEFAULT_PINS and not find_version_drift(module_dir, shared)
    run_go = build.create_verifying_go(f"{name} {release}", _ensure_toolchain(module, cache, step), step)
    try:
        patch_pins.require_patch(module, module_dir, release, run_go)
        align_module(recipes, name, shared if is_aligned else {}, cache, step)
    except BaseException:
        for path, text in before.items():
            path.write_text(text, encoding="utf-8")
        raise
    return sorted(patch_pins.list_excluded(pins.read_text(encoding="utf-8")) - patch_pins.list_excluded(before[pins]))


def align_module(
    recipes: RecipeCatalog, name: str, desired: Mapping[str, str], cache: BuildCache, step: StepReporter
) -> None:
    """Tidy a module's .mod and .sum files, with the `desired` dependency versions.

    Raises ImageError if Go rejects them.
    """
    module, module_dir = recipes.modules[name], recipes.get_module_dir(name)
    toolchain = _ensure_toolchain(module, cache, step)

    def run_go_mod(cwd: Path, *arguments: str) -> None:
        command, env = [toolchain.program, "mod", *arguments], build.build_environment(module)
        run_tool(command, timeout=build.LIST_TIMEOUT_SECONDS, advice=build.ADVICE, cwd=cwd, env=env)

    with build.prepare_sources(module, module_dir, toolchain, cache, step) as source_dir:
        _tidy_until_stable(source_dir, desired, partial(run_go_mod, source_dir))
        for file in (Path(module.pins), Path(module.pins).with_suffix(".sum")):
            (module_dir / file).write_bytes((source_dir / file).read_bytes())
    if trimmed := [dependency.package for dependency in module.trimmed.values()]:
        run_go_mod(module_dir, "edit", *(f"-dropreplace={package}" for package in trimmed))
        run_go_mod(module_dir, "download", *trimmed)  # restore their checksums, which the local copies did not need


def _ensure_toolchain(module: GoModule, cache: BuildCache, step: StepReporter) -> go_toolchain.GoToolchain:
    search_path = os.environ.get("PATH", "")
    return go_toolchain.ensure_toolchain(cache, step, search_path, go_toolchain.DEFAULT_LOCATIONS, module.go)


def _tidy_until_stable(module_dir: Path, desired: Mapping[str, str], run_go_mod: Callable[..., None]) -> None:
    """Repeat `go mod tidy`, excluding each version that Go upgrades to, until the desired versions remain."""
    for _ in range(MAX_ROUNDS):
        run_go_mod("edit", "-fmt", *(f"-require={path}@{version}" for path, version in desired.items()))
        run_go_mod("tidy")
        later = find_version_drift(module_dir, desired)
        if not later:
            return
        run_go_mod("edit", *(f"-exclude={path}@{version}" for path, version in later.items()))
    raise ImageError(
        f"Cannot pin {', '.join(later)}: `go mod tidy` keeps selecting newer versions.",
        "Add these modules to the `newer` list in module.toml.",
    )


if __name__ == "__main__":
    shipped = load_recipes(ROOT)
    for module_name in sys.argv[1:]:
        align_module(
            shipped,
            module_name,
            get_shared_versions(shipped, module_name),
            BuildCache(get_default_cache_root(os.environ, Path.home())),
            StepReporter(module_name, ignore_progress, time.monotonic),
        )
