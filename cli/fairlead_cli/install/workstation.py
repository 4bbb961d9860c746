"""Sets up the workstation: kubectl, the kubeconfigs, and the copy of the encryption key."""

from __future__ import annotations

import base64
import os
import platform
import shlex
import shutil
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.bringup.kubectl import find_kubectl, install_kubectl
from fairlead_cli.bringup.processes import StepError, try_command
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.builder.recipe import Download
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.upstream.download import download_programs
from fairlead_cli.builder.upstream.locations import read_locations
from fairlead_cli.bundle.selection import get_local_platform
from fairlead_cli.connection.lookup import get_cluster, get_config, list_nodes
from fairlead_cli.images.errors import ImageError
from fairlead_cli.install.access import FleetAccess, Route, list_fleet_contexts
from fairlead_cli.install.addresses import list_outside_names
from fairlead_cli.install.facts import Server
from fairlead_cli.install.images import ImageSupply, create_reporter
from fairlead_cli.install.plans import Plan
from fairlead_cli.kubeconfigs.api_server_probe import list_responding
from fairlead_cli.kubeconfigs.credential_plugin import create_exec_kubeconfig
from fairlead_cli.kubeconfigs.emergency_kubeconfig import (
    fetch_endpoints,
    get_ca_bundle,
    may_replace_certificate,
    read_file,
)
from fairlead_cli.kubeconfigs.issuing import issue_emergency_kubeconfig, list_node_servers, write_kubeconfig
from fairlead_cli.kubeconfigs.kubeconfig_file import (
    Kubeconfig,
    assemble_kubeconfig,
    get_default_path,
    get_servers,
    merge_kubeconfigs,
    read_kubeconfig,
    remove_plugin_entries,
)
from fairlead_cli.kubeconfigs.kubernetes_access import AccessRequest
from fairlead_cli.kubeconfigs.routes import (
    API_SERVER_PORT,
    TUNNEL_HOST,
    build_route,
    copy_routes,
    describe_detour,
    is_tunnel,
    list_other_addresses,
    set_working_routes,
)
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.recovery_files import get_key_path, get_kubeconfig_path
from fairlead_cli.system import shipped_files
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Refused
from fairlead_wire.images.platforms import get_architecture
from fairlead_wire.reasons import Reason
from fairlead_wire.util.atomic_files import write_private
from fairlead_wire.util.hosts import join_address

KUBECTL_URL = "https://dl.k8s.io/release/{release}/bin/{platform}/kubectl"


def save_encryption_key(plan: Plan, server: Server, access: FleetAccess) -> None:
    """Copy the controller's encryption key, unless the user keeps it outside the data directory."""
    path = get_key_path(access.get_context().fleet_id)
    if not path.exists() and (key := base64.b64decode(server.host.read("read_encryption_key"))):
        write_private(path, key)
    if path.exists():
        plan.result["encryption_key"] = str(path)
        plan.notes.append(
            f"Encryption key: {path}\n  Keep a copy on another machine. No backup can be restored without it."
        )


def provide_kubectl(plan: Plan, images: ImageSupply, report: ReportStatus) -> str:
    """Install kubectl from the bundle or from upstream. The cluster is usable without it, so a failure is a note."""
    target = f"{platform.system().lower()}/{get_architecture(get_local_platform())}"
    if content := images.read_kubectl(target):
        return str(install_kubectl(content))
    download = Download(
        module="kubernetes", programs=("kubectl",), url=KUBECTL_URL.format(release=images.release, platform=target)
    )
    url = read_locations(os.environ).locate_file(download.url)
    pin = load_recipes(shipped_files.ROOT).checksums.get(download.url, "")
    with tempfile.TemporaryDirectory() as directory:
        try:
            download_programs(download, url, pin, Path(directory), create_reporter(report))
        except ImageError as error:
            plan.notes.append(f"Install kubectl manually. {error.message}")
            return "not installed"
        return str(install_kubectl(Path(directory, "kubectl").read_bytes()))


def list_kubeconfig_clusters() -> set[str]:
    """Return the names of the Fairlead clusters in the user's kubeconfig. Raises `Invalid` if it is malformed."""
    names = (str(entry.get("name")) for entry in read_kubeconfig(get_default_path()).get("contexts") or ())
    return {name.removeprefix("fairlead-") for name in names if name.startswith("fairlead-")}


def is_used_by_other_fleet(cluster: str, fleet_id: str) -> bool:
    """Return whether the user's kubeconfig has a cluster of this name from another fleet's context."""
    others = {*contexts.names()} - {context.name for context in list_fleet_contexts(fleet_id)}
    remaining = remove_plugin_entries(read_kubeconfig(get_default_path()), others).get("contexts") or ()
    return cluster in list_kubeconfig_clusters() and all(
        item.get("name") != f"fairlead-{cluster}" for item in remaining
    )


