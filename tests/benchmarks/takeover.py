"""Measures how long a fleet cannot be managed once an admin reacts to the loss of the controller's server."""

from __future__ import annotations

import time

from benchmarks.support.measurement import Measurement
from fairlead_testing.lab.lost_server import format_takeover, install_three_servers
from fairlead_testing.lab.systemd_servers import cut_power

BUDGET_SECONDS = 90


def measure() -> list[Measurement]:
    """Time the takeover command and an `apply`, after the first of three installed servers has lost power."""
    with install_three_servers("bench-takeover") as cluster:
        first, survivor, _ = cluster.nodes
        cut_power(first)
        start = time.perf_counter()
        cluster.user.run(format_takeover(survivor))
        cluster.user.run("fairlead apply -f cluster.yaml --no-wait -y")
        seconds = time.perf_counter() - start
    return [Measurement("Takeover on three servers, until `apply` is accepted", "s", BUDGET_SECONDS, (seconds,))]
