"""Compares cluster creation time with and without the secure defaults, alternately on the same servers."""

from __future__ import annotations

from benchmarks import lab_servers
from benchmarks.bring_up import BringUpBenchmark
from benchmarks.measurement import Measurement, compare_timings

REPEATS, BUDGET = 7, 1.1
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


def measure(repeats: int = REPEATS) -> list[Measurement]:
    """Measure the time until all nodes are Ready. The first run is not counted, because it fills the disk cache."""
    secure: list[float] = []
    baseline: list[float] = []
    with lab_servers.run_lab() as lab:
        bench = BringUpBenchmark(lab)
        bench.time_single_apply()
        for number in range(repeats):
            for timings, extra_spec in ((baseline, WITHOUT_DEFAULTS), (secure, "")):
                bench.delete()
                timings.append(bench.time_single_apply(extra_spec))
            print(f"   {number + 1} of {repeats}: {secure[-1]:.1f} s, baseline {baseline[-1]:.1f} s", flush=True)
    name = "Create a three-node cluster with the secure defaults, relative to one without them"
    return [compare_timings(name, BUDGET, secure, baseline)]
