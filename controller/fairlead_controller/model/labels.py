"""Validation of node labels, which follow the Kubernetes label syntax."""

from __future__ import annotations

import re

AUTOSCALED_LABEL = "fairlead.dev/autoscaled"
"""The fleet label of a pool's join token and of its nodes, with the pool's name. Such a node can be forgotten."""

_SEGMENT = r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?"
_KEY = re.compile(rf"([a-z0-9]([a-z0-9.-]{{0,251}}[a-z0-9])?/)?{_SEGMENT}")
_VALUE = re.compile(rf"({_SEGMENT})?")


def is_valid_label(key: str, value: str = "") -> bool:
    """Return whether a key and value form a valid Kubernetes label."""
    return bool(_KEY.fullmatch(key) and _VALUE.fullmatch(value))
