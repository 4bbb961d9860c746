"""Nodes, the claims that assign them to clusters, and the fleet."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cached_property

from fairlead_wire.images.platforms import AMD64, normalize_platform
from fairlead_wire.protocol.facts import Facts

RECREATE_AGENT_HINT = "remove the agent with `docker rm -f fairlead-agent` and run the join command again"
"""The remedy for settings that need a new agent container: its options, and its hostname without `--uts host`."""


class NodeRole(StrEnum):
    """Whether a node is a control plane node or a worker."""

    CONTROL_PLANE = "control-plane"
    WORKER = "worker"


class NodeRecovery(StrEnum):
    """How a node's record compares with its agent's report after the controller's database was restored."""

    NONE = ""
    UNSEEN = "unseen"
    """In the backup, but its agent has not connected since the restore."""
    AHEAD = "ahead"
    """In the backup, and its agent has a newer assignment that no admin has confirmed yet."""
    UNKNOWN = "unknown"
    """Joined after the backup. Its record comes from a control plane node's report and has no identity."""
    REENROLLED = "reenrolled"
    """Has taken over the record of an unseen or unknown node, which an admin must confirm."""
    FOREIGN = "foreign"
    """Runs a cluster that was created after the backup."""


DEFAULT_DRAIN_SECONDS = 300
"""The default time limit for draining the pods of a node that is being removed."""


@dataclass(frozen=True)
class Node:
    """A server whose agent has enrolled in the fleet. Labels are sorted pairs, and times are Unix times.

    `key_digest` is the hexadecimal SHA-256 of its public key, and `token_id` the join token that it used. `leaves` is
    set once a user has requested its removal from its cluster and then from the fleet. `drain_seconds` is the drain
    timeout, or 0 to remove the node without a drain. `lost` is set for a former etcd member that a restore left out,
    until its agent has reconnected and removed its components. `pending_disks` has the disk sizes that differ from
    `facts` until the next apply, by the name of the fact.
    """

    id: str
    name: str
    facts: Facts
    labels: tuple[tuple[str, str], ...] = ()
    wanted_cluster: str = ""
    enrolled_at: float = 0.0
    certificate_ends: float = 0.0
    key_digest: str = ""
    token_id: str = ""
    revoked: bool = False
    leaves: bool = False
    drain_seconds: int = DEFAULT_DRAIN_SECONDS
    recovery: NodeRecovery = NodeRecovery.NONE
    lost: bool = False
    pending_disks: tuple[tuple[str, int], ...] = ()

    @property
    def address(self) -> str:
        return self.facts.address

    @property
    def platform(self) -> str:
        """The platform of the images that the node runs, such as "linux/arm64"."""
        return normalize_platform(self.facts.architecture) or AMD64

    @property
    def lacks_address(self) -> bool:
        """Whether the server has lost the node's registered IP address. False if the agent reports no addresses."""
        return bool(self.facts.addresses) and self.address not in self.facts.addresses

    def get_label(self, name: str) -> str:
        """Return the value of a label, or an empty string."""
        return dict(self.labels).get(name, "")


@dataclass(frozen=True)
class EtcdBootstrap:
    """The initial cluster settings that an etcd member was created with.

    etcd reads them only if its data directory is empty, so they are not updated when other members change.

    `members` lists all members at that time, including this one, in the format of `--initial-cluster`. It is empty if
    the node has no member. `joined` is set if the member joined an existing cluster.
    """

    members: str = ""
    joined: bool = False


NO_ETCD_MEMBER = EtcdBootstrap()


@dataclass(frozen=True)
class Claim:
    """The membership of a node in a cluster. A node has at most one claim.

    `range_index` is the index of the node's pod CIDR within the cluster's. `birth` has the bootstrap settings of its
    etcd member, if any.
    """

    node_id: str
    cluster: str
    role: NodeRole
    range_index: int
    birth: EtcdBootstrap = NO_ETCD_MEMBER

    @property
    def has_etcd_member(self) -> bool:
        """Whether the node runs an etcd member."""
        return self.birth.members != ""


@dataclass(frozen=True)
class Fleet:
    """All nodes, the claims of all clusters, and the set of connected nodes.

    `unconfirmed` is set after a database restore. Nothing may be started on any node until an admin confirms it.
    `observed_only` nodes are connected, but nothing may be started on them because their agents have newer state than
    the restored database. `slow` nodes were recently overloaded or late, so operations wait longer for them.
    `silent` nodes are reachable, but their health is unknown. They are slow and have missed three heartbeats, or they
    have just reconnected and not reported yet.
    """

    nodes: tuple[Node, ...] = ()
    claims: tuple[Claim, ...] = ()
    reachable: frozenset[str] = field(default_factory=frozenset)
    observed_only: frozenset[str] = field(default_factory=frozenset)
    unconfirmed: bool = False
    slow: frozenset[str] = field(default_factory=frozenset)
    silent: frozenset[str] = field(default_factory=frozenset)

    def get_node(self, node_id: str) -> Node:
        """Return the node with this ID. Raise `KeyError` if there is none."""
        return self.nodes_by_id[node_id]

    @cached_property
    def nodes_by_id(self) -> Mapping[str, Node]:
        """All nodes of the fleet, by ID."""
        return {node.id: node for node in self.nodes}

    def list_claims(self, cluster: str) -> tuple[Claim, ...]:
        """Return the membership records of the nodes in one cluster."""
        if cluster not in self._claims_by_cluster:
            self._claims_by_cluster[cluster] = tuple([claim for claim in self.claims if claim.cluster == cluster])
        return self._claims_by_cluster[cluster]

    def has_slow_member(self, cluster: str) -> bool:
        """Return whether any node of a cluster is slow."""
        return bool(self.slow) and any(claim.node_id in self.slow for claim in self.list_claims(cluster))

    @cached_property
    def _claims_by_cluster(self) -> dict[str, tuple[Claim, ...]]:
        """The cached results of `list_claims`."""
        return {}


@dataclass(frozen=True)
class ForgottenNode:
    """A node that was deleted from the fleet without cleaning up its server, which may still return.

    `cluster` is the cluster whose components the server has, or "".
    """

    id: str
    name: str
    cluster: str
    forgotten_at: float
