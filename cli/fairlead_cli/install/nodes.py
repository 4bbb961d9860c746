"""Plans the steps that turn servers into nodes, for `fairlead install` and `fairlead node add`."""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from fairlead.api.v1 import endpoints_pb2, nodes_pb2, operations_pb2
from fairlead_cli.bringup.fleet import create_join_token, find_unfinished_operation, finish_operation
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.connection.lookup import get_cluster, list_clusters, list_nodes
from fairlead_cli.images.upload import list_fleet_images
from fairlead_cli.install import checks
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.cidrs import read_used_networks
from fairlead_cli.install.connections import check_connections, explain_disconnection, find_network, read_topology
from fairlead_cli.install.exposure import add_network_preview, check_wireguard
from fairlead_cli.install.facts import Server, ServerFacts
from fairlead_cli.install.plans import Plan
from fairlead_cli.install.refill import wait_for_refill
from fairlead_cli.install.replacement import RolledBack, set_agent_controller
from fairlead_cli.local_state.contexts import format_program
from fairlead_controller.offline.specs import ClusterConfig
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Invalid
from fairlead_wire.images.platforms import SUPPORTED_PLATFORMS

PLACEMENT_SECONDS = 15.0
NODES_NOT_ENROLLED = 2
NEW_SERVER_POLICY = '{"reboot": true}'
"""`has_custom_policy` in deploy/install/facts.sh recognizes this exact text."""


@dataclass(frozen=True)
class JoinOptions:
    """The labels and the node policy of new nodes."""

    labels: Mapping[str, str] = field(default_factory=dict)
    policy: str = ""

    def choose_policy(self, facts: ServerFacts) -> str:
        """Return the node policy to write on a server, or "". A server that is already a node gets no default."""
        if facts.has_node_policy:
            return ""
        return self.policy or ("" if facts.node_id else NEW_SERVER_POLICY)


def add_docker_step(plan: Plan, server: Server) -> str:
    """Add the step that installs or enables Docker, if that is necessary, and return its title."""
    host, facts = server.host, server.facts
    if not facts.needs_docker and not facts.is_docker_disabled:
        return ""
    origin = "from the distribution, or from download.docker.com if that version is too old"
    change = f"install Docker {origin}" if facts.needs_docker else "start Docker at boot"
    return plan.add(
        f"Docker on {host.name}", lambda report: host.change(report, "ensure_docker"), on=host.name, change=change
    )


def add_agent_step(plan: Plan, server: Server, access: FleetAccess, options: JoinOptions, *after: str) -> str:
    """Add the step that starts a server's agent if necessary and waits for its connection, and return its title."""
    host, facts = server.host, server.facts
    has_joined = bool(facts.node_id) and facts.agent_state == "running"

    def join(report: ReportStatus) -> str:
        if not has_joined:
            wait_for_images(facts.platform, access, report)
            report("pulling the agent's image")
            _start_agent(server, access, options, report)
            report("waiting for the agent to connect")
        return _wait_for_agent(server, access)

    if not has_joined and json.loads(options.choose_policy(facts) or "{}").get("reboot") is True:
        plan.changes.setdefault(host.name, []).append("write a node policy that allows `fairlead node reboot`")
    if options.policy and (has_joined or facts.has_node_policy):
        reason = "already has a node policy" if facts.has_node_policy else "is already a node"
        plan.add_warning(
            f"--node-policy is not written on {host.name}, which {reason}. To change the policy, edit "
            "/var/lib/fairlead/policy.json on that server, and run `docker restart fairlead-agent`."
        )
    change = "" if has_joined else f"start the agent, and join as node {facts.hostname}"
    return plan.add(f"Agent on {host.name}", join, *after, on=host.name, change=change)


def wait_for_images(platform: str, access: FleetAccess, report: ReportStatus) -> None:
    """Wait for a refill of the registry, unless all nodes are lost and the images have been imported again."""
    if not access.run(list_fleet_images).refilling:
        return
    has_survivors = any(node.state == nodes_pb2.NODE_STATE_REACHABLE for node in access.run(list_nodes))
    if has_survivors or platform not in list_agent_platforms(access):
        wait_for_refill(access, report)


def _is_connected(server: Server, access: FleetAccess) -> bool:
    node_id = server.facts.node_id or server.host.read("read_identity", "node_id")
    return any(node.id == node_id and node.state == nodes_pb2.NODE_STATE_REACHABLE for node in access.run(list_nodes))


