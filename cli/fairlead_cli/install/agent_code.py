"""Packs the agent's code for one task on a server, whose own images can be from an older release."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Iterable

from fairlead_cli.system import shipped_files


def build_archive(entry_point: str, packages: Iterable[str]) -> bytes:
    """Return a zip archive with these packages, which Python runs by executing the source code in `entry_point`."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("__main__.py", entry_point)
        for package in packages:
            directory = shipped_files.find_package_dirs()[package]
            for path in sorted(directory.rglob("*")):
                name = path.relative_to(directory.parent).as_posix()
                if path.suffix == ".py":
                    archive.writestr(name, path.read_bytes())
                elif path.is_dir() and path.name != "__pycache__":
                    archive.mkdir(name)  # Python finds a package without `__init__.py` only by this entry
    return content.getvalue()
