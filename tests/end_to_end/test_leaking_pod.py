"""A pod without limits leaks memory on a single server with 3 GiB.

If the reserves are too small, the kernel evicts the components' code and reads it again without end. That stalls this
whole machine, so a watchdog cuts the server's power. Run this file alone.
"""

import json
import threading
import time
from contextlib import contextmanager

import pytest

from fairlead_agent.runtime.container_spec import OOM_SCORE
from fairlead_cli.lab.host import machine
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.installed_cluster import GREETING
from fairlead_testing.lab.small_server import install_small_server
from fairlead_testing.lab.systemd_servers import cut_power
from fairlead_testing.lab.workloads import build_pod, eventually, fetch_page

LAB = Lab("leak", 1)
GIBIBYTES = 3
# About 50 MB per second. tail keeps a line in memory until the line ends.
LEAK = "exec tail < <(while sleep 0.1; do head -c 5M /dev/zero; done)"
KILLED_EXIT_CODE = 137
DEADLINE_SECONDS = 240
REQUEST_PERIOD_SECONDS, REQUEST_TIMEOUT_SECONDS = 0.05, 3
MAX_FAILURES = 10
"""The watchdog does not wait for the deadline after this many failed requests."""
REQUESTS_AFTER_KILL = 400
"""Covers two rounds of the kubelet's eviction manager, which could evict the site next."""


@pytest.fixture(scope="module")
def server():
    with install_small_server(LAB, GIBIBYTES) as cluster:
        yield cluster


@contextmanager
def visit_under_watchdog(server):
    """Request the site during the block, and provide the list of each request's time and success."""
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


def test_components_have_a_higher_cpu_weight_than_all_pods(server):
    def read_weight(cgroup):
        files = f"/sys/fs/cgroup/{cgroup}/cpu.weight /sys/fs/cgroup/cpu/{cgroup}/cpu.shares"
        return int(server.try_shell(server.node, f"cat {files}").output)

    eventually(lambda: read_weight("system.slice") >= 2 * read_weight("kubepods.slice"), "the agent sets the weight")


@pytest.mark.parametrize("name", ["etcd", "agent", "controller"])
def test_oom_killer_prefers_pods(server, name):
    if machine.needs_runtime_wrapper():
        pytest.skip("this machine cannot lower an OOM score")
    script = f"cat /proc/$(docker inspect --format '{{{{.State.Pid}}}}' fairlead-{name})/oom_score_adj"
    eventually(lambda: int(server.shell(server.node, script)) == OOM_SCORE, f"{name} is protected")


def test_leaking_pod_is_killed_and_the_site_loses_no_request(server):
    assert server.get("node", server.node)["status"]["capacity"]["memory"] == f"{GIBIBYTES * 2**20}Ki"
    server.kubectl("delete", "pod", "leak", "--ignore-not-found")
    starts = list_container_starts(server)

    with visit_under_watchdog(server) as requests:
        server.kubectl("create", "-f", "-", stdin=json.dumps(build_pod("leak", script=LEAK, restartPolicy="Never")))
        server.kubectl("wait", "--for=jsonpath={.status.phase}=Failed", f"--timeout={DEADLINE_SECONDS}s", "pod/leak")
        total = len(requests) + REQUESTS_AFTER_KILL
        eventually(lambda: len(requests) >= total, "the visitor has sent more requests")

    status = server.get("pod", "leak")["status"]
    print(f"{len(requests)} requests. The leaking pod: {status}")
    is_evicted = status.get("reason") == "Evicted"
    assert is_evicted or status["containerStatuses"][0]["state"]["terminated"]["exitCode"] == KILLED_EXIT_CODE
    assert list_failures(requests) == []
    assert list_container_starts(server) == starts
