"""Adds a Kubernetes release to this checkout: its Go module pins and, for a new minor version, its option schemas.

    PYTHONPATH=deploy python -m pin_tools.add_release v1.37.4
    PYTHONPATH=deploy python -m pin_tools.add_release v1.36.8 --etcd v3.6.18

Existing files are kept, so you can run the command again after an interruption.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.go import build, release_pins, toolchain
from fairlead_cli.builder.go.release_pins import RunGo
from fairlead_cli.builder.kubernetes_releases import ETCD, KUBERNETES, find_template_release, get_minor_version
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.images.process import run_tool
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import ROOT
from fairlead_wire.errors import FairleadError, Invalid
from fairlead_wire.images.versions import VERSIONS_FILE
from pin_tools import option_schemas

SCHEMA_DIRECTORY = Path("controller/fairlead_controller/spec/schemas")
CATALOG = "controller/fairlead_controller/plan/catalog.py"
ADVICE = "Check that the version exists and that the Go module proxy is reachable."
UPGRADE_GO = 'Add the checksums of that Go release. See "Upgrade Go" in deploy/images/README.md.'
INTERRUPTED_EXIT_CODE = 130


def add_pins(recipes: RecipeCatalog, release: str, etcd: str, get_go: Callable[[str], RunGo]) -> None:
    """Write the missing .mod and .sum files of a release. `etcd` is empty for the default etcd.

    `get_go` returns the function that runs a Go release. Raises Invalid or ImageError, and then leaves no new file.
    """
    _validate_versions(recipes, release, etcd)
    if release in recipes.releases:
        return
    minor = get_minor_version(release)
    template_release = find_template_release(release, recipes.releases) or recipes.releases[-1]
    module = recipes.modules[recipes.resolve_for_release(KUBERNETES, template_release)]
    directory = recipes.get_module_dir(KUBERNETES)
    packages = module.binaries.values()
    draft = release_pins.draft_kubernetes_pins(release, directory / module.pins, packages, get_go(module.go))
    drafts = {directory / f"{release}.mod": draft}
    if etcd:
        template = recipes.get_module_dir(ETCD) / release_pins.DEFAULT_PINS
        drafts[template.with_name(f"{minor}.mod")] = release_pins.render_etcd_pins(
            etcd, template.read_text(encoding="utf-8"), recipes.modules[ETCD].binaries.values()
        )
    _write_tidy_pins(drafts, get_go)


def format_catalog_entry(recipes: RecipeCatalog, release: str) -> str:
    """Return the line for `RELEASES` in the controller's catalog."""
    pause = recipes.recipes["pause"].images[0].rpartition(":")[2]
    return f'_build_kubernetes_release("{release}", pause="{pause}"),'


def _validate_versions(recipes: RecipeCatalog, release: str, etcd: str) -> None:
    """Raise Invalid for a malformed version, or if `etcd` would change the etcd of an existing release."""
    if not re.fullmatch(r"v1\.\d+\.\d+", release):
        raise Invalid(f"`{release}` is not a final Kubernetes version.", f"Use a version such as {recipes.release}.")
    if etcd and not re.fullmatch(r"v3\.\d+\.\d+", etcd):
        raise Invalid(f"`{etcd}` is not a final etcd version.", "Use a version such as v3.6.18.")
    minor = get_minor_version(release)
    if etcd and minor in map(get_minor_version, recipes.releases):
        [image, *_] = recipes.recipes[recipes.resolve_for_release(ETCD, release)].images
        if release not in recipes.releases or not image.endswith(f":{etcd.removeprefix('v')}-0"):
            raise Invalid(f"All patch versions of Kubernetes {minor} use {image}.", "Remove --etcd.")


def _write_tidy_pins(drafts: dict[Path, str], get_go: Callable[[str], RunGo]) -> None:
    """Write and tidy .mod files. On any failure, remove all of them, because each file adds recipes."""
    try:
        for path, draft in drafts.items():
            go_release = toolchain.select_go_release(draft)
            if not go_release:
                raise Invalid(f"{path.stem} requires a Go release that is not pinned.", UPGRADE_GO)
            path.write_text(draft, encoding="utf-8")
            shutil.copyfile(path.with_name("go.sum"), path.with_suffix(".sum"))
            get_go(go_release)(path.parent, ("mod", "tidy", f"-modfile={path.name}"))
    except BaseException:
        for path in drafts:
            path.unlink(missing_ok=True)
            path.with_suffix(".sum").unlink(missing_ok=True)
        raise


def install_go(version: str) -> RunGo:
    """Install a Go release if needed, and return a function that runs it."""
    step = StepReporter(version, ignore_progress, time.monotonic)
    search_path = os.environ.get("PATH", "")
    go = toolchain.ensure_toolchain(ImageBuilder().cache, step, search_path, toolchain.DEFAULT_LOCATIONS, version)

    def run_go(directory: Path, arguments: Sequence[str]) -> str:
        return run_tool(
            [go.program, *arguments],
            timeout=build.LIST_TIMEOUT_SECONDS,
            advice=ADVICE,
            cwd=directory,
            env=toolchain.build_go_environment(),
        )

    return run_go


def require_checkout() -> None:
    """Raise Invalid unless this code runs from a clone of the repository."""
    if not (ROOT / SCHEMA_DIRECTORY).is_dir():
        raise Invalid(
            "This installation is not a checkout of Fairlead.", "Run the command in a clone of the repository."
        )


def _add_release(release: str, etcd: str) -> None:
    """Write all files of a release, and print the remaining steps."""
    require_checkout()
    schemas = ROOT / SCHEMA_DIRECTORY
    print(f"Pinning the Go modules of Kubernetes {release}", file=sys.stderr)
    add_pins(load_recipes(ROOT), release, etcd, install_go)
    if not any(schemas.glob(f"{get_minor_version(release)}.*.json")):
        print("Building the components to generate their option schemas. This can take 20 minutes.", file=sys.stderr)
        text = option_schemas.format_schemas(
            option_schemas.generate_kubernetes_release_schemas(ImageBuilder(), release)
        )
        (schemas / f"{release}.json").write_text(text, encoding="utf-8")
    print(f"Add this entry to RELEASES in {CATALOG}:\n\n    {format_catalog_entry(load_recipes(ROOT), release)}")
    if etcd:
        entry = f'"{get_minor_version(release)}" = "{etcd.removeprefix("v")}"'
        print(f"\nAdd this entry to `for_kubernetes` of etcd in {VERSIONS_FILE}:\n\n    {entry}")


def main(arguments: Sequence[str]) -> int:
    """Run the command and return its exit code."""
    parser = argparse.ArgumentParser(
        "PYTHONPATH=deploy python -m pin_tools.add_release",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("release", help="Kubernetes version, such as v1.37.4.")
    parser.add_argument("--etcd", default="", help="etcd version of a new minor version. Default: the default etcd.")
    options = parser.parse_args(arguments)
    try:
        _add_release(options.release, options.etcd)
    except FairleadError as error:
        print(f"error: {error.message}\n{error.next_step}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("Interrupted. Run the command again to continue.", file=sys.stderr)
        return INTERRUPTED_EXIT_CODE
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
