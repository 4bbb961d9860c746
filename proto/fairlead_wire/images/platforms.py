"""The platforms that Fairlead runs on, named as in OCI images and Docker: "linux/amd64" and "linux/arm64"."""

from __future__ import annotations

AMD64 = "linux/amd64"
ARM64 = "linux/arm64"
SUPPORTED_PLATFORMS = (AMD64, ARM64)
KERNEL_ARCHITECTURES = {AMD64: "x86_64", ARM64: "aarch64"}
"""The output of `uname -m` on each platform."""
_ARCHITECTURE_ALIASES = {"x86_64": "amd64", "x86-64": "amd64", "aarch64": "arm64"}


def normalize_platform(text: str) -> str:
    """Return the platform for a name such as "aarch64", "arm64" or "linux/arm64/v8", or "" for empty text.

    The result is not necessarily a supported platform.
    """
    parts = text.strip().lower().split("/")
    if not parts[0]:
        return ""
    system, architecture = ("linux", parts[0]) if len(parts) == 1 else parts[:2]
    return f"{system}/{_ARCHITECTURE_ALIASES.get(architecture, architecture)}"


def get_architecture(platform: str) -> str:
    """Return the architecture of a platform as Go and Debian name it, such as "arm64"."""
    return platform.partition("/")[2]
