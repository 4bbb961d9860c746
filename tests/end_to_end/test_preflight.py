"""Preflight on a real server: a lab node passes, and problems introduced on it are reported."""

from __future__ import annotations

import json
from typing import Any

from fairlead_testing.lab.cluster import LabCluster

# A node in a container has no cgroup v2, kernel or disk of its own. Also, Debian's Docker does not limit log size by
# default. The limit of open files is inherited from this machine's Docker.
EXPECTED_CHECKS = {"cgroups", "etcd-disk", "inotify", "logging-driver", "open-files"}


def run_node_check(lab: LabCluster, *args: str) -> tuple[int, list[dict[str, Any]]]:
    """Run `fairlead node check` and return its exit code and reports."""
    result = lab.fairlead("node", "check", *args, "-o", "json")
    assert result.output, result.errors
    return result.code, json.loads(result.output)


def test_lab_node_passes_preflight(lab: LabCluster) -> None:
    code, [report] = run_node_check(lab, lab.node)
    assert report["role"] == "control-plane"
    assert [finding for finding in report["findings"] if finding["severity"] == "error"] == []
    assert {finding["check"] for finding in report["findings"]} <= EXPECTED_CHECKS
    assert code == 0
    assert abs(report["clock_offset_seconds"]) < 1, "containers share the host's clock"


def test_foreign_leftover_files_are_reported_with_a_remedy(lab: LabCluster) -> None:
    kubeconfig, network = "/etc/kubernetes/foreign.conf", "/etc/cni/net.d/99-foreign.conflist"
    lab.shell(lab.node, f"touch {kubeconfig} {network}")
    try:
        code, [report] = run_node_check(lab, lab.node)
    finally:
        lab.shell(lab.node, f"rm -f {kubeconfig} {network}")
    assert code == 1
    [leftovers] = [finding for finding in report["findings"] if finding["check"] == "leftovers"]
    assert leftovers["severity"] == "error"
    assert kubeconfig in leftovers["reason"]
    assert network not in leftovers["reason"], "a cluster's node may have other programs' CNI files"
    assert "Move or delete" in leftovers["cure"]
    assert run_node_check(lab, lab.node)[0] == 0
