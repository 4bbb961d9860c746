"""Freezes real components with SIGSTOP, and checks that their agent restarts them and no other component.

The restarts take about five minutes, so a test can do other work between the two calls.
"""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.workloads import eventually

COMPONENTS = frozenset(("etcd", "kube-scheduler", "kubelet", "api-proxy"))
"""One component for each kind of probe on a TCP port."""
RESTART_TIMEOUT_SECONDS = 480


@dataclass(frozen=True)
class HungComponents:
    """A control plane node, and the ID and start time of each frozen container, by component."""

    node: str
    runs: dict[str, list[str]]


def hang_components(servers: LabCluster, node: str) -> HungComponents:
    """Stop all processes of some healthy components on a control plane node."""
    hung = HungComponents(node, _inspect_runs(servers, node))
    for component in COMPONENTS:
        pid = f"$(docker inspect --format '{{{{.State.Pid}}}}' fairlead-{component})"
        servers.shell(node, f'pid={pid}\n[ "$pid" -gt 1 ]\nkill -STOP $pid $(pgrep -P $pid)')
    return hung


def wait_for_liveness_restarts(servers: LabCluster, hung: HungComponents) -> None:
    """Wait until the components are healthy again in the same containers, and check the events."""

    def has_recovered() -> bool:
        [cluster] = servers.json("status")["clusters"]
        explanation = str(servers.json("why")) if cluster["state"] == "ready" else ""
        return all(f"fairlead-{component}" in explanation for component in COMPONENTS)

    eventually(
        has_recovered,
        f"the cluster is ready, with a warning for each hung component on {hung.node}",
        RESTART_TIMEOUT_SECONDS,
    )
    for component, (container_id, started) in _inspect_runs(servers, hung.node).items():
        assert container_id == hung.runs[component][0]
        assert started != hung.runs[component][1]
    events = servers.json("events", "--last", "500")
    assert sorted(event["component"] for event in events if event["kind"] == "container-hung") == sorted(COMPONENTS)


def _inspect_runs(servers: LabCluster, node: str) -> dict[str, list[str]]:
    command = "docker inspect --format '{{.Id}} {{.State.StartedAt}}'"
    return {component: servers.shell(node, f"{command} fairlead-{component}").split() for component in COMPONENTS}