def get_emergency_path(access: FleetAccess) -> Path:
    """Return the path of the static kubeconfig, which works without the controller."""
    return get_kubeconfig_path(access.get_context(), access.cluster)


def needs_kubeconfigs(access: FleetAccess) -> bool:
    """Return whether a kubeconfig of an existing cluster is missing or old, or depends on a replaced context."""
    emergency = read_file(get_emergency_path(access))
    if emergency is None or emergency.needs_renewal(time.time()):
        return True
    return not access.get_context().file or access.cluster not in list_kubeconfig_clusters()


def write_kubeconfigs(servers: Sequence[Server], access: FleetAccess, report: ReportStatus) -> str:
    """Write the merged and the emergency kubeconfig, and select the fleet and the cluster in both tools.

    `servers` are the reachable servers, starting with the controller's. The context must be saved. The default context
    of both files gets an API server that responds, because the controller notices a failed node only after a delay.
    """
    name, path = f"fairlead-{access.cluster}", get_default_path()
    previous = read_file(get_emergency_path(access))
    serial = previous.serial if previous else ""
    is_read_only = previous is not None and previous.is_read_only
    contexts.use(access.get_context().name)
    merged = access.run(lambda client: create_exec_kubeconfig(client, AccessRequest(access.cluster)))
    if previous and not access.run(may_replace_certificate):
        static = previous.build_with_servers(access.cluster, merged)
    else:
        static = access.run(lambda client: issue_emergency_kubeconfig(client, access.cluster, serial, is_read_only))
    report("probing the API servers")
    addresses = _list_api_addresses(servers, access)
    set_working_routes(static, get_ca_bundle(static), addresses, previous.config if previous else {})
    copy_routes(get_servers(static), merged)
    write_kubeconfig(path, merge_kubeconfigs(read_kubeconfig(path), merged))
    # Last, because this file shows the next run that the step is complete.
    write_kubeconfig(get_emergency_path(access), static)
    return f"context {name} in {path}"


def find_route_repairs(servers: Sequence[Server], access: FleetAccess) -> dict[Path, Kubeconfig]:
    """Probe the cluster's contexts, and return the new content of each kubeconfig in which one has a better address."""
    try:
        current = access.run(lambda client: fetch_endpoints(client, access.cluster))
    except Refused as error:
        if error.reason != Reason.CONTROL_PLANE_LACKING:
            raise
        return {}
    probed = assemble_kubeconfig(access.cluster, current.server, {}, {}, list_node_servers(current.control_planes), "")
    working = set_working_routes(probed, current.authority, _list_api_addresses(servers, access), {})
    routes = get_servers(probed)
    repairs = {}
    for path in (get_default_path(), get_emergency_path(access)):
        config = read_kubeconfig(path)
        stored = {name: server for name, server in get_servers(config).items() if name in working}
        if replaced := _list_outdated_routes(stored, routes, current.authority):
            copy_routes({name: routes[name] for name in replaced}, config)
            repairs[path] = config
    return repairs


def _list_outdated_routes(
    stored: Mapping[str, dict[str, Any]], best: Mapping[str, dict[str, Any]], ca_bundle: str
) -> list[str]:
    """Return the names of the stored routes that the best route should replace. Any other working route stays."""
    differing = {name: route for name, route in stored.items() if route.get("server") != best[name]["server"]}
    responding = list_responding(differing, ca_bundle)
    outdated = []
    for name, route in differing.items():
        # A node's own address or a load balancer replaces any detour, and every route replaces a tunnel.
        is_needless_detour = "tls-server-name" in route and "tls-server-name" not in best[name]
        if name not in responding or is_needless_detour or is_tunnel(route):
            outdated.append(name)
    return outdated


def _list_api_addresses(servers: Sequence[Server], access: FleetAccess) -> list[str]:
    """Return the addresses to probe in addition to the nodes' own, and open an SSH tunnel as the last one."""
    nodes = access.run(lambda client: list_nodes(client, access.cluster))
    names = {get_short_name(node.name) for node in nodes if node.role == "control-plane"}
    hosts = [host for server in servers if server.facts.hostname in names for host in list_outside_names(server)]
    previous = [read_kubeconfig(get_default_path())]
    if emergency := read_file(get_emergency_path(access)):
        previous.append(emergency.config)
    addresses = access.run(lambda client: list_other_addresses(client, access.cluster, previous, hosts))
    addresses = [address for address in addresses if not is_tunnel(build_route(address))]
    if servers[0].host.target:
        servers[0].host.forward_port(access.tunnel_ports[1], _find_tunnel_destination(servers[0], access))
        addresses.append(join_address(TUNNEL_HOST, access.tunnel_ports[1]))
    return addresses


