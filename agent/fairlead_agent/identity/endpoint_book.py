"""Keeps the controller addresses in endpoints.json.

The addresses are not in identity.json, because older agents refuse unknown keys there, and an upgrade can roll back.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Sequence
from dataclasses import asdict, replace

from fairlead_agent.host import disk_errors
from fairlead_agent.identity.known_endpoints import KnownEndpoints
from fairlead_agent.identity.store import IdentityStore
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.agent_files import Identity, SavedEndpoints, decode_endpoints
from fairlead_wire.protocol.endpoints import Endpoint, select_valid
from fairlead_wire.util.atomic_files import read_or_empty, write_private
from fairlead_wire.util.hosts import join_address, split_address

_log = logging.getLogger(__name__)


class EndpointBook:
    """Remembers where the agent can reach the controller. Without a `store`, nothing is written to disk.

    A failed write never fails the caller. `is_saved` is then false until `save` succeeds.
    """

    def __init__(self, store: IdentityStore | None = None) -> None:
        self._store = store
        self._fleet_id = ""
        self.known = KnownEndpoints()
        self._saved: KnownEndpoints | None = None
        self._last_error = ""

    @property
    def stored(self) -> tuple[Endpoint, ...]:
        """The controller's list as it is on disk."""
        return self._saved.listed if self._saved else ()

    @property
    def stored_holders(self) -> tuple[Endpoint, ...]:
        """The nodes that store the controller's backup, as they are on disk."""
        return self._saved.holders if self._saved else ()

    @property
    def is_saved(self) -> bool:
        """Whether the file has the current state."""
        return self._saved == self.known

    def open(self, identity: Identity, arguments: Sequence[str]) -> None:
        """Load the addresses of the identity's fleet, and apply the agent's `--controller` addresses."""
        if identity.fleet_id != self._fleet_id:
            self._saved = self._read(identity.fleet_id)
            self._fleet_id = identity.fleet_id
            enrollment = join_address(split_address(identity.fleet_endpoint)[0], split_address(arguments[0])[1])
            own = Endpoint(identity.fleet_endpoint, enrollment)
            self.known = self._saved or KnownEndpoints((own,))
            is_unknown = all(endpoint.fleet != own.fleet for endpoint in self.known.candidates)
            if is_unknown and set(arguments) != set(self.known.arguments):  # an older agent has enrolled again
                self.known = replace(self.known, listed=(own, *self.known.listed))
                self._saved = None
        self.known = self.known.set_arguments(arguments)

    def record_enrollment(
        self, identity: Identity, arguments: Sequence[str], listed: Sequence[Endpoint], address: str
    ) -> None:
        """Save the list that the agent received when it enrolled at the enrollment listener `address`."""
        if identity.fleet_id != self._fleet_id and (valid := select_valid(listed)):
            self._fleet_id = identity.fleet_id
            self._saved = None
            self.known = KnownEndpoints(valid)
        self.open(identity, arguments)
        endpoints = self.known.set_list(select_valid(listed))
        self.known = endpoints.set_connected(endpoints.find_by_enrollment(address).fleet)
        self.save()

    def record_list(self, listed: Sequence[Endpoint], holders: Sequence[Endpoint] = ()) -> None:
        """Save the lists that the controller has sent. A controller that has just started sends no holders."""
        self.known = replace(self.known, holders=select_valid(holders) or self.known.holders)
        previous = self.known
        self.known = self.known.set_list(select_valid(listed))
        if previous.listed != self.known.listed:
            _log.info("the controller's addresses are %s", ", ".join(item.fleet for item in self.known.listed))
        self.save()

    def record_takeover(self, holder: Endpoint) -> None:
        """Save the address of a controller that took over from a lost one."""
        _log.info("a controller has taken over at %s", holder.fleet)
        self.known = self.known.set_takeover(holder)
        self.save()

    def record_connection(self, address: str) -> None:
        """Save the fleet listener at which the controller has welcomed the agent."""
        self.known = self.known.set_connected(address)
        self.save()

    def save(self) -> None:
        """Write the addresses if they have changed, and log a failure."""
        try:
            if self._store is not None:
                if not self.is_saved:
                    document = {"fleet_id": self._fleet_id, **asdict(self.known)}
                    write_private(self._store.endpoints_path, json.dumps(document, indent=2).encode())
                self._update_identity(self._store)
        except (OSError, Refused) as error:
            cause = disk_errors.format_disk_error(error, "endpoints.json") if isinstance(error, OSError) else str(error)
            if cause != self._last_error:
                _log.warning("cannot save the controller's addresses: %s", cause)
            self._last_error = cause
        else:
            self._saved = self.known
            self._last_error = ""

    def _update_identity(self, store: IdentityStore) -> None:
        """Replace a removed address in identity.json with a working one, for an older agent after a rollback."""
        listed = [endpoint.fleet for endpoint in self.known.listed]
        last = self.known.last
        if last is None or last.fleet not in listed or (identity := store.load()) is None:
            return
        if identity.fleet_id == self._fleet_id and identity.fleet_endpoint not in listed:
            store.save(replace(identity, fleet_endpoint=last.fleet))

    def _read(self, fleet_id: str) -> KnownEndpoints | None:
        """Return the saved addresses, or None if the file is missing, is unreadable or belongs to another fleet."""
        if self._store is None:
            return None
        try:
            content = read_or_empty(self._store.endpoints_path)
            saved_fleet_id, saved = decode_endpoints(content) if content else ("", SavedEndpoints())
        except (OSError, ValueError) as error:
            _log.warning("ignoring the unreadable file %s (%s)", self._store.endpoints_path, type(error).__name__)
            return None
        return KnownEndpoints(**vars(saved)) if saved.listed and saved_fleet_id == fleet_id else None
