"""Compares cluster creation time with a baseline script, alternately on the same servers.

The cases are one server, two more servers joining it, and three control plane nodes with two workers at once.
The clock runs only from the accepted spec until the Nodes are Ready, so the results serve to detect regressions. The
comparison with kubeadm measures the time that users wait.
"""

from __future__ import annotations

import json
import time
import uuid
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import urllib3

from benchmarks import baseline, lab_servers
from benchmarks.support.measurement import Measurement, compare_timings
from fairlead.api.v1 import clusters_pb2, operations_pb2
from fairlead_agent.components.http_pools import Endpoint, HttpPools, MissingFile
from fairlead_agent.host.paths import HostPaths
from fairlead_cli.connection.client import PLAN_TIMEOUT_SECONDS, run_with_client
from fairlead_cli.connection.lookup import get_cluster
from fairlead_cli.lab import network, product_cli, settings
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.spec import DUAL_STACK
from fairlead_testing.lab.workloads import LOW_EVICTION_THRESHOLDS

REPEATS, POLL_INTERVAL_SECONDS, TIMEOUT_SECONDS = 7, 0.05, 300.0
BUDGET = 1.5
JOINING_BUDGET = 1.5
FIVE_BUDGET = 1.45
SECURE_BUDGET = 1.1
DUAL_STACK_BUDGET = 1.15
FIVE_NODE_LAB = Lab("bench-five", 5, control_planes=3)
AGENT_CERTIFICATE, CA_CERTIFICATE = "/etc/kubernetes/pki/agent/client.crt", "/etc/kubernetes/pki/authorities/ca.crt"
# Without `schedulable: true`, the first worker causes the control plane's kubelet to be replaced, which the script does
# not do.
SPEC = """\
apiVersion: fairlead/v1
kind: Cluster
metadata: {{name: {name}}}
spec:
  kubernetes: v1.37.2
  addons: {{localStorage: false, metricsServer: false, networkPolicies: false}}
  controlPlane: {{nodes: [{control_planes}], schedulable: true}}
{workers}"""
WORKERS = "  workers: {match: {}}\n"
WITHOUT_DEFAULTS = """\
  security:
    secretsEncryption: false
    audit: false
    anonymousAccess: rbac
    maxTokenLifetime: unlimited
    modernCiphers: false
    nonRootEtcd: false
    podSecurity: {warn: privileged}
"""


@dataclass
class BringUpTimings:
    """The durations in seconds of alternating Fairlead and baseline runs."""

    fairlead_first: list[float] = field(default_factory=list)
    baseline_first: list[float] = field(default_factory=list)
    fairlead_joins: list[float] = field(default_factory=list)
    baseline_joins: list[float] = field(default_factory=list)

    def to_measurements(self) -> list[Measurement]:
        joins = "Add two workers at once, relative to the baseline script"
        return [
            compare_timings(
                "Create a one-node cluster, relative to the baseline script",
                BUDGET,
                self.fairlead_first,
                self.baseline_first,
            ),
            compare_timings(joins, JOINING_BUDGET, self.fairlead_joins, self.baseline_joins),
        ]


def measure(lab: Lab, repeats: int = REPEATS) -> list[Measurement]:
    """Measure one-node creation and joining, and leave the cluster running. The first run only records the baseline."""
    seconds, bench = BringUpTimings(), BringUpBenchmark(lab)
    bench.time_staged_apply()
    scripts = [baseline.record_baseline(node) for node in lab.nodes]
    for number in range(repeats):
        bench.delete()
        first, joins = bench.time_baseline(scripts[:1], scripts[1:])
        seconds.baseline_first.append(first)
        seconds.baseline_joins.append(joins)
        first, joins = bench.time_staged_apply()
        seconds.fairlead_first.append(first)
        seconds.fairlead_joins.append(joins)
        print(f"   {number + 1} of {repeats}: {seconds}", flush=True)
    return seconds.to_measurements()


