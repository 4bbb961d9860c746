"""Measures the CPU and memory cost of pod connectivity checks, by running the agent's code in a separate process."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path

from benchmarks import lab_servers
from benchmarks.idle_usage import read_resident_mib
from benchmarks.support.measurement import Measurement
from fairlead_agent.journal import Journal
from fairlead_agent.machine.connectivity import CHECK_INTERVAL_SECONDS
from fairlead_cli.lab.names import Lab
from fairlead_wire.protocol.assignment import Question

SAMPLES, ROUNDS = 5, 2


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
    ]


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
