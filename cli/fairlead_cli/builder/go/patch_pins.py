"""Pins the dependencies of a patch that has no .mod file, with the pinned version's file as a template.

The `stage_` functions write only to a scratch directory, because the shipped module directory may be read-only.
"""

from __future__ import annotations

import re
import shutil
from pathlib import Path

from fairlead_cli.builder.go import overrides, release_pins
from fairlead_cli.builder.go.release_pins import DEFAULT_PINS, ETCD_LIBRARIES, RunGo
from fairlead_cli.builder.recipe import GoModule
from fairlead_cli.images.errors import ImageError

EXCLUDE = re.compile(r"^exclude (?:\((.*?)^\)|([^\n]*))\n", re.MULTILINE | re.DOTALL)


def stage_kubernetes_patch(module: GoModule, module_dir: Path, run_go: RunGo, scratch: Path) -> Path:
    """Write the Go module of a Kubernetes patch, and return its directory."""
    template = module_dir / module.pins
    pins = scratch / module.pins
    for name in {DEFAULT_PINS, module.pins}:  # Go needs a go.mod even with -modfile
        shutil.copyfile(template, scratch / name)
        shutil.copyfile(template.with_suffix(".sum"), (scratch / name).with_suffix(".sum"))
    draft = release_pins.draft_kubernetes_pins(module.unpinned_release, pins, module.binaries.values(), run_go)
    pins.write_text(draft, encoding="utf-8")
    run_go(scratch, ("mod", "tidy", f"-modfile={module.pins}"))
    return scratch


def stage_program_patch(module: GoModule, module_dir: Path, run_go: RunGo, scratch: Path) -> Path:
    """Write the Go module of another program's patch, with its trimmed dependencies, and return its directory."""
    draft = scratch / "draft"
    out = scratch / module_dir.name
    modfile = f"-modfile={module.pins}"

    def fetch_source(package: str) -> Path:
        run_go(draft, ("mod", "download", modfile, package))
        return Path(run_go(draft, ("list", modfile, "-m", "-f", "{{.Dir}}", package)).splitlines()[-1])

    overrides.copy_module_dir(module_dir, draft)
    require_patch(module, draft, module.unpinned_release, run_go)
    overrides.stage_trimmed_module(module, draft, fetch_source, out)
    run_go(out, ("mod", "tidy", modfile))
    return out


def require_patch(module: GoModule, directory: Path, release: str, run_go: RunGo) -> None:
    """Change a module's .mod file to another release of its program, such as "v1.5.4". The file is not tidied.

    The `exclude` lines are removed, because they would hold back libraries that the patch needs or that have its fix.
    Raises ImageError.
    """
    pins = directory / module.pins
    text = pins.read_text(encoding="utf-8")
    pins.write_text(EXCLUDE.sub("", text), encoding="utf-8")
    paths = [path for path in release_pins.parse_requirements(text) if is_part_of_program(path, module)]
    modfile = f"-modfile={module.pins}"
    run_go(directory, ("mod", "edit", modfile, *(f"-require={path}@{release}" for path in paths)))
    # This raises the other requirements. `go get PATH@RELEASE` would also download the imports of trimmed packages.
    run_go(directory, ("get", modfile, "toolchain@none"))
    selected = release_pins.parse_requirements(pins.read_text(encoding="utf-8")).get(module.package)
    if selected != release:
        raise ImageError(
            f"Cannot build {module.package} {release}: another Go module requires {selected}.",
            "Use that version. Except for Traefik and restic, `--from upstream` also works.",
        )


def list_excluded(pins: str) -> set[str]:
    """Return the library versions that a .mod file excludes, as "PATH VERSION"."""
    return {" ".join(pin) for block, line in EXCLUDE.findall(pins) for pin in release_pins.PIN.findall(block or line)}


def is_part_of_program(path: str, module: GoModule) -> bool:
    """Return whether a Go module has the version of a module's program. etcd releases several modules together."""
    if module.package.startswith(ETCD_LIBRARIES):
        return path.startswith(ETCD_LIBRARIES)
    return path == module.package
