"""Measures all processes of an idle default installation on one server with 4 GiB and three nginx pods."""

from __future__ import annotations

import re
import time
from collections import Counter
from dataclasses import dataclass
from itertools import pairwise
from os import sysconf

from benchmarks.support.measurement import Measurement
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.small_server import install_small_server
from fairlead_testing.lab.systemd_servers import run_on_server

LAB = Lab("bench-single", 1)
GIBIBYTES, BUDGET_MIB, BUDGET_PERCENT = 4, 1100, 15
SETTLE_SECONDS, SAMPLES, SAMPLE_SECONDS = 300, 5, 60
# A process can exit between the listing and the reading.
_READ_PROCESSES = "cat /proc/[0-9]*/stat 2>/dev/null || true; grep -s ^Pss: /proc/[0-9]*/smaps_rollup || true"


@dataclass(frozen=True)
class Usage:
    """The proportional set size (PSS) and the CPU time so far, by program name."""

    mebibytes: Counter[str]
    cpu_seconds: Counter[str]


def measure() -> list[Measurement]:
    """Return the server's totals, and print the share of each program."""
    with install_small_server(LAB, GIBIBYTES) as cluster:
        cluster.kubectl("scale", "deployment/web", "--replicas=3")
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=5m")
        time.sleep(SETTLE_SECONDS)
        samples = [read_usage(cluster.node)]
        for _ in range(SAMPLES):
            time.sleep(SAMPLE_SECONDS)
            samples.append(read_usage(cluster.node))
    used = samples[-1].cpu_seconds - samples[0].cpu_seconds
    for name, mebibytes in samples[-1].mebibytes.most_common():
        print(f"   {name:16} {mebibytes:5.0f} MiB {100 * used[name] / SAMPLES / SAMPLE_SECONDS:5.1f} %", flush=True)
    memory = tuple(sample.mebibytes.total() for sample in samples)
    cpu = tuple(
        100 * (later.cpu_seconds.total() - earlier.cpu_seconds.total()) / SAMPLE_SECONDS
        for earlier, later in pairwise(samples)
    )
    return [
        Measurement("Memory (PSS) of an idle single server", "MiB", BUDGET_MIB, memory),
        Measurement("CPU use of an idle single server", "% of a core", BUDGET_PERCENT, cpu),
    ]


def read_usage(node: str) -> Usage:
    """Return the usage of all processes of a server."""
    return parse_usage(run_on_server(node, _READ_PROCESSES))


def parse_usage(text: str) -> Usage:
    """Parse the output of `_READ_PROCESSES`. A process's CPU time includes that of its exited children."""
    usage = Usage(Counter(), Counter())
    sizes = dict(re.findall(r"^/proc/(\d+)/smaps_rollup:Pss: +(\d+)", text, re.MULTILINE))
    for pid, name, fields in re.findall(r"^(\d+) \((.*)\) (.*)", text, re.MULTILINE):
        usage.mebibytes[name] += int(sizes.get(pid, 0)) / 1024
        usage.cpu_seconds[name] += sum(map(int, fields.split()[11:15])) / sysconf("SC_CLK_TCK")
    return usage
