"""A fleet certificate authority (CA) for tests, with real keys and a fixed clock."""

from __future__ import annotations

from dataclasses import dataclass, field

from fairlead_controller.model.fleet import CaRecord
from fairlead_controller.pki.fleet_ca import (
    generate_fleet_ca,
    issue_node_certificate,
    issue_server_certificate,
    issue_user_certificate,
)
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.controller.memory_store import create_deterministic_random
from fairlead_wire.security.channels import Credentials
from fairlead_wire.security.identity import Principal, Role, build_csr, encode_key_pem, generate_key


@dataclass
class FleetCa:
    """Issues the credentials of one test fleet. `now` is the issue time, as a Unix timestamp."""

    now: float
    fleet_id: str = "f1eet"
    clock: Clock = field(init=False)
    record: CaRecord = field(init=False)

    def __post_init__(self) -> None:
        self.clock = Clock(lambda: self.now, create_deterministic_random())
        self.record = generate_fleet_ca(self.fleet_id, self.stamp())

    def stamp(self) -> IssueStamp:
        return IssueStamp.generate(self.clock)

    def issue_server(self) -> Credentials:
        """Issue the controller's server credentials."""
        key = generate_key()
        chain = issue_server_certificate(self.record, self.fleet_id, key.public_key(), self.stamp())
        return Credentials(self.fleet_id, self.record.certificate, chain, encode_key_pem(key))

    def node(self, node_id: str) -> Credentials:
        """Issue the credentials of an enrolled agent."""
        key = generate_key()
        chain = issue_node_certificate(self.record, node_id, build_csr(key), self.stamp())
        return Credentials(self.fleet_id, self.record.certificate, chain, encode_key_pem(key))

    def issue_user(self, name: str, role: Role, days: int = 30, **more) -> Credentials:
        """Issue the credentials that a user's context stores."""
        key = generate_key()
        chain = issue_user_certificate(self.record, Principal(name, role, **more), key.public_key(), days, self.stamp())
        return Credentials(self.fleet_id, self.record.certificate, chain, encode_key_pem(key))
