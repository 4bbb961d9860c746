"""The files in the data directory that a takeover uses. They describe this server, so they are in no backup."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from pydantic import TypeAdapter

from fairlead_wire.protocol.endpoints import Endpoint
from fairlead_wire.util.atomic_files import write_private

STATE_FILE = "takeover.json"
REPLACED_FILE = "replaced-by"
"""Contains the address of the controller that took over from this one. `fairlead install` also reads this file."""


@dataclass(frozen=True)
class TakeoverState:
    """The nodes on which another controller could take over, and the backup from which this one did.

    `holders` has the address of every node that may store a backup, by node ID, or by address until a takeover is
    confirmed. `restored_copy` is a `CopyName`, and is also cleared by the confirmation. `own_host` is the address of
    the node on which this controller took over.
    """

    holders: Mapping[str, Endpoint] = field(default_factory=dict)
    restored_copy: str = ""
    own_host: str = ""


_STATE = TypeAdapter(TakeoverState)


def read_state(data_dir: Path) -> TakeoverState:
    """Return the saved state. A missing or damaged file is written again with the next backup."""
    return read_intact_state(data_dir) or TakeoverState()


def read_intact_state(data_dir: Path) -> TakeoverState | None:
    """Return the saved state, which is empty without a file, or None if the file is damaged or unreadable."""
    try:
        return _STATE.validate_json((data_dir / STATE_FILE).read_bytes())
    except FileNotFoundError:
        return TakeoverState()
    except (OSError, ValueError):
        return None


def write_state(data_dir: Path, state: TakeoverState) -> None:
    """Save the state. Raises `OSError`."""
    write_private(data_dir / STATE_FILE, _STATE.dump_json(state, indent=2))
