"""Generates the spec of a new cluster, or reads the basics of the user's own."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from pathlib import Path

from fairlead_cli.install.addresses import is_public
from fairlead_cli.install.facts import Server
from fairlead_controller.offline.specs import read_name_and_version
from fairlead_wire.errors import Invalid
from fairlead_wire.kubernetes.spec_text import format_value
from fairlead_wire.protocol.overlays import WIREGUARD
from fairlead_wire.util.hosts import is_host
from fairlead_wire.util.text_files import read_text

INGRESS_PORTS = {80, 443}
_NAME_PATTERN = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")


def count_control_planes(servers: Sequence[Server]) -> int:
    """Return how many of the first servers run the control plane."""
    return 3 if len(servers) >= 3 else 1


def can_serve_ingress(servers: Sequence[Server]) -> bool:
    """Return whether ports 80 and 443 are free on every server."""
    return not any(server.facts.ports & INGRESS_PORTS for server in servers)


def explain_missing_wireguard(servers: Sequence[Server]) -> str:
    """Return why the servers cannot use WireGuard, or an empty string."""
    for server in servers:
        if not server.facts.has_wireguard:
            return f"the kernel of {server.host.name} does not support WireGuard"
        if WIREGUARD.port in server.facts.udp_ports:
            return f"{server.host.name} already uses UDP port {WIREGUARD.port}"
    return ""


def render_spec(
    name: str,
    release: str,
    servers: Sequence[Server],
    outside_names: Sequence[str] = (),
    acme: str = "",
    *,
    cidrs: tuple[str, str] | None = None,
) -> str:
    """Return a spec. `outside_names` are the control plane nodes' other addresses, and `acme` is an email address.

    `cidrs` are the pod CIDR and the Service CIDR.
    """
    names = [server.facts.hostname for server in servers[: count_control_planes(servers)]]
    lines = [
        "# To change the cluster, edit this file and run `fairlead plan` and `fairlead apply` with it.",
        "apiVersion: fairlead/v1",
        "kind: Cluster",
        f"metadata: {{name: {json.dumps(name)}}}",
        "spec:",
        f"  kubernetes: {release}",
        "  runtime: containerd    # `docker` shows pods in `docker ps`, but supports fewer features",
        "  controlPlane:",
        f"    count: {len(names)}" if len(names) == len(servers) else f"    nodes: {json.dumps(names)}",
        "    schedulable: true    # also run workloads on the control plane nodes",
    ]
    # A certificate cannot contain every name that `ssh` accepts.
    if outside_names := [item for item in outside_names if is_host(item) and ":" not in item]:
        lines.append(f"    extraSANs: {json.dumps(list(dict.fromkeys(outside_names)))}   # addresses for kubectl")
    lines += [
        "  workers: {match: {}}   # all other servers, including those from `fairlead node add`",
        "  network:",
        "    trustedNetworks: []  # only nodes reach etcd, the kubelets and DNS, even in a shared private network",
        "    firewall: {nodePorts: []}   # the CIDRs that may connect to NodePorts, such as 0.0.0.0/0 for everyone",
    ]
    if cidrs:
        pods, services = cidrs
        lines += [f"    pods: {pods}", f"    services: {services}"]
    # This includes a single server, because nodes can be added later, but the setting cannot.
    if any(is_public(server.node_address) for server in servers) and not explain_missing_wireguard(servers):
        lines.append("    encryption: wireguard   # the nodes have public addresses")
    if can_serve_ingress(servers):
        ingress = format_value({"hostPorts": True, "acme": acme} if acme else {"hostPorts": True})
        lines += ["  addons:", f"    ingress: {ingress}   # serve Ingresses on ports 80 and 443 of each node"]
    return "\n".join(lines) + "\n"


def read_name_and_kubernetes_release(path: Path, name: str, release: str) -> tuple[str, str]:
    """Return the cluster's name and Kubernetes version from the options and an existing spec, which must agree."""
    if name and not _NAME_PATTERN.fullmatch(name):
        raise Invalid(f"{name!r} is not a valid cluster name.", "Use up to 63 lowercase letters, digits and hyphens.")
    if release and not re.fullmatch(r"v1\.\d+\.\d+", release):
        raise Invalid(f"{release!r} is not a Kubernetes version.", "Use a version such as v1.37.2.")
    if not path.exists():
        return name, release
    # An upgrade or a recovery never applies the file, so its other mistakes must not block them.
    stored = read_name_and_version(read_text(path, "#"))
    if stored is None:
        next_step = f"Run `fairlead cluster validate -f {path}`, or choose a new file with --file."
        raise Invalid(f"{path} exists, but is not a valid cluster spec.", next_step)
    stored_name, stored_release = stored
    if name not in ("", stored_name) or release not in ("", stored_release):
        message = (
            f"{path} specifies cluster {stored_name} with Kubernetes {stored_release}, which differs from the options."
        )
        raise Invalid(message, "Edit the file, or choose a new file with --file.")
    return stored_name, stored_release
