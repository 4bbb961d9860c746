"""The interface of every end-to-end test to its lab: `fairlead`, kubectl, the spec, the servers and their components.

labs.py creates the labs. `InstalledCluster` has the same interface for a cluster from `fairlead install`.
"""

from __future__ import annotations

import json
import shlex
import subprocess
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import yaml

from fairlead_cli.bringup.processes import CommandResult, wait_for_result
from fairlead_cli.lab import install, network, product_cli, servers
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.kubectl import require_kubectl
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.spec import prepare_spec
from fairlead_cli.system.child_process import start_process
from fairlead_cli.system.shipped_files import POD
from fairlead_controller.plan.desired.rendering import deep_merge
from fairlead_testing.lab.kubectl import Kubectl
from fairlead_testing.lab.workloads import eventually

COMMAND_TIMEOUT_SECONDS = 1200.0
"""Only a command that hangs reaches this timeout."""
DIAGNOSTICS_TIMEOUT_SECONDS = 30.0
CONTROL_PLANE_COMPONENTS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
NODE_COMPONENTS = ("api-proxy", "coredns", "cri-dockerd", "flannel", "kube-proxy", "kubelet", "network-policies")
COMPONENTS = frozenset((*CONTROL_PLANE_COMPONENTS, *NODE_COMPONENTS))
"""The components of a control plane node that runs its pods in Docker."""
SAMPLE_POD = "nginx-test"
CONNECTED_LOG_LINE = "connected to the controller (session"

_COMPONENT_LABEL = "fairlead.component"
_DESCRIBE_SERVER = """\
docker ps --all --format '{{.Names}} {{.Image}} {{.Status}}'; ip route; ip -6 route
docker logs --tail 40 fairlead-agent 2>&1
docker logs --tail 40 fairlead-controller 2>&1
tail -n 10 /var/log/containers/*_kube-system_*
"""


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


