"""Fetches plain files from a pinned Go module. It does not run `go`, which would have to be as new as the module."""

from __future__ import annotations

import re
from pathlib import Path

from fairlead_cli.builder.go import pins, toolchain
from fairlead_cli.builder.recipe import ModuleFiles
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter

ADVICE = "Fix `module_files` in the image's recipe.toml."


def fetch_module_files(file_set: ModuleFiles, module_dir: Path, scratch: Path, step: StepReporter) -> dict[str, Path]:
    """Unpack a module into `scratch`, and return the matching files by their paths in the image. Raises ImageError."""
    package = file_set.package
    version = pins.read_requirements(module_dir).get(package, "")
    sums = (module_dir / "go.sum").read_text(encoding="utf-8")
    checksum = re.search(rf"^{re.escape(f'{package} {version}')} (\S+)", sums, re.MULTILINE)
    if checksum is None:
        raise ImageError(f"{module_dir} does not pin Go module {package}.", ADVICE)
    archive = scratch / f"{package.rpartition('/')[2]}.zip"
    matches = sorted(toolchain.download_module(package, version, checksum[1], archive, step).glob(file_set.source))
    if not matches:
        raise ImageError(f"No files in Go module {package} match {file_set.source}.", ADVICE)
    return {f"{file_set.path}/{path.name}": path for path in matches}
