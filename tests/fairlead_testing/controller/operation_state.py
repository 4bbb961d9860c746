"""Puts a stored cluster into a state of an operation, without running that operation."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from fairlead_controller.store.port import Repositories


def set_operation_state(repositories: Repositories, name: str, **fields: Any) -> None:
    """Set `paused`, `phased` or `rolling`."""
    repositories.clusters.set_operations(replace(repositories.clusters.get(name), **fields))
