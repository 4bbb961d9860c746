"""Plans `fairlead fleet uninstall`.

The agents remove the clusters, and SSH then removes the agents and the controller. A server that still runs components
after its fleet has forgotten it is reset over SSH first.
"""

from __future__ import annotations

import uuid
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial

from fairlead.api.v1 import clusters_pb2, nodes_pb2, snapshots_pb2
from fairlead_cli.bringup.fleet import finish_operation
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.connection.lookup import get_config, list_clusters, list_nodes
from fairlead_cli.install import checks
from fairlead_cli.install.access import FleetAccess, list_fleet_contexts
from fairlead_cli.install.facts import Server
from fairlead_cli.install.plans import WORKSTATION, Plan
from fairlead_cli.install.reset import NO_STATE, add_reset_check, add_reset_step, check_left_fleet
from fairlead_cli.install.workstation import save_encryption_key
from fairlead_cli.kubeconfigs.issuing import write_kubeconfig
from fairlead_cli.kubeconfigs.kubeconfig_file import get_default_path, read_kubeconfig, remove_plugin_entries
from fairlead_cli.local_state import contexts
from fairlead_controller.offline.specs import ClusterConfig
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Invalid, Missing, Problem, Refused, Unreachable

AGENT_DIRECTORY = "/var/lib/fairlead"
CONTROLLER_DIRECTORY = "/var/lib/fairlead-controller"
CONTROLLER_DATA = f"{CONTROLLER_DIRECTORY} (database, keys, backups and etcd snapshots)"
_FLEET = "The fleet"


def plan_removal(servers: Sequence[Server], access: FleetAccess, destroy_data: bool, force: bool = False) -> Plan:
    """Check the servers, of which only the first may have the controller, and return the steps.

    `force` also resets a server whose removal from its fleet no controller can confirm.
    """
    plan = Plan()
    first = servers[0]
    _check_servers(servers, force)
    volume_directories: Mapping[str, Sequence[str]] = {}
    if _has_fleet(first):
        volume_directories = _add_fleet_steps(plan, servers, access, destroy_data)
    fleet_steps = plan.titles
    for server in servers:
        node_id = server.facts.node_id
        after = list(fleet_steps)
        is_managed = node_id in volume_directories
        if server.facts.has_components and not is_managed:
            after.append(add_reset_step(plan, server, *fleet_steps))
        _add_agent_step(plan, server, volume_directories.get(node_id, ()), destroy_data, after)
    if access.context:
        _add_contexts_step(plan, first.facts.fleet_id)
    _add_controller_steps(plan, servers, destroy_data)
    plan.notes.append(
        f"Kept: Docker, other images, backups in S3, and the keys in {contexts.config_directory()}/recovery. "
        "No backup can be restored without those keys."
    )
    return plan


def _is_controller_removed(server: Server) -> bool:
    """Return whether an earlier run has emptied the fleet and stopped its controller."""
    return server.facts.is_uninstalled and server.facts.controller_state != "running"


def _has_fleet(server: Server) -> bool:
    return bool(server.facts.controller_state) and not _is_controller_removed(server)


def _check_servers(servers: Sequence[Server], force: bool) -> None:
    first = servers[0]
    failures = [failure for server in servers for failure in checks.check_docker_responds(server)]
    has_controller = first.facts.has_controller_data or bool(first.facts.controller_state)
    if has_controller and not _is_controller_removed(first):
        failures += checks.check_existing_controller(first)
        failures += checks.check_container(first)
    if _has_fleet(first):
        failures += checks.check_fleet(servers, first.facts.fleet_id)
    else:
        for server in servers:
            if server.facts.has_components:
                failures += check_left_fleet(server, force)
    checks.require_no_failures(failures)


def _add_agent_step(
    plan: Plan, server: Server, volume_directories: Sequence[str], destroy_data: bool, after: Sequence[str]
) -> None:
    """Add the step that removes a server's agent. Raises StepError if a deletion could reach other data."""
    host = server.host
    own_data = []
    other_data = []
    for line in host.read("list_data", *volume_directories).splitlines():
        owner, _birth_time, path = line.split(" ", 2)
        if owner == "own":
            own_data.append(path)
        else:
            other_data.append(path)
    host.read("require_outside_agent_directory", *sorted(own_data + other_data))
    deleted = [AGENT_DIRECTORY]
    if destroy_data:
        deleted += [CONTROLLER_DIRECTORY, *own_data]
    host.read("require_removable", *deleted)
    _add_removal_step(plan, server, "agent", own_data, destroy_data, after)
    plan.changes[host.name] += (f"keep {path}, which may not be Fairlead's" for path in other_data)


def _add_contexts_step(plan: Plan, fleet_id: str) -> None:
    names = [context.name for context in list_fleet_contexts(fleet_id)]
    change = f"delete context {', '.join(names)} and its kubectl contexts" if names else ""
    plan.add("Contexts", partial(_remove_contexts, names), *plan.titles, on=WORKSTATION, change=change)


def _add_controller_steps(plan: Plan, servers: Sequence[Server], destroy_data: bool) -> None:
    """Add the steps that remove any replaced controllers, and then the fleet's controller."""
    for server in reversed(servers):
        has_fleet_data = server is servers[0] and server.facts.has_controller_data
        if server.facts.replaced_by or has_fleet_data:
            _add_removal_step(plan, server, "controller", [CONTROLLER_DATA], destroy_data, plan.titles)


def _add_removal_step(
    plan: Plan, server: Server, program: str, data: Sequence[str], destroy_data: bool, after: Sequence[str]
) -> None:
    host = server.host

    def remove(report: ReportStatus) -> str:
        host.change(report, f"remove_{program}", "destroy" if destroy_data else "keep")
        return "removed"

    plan.add(f"{program.capitalize()} on {host.name}", remove, *after, on=host.name, change=f"remove the {program}")
    verb = "PERMANENTLY DELETE" if destroy_data else "keep"
    plan.changes[host.name] += (f"{verb} {path}" for path in data)


