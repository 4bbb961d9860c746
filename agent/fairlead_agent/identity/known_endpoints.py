"""Decides at which addresses the agent looks for the controller, and in which order. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from fairlead_wire.protocol.agent_files import SavedEndpoints
from fairlead_wire.protocol.endpoints import Endpoint, remove_duplicates
from fairlead_wire.util.hosts import join_address, split_address


@dataclass(frozen=True)
class KnownEndpoints(SavedEndpoints):
    """The saved controller addresses, with the rules for updating them."""

    @property
    def preferred(self) -> tuple[str, ...]:
        """The fleet listeners to which the agent switches if it is connected to any other."""
        return tuple(endpoint.fleet for endpoint in (self.spare if self.is_overridden else self.listed))

    @property
    def candidates(self) -> tuple[Endpoint, ...]:
        """All known addresses, in the order in which to try them."""
        last = (self.last,) if self.last else ()
        first = [endpoint for endpoint in last if endpoint.fleet in self.preferred]
        return tuple(
            dict.fromkeys((*first, *(self.spare if self.is_overridden else ()), *self.listed, *last, *self.spare))
        )

    def set_arguments(self, arguments: Sequence[str]) -> KnownEndpoints:
        """Return the state after a start with these `--controller` addresses. Only changed addresses have an effect."""
        if set(arguments) == set(self.arguments):
            return self
        spare = remove_duplicates(map(self.find_by_enrollment, arguments))
        updated = replace(self, arguments=tuple(arguments), spare=spare)
        return replace(updated, is_overridden=bool(self.arguments))

    def set_list(self, listed: Sequence[Endpoint]) -> KnownEndpoints:
        """Return the state with a new list from the controller. An empty list is ignored."""
        if not listed:
            return self
        spare = tuple(
            endpoint
            for endpoint in self.spare
            if _contains(listed, endpoint.fleet) or not _contains(self.listed, endpoint.fleet)
        )
        has_moved = _select_configured(listed) != _select_configured(self.listed)
        is_overridden = self.is_overridden and not has_moved and bool(spare)
        return replace(self, listed=tuple(listed), spare=spare, is_overridden=is_overridden)

    def set_connected(self, address: str) -> KnownEndpoints:
        """Return the state after the controller has welcomed the agent at the fleet listener `address`."""
        endpoints = (*self.listed, *self.candidates)
        last = next((endpoint for endpoint in endpoints if endpoint.fleet == address), self.last)
        is_listed = _contains(self.spare, address) and _contains(self.listed, self.spare[0].fleet)
        return replace(self, last=last, is_overridden=self.is_overridden and not is_listed)

    def set_takeover(self, holder: Endpoint) -> KnownEndpoints:
        """Return the state with only the address of a controller that took over, so the old one is never used again."""
        return replace(self, listed=(holder,), last=holder, spare=(), is_overridden=False)

    def find_by_enrollment(self, address: str) -> Endpoint:
        """Return the endpoint of an enrollment listener. For an unlisted one, the fleet port is a guess."""
        if listed := next((endpoint for endpoint in self.listed if endpoint.enrollment == address), None):
            return listed
        host, port = split_address(address)
        model = next((item for item in self.listed if split_address(item.enrollment)[1] == port), self.listed[0])
        return Endpoint(join_address(host, split_address(model.fleet)[1]), address)


def _contains(endpoints: Iterable[Endpoint], address: str) -> bool:
    return any(endpoint.fleet == address for endpoint in endpoints)


def _select_configured(endpoints: Iterable[Endpoint]) -> set[str]:
    return {endpoint.fleet for endpoint in endpoints if not endpoint.advertised}