def measure_five_nodes(repeats: int = REPEATS) -> list[Measurement]:
    """Measure the creation of a five-node cluster on a separate lab. The first run only records the baseline."""
    fairlead_times: list[float] = []
    by_script: list[float] = []
    with lab_servers.run_lab(lab_config=FIVE_NODE_LAB) as lab:
        bench = BringUpBenchmark(lab)
        bench.time_single_apply()
        scripts = [baseline.record_baseline(node) for node in lab.nodes]
        for number in range(repeats):
            bench.delete()
            by_script += bench.time_baseline(scripts)
            fairlead_times.append(bench.time_single_apply())
            print(
                f"   {number + 1} of {repeats}: {fairlead_times[-1]:.1f} s, baseline {by_script[-1]:.1f} s", flush=True
            )
    return [
        compare_timings(
            "Create a five-node cluster, relative to the baseline script", FIVE_BUDGET, fairlead_times, by_script
        )
    ]


def measure_secure_defaults() -> list[Measurement]:
    """Compare cluster creation with and without the secure defaults."""
    name = "Create a three-node cluster with the secure defaults, relative to one without them"
    return [compare_timings(name, SECURE_BUDGET, *time_specs(Lab(lab_servers.NAME), "", WITHOUT_DEFAULTS))]


def measure_dual_stack() -> list[Measurement]:
    """Compare the creation of a dual-stack cluster and an IPv4 cluster on the same servers."""
    lab, name = Lab("bench-dual"), "Create a three-node dual-stack cluster, relative to an IPv4 cluster"
    settings.enable_dual_stack(lab)
    return [compare_timings(name, DUAL_STACK_BUDGET, *time_specs(lab, DUAL_STACK, ""))]


def time_specs(lab: Lab, measured_spec: str, baseline_spec: str) -> tuple[list[float], list[float]]:
    """Time cluster creation with two sets of extra spec lines, alternately. The first run only fills the disk cache."""
    measured: list[float] = []
    reference: list[float] = []
    with lab_servers.run_lab(lab_config=lab):
        bench = BringUpBenchmark(lab)
        bench.time_single_apply()
        for number in range(REPEATS):
            for timings, extra_spec in ((reference, baseline_spec), (measured, measured_spec)):
                bench.delete()
                timings.append(bench.time_single_apply(extra_spec))
            print(f"   {number + 1} of {REPEATS}: {measured[-1]:.1f} s, baseline {reference[-1]:.1f} s", flush=True)
    return measured, reference


