"""Reads the platform and labels from an image's configuration (image-spec v1.1.0, config.md). No I/O."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from fairlead_wire.images.labels import KEY_LABEL, NEEDS_GLIBC_LABEL
from fairlead_wire.images.platforms import AMD64, normalize_platform

MAX_CONFIG_BYTES = 16 * 1024 * 1024
"""A configuration is read into memory. Real ones have a few kilobytes."""
UNKNOWN_PLATFORM = "unknown/unknown"
_PLATFORM_PATTERN = re.compile(r"[a-z0-9_]{1,32}/[a-z0-9_]{1,32}")
_USED_LABELS = (KEY_LABEL, NEEDS_GLIBC_LABEL)
_LABEL_PATTERN = re.compile(r"[ -~]{0,128}")
"""Labels are stored in the database, and a tenant's member can choose any size and invalid Unicode."""


@dataclass(frozen=True)
class ImageConfig:
    """The parts of an image's configuration that the controller uses."""

    platform: str = AMD64
    labels: Mapping[str, str] = field(default_factory=dict)


def parse_image_config(content: bytes) -> ImageConfig:
    """Parse an image's configuration. Missing or malformed fields get defaults, because stored images must load."""
    try:
        document = _as_object(json.loads(content))
        platform = normalize_platform(f"{document.get('os') or 'linux'}/{document.get('architecture') or 'amd64'}")
    except (ValueError, RecursionError):
        return ImageConfig()
    labels = _as_object(_as_object(document.get("config")).get("Labels"))
    used = {key: labels.get(key) for key in _USED_LABELS}
    return ImageConfig(
        platform if _PLATFORM_PATTERN.fullmatch(platform) else UNKNOWN_PLATFORM,
        {key: value for key, value in used.items() if isinstance(value, str) and _LABEL_PATTERN.fullmatch(value)},
    )


def _as_object(value: Any) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}
