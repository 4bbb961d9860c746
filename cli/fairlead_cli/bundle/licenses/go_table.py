"""Reads and updates the table of Go module licenses, which is needed because programs list only their modules.

After raising a version under deploy/images/go, update the table with:

    python -m fairlead_cli.bundle.licenses.go_table

That command reads the programs in the build cache and their sources in Go's module cache. It keeps the other entries,
because pulled images have more modules than Fairlead's builds.
"""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Iterable, Mapping
from importlib import resources
from pathlib import Path

from fairlead_cli.builder.cache import get_default_cache_root
from fairlead_cli.builder.go.toolchain import build_go_environment
from fairlead_cli.bundle.document import UNKNOWN_LICENSE
from fairlead_cli.bundle.licenses import go_info, spdx

TABLE = "go_licenses.json"
LICENSE_FILE = re.compile(r"(licen[sc]e|copying|unlicense)\b.*", re.IGNORECASE)
NOT_LICENSE_TEXT = re.compile(r".*\.(csv|docs|go)", re.IGNORECASE)


def load_license_table() -> Mapping[str, str]:
    """Return the SPDX expression of each known Go module, by module path."""
    text = (resources.files("fairlead_cli.bundle.licenses") / TABLE).read_text(encoding="ascii")
    table: dict[str, str] = json.loads(text)
    return table


def scan_module_licenses(programs: Iterable[Path], module_cache: Path) -> dict[str, str]:
    """Detect the licenses of all modules in these programs from their sources in Go's module cache."""
    licenses: dict[str, set[str]] = {}
    for program in programs:
        with program.open("rb") as stream:
            info = go_info.read_build_info(stream)
        for module in info.modules if info else ():
            licenses.setdefault(module.path, set()).update(
                detect_directory_licenses(get_module_source_dir(module, module_cache))
            )
    return {path: spdx.combine_licenses(licenses[path]) for path in sorted(licenses)}


def get_module_source_dir(module: go_info.GoDependency, module_cache: Path) -> Path:
    """Return a module's directory in Go's module cache, which escapes capital letters for case-insensitive file
    systems.
    """
    escaped = re.sub(r"[A-Z]", lambda letter: f"!{letter[0].lower()}", f"{module.path}@{module.version}")
    return module_cache / escaped


def detect_directory_licenses(directory: Path) -> set[str]:
    """Return the SPDX identifiers found in the license files at the top of a source directory."""
    if not directory.is_dir():
        return set()
    files = [path for path in directory.iterdir() if path.is_file() and LICENSE_FILE.fullmatch(path.name)]
    texts = [
        path.read_text(encoding="utf-8", errors="replace")
        for path in files
        if not NOT_LICENSE_TEXT.fullmatch(path.name)
    ]
    return set().union(*map(spdx.detect_licenses, texts))


def main() -> int:
    """Update the license table from the cached programs, and print the modules whose licenses are unknown."""
    programs = sorted((get_default_cache_root(os.environ, Path.home()) / "go").glob("*/*"))
    table = {**load_license_table(), **scan_module_licenses(programs, Path(build_go_environment()["GOMODCACHE"]))}
    content = json.dumps(table, indent=0, sort_keys=True) + "\n"
    Path(__file__).with_name(TABLE).write_text(content, encoding="ascii")
    unknown = [path for path, expression in table.items() if expression == UNKNOWN_LICENSE]
    sys.stdout.write(
        f"Scanned {len(programs)} programs. The table has {len(table)} modules. Unknown licenses: "
        f"{', '.join(unknown) or 'none'}\n"
    )
    return 0


if __name__ == "__main__":
    sys.exit(main())
