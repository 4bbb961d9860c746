"""Enabling the secure defaults in a cluster that older agents created, with `plan`, `apply` and `cluster show`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run

pytestmark = pytest.mark.slow
FLAGS_ONLY = "  security: {secretsEncryption: false, audit: false, nonRootEtcd: false}\n"


def read_security(fairlead: Run) -> dict[str, object]:
    security: dict[str, object] = json.loads(fairlead("cluster", "show", "lab", "-o", "json").out)["security"]
    return security


def test_older_agent_gets_only_the_settings_that_it_supports(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("lab-1")
    original = spec.read_text()
    assert "fairlead fleet agents upgrade" in fairlead("plan", "-f", "cluster.yaml").out
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert not read_security(fairlead).get("profile")

    spec.write_text(f"{original}  security: {{}}\n")
    refused = fairlead("apply", "-f", "cluster.yaml")
    assert (refused.code, "fairlead fleet agents upgrade" in refused.err) == (1, True)

    spec.write_text(original + FLAGS_ONLY)
    plan = json.loads(fairlead("plan", "-f", "cluster.yaml", "-o", "json").out)
    replaced = {move["component"] for move in plan["moves"] if "replace" in move["action"].lower()}
    assert replaced >= {"kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet"}
    assert len(plan["notes"]) == 4
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert read_security(fairlead)["pod_security_warn"] == "baseline"
    assert "without Secret encryption, audit log, non-root etcd" in fairlead("cluster", "show", "lab").out


def test_defaults_outlast_the_section_and_a_rollback_names_what_it_removes(
    beside: ThreadedServer, fairlead: Run, spec: Path
) -> None:
    beside.agent("lab-1")
    original = spec.read_text()
    for text in (original, original + FLAGS_ONLY, original):
        spec.write_text(text)
        assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert read_security(fairlead).get("pod_security_warn") == "baseline"

    undo = json.loads(fairlead("rollout", "undo", "lab", "--to", "1", "--dry-run", "-o", "json").out)
    assert "protection-removed" in {impact["kind"] for impact in undo["preview"]["plan"]["impacts"]}
