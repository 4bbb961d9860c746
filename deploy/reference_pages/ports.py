"""Renders the ports of the components as a Markdown page."""

from __future__ import annotations

from fairlead_controller.plan import catalog
from fairlead_controller.plan.component_ports import Bind, Clients, Port
from fairlead_controller.plan.desired.node_ports import ALL_PORTS
from reference_pages.markdown import format_table

PAGE = """\
# Ports

Open the ports that a client needs in your cloud security group or
[host firewall](../getting-started/requirements.md#ports-and-firewalls).
All ports must be unused before a server joins. Ports are TCP unless stated.

## Components

The [node firewall](firewall.md) also allows `network.trustedNetworks` on each port that it filters.
A cluster uses either VXLAN or WireGuard.
The ports of `loadBalancer` and `network-policies` exist only with these add-ons.

{external}

These ports have no socket, so `ss` does not list them:

| Port | Purpose | Required clients | Node firewall allows |
|---|---|---|---|
| 80, 443 | `ingress.hostPorts` | Users | Any client |
| 30000-32767/TCP+UDP | NodePort Services | Users | `firewall.nodePorts`, or any client if that is omitted |
| IP protocol 112 (VRRP) | Virtual IP | Control plane nodes | Any client |

### Metrics ports

With [`monitoring.exposeComponents`](monitoring.md), pods and nodes must also reach these ports.
The node firewall allows both.

{metrics}

### Local ports

These ports listen only on 127.0.0.1.

{local}

## Controller and seeds

The node firewall does not filter these ports. Also open 7070 to 7073 on the other control plane nodes, so that
they can [take over](../guides/lost-server.md) and serve [pushed images](images.md#copies-of-pushed-images).

| Port | Purpose | Required clients | Authentication |
|---|---|---|---|
| 7070 | Enrollment, login, detecting a takeover | Nodes, joining servers, users | Token, invitation or single sign-on |
| 7071 | Agents, API | Nodes, users | Client certificate |
| 7072 | Registry | Nodes, joining servers | Node's client certificate, except to pull the agent's image by digest |
| 7073 | Seed (image cache, copies of pushed images) | Nodes | Node's client certificate |
| `--web-port` (optional) | Dashboard, metrics | Browsers, Prometheus | Session or token |
| `--health-port` (optional) | Plain HTTP health checks | Load balancers, Prometheus | None |

Standbys open only the health port. Controllers connect to any PostgreSQL server, but never to nodes or each other.
"""
_ADDRESSES = {Bind.NODE_ADDRESS: "Node IP", Bind.ALL_ADDRESSES: "All", Bind.LOOPBACK: "127.0.0.1", None: "None"}
_CLIENTS = {
    Clients.CONTROL_PLANE_NODES: "control plane nodes",
    Clients.NODES: "nodes",
    Clients.PODS: "pods",
    Clients.USERS: "users",
}


def render_port_reference() -> str:
    """Return the page."""
    entries = [(owner, port) for owner, declared in ALL_PORTS.items() for port in declared]
    entries.sort(key=lambda entry: entry[1].number)
    external = (
        (*_describe_port(owner, port), _ADDRESSES[port.bind], _describe_clients(port), _describe_firewall(port))
        for owner, port in entries
        if port.bind not in (None, Bind.LOOPBACK)
    )
    metrics = (
        (*_describe_port(owner, port), _ADDRESSES[port.monitoring_bind])
        for owner, port in entries
        if port.monitoring_bind is not None
    )
    local = (_describe_port(owner, port) for owner, port in entries if port.bind is Bind.LOOPBACK)
    columns = ("Port", "Component", "Purpose")
    return PAGE.format(
        external=format_table((*columns, "Addresses", "Required clients", "Node firewall allows"), external),
        metrics=format_table((*columns, "Addresses"), metrics),
        local=format_table(columns, local),
    )


def _describe_port(owner: str, port: Port) -> tuple[str, str, str]:
    protocols = "" if port.protocols == ("tcp",) else f"/{'+'.join(sorted(port.protocols)).upper()}"
    component = f"{owner} (control plane)" if owner in catalog.CONTROL_PLANE else owner
    return f"{port.number}{protocols}", component, port.purpose


def _describe_clients(port: Port) -> str:
    names = [name for clients, name in _CLIENTS.items() if clients in port.clients]
    if port.monitoring_bind is not None:
        names.append("metrics-server pods")
    return ", ".join(names).capitalize() or "None"


def _describe_firewall(port: Port) -> str:
    if not port.is_filtered:
        return "Any client, unless `firewall.apiServer` is set"
    return "Nodes, pods" if port.is_open_to_pods else "Nodes"
