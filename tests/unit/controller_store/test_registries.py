"""Storage of external registries in the database."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.registry import FleetProxy, UpstreamRegistry
from fairlead_controller.store.port import Store
from fairlead_wire.images.proxy import ProxySettings

REGISTRY = UpstreamRegistry("r.example.com", ("m.example.com/a", "localhost:5000"), "robot", "secret", 100.5, pods=True)


async def test_registry_round_trips(store: Store) -> None:
    await store.write(lambda r: r.registries.put(REGISTRY))
    assert await store.read(lambda r: r.registries.get("r.example.com")) == REGISTRY
    changed = replace(REGISTRY, mirrors=(), username="", password="", pods=False, ca_bundle="PEM")
    await store.write(lambda r: r.registries.put(changed))
    assert await store.read(lambda r: r.registries.all()) == (changed,)


async def test_registries_are_listed_by_host_and_removed_once(store: Store) -> None:
    other = replace(REGISTRY, host="a.example.com")
    await store.write(lambda r: r.registries.put(REGISTRY))
    await store.write(lambda r: r.registries.put(other))
    assert await store.read(lambda r: r.registries.all()) == (other, REGISTRY)
    assert await store.write(lambda r: r.registries.remove("a.example.com"))
    assert not await store.write(lambda r: r.registries.remove("a.example.com"))
    assert await store.read(lambda r: r.registries.get("a.example.com")) is None


async def test_proxy_round_trips_and_is_removed_once(store: Store) -> None:
    proxy = FleetProxy(ProxySettings("http://proxy:3128", "ann", "secret", (".corp",)), 100.5)
    await store.write(lambda r: r.registries.put_proxy(proxy))
    assert await store.read(lambda r: r.registries.get_proxy()) == proxy
    assert await store.write(lambda r: r.registries.remove_proxy())
    assert not await store.write(lambda r: r.registries.remove_proxy())


def test_controller_hostname_bypasses_the_proxy() -> None:
    proxy = FleetProxy(ProxySettings("http://proxy:3128"))
    assert proxy.build_node_settings("fleet.example.com:7071").no_proxy[-1] == "fleet.example.com"
    assert "192.0.2.1" not in proxy.build_node_settings("192.0.2.1:7071").no_proxy
