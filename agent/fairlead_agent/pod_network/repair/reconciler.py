"""Checks the pod network's state on the host every 10 seconds, and repairs it.

flannel, kube-proxy and the CNI plugins write their rules and routes once. A firewall reload, `sysctl --system` or a
network manager can remove them while every component stays healthy. Each round reads the host (`state`), lists what is
missing (`faults`), and runs the repairs that are due (`schedule`). Repairs need no controller.

This loop runs beside the state machine, which alone changes containers, so restarts are only requested. A component's
state is checked only while the component is healthy and is not being replaced. flannel and kube-proxy also need an API
server to start. A repair can race with the deletion of a pod. The next round then deletes the leftover rules.

A fault is first *pending*, because the host is briefly inconsistent while a pod or a node changes. A fault that is seen
again is repaired, with a growing delay between attempts. After two attempts without success, it is reported as a
condition. Only a later check clears a fault, never the result of a repair. This state is in memory.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from ipaddress import ip_address, ip_network
from typing import Protocol

from fairlead_agent.effects import HostFailure
from fairlead_agent.firewall.firewall_table import reconcile_forever
from fairlead_agent.firewall.leak_guard import LeakGuard
from fairlead_agent.firewall.tunnel_guard import TunnelGuard, list_encrypted_cidrs
from fairlead_agent.host.commands import run_checked
from fairlead_agent.host.forwarding import SUBNET_FILE, list_custom_cidrs, parse_pod_cidrs
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.pod_attachments import Attachment, AttachmentReader
from fairlead_agent.machine.connectivity import REFUSAL_KEY
from fairlead_agent.machine.restart_requests import Process, find_settled_process
from fairlead_agent.machine.view import View
from fairlead_agent.pod_network import link
from fairlead_agent.pod_network.repair.faults import (
    FLANNEL,
    KUBE_PROXY,
    EnableForwarding,
    Fault,
    MapHostPorts,
    Repair,
    Requirements,
    RestartComponent,
    RunIp,
    find_faults,
    list_unknown_peers,
)
from fairlead_agent.pod_network.repair.portmap import map_host_ports
from fairlead_agent.pod_network.repair.schedule import (
    CONFIRMATION_SECONDS,
    PendingRepair,
    record_attempt,
    schedule_repairs,
)
from fairlead_agent.pod_network.repair.state import (
    Cidr,
    NetworkState,
    get_forwarding_path,
    list_interfaces,
    read_network_state,
)
from fairlead_agent.pod_network.repair.wireguard_peer import is_peer_published
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_wire.protocol import conditions
from fairlead_wire.protocol.assignment import CONNECTIVITY_CHECK_PORT
from fairlead_wire.protocol.cni import NETWORK_NAME
from fairlead_wire.protocol.pod_runtimes import RUNTIME_COMPONENTS

CHECK_INTERVAL_SECONDS = 10.0
REPAIR_TIMEOUT_SECONDS = 30.0
ATTEMPTS_BEFORE_CONDITION = 2
PEER_LOOKUP_SECONDS = 2.0
_log = logging.getLogger(__name__)


class StateMachine(Protocol):
    """The parts of the agent's main loop that the repair uses."""

    view: View

    def request_restart(self, process: Process) -> None:
        """Restart a component's container, unless the process has ended since."""

    def report_condition(self, name: str, message: str) -> None:
        """Record a condition of `fairlead_wire.protocol.conditions`."""

    def emit_event(self, kind: str, message: str) -> None:
        """Queue an event for the controller's event log."""


@dataclass(frozen=True)
class _Baseline:
    """The latest state, by IP version, in which a component's process had no fault."""

    process: Process
    states: Mapping[int, NetworkState]


