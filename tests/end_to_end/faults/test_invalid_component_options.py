"""Options that only fail when the component starts are rolled back quickly."""

from __future__ import annotations

import time

import pytest
import yaml

from fairlead_testing.lab.cluster import LabCluster, Runs, get_container_ids
from fairlead_testing.lab.workloads import eventually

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
    lab: LabCluster, before: Runs, component: str, options: str, expected: str
) -> None:
    start_time = time.monotonic()
    failed = lab.try_apply(components={component: yaml.safe_load(options)})
    assert time.monotonic() - start_time < MAX_FAILURE_SECONDS
    assert failed.code == 1
    error = failed.errors.strip().splitlines()[-2]
    assert expected in error, "the error must quote the log line with the cause"
    assert "usage" not in error.lower()
    explanation = lab.run("why", component)
    assert expected in explanation
    assert f"spec.components.{component}." in explanation
    lab.wait_for_runs(lambda runs: get_container_ids(runs) == get_container_ids(before), f"{component} is rolled back")
    eventually(lambda: lab.list_unhealthy() == [component], "all other components are healthy")
    lab.apply()
    assert get_container_ids(lab.wait_for_health()) == get_container_ids(before)
