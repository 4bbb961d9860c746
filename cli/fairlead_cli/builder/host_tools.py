"""Finds the programs and libraries that a build needs on this machine, and installs them when running as root."""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.process import run_tool
from fairlead_cli.images.progress import StepReporter
from fairlead_wire.images.platforms import KERNEL_ARCHITECTURES

INSTALL_TIMEOUT_SECONDS = 600.0
QUICK_TIMEOUT_SECONDS = 20.0
DEBIAN_KEYRING = "debian-archive-keyring"  # Ubuntu does not install it by default
PACKAGES = {
    "aarch64-linux-gnu-gcc": ("gcc-aarch64-linux-gnu", "libc6-dev-arm64-cross"),
    "x86_64-linux-gnu-gcc": ("gcc-x86-64-linux-gnu", "libc6-dev-amd64-cross"),
    "gcc": ("gcc", "libc6-dev"),
    "libseccomp": ("pkg-config", "libseccomp-dev"),
    "pkg-config": ("pkg-config",),
    "mmdebstrap": ("mmdebstrap",),
    DEBIAN_KEYRING: (DEBIAN_KEYRING,),
}
# Automatic updates often hold dpkg's lock. --no-remove protects conflicting packages, such as another containerd.
APT_INSTALL = ("apt-get", "install", "-yq", "--no-install-recommends", "--no-remove", "-o", "DPkg::Lock::Timeout=500")
BINFMT_DIRECTORY = Path("/proc/sys/fs/binfmt_misc")
_APT_LOCK = threading.Lock()  # a second apt-get fails instead of waiting


def require_emulation(architecture: str, images: str, binfmt_dir: Path = BINFMT_DIRECTORY) -> None:
    """Raise ImageError unless containers on this machine can run the programs of another architecture."""
    handler = binfmt_dir / f"qemu-{KERNEL_ARCHITECTURES[f'linux/{architecture}']}"
    lines = handler.read_text(encoding="utf-8").splitlines() if handler.exists() else []
    # Without the F flag, the kernel looks for the emulator inside the container.
    if "enabled" not in lines or not any(line.startswith("flags:") and "F" in line for line in lines):
        raise ImageError(
            f"Cannot build {images} for linux/{architecture}: installing Debian packages requires QEMU user-mode "
            f"emulation, but {handler} is missing, disabled or does not have the F flag.",
            "Run `apt-get install qemu-user-static binfmt-support && update-binfmts --enable` as root, or build on a "
            f"machine with an {architecture} CPU.",
        )


def get_gnu_triplet(architecture: str) -> str:
    """Return the prefix of an architecture's cross-compiler, which also names Debian's directory of its libraries."""
    return f"{KERNEL_ARCHITECTURES[f'linux/{architecture}']}-linux-gnu"


def build_cross_environment(architecture: str) -> dict[str, str]:
    """Return the variables with which cgo finds the C compiler and the libraries of another architecture."""
    triplet = get_gnu_triplet(architecture)
    return {"CC": f"{triplet}-gcc", "PKG_CONFIG_LIBDIR": f"/usr/lib/{triplet}/pkgconfig"}


def require_cross_tools(architecture: str, module: str, libraries: Iterable[str]) -> None:
    """Raise ImageError unless a Go module's C code can be compiled and linked for another architecture.

    Nothing is installed automatically, because a second dpkg architecture affects every later `apt-get update`.
    """
    environment = build_cross_environment(architecture)
    missing = list_missing_packages([environment["CC"], "pkg-config"])
    missing += [f"{name}-dev:{architecture}" for name in libraries if not _is_installed(name, environment)]
    if missing:
        raise ImageError(
            f"Cannot compile {module} for linux/{architecture}: packages that its C code requires are not installed.",
            f"Run `dpkg --add-architecture {architecture} && apt-get update && apt-get install {' '.join(missing)}` "
            "as root, or use `--from upstream`.",
        )


def require_program(program: str, purpose: str, step: StepReporter) -> str:
    """Return the path or name of a program, installing its Debian package if it is missing.

    `purpose` completes "is required to ..." in the ImageError that is raised if this process cannot install packages.
    """
    path = shutil.which(program)
    if path:
        return path
    _install_packages(program, purpose, step)
    return program


def require_package(name: str, purpose: str, step: StepReporter) -> None:
    """Install a C library or Debian's keyring if it is missing. Raises ImageError if that is impossible."""
    if not _is_installed(name):
        _install_packages(name, purpose, step)


def can_install_packages() -> bool:
    """Return whether this process can install missing packages."""
    return os.geteuid() == 0 and shutil.which("apt-get") is not None


def list_missing_packages(names: Iterable[str]) -> list[str]:
    """Return the Debian packages of those entries of `PACKAGES` that are not installed."""
    return [package for name in names if not _is_installed(name) for package in PACKAGES[name]]


def _is_installed(name: str, environment: Mapping[str, str] | None = None) -> bool:
    """Return whether a program, a C library or Debian's keyring is installed."""
    if name == DEBIAN_KEYRING:
        return any(Path("/usr/share/keyrings").glob(f"{name}.*"))
    if not name.startswith("lib"):
        return shutil.which(name) is not None
    try:
        run_tool(["pkg-config", "--exists", name], timeout=QUICK_TIMEOUT_SECONDS, advice="", env=environment)
    except ImageError:
        return False
    return True


def _install_packages(name: str, purpose: str, step: StepReporter) -> None:
    """Install the Debian packages for a program or library. Raises ImageError if this process cannot install them."""
    install_command = f"apt-get install -y --no-install-recommends {' '.join(PACKAGES[name])}"
    if not can_install_packages():
        raise ImageError(
            f"`{name}` is required to {purpose}, but is not installed.",
            f"Install it with `{install_command}` and try again.",
        )
    step.update(f"installing {name}")
    environment = {"DEBIAN_FRONTEND": "noninteractive"}
    advice = f"Install it manually with `{install_command}`."
    run_apt = partial(run_tool, timeout=INSTALL_TIMEOUT_SECONDS, advice=advice, env=environment)
    # No progress is reported meanwhile, because a report can cancel the build, and dpkg must not be interrupted.
    with _APT_LOCK:
        with suppress(ImageError):  # an unrelated repository may be broken
            run_apt(["apt-get", "update", "-q"])
        run_apt([*APT_INSTALL, *PACKAGES[name]])