def _find_tunnel_destination(server: Server, access: FleetAccess) -> str:
    """Return the server's own API server, or else that of a connected control plane node."""
    nodes = access.run(lambda client: list_nodes(client, access.cluster))
    members = [node for node in nodes if node.role == "control-plane" and node.state == nodes_pb2.NODE_STATE_REACHABLE]
    is_local = not members or any(get_short_name(node.name) == server.facts.hostname for node in members)
    return join_address(TUNNEL_HOST if is_local else members[0].address, API_SERVER_PORT)


def add_tunnel_note(plan: Plan, server: Server, access: FleetAccess) -> None:
    """Record the command for an SSH tunnel, if this machine needs one."""
    contexts_in_tunnel = [name for name, entry in _read_emergency_servers(access).items() if is_tunnel(entry)]
    if access.find_route(server) is Route.TUNNEL:
        reason = "This machine reaches the controller only through SSH. `fairlead` and kubectl need this tunnel:"
    elif contexts_in_tunnel:
        reason = (
            f"This machine cannot reach TCP port {API_SERVER_PORT} for {', '.join(contexts_in_tunnel)}. Allow that "
            "port and run the command again, or keep this tunnel open:"
        )
    else:
        return
    destinations = (join_address(TUNNEL_HOST, access.fleet_port), _find_tunnel_destination(server, access))
    tunnel = server.host.format_tunnel_command(dict(zip(access.tunnel_ports, destinations, strict=True)))
    plan.result["tunnel"] = tunnel
    plan.notes.append(f"{reason}\n  {tunnel}")


def _read_emergency_servers(access: FleetAccess) -> dict[str, dict[str, Any]]:
    emergency = read_file(get_emergency_path(access))
    return get_servers(emergency.config) if emergency else {}


def _add_endpoint_note(plan: Plan, access: FleetAccess) -> None:
    """Report that the kubeconfigs bypass the load balancer or virtual IP of the spec."""
    cluster = access.run(lambda client: get_cluster(client, access.cluster))
    config = access.run(lambda client: get_config(client, access.cluster))
    is_shared = config.endpoint or config.control_plane.address
    default = _read_emergency_servers(access).get(f"fairlead-{access.cluster}", {})
    if is_shared and "tls-server-name" in default:
        plan.notes.append(describe_detour(cluster.endpoint, default["server"]))


def verify_access(plan: Plan, servers: Sequence[Server], access: FleetAccess, report: ReportStatus) -> str:
    """Run `kubectl get nodes` as the user will, and record how to use the cluster.

    The routes are probed again first, because the kubeconfigs are written as soon as one API server responds.
    """
    for path, config in find_route_repairs(servers, access).items():
        write_kubeconfig(path, config)
    kubectl, server, emergency = find_kubectl(), servers[0], get_emergency_path(access)
    plan.result |= {
        "cluster": access.cluster,
        "context": access.get_context().name,
        "route": access.find_route(server).value,
    }
    plan.result |= {
        "kubeconfig": str(get_default_path()),
        "emergency_kubeconfig": str(emergency),
        "kubectl": str(kubectl or ""),
    }
    plan.notes.append(
        f"Emergency kubeconfig: {emergency}\n  It works without the controller, and is renewed automatically."
    )
    add_tunnel_note(plan, server, access)
    _add_endpoint_note(plan, access)
    programs = (Path(sys.executable).with_name("fairlead"), *([kubectl] if kubectl else []))
    missing = dict.fromkeys(
        shlex.quote(str(path.parent)) for path in programs if path.exists() and shutil.which(path.name) != str(path)
    )
    export = [f"export PATH={':'.join(missing)}:$PATH"] if missing else []
    plan.notes.append("\n  ".join(("Next:", *export, "kubectl get nodes", "fairlead status")))
    if kubectl is None:
        return "not tested, because kubectl is missing"
    options = (f"--context=fairlead-{access.cluster}", "--request-timeout=20s", "--output=name")
    result = try_command([kubectl, "get", "nodes", *options], timeout=150)
    if not result.ok:
        raise StepError(
            f"cluster {access.cluster} exists, but kubectl cannot reach it: {result.last_message}",
            f"Allow TCP port {API_SERVER_PORT} from this machine, and run the command again. Or use `fairlead cluster "
            "tunnel`",
        )
    return ", ".join(map(get_short_name, result.output.split()))
