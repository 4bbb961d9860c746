"""Stored records of the fleet: its identity, certificate authorities (CAs) and join tokens."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from fairlead_controller.model.labels import AUTOSCALED_LABEL
from fairlead_wire.protocol.endpoints import Endpoint, remove_duplicates
from fairlead_wire.util.hosts import split_address

FLEET = "fleet"
"""The scope and name of the fleet CA. A cluster's scope is its name, so no cluster may have this name."""
MAX_CONFIGURED_ENDPOINTS = 8


@dataclass(frozen=True)
class FleetAddresses:
    """The controller addresses other than the fleet's first endpoint.

    - `additional`: the other endpoints that an admin has set.
    - `advertised`: the addresses of the individual controllers.
    - `former`: the endpoints that a move has removed, until all nodes use the current ones.
    - `listen_ports`: the enrollment and fleet ports that `init` stored, or None if the endpoints were never changed.
      An endpoint can have other ports, such as those of a load balancer.
    - `takeover_host`: the address of the node on which this controller took over from a lost one, or "".
    """

    additional: tuple[Endpoint, ...] = ()
    advertised: tuple[Endpoint, ...] = ()
    former: tuple[Endpoint, ...] = ()
    listen_ports: tuple[int, int] | None = None
    takeover_host: str = ""


@dataclass(frozen=True)
class FleetRecord:
    """The stored identity and endpoints of the fleet.

    `generation` increases when the database is restored. `enrolment_endpoint` and `fleet_endpoint` are the "HOST:PORT"
    of the first address that agents and users connect to.

    `restored_at` is the Unix time of a restore that no admin has confirmed yet, or 0. No changes are applied anywhere
    until the restore is confirmed.

    `lineage` is a random ID from the last restore, or empty. The original may still run, so a controller expires only
    the backups and snapshots of its own lineage.
    """

    id: str
    generation: int
    enrolment_endpoint: str
    fleet_endpoint: str
    created_at: float
    restored_at: float = 0.0
    addresses: FleetAddresses = FleetAddresses()
    lineage: str = ""

    @property
    def owner_id(self) -> str:
        """Identifies the fleet and its lineage as the owner of a directory."""
        return self.id + self.lineage

    @property
    def configured_endpoints(self) -> tuple[Endpoint, ...]:
        """The endpoints that an admin has set, in order of preference."""
        return (Endpoint(self.fleet_endpoint, self.enrolment_endpoint), *self.addresses.additional)

    @property
    def endpoints(self) -> tuple[Endpoint, ...]:
        """The list that agents and clients learn: the configured endpoints, then the advertised addresses."""
        return remove_duplicates((*self.configured_endpoints, *self.addresses.advertised))

    @property
    def known_endpoints(self) -> tuple[Endpoint, ...]:
        """The current endpoints, then the former ones. During a move, only a former endpoint may be serving."""
        return remove_duplicates((*self.endpoints, *self.addresses.former))

    @property
    def has_endpoint_list(self) -> bool:
        """Whether the fleet has ever had more than the one address from `init` or `set-address`."""
        return self.addresses.listen_ports is not None or len(self.endpoints) > 1

    @property
    def listen_ports(self) -> tuple[int, int]:
        """The enrollment and fleet ports on which a controller listens by default."""
        first_ports = split_address(self.enrolment_endpoint)[1], split_address(self.fleet_endpoint)[1]
        return self.addresses.listen_ports or first_ports

    def resolve_host(self, host: str, own_host: str) -> str:
        """Return `host`, or the leader's advertised `own_host` if `host` leads to one particular controller."""
        return own_host if own_host and any(item.host == host for item in self.addresses.advertised) else host

    def move_to(self, endpoints: Sequence[Endpoint]) -> FleetRecord:
        """Return the fleet with other configured endpoints. The removed endpoints become former endpoints."""
        if tuple(endpoints) == self.configured_endpoints:
            return self
        new_addresses = {endpoint.fleet for endpoint in endpoints}
        # The oldest come first, because a series of mistaken moves must not displace the address that still works.
        previous = remove_duplicates((*self.addresses.former, *self.configured_endpoints))
        removed = tuple(endpoint for endpoint in previous if endpoint.fleet not in new_addresses)
        former = removed[:MAX_CONFIGURED_ENDPOINTS]
        addresses = replace(
            self.addresses, additional=tuple(endpoints[1:]), former=former, listen_ports=self.listen_ports
        )
        return replace(
            self, fleet_endpoint=endpoints[0].fleet, enrolment_endpoint=endpoints[0].enrollment, addresses=addresses
        )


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
    def pool(self) -> str:
        """The pool of an autoscaler's token, or "". For such a token, `count` limits the nodes at any one time."""
        return dict(self.labels).get(AUTOSCALED_LABEL, "")

    @property
    def is_used_up(self) -> bool:
        """Whether no more servers can ever join with this token."""
        return not self.pool and self.joined >= self.count
