"""A single-server lab for fault injection, with helpers to inspect and disrupt its server and controller."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.bringup.wait import T, wait_until
from fairlead_cli.lab import network, product_cli
from fairlead_cli.lab.controller import process as controller_process
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.walkthrough import Kubectl
from fairlead_testing.lab.pod_runtime import RUNTIME_COMPONENT
from fairlead_testing.lab.workloads import extend_spec

COMPONENTS = frozenset(
    {
        "api-proxy",
        "coredns",
        RUNTIME_COMPONENT,
        "etcd",
        "flannel",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-proxy",
        "kube-scheduler",
        "kubelet",
        "network-policies",
    }
)
# Generous enough for two busy cores. Each wait ends as soon as its condition is true.
WAIT_TIMEOUT_SECONDS = 150.0
CALL_TIMEOUT_SECONDS = 60.0
_INSPECT_FORMAT = (
    '{{index .Config.Labels "fairlead.component"}} {{.Name}} {{.Id}} {{.State.StartedAt}} {{.State.Running}}'
)


@dataclass(frozen=True)
class ContainerRun:
    """One run of a container. A new `id` means a new container, and a new `started` means a restart."""

    id: str
    started: str
    running: bool


Runs = Mapping[str, ContainerRun]
Event = Mapping[str, Any]


def get_container_ids(runs: Runs) -> dict[str, str]:
    """Return the container ID of each component."""
    return {component: run.id for component, run in runs.items()}


class FaultLab:
    """A single-server lab for fault tests. All waits are for conditions, never for a fixed time."""

    components = COMPONENTS

    def __init__(self, lab: Lab) -> None:
        self.lab, self.node = lab, lab.nodes[0]
        self.kubectl = Kubectl(lab)

    # Server

    def on_server(self, script: str, timeout: float = CALL_TIMEOUT_SECONDS) -> str:
        """Run a shell script on the server, assert success and return its output."""
        result = docker.run_on_node(self.node, script, timeout=timeout)
        assert result.ok, result.output + result.errors
        return result.output

    def script_succeeds(self, script: str) -> bool:
        """Return whether a shell script succeeds on the server."""
        return docker.run_on_node(self.node, script, timeout=CALL_TIMEOUT_SECONDS).ok

    def runs(self) -> dict[str, ContainerRun]:
        """Return the run of every component, including stopped ones. The result is empty while Docker is down.

        An old container that is kept for rollback has another name and is omitted.
        """
        command = (
            f"docker ps -aq --filter label=fairlead.component | xargs -r docker inspect --format '{_INSPECT_FORMAT}'"
        )
        lines = docker.run_on_node(
            self.node, f"{command} 2>/dev/null", timeout=CALL_TIMEOUT_SECONDS
        ).output.splitlines()
        rows = [line.split() for line in lines]
        return {
            component: ContainerRun(id, started, running == "true")
            for component, name, id, started, running in rows
            if name == f"/fairlead-{component}"
        }

    def agent(self) -> str:
        """Return the agent's PID on the server, or "0" while it is down."""
        return self.on_server("docker inspect --format '{{.State.Pid}}' fairlead-agent").strip()

    def server_time(self) -> str:
        """Return the server's current time in the format of `docker events --since`."""
        return self.on_server("date +%s.%N").strip()

    def created_since(self, since: str) -> list[str]:
        """Return the component of each container that was created after `since`, including duplicates."""
        template = '{{index .Actor.Attributes "fairlead.component"}}'
        filters = "--filter type=container --filter event=create --filter label=fairlead.component"
        return self.on_server(
            f"docker events --since {since} --until $(date +%s.%N) {filters} --format '{template}'"
        ).split()

    # Controller

    @property
    def enrollment_endpoint(self) -> str:
        """The host:port of the enrollment listener."""
        return f"{network.require_addresses(self.lab).host}:{controller_process.ENROLL_PORT}"

    def stop_controller(self) -> None:
        assert controller_process.stop_controller(self.lab)

    def start_controller(self) -> None:
        controller_process.start_controller(self.lab, network.require_addresses(self.lab))

    def kill_controller(self) -> None:
        """Kill the controller and wait for its ports to close, which happens after its main thread has exited."""
        process, host = controller_process.find_pid(self.lab), network.require_addresses(self.lab).host
        assert process is not None
        os.kill(process, signal.SIGKILL)
        ports = (controller_process.ENROLL_PORT, controller_process.FLEET_PORT)
        self.until(
            lambda: not any(controller_process.is_listening(host, port) for port in ports), "the controller exits"
        )

    def fairlead(self, *args: str, timeout: float = CALL_TIMEOUT_SECONDS) -> str:
        """Run a `fairlead` command that must succeed and return its output."""
        return product_cli.run_fairlead(self.lab, *args, timeout=timeout)

    def apply(self, text: str, *args: str, timeout: float = WAIT_TIMEOUT_SECONDS) -> CommandResult:
        """Run `fairlead apply` with a spec and return the result, even on failure."""
        path = self.lab.directory / "spec" / "changed.yaml"
        path.write_text(text, "utf-8")
        return product_cli.try_fairlead(self.lab, "apply", "-f", str(path), *args, timeout=timeout)

    @property
    def spec(self) -> str:
        """The spec that `lab up` applied."""
        return (self.lab.directory / "spec" / "cluster.yaml").read_text("utf-8")

    @property
    def changed_spec(self) -> str:
        """The spec with a higher kube-scheduler verbosity, which replaces that container."""
        return extend_spec(self.spec, 'components: {kube-scheduler: {args: {v: "1"}}}')

    def node_state(self) -> str:
        """Return "reachable" or "unreachable", or "" while the controller does not respond."""
        result = product_cli.try_fairlead(self.lab, "node", "ls", "-o", "json", timeout=CALL_TIMEOUT_SECONDS)
        nodes = json.loads(result.output) if result.ok else []
        return next((str(node["state"]) for node in nodes if node["name"] == f"nodes/{self.node}"), "")

    def list_unhealthy(self) -> list[str]:
        """Return the unreachable node and unhealthy components, or ["controller"] if the controller is down."""
        result = product_cli.try_fairlead(self.lab, "status", "-o", "json", timeout=CALL_TIMEOUT_SECONDS)
        if not result.ok:
            return ["controller"]
        status = json.loads(result.output)
        matching = (node for node in status["nodes"] if node["name"] == f"nodes/{self.node}")
        unreachable = [] if any(node["state"] == "reachable" for node in matching) else [self.node]
        states = {item["component"]: item["state"] for cluster in status["clusters"] for item in cluster["components"]}
        return unreachable + sorted(name for name in self.components if states.get(name) != "healthy")

    def concerns(self) -> list[dict[str, Any]]:
        """Return the concerns from `fairlead status`, or a placeholder concern if the controller is down."""
        result = product_cli.try_fairlead(self.lab, "status", "-o", "json", timeout=CALL_TIMEOUT_SECONDS)
        if not result.ok:
            return [{"subject": "controller"}]
        return [concern for cluster in json.loads(result.output)["clusters"] for concern in cluster["concerns"]]

    def newest_event(self) -> int:
        """Return the ID of the latest event."""
        return max((int(event["id"]) for event in self.events()), default=0)

    def events(self, after: int = 0) -> list[Event]:
        """Return the events with an ID above `after`, oldest first."""
        events: list[Event] = json.loads(self.fairlead("events", "-o", "json", "--last", "500"))
        return [event for event in events if int(event["id"]) > after]

    def wait_for_event(self, kind: str, after: int, component: str = "") -> Event:
        """Wait for the first event of a kind with an ID above `after`."""

        def find_event() -> Event | None:
            new_events = self.events(after)
            return next((item for item in new_events if (item["kind"], item["component"]) == (kind, component)), None)

        return self.until(find_event, f"an event {kind} {component} is recorded")

    # Cluster

    def until(self, condition: Callable[[], T | None], description: str, timeout: float = WAIT_TIMEOUT_SECONDS) -> T:
        """Poll `condition` and return its first true value."""
        return wait_until(condition, description=description, timeout=timeout, advice=lambda: self.agent_log())

    def until_runs(self, condition: Callable[[Runs], object], description: str) -> Runs:
        """Wait until all components run and satisfy `condition`, and return their runs."""

        def find_runs() -> Runs | None:
            runs = self.runs()
            up = runs.keys() == self.components and all(run.running for run in runs.values())
            return runs if up and condition(runs) else None

        return self.until(find_runs, description)

    def wait_for_health(self) -> Runs:
        """Wait until all components are running and healthy and the node is Ready, and return their runs.

        The controller's status can be stale, so Docker is queried too.
        """
        self.until(lambda: not self.list_unhealthy(), "everything is healthy")
        self.until(self.is_ready, "the node is Ready")
        return self.until_runs(lambda runs: True, "all components are running")

    def is_ready(self) -> bool:
        """Return whether Kubernetes reports the node as Ready."""
        output_option = '-o=jsonpath={.items[*].status.conditions[?(@.type=="Ready")].status}'
        result = self.kubectl.try_run("get", "nodes", output_option, "--request-timeout=5s")
        return result.ok and result.output.split() == ["True"]

    def agent_log(self) -> str:
        """Return the end of the agent's log, for failure messages."""
        return docker.run_on_node(
            self.node, "docker logs --tail 12 fairlead-agent 2>&1", timeout=CALL_TIMEOUT_SECONDS
        ).output


def run_lab_command(*args: str, timeout: float) -> subprocess.CompletedProcess[str]:
    """Run a `fairlead lab` command as a subprocess."""
    program = product_cli.find_executable("fairlead")
    return subprocess.run([program, "lab", *args], capture_output=True, text=True, timeout=timeout, check=False)