def _wait_for_agent(server: Server, access: FleetAccess) -> str:
    wait_until(
        partial(_is_connected, server, access),
        description=f"the agent on {server.host.name} connects to the controller",
        timeout=STALL_TIMEOUT_SECONDS,
        advice=lambda: f"Last lines of the agent's log:\n{server.host.read('read_log', 'fairlead-agent')}",
        period=0.5,
    )
    return "connected"


def _start_agent(server: Server, access: FleetAccess, options: JoinOptions, report: ReportStatus) -> None:
    # The registry starts a moment after the controller.
    with suppress(StepError):
        wait_until(
            lambda: access.run(list_fleet_images).registry, description="the registry runs", timeout=30, advice=str
        )
    token = create_join_token(access.target, options.labels)
    command = token.command
    if server.is_address_pinned:
        command += f" --address {shlex.quote(server.node_address)}"
    try:
        server.host.change(report, "start_agent", options.choose_policy(server.facts), command)
    except StepError as error:
        registry = token.image_source.partition("/")[0]
        hint = token.image_advice or f"The server must reach {token.enrolment_endpoint} and {registry}."
        error.next_step = f"{hint} {error.next_step}"
        raise


def wait_for_node(server: Server, access: FleetAccess, report: ReportStatus) -> str:
    """Wait until a node is healthy in its cluster. Raises StepError if the cluster does not select it."""
    name, started = server.facts.hostname, time.monotonic()
    why = f"Run `{format_program(access.get_context())} why {name}` to see the cause"

    def find_role() -> str:
        node = access.call(lambda client: client.nodes.GetNode, nodes_pb2.GetNodeRequest(name=f"nodes/{name}")).node
        if not node.cluster and time.monotonic() - started > PLACEMENT_SECONDS:
            raise StepError(f"node {name} has joined the fleet, but cluster {access.cluster} does not select it", why)
        if not node.cluster:
            return ""
        cluster = access.run(lambda client: get_cluster(client, get_short_name(node.cluster)))
        states = {item.component: item.state for item in cluster.components if item.node == name}
        if node.health == nodes_pb2.NODE_HEALTH_HEALTHY and states.get("kubelet") == "healthy":
            return f"{node.role} of cluster {get_short_name(node.cluster)}"
        report(f"{list(states.values()).count('healthy')} of {len(states)} components are healthy")
        return ""

    return wait_until(
        find_role,
        description=f"node {name} is healthy",
        timeout=2 * STALL_TIMEOUT_SECONDS,
        advice=lambda: why,
        period=1.0,
    )


def read_node_ids(access: FleetAccess) -> dict[str, str]:
    """Return the IDs of the fleet's nodes by name."""
    return {get_short_name(node.name): node.id for node in access.run(list_nodes)}


def list_agent_platforms(access: FleetAccess) -> set[str]:
    """Return the platforms for which the fleet's registry has an agent image."""
    return {image.platform for image in access.run(list_fleet_images).images if "/fairlead/agent:" in image.reference}


def _add_restore_step(plan: Plan, access: FleetAccess) -> str:
    """Add a step that follows a running restore, during which no worker joins, and return its title."""
    operation = find_unfinished_operation(access.target)
    if not operation or not operation.HasField("restore") or operation.state != operations_pb2.OPERATION_STATE_RUNNING:
        return ""

    def follow(report: ReportStatus) -> str:
        finish_operation(access.target, operation, None, report)
        plan.notes.append(
            f"To restore the volumes, run `fairlead volume restore --cluster {access.cluster} --missing`."
        )
        return get_short_name(operation.restore.snapshot)

    return plan.add("etcd restore", follow, *plan.titles)


