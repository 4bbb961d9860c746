"""Encodes etcd membership reports and change requests between the controller and control plane agents.

Both are JSON text inside existing message types. A request is the manifest of an object with a reserved name, and a
report is the message of an observation.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass

from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.object_targets import EtcdMembership
from fairlead_wire.protocol.task import to_canonical_json


@dataclass(frozen=True)
class Member:
    """A member of an etcd cluster.

    `id` is hexadecimal, as etcd's tools print it. `peer` is the peer URL. `name` is empty until the member first
    starts. A `learner` replicates data but does not vote yet.
    """

    id: str
    peer: str
    name: str = ""
    learner: bool = False

    @property
    def is_voter(self) -> bool:
        """Whether this is a voting member."""
        return not self.learner


@dataclass(frozen=True)
class MembershipChange:
    """A requested change of etcd membership.

    `join` is the peer URL of a member that must become a voter. `leave` is the ID of a member to remove.
    """

    join: str = ""
    leave: str = ""


NO_CHANGE = MembershipChange()


def encode_change(change: MembershipChange) -> ObjectSpec:
    """Encode an etcd membership change as an object to assign to a control plane node's agent.

    It also requests the member list, even without a change.
    """
    request = {name: value for name, value in asdict(change).items() if value}
    return ObjectSpec.from_manifest(EtcdMembership.name, "", to_canonical_json(request))


def decode_change(spec: ObjectSpec) -> MembershipChange:
    """Decode the etcd membership change in an object that the controller assigned to the agent."""
    return MembershipChange(**json.loads(spec.manifest))


def encode_members(members: Iterable[Member]) -> str:
    """Encode the etcd member list as JSON for an agent's report to the controller."""
    return to_canonical_json([asdict(member) for member in sorted(members, key=lambda member: member.peer)])


def decode_members(text: str) -> tuple[Member, ...]:
    """Decode the etcd member list from the JSON in an agent's report."""
    return tuple(Member(**entry) for entry in json.loads(text or "[]"))
