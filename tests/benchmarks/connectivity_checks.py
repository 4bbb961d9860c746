"""Measures how soon pod connectivity checks report a fault, and their CPU and memory cost.

For the cost, the agent's code runs in a separate process.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path

from benchmarks import lab_servers
from benchmarks.idle_usage import read_resident_mib
from benchmarks.support.measurement import Measurement
from fairlead.api.v1 import clusters_pb2
from fairlead_agent.journal import Journal
from fairlead_agent.machine.connectivity import CHECK_INTERVAL_SECONDS
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.connection.client import run_with_client
from fairlead_cli.lab.names import Lab
from fairlead_wire.protocol.assignment import Question

SAMPLES, ROUNDS = 5, 2
BLOCKED_VXLAN = "INPUT -p udp --dport 8472 -j DROP"
DETECTION_BUDGET_SECONDS = 17.5
"""Three checks, 5 s apart, of which the last times out after 2 s, and one poll. The average is 15 s."""
POLL_SECONDS, WAIT_SECONDS = 0.25, 120.0


def measure(lab: Lab) -> list[Measurement]:
    """Measure the checks of the control plane node, which has the most."""
    root = lab_servers.get_root_path(lab.nodes[0])
    argv = ["nsenter", f"--net={root.parent}/ns/net", sys.executable, "-m", __name__, f"{root}/var/lib/fairlead"]
    result = subprocess.run(argv, stdout=subprocess.PIPE, check=True, timeout=lab_servers.SCRIPT_TIMEOUT_SECONDS)
    count, shares, memory = json.loads(result.stdout)
    return [
        Measurement(
            "CPU use of pod connectivity checks", "% of a core", 0.5, tuple(shares), f"{count} checks every 5 s"
        ),
        Measurement("Memory use of pod connectivity checks", "MiB", 10, (memory,)),
        Measurement(
            "Report a broken pod network",
            "s",
            DETECTION_BUDGET_SECONDS,
            tuple(_time_detection(lab, number) for number in range(SAMPLES)),
        ),
    ]


def _time_detection(lab: Lab, number: int) -> float:
    """Block the pod traffic of the last node, and return the seconds until the cluster has a concern about it."""

    def has_concern() -> bool:
        request = clusters_pb2.GetClusterRequest(name=f"clusters/{lab.name}")
        response = run_with_client(lab.name, lambda client: client.call(client.clusters.GetCluster, request))
        return any(concern.subject == "pods" for concern in response.cluster.concerns)

    wait = partial(wait_until, timeout=WAIT_SECONDS, advice=str, period=POLL_SECONDS)
    time.sleep(CHECK_INTERVAL_SECONDS * number / SAMPLES)  # each sample starts at another point between two checks
    lab_servers.run_script(lab.nodes[-1], f"iptables -I {BLOCKED_VXLAN}")
    started_at = time.monotonic()
    try:
        wait(has_concern, description="the broken pod network is reported")
        seconds = time.monotonic() - started_at
    finally:
        lab_servers.run_script(lab.nodes[-1], f"iptables -D {BLOCKED_VXLAN}")
    wait(lambda: not has_concern(), description="the pod network works again")
    return seconds


async def _run_checks(checks: Sequence[Question]) -> tuple[int, list[float], float]:
    """Run the checks and return their count, CPU percentages and memory growth.

    Uses a separate interface and the address below the agent's, so that the agent is not disturbed.
    """
    before = read_resident_mib(os.getpid())
    from fairlead_agent.pod_network import endpoint, link  # imported late so that their memory is measured

    async def find_no_resolvers() -> tuple[str, ...]:
        return ()

    address = str(IPv4Address(next(check.source for check in checks if check.source)) - 1)
    checks = [replace(check, source=address) if check.source else check for check in checks]
    link.INTERFACE = "vethbench"
    checker, shares = endpoint.PodNetworkEndpoint(find_no_resolvers), []
    await checker.set_pod_address(address)
    try:
        for _ in range(SAMPLES):
            start = time.process_time()
            for _ in range(ROUNDS):
                await asyncio.sleep(CHECK_INTERVAL_SECONDS)
                if failures := [
                    reply.message for reply in (await checker.run_checks(checks)).values() if not reply.healthy
                ]:
                    raise RuntimeError(f"connectivity checks failed: {failures}")
            shares.append(100 * (time.process_time() - start) / ROUNDS / CHECK_INTERVAL_SECONDS)
        return len(checks), shares, read_resident_mib(os.getpid()) - before
    finally:
        await checker.set_pod_address("")


if __name__ == "__main__":
    print(json.dumps(asyncio.run(_run_checks(Journal(Path(sys.argv[1])).load().assignment.questions))))
