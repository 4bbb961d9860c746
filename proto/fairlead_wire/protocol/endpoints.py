"""The addresses at which agents and users reach the fleet's controllers. No I/O."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from fairlead_wire.util.hosts import is_address, split_address

MAX_ENDPOINTS = 32
"""The longest list that agents and clients accept."""
ENDPOINTS_METADATA = "fairlead-endpoints"
"""The trailing metadata key with the current fleet listeners, separated by commas."""
FORMER_METADATA = "fairlead-former-endpoints"
"""The trailing metadata key with the fleet listeners that a move has removed."""
ENROLLMENT_METADATA = "fairlead-enrollment-endpoints"
"""The trailing metadata key with the current and former enrollment listeners."""
HOLDERS_METADATA = "fairlead-takeover-endpoints"
"""The trailing metadata key with the fleet listeners at which another controller can take over."""
TAKEOVER_METADATA = "fairlead-took-over"
"""The trailing metadata key that only a controller that took over sends. A recovery drill does not."""


@dataclass(frozen=True)
class Endpoint:
    """The two listeners at one address, each as "HOST:PORT".

    `advertised` means that the address comes from a controller's `--advertise-address`, and not from an admin.
    """

    fleet: str
    enrollment: str
    advertised: bool = False

    @property
    def host(self) -> str:
        """The hostname or IP address, without brackets."""
        return split_address(self.fleet)[0]


def remove_duplicates(endpoints: Iterable[Endpoint]) -> tuple[Endpoint, ...]:
    """Return the first endpoint for each fleet listener, in order."""
    by_address: dict[str, Endpoint] = {}
    for endpoint in endpoints:
        by_address.setdefault(endpoint.fleet, endpoint)
    return tuple(by_address.values())


def select_valid(endpoints: Iterable[Endpoint]) -> tuple[Endpoint, ...]:
    """Return a received list without its malformed, repeated and excess entries."""
    valid = (endpoint for endpoint in endpoints if is_address(endpoint.fleet) and is_address(endpoint.enrollment))
    return remove_duplicates(valid)[:MAX_ENDPOINTS]


def parse_addresses(text: str) -> tuple[str, ...]:
    """Return the valid "HOST:PORT" entries of a comma-separated list."""
    return tuple(dict.fromkeys(filter(is_address, text.split(","))))[:MAX_ENDPOINTS]
