"""Options that only fail when the component starts are rolled back quickly."""

from __future__ import annotations

import time

import pytest

from fairlead_testing.lab.fault_lab import FaultLab, Runs, get_container_ids
from fairlead_testing.lab.workloads import extend_spec

# Covers three starts with Docker's increasing restart delay, under load on two CPUs.
MAX_FAILURE_SECONDS = 60.0


@pytest.mark.parametrize(
    ("component", "options", "expected"),
    [
        ("kube-apiserver", '{args: {service-node-port-range: "many"}}', 'invalid argument "many"'),
        ("kubelet", "{config: {imageGCHighThresholdPercent: 300}}", "300 must be between 0 and 100"),
        ("kube-scheduler", '{args: {vmodule: "much"}}', 'invalid argument "much"'),
    ],
)
def test_component_that_cannot_start_is_rolled_back(
    lab: FaultLab, before: Runs, component: str, options: str, expected: str
) -> None:
    start_time = time.monotonic()
    failed = lab.apply(extend_spec(lab.spec, f"components: {{{component}: {options}}}"))
    assert time.monotonic() - start_time < MAX_FAILURE_SECONDS
    assert failed.code == 1
    error = failed.errors.strip().splitlines()[-2]
    assert expected in error, "the error must quote the log line with the cause"
    assert "usage" not in error.lower()
    explanation = lab.fairlead("why", component)
    assert expected in explanation
    assert f"spec.components.{component}." in explanation
    lab.until_runs(lambda runs: get_container_ids(runs) == get_container_ids(before), f"{component} is rolled back")
    lab.until(lambda: lab.list_unhealthy() == [component], "all other components are healthy")
    assert lab.apply(lab.spec).ok
    assert get_container_ids(lab.wait_for_health()) == get_container_ids(before)
