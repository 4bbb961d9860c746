"""A view with a few fields changed, for the folds that each instruction and each probe goes through. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypedDict, Unpack

from fairlead_agent.machine.instructions import Instruction
from fairlead_agent.machine.view import Health, View


class Changes(TypedDict, total=False):
    in_flight: Mapping[str, Instruction]
    settled: int
    health: Mapping[str, Health]


def changed(view: View, **changes: Unpack[Changes]) -> View:
    """As `dataclasses.replace`, without setting all other fields one by one. A view holds nothing but its fields."""
    new = object.__new__(View)
    object.__setattr__(new, "__dict__", {**vars(view), **changes})
    return new
