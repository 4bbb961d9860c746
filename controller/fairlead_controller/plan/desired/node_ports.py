"""Lists the ports that components and add-ons open on a node.

The node firewall, the preflight checks `ports` and `firewall`, and the port reference are all derived from this list.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from fairlead_controller.model.addons import MONITORING
from fairlead_controller.model.spec_sections.network import Network
from fairlead_controller.plan import catalog, ports
from fairlead_controller.plan.component_ports import PORTS, Clients, Port
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_wire.protocol.overlays import OVERLAYS

ALL_PORTS: Mapping[str, tuple[Port, ...]] = {**PORTS, **{name: addon.ports for name, addon in ADDONS.items()}}
"""The ports by component or add-on."""
_KUBELET_SCRAPERS = frozenset(name for name, addon in ADDONS.items() if addon.scrapes_kubelets)


def list_node_ports(network: Network, addons: Collection[str], is_control_plane: bool) -> Iterator[tuple[str, Port]]:
    """Yield each port that a node listens on, after the name of its component or add-on."""
    omitted = {*catalog.list_omitted_components(network), *(() if is_control_plane else catalog.CONTROL_PLANE)}
    omitted |= {owner for name, addon in ADDONS.items() if name not in addons for owner in (name, addon.component)}
    unused_numbers = {overlay.port for overlay in OVERLAYS if overlay is not network.overlay}
    for owner, declared in ALL_PORTS.items():
        if owner in omitted:
            continue
        for port in (_add_scrapers(port, addons) for port in declared):
            if port.bind is not None and port.number not in unused_numbers:
                yield owner, port


def _add_scrapers(port: Port, addons: Collection[str]) -> Port:
    """Return a port with the clients that collect its metrics."""
    if MONITORING in addons and port.monitoring_bind is not None:
        # A scraper's traffic to another node is masqueraded, so the port must accept both pods and nodes.
        return replace(port, bind=port.monitoring_bind, clients=port.clients | Clients.PODS | Clients.NODES)
    if port.number == ports.KUBELET and not _KUBELET_SCRAPERS.isdisjoint(addons):
        return replace(port, clients=port.clients | Clients.PODS)
    return port
