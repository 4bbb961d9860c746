"""Builds the whole agent, and lists its background tasks.

Each stage receives the results of earlier stages. A part that needs a later one, such as the main loop, reaches it
through `LateParts`. The builders register their cleanup with one exit stack, which closes the parts in reverse order.
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial

from fairlead_agent.components.replica_spreading import spread_replicas_forever
from fairlead_agent.components.shutdown_pods import delete_shutdown_pods_forever
from fairlead_agent.components.slow_leader import relieve_slow_leader_forever
from fairlead_agent.config import AgentSettings
from fairlead_agent.host import memory_trim
from fairlead_agent.host.forwarding import ForwardingReconciler
from fairlead_agent.host.ownership import OwnershipReconciler
from fairlead_agent.host.priorities import PriorityReconciler
from fairlead_agent.images.addon_images import keep_addon_images
from fairlead_agent.loop import AgentLoop
from fairlead_agent.pod_runtime.container_metrics import ContainerMetricsRepair
from fairlead_agent.session.connection import ControllerConnection
from fairlead_agent.upgrade.containers import find_own_container_id
from fairlead_agent.wiring.background import MaintenanceParts, NetworkParts, build_maintenance, build_network
from fairlead_agent.wiring.connection import build_connection
from fairlead_agent.wiring.main_loop import build_main_loop
from fairlead_agent.wiring.shared import LateParts, SharedParts, build_shared_parts
from fairlead_agent.wiring.subsystems import Subsystems, build_subsystems
from fairlead_wire.util.supervisor import Supervisor, Work


@dataclass(frozen=True)
class Agent:
    """The connected parts of an agent."""

    shared: SharedParts
    subsystems: Subsystems
    connection: ControllerConnection
    loop: AgentLoop
    ownership: OwnershipReconciler
    maintenance: MaintenanceParts
    network: NetworkParts
    priorities: PriorityReconciler


async def build_agent(config: AgentSettings, exit_stack: AsyncExitStack, supervisor: Supervisor) -> Agent:
    """Create and connect all parts of the agent. Their cleanup is registered with `exit_stack`."""
    late = LateParts()
    shared = await build_shared_parts(config, exit_stack, late)
    subsystems = await build_subsystems(shared, supervisor)
    late.connection = build_connection(shared, subsystems)
    main = build_main_loop(shared, subsystems, late.connection)
    late.loop = main.loop
    maintenance = build_maintenance(shared, subsystems.images, main.loop)
    late.conditions = maintenance.conditions
    network = build_network(shared, main.loop)
    priorities = PriorityReconciler(shared.user_docker, find_own_container_id(), shared.host.linux.record_setting)
    return Agent(shared, subsystems, late.connection, main.loop, main.ownership, maintenance, network, priorities)


def list_background_tasks(agent: Agent) -> dict[str, Work]:
    """Return the tasks that run next to the main loop, by their names in the log."""
    subsystems = agent.subsystems
    maintenance = agent.maintenance
    network = agent.network
    fetcher = subsystems.images.fetcher
    get_state = agent.loop.get_persistent_state
    metrics_repair = ContainerMetricsRepair(subsystems.containerd.docker)
    forwarding = ForwardingReconciler(agent.shared.paths, get_assignment=lambda: get_state().assignment)
    return {
        "controller connection": partial(agent.connection.run, agent.loop),
        "controller alarm": subsystems.alarm.run,
        "DNS failover": subsystems.dns_keeper.run,
        "image garbage collector": subsystems.images.collector.run,
        "spare image fetcher": maintenance.spare_images.run,
        "pause image fetcher": partial(fetcher.keep_auxiliary_images, get_state),
        "add-on image fetcher": partial(keep_addon_images, get_state, fetcher.fetch_if_allowed),
        "pod registry credential sync": maintenance.pod_logins.run,
        "component file cleanup": maintenance.file_cleaner.run,
        "etcd maintenance": maintenance.etcd.run,
        "slow etcd leader check": partial(relieve_slow_leader_forever, agent.shared.clients.members),
        "node condition monitor": maintenance.conditions.run,
        "etcd membership check": maintenance.former_member.run,
        "snapshot sandbox cleanup": subsystems.verifier.remove_leftovers_forever,
        "file ownership": agent.ownership.run,
        "node firewall": network.node_firewall.run,
        "boot firewall": partial(network.node_firewall.keep_saved, network.boot_firewall),
        "boot leak guard": partial(network.leak_guard.keep_saved, network.boot_leak_guard),
        "pod firewall": network.pod_firewall.run,
        "pod network repair": network.repair.run,
        "node exclusion": network.exclusion.run,
        "ingress check": network.ingress.run,
        "health URL": network.serving.run,
        "terminated pod cleanup": partial(delete_shutdown_pods_forever, agent.shared.clients.apiserver, get_state),
        "replica spreading": partial(
            spread_replicas_forever, agent.shared.clients.apiserver, lambda: agent.loop.view, agent.loop.emit_event
        ),
        "containerd settings": partial(subsystems.containerd.keep_settings, get_state),
        "container metrics": partial(metrics_repair.run, get_state),
        "process priorities": partial(agent.priorities.run, get_state),
        "memory trimming": memory_trim.trim_memory_forever,
        "pod traffic forwarding": forwarding.run,
    }