def plan_reconnect(servers: Sequence[Server], access: FleetAccess) -> Plan:
    """Plan how disconnected agents get the controller's current address. This also works in observe-only mode."""
    access.require_fleet_admin()
    context = access.get_context()
    endpoints = _read_enrollment_addresses(access)
    addresses = ",".join(endpoints)
    failures = (failure for server in servers for failure in checks.check_reconnect(server, addresses))
    checks.require_no_failures([*checks.check_fleet(servers, context.fleet_id), *failures])
    states = {node.id: node.state for node in access.run(list_nodes)}
    plan = Plan(result={"controller": endpoints[0]})

    def reconnect(server: Server, report: ReportStatus) -> str:
        if states.get(server.facts.node_id) == nodes_pb2.NODE_STATE_UNREACHABLE:
            try:
                set_agent_controller(server.host, endpoints, partial(_is_connected, server, access), report)
            except RolledBack as error:
                error.problems = tuple(explain_disconnection(server, access))
                raise
            return "connected"
        set_agent_controller(server.host, endpoints, lambda: True, report)  # the controller will refuse this agent
        plan.exit_code = NODES_NOT_ENROLLED
        plan.notes.append(
            f"{server.host.name} has the new address, but must enroll again. "
            "See docs/reference/disaster-recovery.md#nodes-that-changed-after-the-backup."
        )
        return "not enrolled"

    for server in servers:
        name = server.host.name
        if states.get(server.facts.node_id) == nodes_pb2.NODE_STATE_REACHABLE:
            plan.add(f"Agent on {name}", lambda _: "already connected")
        else:
            change = f"restart the agent with the controller address {addresses} (context {context.name})"
            plan.add(f"Agent on {name}", partial(reconnect, server), on=name, change=change)
    return plan


def _read_enrollment_addresses(access: FleetAccess) -> list[str]:
    """Return all current addresses in order of preference. The first one can be that of a standby."""
    status = access.call(lambda client: client.endpoints.GetEndpoints, endpoints_pb2.GetEndpointsRequest()).status
    current = (item for item in status.endpoints if item.source != endpoints_pb2.ENDPOINT_SOURCE_FORMER)
    return list(dict.fromkeys(item.enrollment_address for item in current))


def plan_node_add(
    servers: Sequence[Server], access: FleetAccess, options: JoinOptions, addresses: Sequence[str] = ()
) -> Plan:
    """Check servers, and plan how they join the fleet of `access`, and its cluster if that exists.

    `addresses` are the node addresses that the user chose.
    """
    access.require_confirmed_fleet()
    has_cluster = _choose_cluster(access)
    platforms = list_agent_platforms(access) or SUPPORTED_PLATFORMS  # the servers may already have the image
    topology = read_topology(access)
    _check_new_nodes(servers, access, platforms, topology.config)
    network = find_network(servers, access, addresses)
    servers = network.servers
    used = read_used_networks(servers, network.controller)
    checks.require_no_failures(used.list_failures(topology.config), access.skipped_checks)
    checks.require_no_failures(check_connections(network, topology, access.skipped_checks), access.skipped_checks)

    plan = Plan(result={"cluster": access.cluster, "nodes": [server.facts.hostname for server in servers]})
    add_network_preview(plan, network, topology)
    agents = [add_agent_step(plan, server, access, options, add_docker_step(plan, server)) for server in servers]
    if not has_cluster:
        plan.notes.append("The nodes are not in a cluster yet. Run `fairlead apply` with a spec that selects them.")
        return plan
    restore = _add_restore_step(plan, access)
    for server, agent in zip(servers, agents, strict=True):
        _add_node_step(plan, server, access, agent, restore)
    return plan


def _choose_cluster(access: FleetAccess) -> bool:
    """Select the fleet's only cluster unless the user named one, and return whether the selected cluster exists."""
    clusters = [get_short_name(cluster.name) for cluster in access.run(list_clusters)]
    if not access.cluster and len(clusters) > 1:
        raise Invalid(f"The fleet has several clusters: {', '.join(clusters)}.", "Select one with --cluster.")
    if not access.cluster and clusters:
        access.cluster = clusters[0]
    return access.cluster in clusters


def _check_new_nodes(
    servers: Sequence[Server], access: FleetAccess, platforms: Collection[str], config: ClusterConfig | None
) -> None:
    failures = [failure for server in servers for failure in checks.check_system(server, platforms)]
    if foreign := list(checks.check_fleet(servers, access.get_context().fleet_id)):
        failures += foreign
    else:
        failures += checks.check_names(servers, read_node_ids(access))
    failures += checks.check_nodes(servers, 0)
    failures += check_wireguard(servers, config)
    checks.require_no_failures(failures, access.skipped_checks)


def _add_node_step(plan: Plan, server: Server, access: FleetAccess, *after: str) -> None:
    change = ""
    if not server.facts.has_components:
        change = f"join cluster {access.cluster} (context {access.get_context().name})"
    action = partial(wait_for_node, server, access)
    plan.add(f"Node {server.facts.hostname}", action, *after, on=server.host.name, change=change)
