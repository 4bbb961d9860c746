"""Detection of the host's C library."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_agent.host.libc import detect_libc
from fairlead_agent.host.paths import HostPaths

LOADER, MUSL_LOADER = "lib64/ld-linux-x86-64.so.2", "lib/ld-musl-x86_64.so.1"
GLIBC_CONTENT, OTHER_CONTENT = b"\x7fELF GLIBC_PRIVATE", b"\x7fELF"
HOSTS: dict[str, tuple[str, dict[str, bytes | str], str]] = {
    "absolute links": (
        "x86_64",
        {"lib64": "usr/lib64", f"usr/{LOADER}": "/opt/glibc/ld.so", "opt/glibc/ld.so": GLIBC_CONTENT},
        "glibc",
    ),
    "arm64": ("aarch64", {"lib/ld-linux-aarch64.so.1": GLIBC_CONTENT}, "glibc"),
    "both libraries": ("x86_64", {LOADER: GLIBC_CONTENT, MUSL_LOADER: OTHER_CONTENT}, "glibc"),
    "Alpine": ("x86_64", {MUSL_LOADER: OTHER_CONTENT}, "musl"),
    "Alpine with gcompat": ("x86_64", {LOADER: OTHER_CONTENT, MUSL_LOADER: OTHER_CONTENT}, "musl"),
    "NixOS": ("x86_64", {LOADER: "/nix/store/stub-ld", "nix/store/stub-ld": OTHER_CONTENT}, "none"),
    "link that resolves only outside the host": ("x86_64", {LOADER: "/bin/sh"}, "none"),
    "loader of another architecture": ("aarch64", {LOADER: GLIBC_CONTENT}, "none"),
    "link loop": ("x86_64", {LOADER: f"/{LOADER}"}, ""),
    "unknown architecture": ("riscv64", {}, ""),
}
"""The machine, the files (bytes) and symlinks (text), and the expected result."""


@pytest.mark.parametrize(("machine", "files", "expected"), HOSTS.values(), ids=HOSTS)
def test_libc_is_detected_from_dynamic_loader(
    tmp_path: Path, machine: str, files: dict[str, bytes | str], expected: str
) -> None:
    (tmp_path / "etc").mkdir()
    for name, content in files.items():
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, bytes):
            path.write_bytes(content)
        else:
            path.symlink_to(content)
    assert detect_libc(HostPaths(str(tmp_path)), machine) == expected


def test_libc_is_unknown_without_host_file_system(tmp_path: Path) -> None:
    assert detect_libc(HostPaths(str(tmp_path)), "x86_64") == ""
