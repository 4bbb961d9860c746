"""Stored records of the fleet: its identity, certificate authorities (CAs) and join tokens."""

from __future__ import annotations

from dataclasses import dataclass, field

FLEET = "fleet"
"""The scope and name of the fleet CA. A cluster's scope is its name, so no cluster may have this name."""


@dataclass(frozen=True)
class FleetRecord:
    """The stored identity and endpoints of the fleet.

    `generation` increases when the database is restored. Endpoints are the "HOST:PORT" that agents and users connect
    to.

    `restored_at` is the Unix time of a restore that no admin has confirmed yet, or 0. No changes are applied anywhere
    until the restore is confirmed.
    """

    id: str
    generation: int
    enrolment_endpoint: str
    fleet_endpoint: str
    created_at: float
    restored_at: float = 0.0


@dataclass(frozen=True)
class CaRecord:
    """A stored CA certificate and its private key.

    `scope` is "fleet" or a cluster name. `name` is "fleet", "cluster", "front-proxy", "etcd" or "service-account". The
    last has a PEM public key in place of a certificate. `pki.key_rings` describes the names of a cluster's other keys.
    """

    scope: str
    name: str
    certificate: bytes
    key: bytes = field(repr=False)


@dataclass(frozen=True)
class TokenRecord:
    """A stored join token, with only the hash of its secret. Times are Unix times.

    `count` servers may join with the token, and `joined` have done so. The last one was `node_id`, at `used_at`.
    `label_rules` are conditional labels, such as "size=big if cpus>=16". If `approve` is set, a user must approve each
    server. If `node_id` is set before the first use, the token only lets that existing node rejoin.
    """

    id: str
    secret_hash: str
    created_at: float
    expires_at: float
    creator: str
    labels: tuple[tuple[str, str], ...] = ()
    cluster: str = ""
    used_at: float = 0.0
    node_id: str = ""
    revoked_at: float = 0.0
    count: int = 1
    joined: int = 0
    label_rules: tuple[str, ...] = ()
    approve: bool = False

    @property
    def is_used_up(self) -> bool:
        """Whether the maximum number of servers has joined with this token."""
        return self.joined >= self.count