class LabCluster:
    """A lab's servers, controller and cluster. `node` is the first server, which is a control plane node.

    The commands can read and write files in `directory`. Every spec that a test applies includes `spec_fields`, and
    every `apply` skips `skipped_checks`. `wait_for_health` expects `expected_components` on the first server.
    """

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.name = lab.name
        self.nodes = lab.nodes
        self.node = lab.nodes[0]
        self.directory = lab.directory
        self.kubeconfig = lab.kubeconfig
        self.kubectl = Kubectl(self.try_command)
        self.spec_fields: dict[str, Any] = {}
        self.skipped_checks = ["etcd-disk"]  # It measures this machine's disk, which all servers share.
        self.expected_components = COMPONENTS

    # Commands

    def start(self, program: str, *args: str, stdin: int = subprocess.DEVNULL) -> subprocess.Popen[str]:
        """Start `fairlead` or `kubectl` as the cluster's admin."""
        if program == "kubectl":
            env = {"KUBECONFIG": str(self.kubeconfig)}
            return start_process([require_kubectl(self.lab), *args], env=env, stdin=stdin)
        return start_process([product_cli.find_executable(program), "--context", self.lab.name, *args], stdin=stdin)

    def try_command(
        self, program: str, *args: str, stdin: str | None = None, timeout: float = COMMAND_TIMEOUT_SECONDS
    ) -> CommandResult:
        """Run `fairlead` or `kubectl` and return its result, even if it fails."""
        with self.start(program, *args, stdin=subprocess.DEVNULL if stdin is None else subprocess.PIPE) as process:
            try:
                return wait_for_result(process, stdin, timeout)
            finally:
                process.kill()

    def fairlead(self, *args: str) -> CommandResult:
        """Run a `fairlead` command and return its result, even if it fails."""
        return self.try_command("fairlead", *args)

    def json(self, *args: str) -> Any:
        """Return the parsed output of a `fairlead` command with `-o json`, regardless of its exit code."""
        result = self.fairlead(*args, "-o", "json")
        assert result.output, result.errors
        return json.loads(result.output)

    def run(self, *args: str) -> str:
        """Run a `fairlead` command that must succeed, log it, and return its standard output."""
        print(f"{time.strftime('%X')} $ fairlead {shlex.join(args)}", flush=True)
        result = self.fairlead(*args)
        print(result.output[-4000:] + result.errors, end="", flush=True)
        assert result.ok, result.errors or result.output
        return result.output

    def run_json(self, *args: str) -> Any:
        """Like `run`, but return the parsed JSON output."""
        return json.loads(self.run(*args, "--output=json"))

    def get(self, *args: str) -> Any:
        """Return the parsed output of `kubectl get ARGS -o json`."""
        return json.loads(self.kubectl("get", *args, "-o", "json"))

    # The cluster

    @property
    def spec_file(self) -> Path:
        """The spec with which the cluster was created, without `spec_fields`."""
        return prepare_spec(self.lab)

    def write_spec(self, **fields: Any) -> Path:
        """Write a copy of the spec with fields merged into its `spec` section, and return its path."""
        original = self.spec_file
        document = deep_merge(yaml.safe_load(original.read_text()), {"spec": deep_merge(self.spec_fields, fields)})
        path = original.with_name("tried.yaml")
        path.write_text(json.dumps(document))
        return path

    def try_apply(self, *options: str, **fields: Any) -> CommandResult:
        """Apply the spec with these fields and return the result, even on failure."""
        return self.fairlead(*self._build_apply_arguments(fields), *options)

    def apply(self, *options: str, **fields: Any) -> None:
        """Apply the spec with these fields, which must succeed. Without fields, this undoes the earlier ones."""
        self.run(*self._build_apply_arguments(fields), *options)
        self.refresh_kubeconfig()

    def _build_apply_arguments(self, fields: Mapping[str, Any]) -> list[str]:
        return [
            "apply",
            "-f",
            str(self.write_spec(**fields)),
            *(f"--skip-check={name}" for name in self.skipped_checks),
        ]

    def refresh_kubeconfig(self) -> None:
        """Point kubectl at a current control plane node, with a new certificate."""
        self.run("kubeconfig", self.name, "--static", "--out", str(self.kubeconfig))

    def delete_cluster(self) -> None:
        """Delete the cluster and its data, if a cluster exists."""
        if self.json("cluster", "ls"):
            self.run("cluster", "delete", self.name, "--yes", self.name, "--destroy-data")

    def create_snapshot(self) -> str:
        """Create a snapshot, wait until the controller has a copy, and return the snapshot's ID."""
        name: str = self.run_json("snapshot", "create", self.name)["name"]

        def is_copied() -> bool:
            [listed] = [item for item in self.json("snapshot", "ls", self.name)["snapshots"] if item["name"] == name]
            return "controller" in {copy["location"] for copy in listed["copies"]}

        eventually(is_copied, "the controller has a copy of the snapshot")
        return name.removeprefix("snapshots/")

    def run_sample_pod(self) -> None:
        """Create the pod of nginx-test-pod.yaml, and check that it resolves a Service's name."""
        self.kubectl.apply_objects(yaml.safe_load(POD.read_text()))
        self.kubectl("exec", SAMPLE_POD, "--", "getent", "hosts", "kubernetes")

    # Status

    def get_cluster(self) -> Any:
        """Return the cluster from `fairlead status`."""
        [cluster] = self.json("status")["clusters"]
        return cluster

    def get_addon_states(self) -> dict[str, str]:
        """Return the state and message of each add-on."""
        addons = self.get_cluster()["addons"]
        return {item["name"]: f"{item['state']} {item.get('message', '')}".strip() for item in addons}

    def wait_until_ready(self) -> None:
        """Wait until the controller responds, and reports the cluster as ready."""

        def is_ready() -> bool:
            output = self.fairlead("status", "-o", "json").output
            return bool(output) and [cluster["state"] for cluster in json.loads(output)["clusters"]] == ["ready"]

        eventually(is_ready, "the cluster is ready", 300)

    def findings(self, node: str = "") -> dict[str, str]:
        """Run `fairlead node check` and return the remedy of each finding, by check name."""
        checks = self.json("node", "check", *([node] if node else []))
        return {finding["check"]: finding["cure"] for check in checks for finding in check["findings"]}

    def events(self, after: int = 0) -> list[Event]:
        """Return the events with an ID above `after`, oldest first."""
        return [event for event in self.json("events", "--last", "500") if int(event["id"]) > after]

    def newest_event(self) -> int:
        """Return the ID of the latest event."""
        return max((int(event["id"]) for event in self.events()), default=0)

    def wait_for_event(self, kind: str, after: int, component: str = "") -> Event:
        """Wait for the first event of a kind with an ID above `after`."""

        def find_event() -> Event | None:
            events = self.events(after)
            return next((item for item in events if (item["kind"], item["component"]) == (kind, component)), None)

        return eventually(find_event, f"an event {kind} {component} is recorded")

    def describe(self) -> str:
        """Return the state and the latest logs of the fleet, the cluster and each server, for a failure report."""
        commands = ["fairlead status", "fairlead why", "fairlead events"]
        if self.kubeconfig.exists():
            commands += ["kubectl get nodes,pods,services,pvc -A -o wide", "kubectl events -A --types=Warning"]
        results = {line: self.try_command(*line.split(), timeout=DIAGNOSTICS_TIMEOUT_SECONDS) for line in commands}
        for node in self.nodes:
            results[node] = docker.run_on_node(node, _DESCRIBE_SERVER, timeout=DIAGNOSTICS_TIMEOUT_SECONDS)
        sections = {title: result.output + result.errors for title, result in results.items()}
        for log in sorted(self.lab.directory.glob("*.log")):
            sections[log.name] = "\n".join(log.read_text(errors="replace").splitlines()[-60:])
        return "\n".join(f"=== {title}\n{text}" for title, text in sections.items())

    # Servers

    def try_shell(self, node: str, script: str) -> CommandResult:
        """Run a script as root on a server until its first error, and return the result."""
        return docker.try_run("exec", "-i", node, "sh", "-e", stdin=script, timeout=COMMAND_TIMEOUT_SECONDS)

    def shell(self, node: str, script: str) -> str:
        """Run a script that must succeed as root on a server, and return its output."""
        result = self.try_shell(node, script)
        assert result.ok, f"{node}: {script}\n{result.output}{result.errors}"
        return result.output

    def address(self, node: str) -> str:
        return str(network.require_addresses(self.lab).get_server_address(self.nodes.index(node)))

    def is_agent_connected(self, node: str) -> bool:
        """Return whether a server's agent is connected. No agent is connected while the controller is down."""
        result = self.fairlead("node", "ls", "-o", "json")
        nodes = json.loads(result.output) if result.ok else []
        return any((item["name"], item["state"]) == (f"nodes/{node}", "reachable") for item in nodes)

    def join(self, *nodes: str, options: str = "") -> None:
        """Run the join command with extra agent `options` on these servers or on all, and wait for their agents.

        A server that is already a node gets a new agent container and remains the same node.
        """
        for node in nodes or self.nodes:
            command = self.json("token", "create", "--cluster", self.name)["command"]
            self.shell(node, f"docker rm --force {install.AGENT_CONTAINER} 2>/dev/null\n{command} {options}\n")
        for node in nodes or self.nodes:
            eventually(partial(self._has_joined, node), f"{node} has joined")

    def _has_joined(self, node: str) -> bool:
        # The old agent counts as connected until it misses three heartbeats.
        search = f"docker logs {install.AGENT_CONTAINER} 2>&1 | grep -qF '{CONNECTED_LOG_LINE}'"
        return self.try_shell(node, search).ok and self.is_agent_connected(node)

    def boot(self, *nodes: str) -> None:
        """Start or reboot these servers, or all. This resets kernel settings and firewall rules."""
        for node in nodes or self.nodes:
            docker.run("restart", "--time", "25", node)
        for node in nodes or self.nodes:
            eventually(partial(servers.get_engine_version, node), f"Docker on {node} responds")

    def destroy_server(self, node: str) -> None:
        """Delete a server with its volumes, and wait until the controller notices."""
        docker.run("rm", "--force", "--volumes", node)
        docker.run("volume", "rm", "--force", *self.lab.get_volumes(node))
        eventually(lambda: not self.is_agent_connected(node), f"the agent on {node} is disconnected")

    def replace_failed_node(self, node: str) -> None:
        """Run `fairlead node replace`, which is refused in the controller's first minute."""

        def try_replacement() -> bool:
            result = self.fairlead("node", "replace", node, "--yes", node)
            assert result.ok or "may still reconnect" in result.errors, result.output + result.errors
            return result.ok

        eventually(try_replacement, f"{node} can be replaced")

    # Containers. The default for `node` is the first server.

    def containers(self, node: str = "") -> list[dict[str, Any]]:
        """Return `docker inspect` of every container on a server. The list is empty while Docker is down."""
        output = self.try_shell(node or self.node, "docker inspect $(docker ps -aq)").output
        return list(json.loads(output.strip() or "[]"))

    def inspect_components(self, node: str = "") -> dict[str, dict[str, Any]]:
        """Return `docker inspect` of each component, without the old containers that are kept for a rollback."""
        return {
            component: container
            for container in self.containers(node)
            if (component := container["Config"]["Labels"].get(_COMPONENT_LABEL))
            and container["Name"] == f"/fairlead-{component}"
        }

    def component(self, name: str) -> dict[str, Any]:
        """Return `docker inspect` of a component that runs on the first server."""
        container = self.inspect_components()[name]
        assert container["State"]["Running"], container["State"]
        return container

    def components(self, node: str) -> list[str]:
        """Return the sorted names of the components that run on a server."""
        return sorted(component for component, run in self.runs(node).items() if run.running)

    def runs(self, node: str = "") -> dict[str, ContainerRun]:
        """Return the run of every component on a server, including stopped ones."""
        return {
            component: ContainerRun(container["Id"], container["State"]["StartedAt"], container["State"]["Running"])
            for component, container in self.inspect_components(node).items()
        }

    def all_runs(self) -> dict[tuple[str, str], ContainerRun]:
        """Return the run of every component, by server and component."""
        return {(node, component): run for node in self.nodes for component, run in self.runs(node).items()}

    def find_pod_process(self, name: str, namespace: str = "default") -> int:
        """Return the lowest PID in a pod's first container, as its node sees it. This works with either runtime."""
        pod = self.get("pod", name, f"--namespace={namespace}")
        container_id = pod["status"]["containerStatuses"][0]["containerID"].partition("://")[2]
        paths = self.shell(pod["spec"]["nodeName"], f"grep -ls {container_id} /proc/[0-9]*/cgroup || true")
        assert paths, f"pod {name} has no process"
        return min(int(path.split("/")[2]) for path in paths.split())

    # The components of the first server

    def server_time(self) -> str:
        """Return the current time for `created_since`."""
        return self.shell(self.node, "date +%s.%N").strip()

    def created_since(self, since: str) -> list[str]:
        """Return the component of each container that was created after `since`, including duplicates."""
        template = '{{index .Actor.Attributes "fairlead.component"}}'
        filters = f"--filter type=container --filter event=create --filter label={_COMPONENT_LABEL}"
        script = f"docker events --since {since} --until $(date +%s.%N) {filters} --format '{template}'"
        return self.shell(self.node, script).split()

    def list_unhealthy(self) -> list[str]:
        """Return the unreachable node and the unhealthy components, or ["controller"] if the controller is down."""
        result = self.fairlead("status", "-o", "json")
        if not result.ok:
            return ["controller"]
        status = json.loads(result.output)
        node_states = {node["name"]: node["state"] for node in status["nodes"]}
        unreachable = [] if node_states.get(f"nodes/{self.node}") == "reachable" else [self.node]
        states = {item["component"]: item["state"] for cluster in status["clusters"] for item in cluster["components"]}
        return unreachable + sorted(name for name in self.expected_components if states.get(name) != "healthy")

    def wait_for_runs(self, condition: Callable[[Runs], object], description: str) -> Runs:
        """Wait until all components run and satisfy `condition`, and return their runs."""

        def find_runs() -> Runs | None:
            runs = self.runs()
            is_complete = runs.keys() == self.expected_components and all(run.running for run in runs.values())
            return runs if is_complete and condition(runs) else None

        return eventually(find_runs, description)

    def is_node_ready(self) -> bool:
        """Return whether Kubernetes reports the node as Ready."""
        output = '-o=jsonpath={.status.conditions[?(@.type=="Ready")].status}'
        return self.kubectl.try_run("get", "node", self.node, output, "--request-timeout=5s").output == "True"

    def wait_for_health(self) -> Runs:
        """Wait until the node is Ready and all its components are healthy, and return their runs.

        Right after a fault, the controller's status can be outdated, so Docker is queried too.
        """
        eventually(lambda: not self.list_unhealthy(), "everything is healthy")
        eventually(self.is_node_ready, "the node is Ready")
        return self.wait_for_runs(lambda runs: True, "all components are running")