class PodNetworkRepair:
    """Keeps the host's part of the pod network working.

    `find_portmap` returns the plugin's command for a runtime. `has_lease` checks that a node has a flannel lease.
    """

    def __init__(
        self,
        paths: HostPaths,
        machine: StateMachine,
        find_portmap: Callable[[str], Awaitable[Sequence[str]]],
        leak_guard: LeakGuard | None = None,
        has_lease: Callable[[str], Awaitable[bool]] | None = None,
    ) -> None:
        self._paths = paths
        self._machine = machine
        self._find_portmap = find_portmap
        self._has_lease = has_lease
        self._attachments = AttachmentReader(paths)
        self._baselines: dict[str, _Baseline] = {}
        self._pending: dict[Repair, PendingRepair] = {}
        self._problem = ""
        self._guards = {
            "the firewall rules for WireGuard": TunnelGuard(lambda: machine.view.assignment).reconcile,
            "the leak guard": (leak_guard or LeakGuard(lambda: machine.view.assignment)).reconcile,
        }
        self._guard_errors: dict[str, str] = {}

    async def run(self) -> None:
        """Check and repair until canceled. The guards have faster loops, because they prevent leaks."""
        async with asyncio.TaskGroup() as tasks:
            for subject, reconcile in self._guards.items():
                tasks.create_task(reconcile_forever(reconcile, subject, self._record_guard_error))
            tasks.create_task(self._repair_forever())

    def _record_guard_error(self, subject: str, error: str) -> None:
        self._guard_errors[subject] = error

    async def _repair_forever(self) -> None:
        time = asyncio.get_running_loop().time
        while True:
            try:
                await self.reconcile(time())
            except (HostFailure, OSError) as failure:
                _log.warning("cannot check the pod network's rules and routes: %s", failure)
            delay = min([CHECK_INTERVAL_SECONDS, *(entry.due - time() for entry in self._pending.values())])
            await asyncio.sleep(max(CONFIRMATION_SECONDS, delay))

    async def reconcile(self, now: float) -> None:
        """Run one round at the monotonic time `now`. Raises `HostFailure` or `OSError` if the host cannot be read."""
        view = self._machine.view
        runtime = _find_maintained_runtime(view)
        if not runtime:
            self._baselines.clear()
            self._pending.clear()
            self._report_problem(())
            return
        processes = _list_checked_processes(view, runtime)
        self._baselines = {name: item for name, item in self._baselines.items() if item.process.is_running(view)}
        faults = await self._inspect_host(view, runtime, processes)
        starting = processes.keys() - self._baselines.keys()
        self._pending = schedule_repairs(self._pending, [fault.repair for fault in faults], processes, starting, now)
        self._report_problem(faults)
        due = [fault for fault in faults if self._pending[fault.repair].due <= now]
        if subjects := _join_subjects(fault for fault in due if not self._pending[fault.repair].attempts):
            message = f"The node's network settings were changed outside Fairlead. Restoring {subjects}."
            self._machine.emit_event("pod-network-restored", message)
        for repair in dict.fromkeys(fault.repair for fault in due):
            if _find_maintained_runtime(self._machine.view) == runtime:  # a removal may have started
                error = await self._attempt_repair(repair, runtime, processes)
                self._pending[repair] = record_attempt(self._pending[repair], error, now)

    async def _inspect_host(self, view: View, runtime: str, processes: Mapping[str, Process]) -> list[Fault]:
        """Return the faults in both IP families, and update the baseline of each process that has none."""
        faults: list[Fault] = []
        states: dict[int, NetworkState] = {}
        for cidr, required in (await asyncio.to_thread(self._read_requirements, view, runtime)).items():
            has_host_ports = any(pod.port_mappings for pod in required.pods)
            state = states[cidr.version] = await read_network_state(cidr, has_host_ports=has_host_ports)
            intact = {name: item.states.get(cidr.version) for name, item in self._baselines.items()}
            checked = replace(required, baselines={name: intact.get(name) for name in processes})
            faults += find_faults(checked, state)
            faults += await self._find_missed_peers(view, checked, state)
        repairs = {fault.repair for fault in faults}
        for name, process in processes.items():
            if states and RestartComponent(name) not in repairs:
                self._baselines[name] = _Baseline(process, states)
        return faults

    async def _find_missed_peers(self, view: View, required: Requirements, state: NetworkState) -> list[Fault]:
        """Return a fault if flannel has missed a node that this node probes. flannel lists all nodes at its start."""
        targets = {
            check.name.partition("/")[2]: check.host
            for check in view.assignment.questions
            if check.port == CONNECTIVITY_CHECK_PORT and ip_address(check.host).version == state.version
        }
        with suppress(TimeoutError):  # An API server that hangs must not delay the other repairs.
            async with asyncio.timeout(PEER_LOOKUP_SECONDS):
                for node in list_unknown_peers(required, state, targets):
                    if self._has_lease is not None and await self._has_lease(node):
                        return [Fault(f"the route to the pods on {node}", RestartComponent(FLANNEL))]
        return []

    def _read_requirements(self, view: View, runtime: str) -> dict[Cidr, Requirements]:
        """Return the requirements for each of the cluster's pod CIDRs, or none before flannel's first start."""
        if not view.assignment.find_task(FLANNEL):
            return {ip_network(cidr): Requirements(runtime) for cidr in list_custom_cidrs(view.assignment)}
        text = ""
        with suppress(FileNotFoundError):
            text = self._paths.resolve(SUBNET_FILE).read_text()
        settings = dict(line.split("=", 1) for line in text.splitlines() if "=" in line)
        is_encrypted = bool(list_encrypted_cidrs(view.assignment))
        shared = Requirements(
            runtime,
            masquerades=settings.get("FLANNEL_IPMASQ") == "true",
            has_peers=any(check.port == CONNECTIVITY_CHECK_PORT for check in view.assignment.questions),
            pods=self._list_pods(view),
            is_peer_published=not is_encrypted or is_peer_published(view, self._paths),
        )
        keys = {4: "FLANNEL_SUBNET", 6: "FLANNEL_IPV6_SUBNET"}
        return {
            cidr: replace(
                shared,
                node_cidr=ip_network(settings[keys[cidr.version]], strict=False),
                encrypted_cidr=cidr if is_encrypted else None,
            )
            for cidr in map(ip_network, parse_pod_cidrs(text))
        }

    def _list_pods(self, view: View) -> list[Attachment]:
        """Return the pods that exist, and the agent's own endpoint for connectivity checks."""
        pods = [pod for pod in self._attachments.list_attachments() if pod.network == NETWORK_NAME]
        if view.pod_address:
            pods.append(Attachment(link.INTERFACE, tuple(map(ip_address, view.pod_address.split(",")))))
        interfaces = list_interfaces()
        return [pod for pod in pods if pod.interface in interfaces]

    async def _attempt_repair(self, repair: Repair, runtime: str, processes: Mapping[str, Process]) -> str:
        """Run a repair, and return its error or ""."""
        try:
            async with asyncio.timeout(REPAIR_TIMEOUT_SECONDS):
                match repair:
                    case RestartComponent(component):
                        self._machine.request_restart(processes[component])
                    case EnableForwarding(version, interface):
                        await asyncio.to_thread(get_forwarding_path(version, interface).write_text, "1")
                    case RunIp(commands):
                        for command in commands:
                            await run_checked(("ip", *command.split()))
                    case MapHostPorts():
                        await map_host_ports(await self._find_portmap(runtime), repair)
        except (HostFailure, RuntimeFailure, OSError) as failure:
            error = str(failure) or "the repair timed out"
            _log.warning("cannot repair the pod network: %s", error)
            return error
        return ""

    def _report_problem(self, faults: Sequence[Fault]) -> None:
        """Report a condition while faults remain after several repairs."""
        lasting = [fault for fault in faults if self._pending[fault.repair].attempts >= ATTEMPTS_BEFORE_CONDITION]
        problem = _join_subjects(lasting)
        if error := next(filter(None, (self._pending[fault.repair].error for fault in lasting)), ""):
            problem += f" ({error})"
        if not problem:
            problem = ", ".join(f"{subject} ({error})" for subject, error in self._guard_errors.items() if error)
        if problem or self._problem:
            self._machine.report_condition(conditions.POD_NETWORK_REPAIR, problem)
        self._problem = problem


def _find_maintained_runtime(view: View) -> str:
    """Return the pod runtime's component, or "" if this node's pod network must not be changed now."""
    if view.is_leaving or REFUSAL_KEY in view.refusals or not view.assignment.find_task("kubelet"):
        return ""
    return next((name for name in RUNTIME_COMPONENTS if view.assignment.find_task(name)), "")


def _list_checked_processes(view: View, runtime: str) -> dict[str, Process]:
    """Return the processes whose host state is checked, by component. A healthy kubelet implies an API server."""
    has_api_server = find_settled_process(view, "kubelet") is not None and not view.is_restoring
    components = (runtime, FLANNEL, KUBE_PROXY) if has_api_server else (runtime,)
    return {name: process for name in components if (process := find_settled_process(view, name))}


def _join_subjects(faults: Iterable[Fault]) -> str:
    return conditions.join_items({fault.subject for fault in faults})