class BringUpBenchmark:
    """Creates, times and deletes clusters on a lab's servers."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        address = network.require_addresses(lab).get_server_address(0)
        self._apiserver = f"{address}:6443"
        self._pools = HttpPools(HostPaths(str(lab_servers.get_root_path(lab.nodes[0]))))
        self._endpoint = Endpoint(str(address), 6443, ca=CA_CERTIFICATE, certificate=AGENT_CERTIFICATE)

    def time_staged_apply(self) -> tuple[float, float]:
        """Return the seconds until the first node is Ready, and until the nodes that join afterward are Ready."""
        first, *others = self._lab.nodes
        start = self._apply("")
        first_seconds = self._wait_for_nodes([first]) - start
        self._wait_for_healthy_cluster()
        start = self._apply(WORKERS)
        joined = self._wait_for_nodes(others) - start
        self._wait_for_healthy_cluster()
        return first_seconds, joined

    def time_single_apply(self, extra_spec: str = "") -> float:
        """Return the seconds until all nodes of one `apply` are Ready. `extra_spec` has more lines for the spec."""
        start = self._apply(WORKERS + extra_spec)
        seconds = self._wait_for_nodes(self._lab.nodes) - start
        self._wait_for_healthy_cluster()
        return seconds

    def time_baseline(self, *groups: Sequence[baseline.BaselineScript]) -> list[float]:
        """Run the baseline scripts one group after another, and return the seconds for each group."""
        scripts = [script for group in groups for script in group]
        with ThreadPoolExecutor(len(scripts)) as pool:
            list(pool.map(lambda script: script.clear(), scripts))
            list(pool.map(lambda script: script.prepare(), scripts))
            try:
                return [self._time_script_group(group, pool) for group in groups]
            finally:
                list(pool.map(lambda script: script.clear(), scripts))

    def _time_script_group(self, scripts: Sequence[baseline.BaselineScript], pool: ThreadPoolExecutor) -> float:
        """Run scripts in parallel and return the seconds from the first container start until all nodes are Ready.

        The remaining containers are started afterward.
        """
        awaited = self._apiserver if scripts[0].has_apiserver else ""
        futures = [pool.submit(item.start, awaited) for item in scripts]
        ready = self._wait_for_nodes([item.node for item in scripts])
        seconds = ready - min(item.result() for item in futures)
        list(pool.map(lambda item: item.finish(), scripts))
        return seconds

    def delete(self) -> None:
        """Delete the cluster with its data and wait for the operation to end."""
        request = clusters_pb2.DeleteClusterRequest(
            name=f"clusters/{self._lab.name}", destroy_data=True, request_id=str(uuid.uuid4())
        )
        response = run_with_client(self._lab.name, lambda client: client.call(client.clusters.DeleteCluster, request))
        self._wait_for_operation(response.operation.name)

    def _apply(self, workers: str) -> float:
        """Apply the spec and return the Unix time at which the controller accepted it."""
        control_planes = ", ".join(self._lab.nodes[: self._lab.control_planes])
        text = SPEC.format(name=self._lab.name, control_planes=control_planes, workers=workers)
        text += LOW_EVICTION_THRESHOLDS
        source = clusters_pb2.ClusterSource(spec_yaml=text, file_name="cluster.yaml")
        request = clusters_pb2.ApplyClusterRequest(source=source, request_id=str(uuid.uuid4()))
        response = run_with_client(
            self._lab.name, lambda client: client.call(client.clusters.ApplyCluster, request, PLAN_TIMEOUT_SECONDS)
        )
        accepted = response.operation.create_time
        return float(accepted.seconds + accepted.nanos / 1e9)

    def _wait_for_nodes(self, nodes: Sequence[str]) -> float:
        """Return the Unix time at which the API server reported the last node as Ready.

        Nodes are polled one at a time, because polling takes CPU from the measured processes.
        """
        return max(map(self._wait_for_node, nodes))

    def _wait_for_node(self, node: str) -> float:
        end = time.time() + TIMEOUT_SECONDS
        while time.time() < end:
            if self._is_ready(node):
                return time.time()
            time.sleep(POLL_INTERVAL_SECONDS)
        status = product_cli.try_fairlead(self._lab, "status", timeout=60).output
        raise RuntimeError(f"{node} is not Ready after {TIMEOUT_SECONDS:.0f} s\n{status}")

    def _is_ready(self, node: str) -> bool:
        try:
            response = self._pools.get_pool(self._endpoint).request(
                "GET", f"/api/v1/nodes/{node}", timeout=2, retries=False
            )
        except (MissingFile, urllib3.exceptions.HTTPError, OSError):
            return False
        if response.status != 200:
            return False
        conditions = json.loads(response.data)["status"].get("conditions", ())
        return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)

    def _wait_for_healthy_cluster(self) -> None:
        """Wait until the cluster is healthy, so that the next measurement starts from an idle state."""
        self._wait_until(lambda: self._get_cluster_state() == clusters_pb2.CLUSTER_STATE_READY, "the cluster is ready")

    def _get_cluster_state(self) -> int:
        return int(run_with_client(self._lab.name, lambda client: get_cluster(client, self._lab.name)).state)

    def _wait_for_operation(self, operation: str) -> None:
        request = operations_pb2.GetOperationRequest(name=operation)
        running = operations_pb2.OPERATION_STATE_RUNNING

        def has_ended() -> bool:
            response = run_with_client(
                self._lab.name, lambda client: client.call(client.operations.GetOperation, request)
            )
            return bool(response.operation.state != running)

        self._wait_until(has_ended, f"{operation} has ended")

    def _wait_until(self, condition: Callable[[], bool], description: str) -> None:
        end = time.time() + TIMEOUT_SECONDS
        while not condition():
            if time.time() > end:
                raise RuntimeError(f"timed out after {TIMEOUT_SECONDS:.0f} s waiting until {description}")
            time.sleep(0.5)
