"""Stores the settings of external image registries and of the HTTP proxy, with their passwords encrypted."""

from __future__ import annotations

import json

from sqlmodel import Session

from fairlead_controller.model.registry import FleetProxy, UpstreamRegistry
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.repositories.fleets import SqlFleets
from fairlead_controller.store.tables import ProxyRow, RegistryRow
from fairlead_wire.images.proxy import ProxySettings
from fairlead_wire.protocol.task import to_canonical_json

_PROXY_ROW_ID = 1
_PROXY_OWNER = "proxy"


class SqlRegistries(Repository):
    """Stores the settings of external image registries, and the HTTP proxy through which nodes reach them."""

    def __init__(self, session: Session, cipher: ValueCipher) -> None:
        super().__init__(session)
        self._cipher = cipher

    def get(self, host: str) -> UpstreamRegistry | None:
        row = self._session.get(RegistryRow, host)
        return None if row is None else self._row_to_registry(row)

    def all(self) -> tuple[UpstreamRegistry, ...]:
        """Return all registries, sorted by host."""
        return tuple(map(self._row_to_registry, self._read_rows(RegistryRow, ("host",))))

    def put(self, registry: UpstreamRegistry) -> None:
        self._put_row(
            RegistryRow(
                host=registry.host,
                mirrors_json=to_canonical_json(list(registry.mirrors)),
                username=registry.username,
                sealed_password=self._cipher.encrypt(registry.password.encode(), _format_owner(registry.host)),
                updated_at=registry.updated_at,
                pods=registry.pods,
                ca_bundle=registry.ca_bundle,
            )
        )

    def remove(self, host: str) -> bool:
        """Delete a registry and return whether it existed."""
        return self._delete_if_present(self._session.get(RegistryRow, host))

    def get_proxy(self) -> FleetProxy | None:
        row = self._read_row(ProxyRow, row=_PROXY_ROW_ID)
        if row is None:
            return None
        password = self._cipher.decrypt(row.sealed_password, _PROXY_OWNER).decode()
        return FleetProxy(
            ProxySettings(row.url, row.username, password, tuple(json.loads(row.no_proxy_json))), row.updated_at
        )

    def get_node_proxy(self) -> ProxySettings | None:
        """Return the proxy as nodes receive it, with the complete bypass list."""
        if (proxy := self.get_proxy()) is None:
            return None
        fleet = SqlFleets(self._session).get()
        return proxy.build_node_settings(*(endpoint.fleet for endpoint in (fleet.known_endpoints if fleet else ())))

    def put_proxy(self, proxy: FleetProxy) -> None:
        self._put_row(
            ProxyRow(
                row=_PROXY_ROW_ID,
                url=proxy.settings.url,
                username=proxy.settings.username,
                sealed_password=self._cipher.encrypt(proxy.settings.password.encode(), _PROXY_OWNER),
                no_proxy_json=to_canonical_json(list(proxy.settings.no_proxy)),
                updated_at=proxy.updated_at,
            )
        )

    def remove_proxy(self) -> bool:
        """Delete the proxy and return whether it existed."""
        return self._delete_if_present(self._session.get(ProxyRow, _PROXY_ROW_ID))

    def _delete_if_present(self, row: RegistryRow | ProxyRow | None) -> bool:
        if row is None:
            return False
        self._session.delete(row)
        self._session.flush()
        return True

    def _row_to_registry(self, row: RegistryRow) -> UpstreamRegistry:
        password = self._cipher.decrypt(row.sealed_password, _format_owner(row.host)).decode()
        mirrors = tuple(json.loads(row.mirrors_json))
        return UpstreamRegistry(row.host, mirrors, row.username, password, row.updated_at, row.pods, row.ca_bundle)


def _format_owner(host: str) -> str:
    """Return the name that ties a registry's encrypted password to its row, so that it decrypts only there."""
    return f"registry/{host}"
