"""The stored state of a fleet CA rotation. A CA's ID is its subject key identifier, and times are Unix times."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class FleetCaPhase(StrEnum):
    """A phase of a fleet CA rotation, in order. Until `DROP`, the old CA signs all server certificates."""

    TRUST = "trust"
    """The controller accepts both CAs, and agents receive the new CA certificate."""
    REISSUE = "reissue"
    """Agents and contexts receive client certificates from the CA that will remain."""
    AWAIT_DROP = "await-drop"
    """Like `REISSUE`, until an admin drops the other CA."""
    DROP = "drop"
    """The controller has only the remaining CA, and agents delete the other CA certificate."""
    DONE = "done"


@dataclass(frozen=True)
class FleetCaRotation:
    """The latest rotation of the fleet CA. An undo repeats the phases from `REISSUE` with the CAs swapped."""

    request_id: str
    old_id: str
    new_id: str
    creator: str
    started_at: float
    phase_started_at: float
    phase: FleetCaPhase = FleetCaPhase.TRUST
    is_undo: bool = False
    is_paused: bool = False

    @property
    def kept_id(self) -> str:
        """The CA that remains after the rotation."""
        return self.old_id if self.is_undo else self.new_id

    @property
    def dropped_id(self) -> str:
        """The CA that the rotation drops."""
        return self.new_id if self.is_undo else self.old_id

    @property
    def issuer_id(self) -> str:
        """The CA that should have signed every client certificate in this phase."""
        return self.old_id if self.phase is FleetCaPhase.TRUST else self.kept_id

    @property
    def is_dropped(self) -> bool:
        """Whether the rotation has passed its point of no return."""
        return self.phase in (FleetCaPhase.DROP, FleetCaPhase.DONE)


@dataclass(frozen=True)
class CaHolder:
    """A node or user with a client certificate, while a rotation tracks that certificate.

    `name` comes from `format_node_holder` or `format_user_holder`. `issuer_id` is the CA of the certificate that was
    last used. It is empty after another CA has issued a certificate, until either certificate is used. `trusted_ids`
    are the CAs that a node's agent last reported.
    """

    name: str
    issuer_id: str
    trusted_ids: tuple[str, ...] = ()


@dataclass(frozen=True)
class AgentCaReport:
    """The CA that signed a connected agent's certificate, and the CAs that the agent trusts.

    `trusted_ids` is empty for an agent that does not support rotation.
    """

    issuer_id: str = ""
    trusted_ids: tuple[str, ...] = ()
    key_digest: str = ""


def format_node_holder(node_id: str) -> str:
    """Return the name of a node's `CaHolder`."""
    return f"node/{node_id}"


def format_user_holder(user: str) -> str:
    """Return the name of a user's `CaHolder`."""
    return f"user/{user}"
