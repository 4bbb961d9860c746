"""A pod without limits leaks memory on a single server with 3 GiB.

If the reserves are too small, the kernel evicts the components' code and reads it again without end. That stalls this
whole machine, so a watchdog cuts the server's power. Run this file alone.
"""

import json
import os
import threading
import time
from contextlib import contextmanager

import pytest

from fairlead_agent.host.priorities import compute_cpu_weight
from fairlead_agent.runtime.container_spec import OOM_SCORE
from fairlead_cli.lab.host import docker, machine
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.installed_cluster import GREETING
from fairlead_testing.lab.small_server import install_small_server
from fairlead_testing.lab.systemd_servers import cut_power
from fairlead_testing.lab.workloads import build_pod, eventually, fetch_page
from fairlead_wire.kubernetes.quantities import parse_quantity

LAB = Lab("leak", 1)
GIBIBYTES = 3
MAX_POD_MEBIBYTES = 1504
"""The memory limit of all pods together, with the default reserve."""
# About 50 MiB per second, and 4,000 MiB at most. tail keeps a line in memory until the line ends.
LEAK = "exec tail >/dev/null < <(for _ in {1..800}; do sleep 0.1; head -c 5M /dev/zero; done)"
KILLED_EXIT_CODE = 137
DEADLINE_SECONDS = 240
REQUEST_PERIOD_SECONDS, REQUEST_TIMEOUT_SECONDS = 0.05, 3
MAX_FAILURES = 5
"""The watchdog does not wait for the deadline after this many failed requests."""
REQUESTS_AFTER_KILL = 400
"""Covers two rounds of the kubelet's eviction manager, which could evict the site next."""


@pytest.fixture(scope="module")
def server():
    with install_small_server(LAB, GIBIBYTES) as cluster:
        yield cluster


@contextmanager
def visit_under_watchdog(server):
    """Request the site during the block, and provide the list of each request's time and success.

    An error in the block also cuts the power, because the pod may still be leaking.
    """
    address = server.address(server.node)
    requests = []
    stop = threading.Event()
    has_cut_power = threading.Event()

    def visit():
        deadline = time.monotonic() + DEADLINE_SECONDS
        while not stop.wait(REQUEST_PERIOD_SECONDS):
            requests.append((time.strftime("%X"), fetch_page(address, timeout=REQUEST_TIMEOUT_SECONDS) == GREETING))
            if len(list_failures(requests)) >= MAX_FAILURES or time.monotonic() > deadline:
                has_cut_power.set()
                cut_power(server.node)
                return

    visitor = threading.Thread(target=visit)
    visitor.start()
    try:
        yield requests
    except BaseException:
        docker.try_run("kill", server.node)  # fails if the watchdog was first
        raise
    finally:
        stop.set()
        visitor.join()
        assert not has_cut_power.is_set(), f"the watchdog stopped the server. Failures: {list_failures(requests)}"


def list_failures(requests):
    return [finished for finished, has_succeeded in requests if not has_succeeded]


def list_container_starts(server):
    """Return when each component, the agent, the controller and each container of a running pod has started."""
    pods = server.get("pods", "--all-namespaces", "--field-selector=status.phase=Running")["items"]
    starts = {pod["metadata"]["name"]: [item["state"] for item in pod["status"]["containerStatuses"]] for pod in pods}
    services = (item for item in server.containers() if item["HostConfig"]["RestartPolicy"]["Name"] == "always")
    return starts | {item["Name"]: item["State"]["StartedAt"] for item in services}


def read_cgroup(server, cgroup, file, v1_file):
    """Return the number in a file of cgroup v2, or in its equivalent of cgroup v1."""
    controller = v1_file.partition(".")[0]
    files = f"/sys/fs/cgroup/{cgroup}/{file} /sys/fs/cgroup/{controller}/{cgroup}/{v1_file}"
    return int(server.try_shell(server.node, f"cat {files}").output)


def test_agent_raises_the_cpu_weight_of_the_components(server):
    def read_weight(cgroup):
        return read_cgroup(server, cgroup, "cpu.weight", "cpu.shares")

    wanted = compute_cpu_weight(read_weight("kubepods.slice"), os.cpu_count())
    eventually(lambda: read_weight("system.slice") >= wanted, "the agent sets the weight")


@pytest.mark.parametrize("name", ["etcd", "agent", "controller"])
def test_oom_killer_prefers_pods(server, name):
    if machine.needs_runtime_wrapper():
        pytest.skip("this machine cannot lower an OOM score")
    script = f"cat /proc/$(docker inspect --format '{{{{.State.Pid}}}}' fairlead-{name})/oom_score_adj"
    eventually(lambda: int(server.shell(server.node, script)) == OOM_SCORE, f"{name} is protected")


def test_leaking_pod_is_killed_and_the_site_loses_no_request(server):
    # Without these limits, the leak would stall this machine or prove nothing.
    assert parse_quantity(server.get("node", server.node)["status"]["capacity"]["memory"]) == GIBIBYTES * 2**30
    assert read_cgroup(server, ".", "memory.max", "memory.limit_in_bytes") == GIBIBYTES * 2**30
    assert read_cgroup(server, "kubepods.slice", "memory.max", "memory.limit_in_bytes") <= MAX_POD_MEBIBYTES * 2**20
    server.kubectl("delete", "pod", "leak", "--ignore-not-found")
    starts = list_container_starts(server)

    with visit_under_watchdog(server) as requests:
        server.kubectl("create", "-f", "-", stdin=json.dumps(build_pod("leak", script=LEAK, restartPolicy="Never")))
        server.kubectl("wait", "--for=jsonpath={.status.phase}=Failed", f"--timeout={DEADLINE_SECONDS}s", "pod/leak")
        total = len(requests) + REQUESTS_AFTER_KILL
        eventually(lambda: len(requests) >= total, "the visitor has sent more requests")

    status = server.get("pod", "leak")["status"]
    print(f"{len(requests)} requests. The leaking pod: {status}")
    if status.get("reason") == "Evicted":
        assert "low on resource: memory" in status["message"]  # A pod that was not admitted has the same reason.
    else:
        assert status["containerStatuses"][0]["state"]["terminated"]["exitCode"] == KILLED_EXIT_CODE
    assert list_failures(requests) == []
    later_starts = list_container_starts(server)
    assert {name: later_starts.get(name) for name in starts} == starts