def _add_fleet_steps(
    plan: Plan, servers: Sequence[Server], access: FleetAccess, destroy_data: bool
) -> dict[str, list[str]]:
    """Add the steps that empty the fleet, and return the custom volume directories of all its nodes by node ID."""
    first = servers[0]
    access.connect(first, first.facts.controller_fleet)
    access.require_confirmed_fleet()
    nodes = access.run(list_nodes)
    _require_all_nodes(servers, nodes)
    clusters = access.run(list_clusters)
    configs = {item.name: access.run(partial(get_config, name=get_short_name(item.name))) for item in clusters}
    by_cluster = {name: list_volume_directories(config) for name, config in configs.items()}
    directories = {node.id: by_cluster.get(node.cluster, []) for node in nodes}
    needs_backup = bool(clusters) and not destroy_data

    def prepare(report: ReportStatus) -> str:
        for server in servers:
            server.host.change(report, "record_volume_directories", *directories.get(server.facts.node_id, ()))
        save_encryption_key(plan, first, access)
        return _back_up(plan, first, clusters, access, report) if needs_backup else "done"

    # A server that cannot be reset must stop the removal before any cluster is deleted.
    forgotten = (
        server for server in servers if server.facts.has_components and server.facts.node_id not in directories
    )
    reset_checks = [add_reset_check(plan, server) for server in forgotten]
    change = "back up etcd and the controller" if needs_backup else ""
    prepared = plan.add("Preparation", prepare, *reset_checks, on=_FLEET, change=change)
    for cluster in clusters:
        name = get_short_name(cluster.name)
        change = f"delete cluster {name}, with its pods and their `emptyDir` volumes"
        if destroy_data:
            change += ", and its etcd data"
        delete = partial(_delete_cluster, cluster.name, access, destroy_data)
        plan.add(f"Cluster {name}", delete, prepared, on=_FLEET, change=change)
    plan.add("Nodes", partial(_remove_nodes, nodes, access), *plan.titles)
    return directories


def _require_all_nodes(servers: Sequence[Server], nodes: Sequence[nodes_pb2.Node]) -> None:
    listed = {server.facts.node_id for server in servers}
    free = {node.id for node in nodes if not node.cluster}
    problems = []
    for node in nodes:
        if node.id not in listed:
            problems.append(Problem(get_short_name(node.name), "not listed"))
        elif node.state != nodes_pb2.NODE_STATE_REACHABLE:
            problems.append(Problem(get_short_name(node.name), "unreachable: run `docker start fairlead-agent`"))
    for server in servers:
        if server.facts.has_components and not server.facts.node_id:
            problems.append(Problem(server.host.name, NO_STATE))
        elif server.facts.has_components and server.facts.node_id in free:
            fix = "run `docker stop fairlead-agent` on it, and then `fairlead node forget`"
            problems.append(Problem(server.host.name, f"runs components of no cluster: {fix}"))
    if problems:
        raise Refused(
            "Uninstalling the controller removes its whole fleet, which requires every node. Nothing was changed.",
            "List all servers. If a server is permanently lost, run `fairlead node forget NODE` first.",
            problems,
        )


def list_volume_directories(config: ClusterConfig) -> list[str]:
    """Return the directory of a cluster's local volumes, if its spec has settings for them."""
    storage = config.addons.local_storage
    return [storage.path] if storage else []


def _back_up(
    plan: Plan, server: Server, clusters: Sequence[clusters_pb2.Cluster], access: FleetAccess, report: ReportStatus
) -> str:
    """Back up etcd and the controller, because deleting a cluster deletes the keys of the data that is kept."""
    for cluster in clusters:
        if cluster.state != clusters_pb2.CLUSTER_STATE_DELETING:
            report(f"creating a snapshot of cluster {get_short_name(cluster.name)}")
            try:
                access.call(
                    lambda client: client.snapshots.CreateSnapshot,
                    snapshots_pb2.CreateSnapshotRequest(cluster=cluster.name),
                )
            except (Refused, Unreachable) as error:  # the data directories of a broken etcd are still kept
                plan.notes.append(f"Cluster {get_short_name(cluster.name)} has no final snapshot. {error.message}")
    plan.result["backup"] = backup = server.host.change(report, "back_up_controller", "uninstall")
    return f"backup in {backup}"


def _delete_cluster(name: str, access: FleetAccess, destroy_data: bool, report: ReportStatus) -> str:
    request = clusters_pb2.DeleteClusterRequest(name=name, destroy_data=destroy_data, request_id=str(uuid.uuid4()))
    with suppress(Missing):  # the deletion from an interrupted run has just finished
        finish_operation(
            access.target, access.call(lambda client: client.clusters.DeleteCluster, request).operation, None, report
        )
    return "deleted"


def _remove_nodes(nodes: Sequence[nodes_pb2.Node], access: FleetAccess, report: ReportStatus) -> str:
    for node in nodes:
        request = nodes_pb2.RemoveNodeRequest(name=node.name, id=node.id, allow_unreachable=True)
        access.call(lambda client: client.nodes.RemoveNode, request)
    return f"{len(nodes)} removed"


def _remove_contexts(names: Sequence[str], report: ReportStatus) -> str:
    path = get_default_path()
    with suppress(Invalid):
        config = read_kubeconfig(path)
        if (cleaned := remove_plugin_entries(config, names)) != config:
            write_kubeconfig(path, cleaned)
    for name in names:
        contexts.remove(name)
    return f"{len(names)} deleted"
