"""`fairlead cluster certs` and `secrets`, run from the command line against a controller with fake agents."""

from __future__ import annotations

import json
import re
import time
from io import StringIO
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli.commands.keys import certs as certs_command
from fairlead_cli.framework import operation as flow_module
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan.status.keys import expiry
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.rotating_fleet import DAY_SECONDS, RotatingFleet
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.security.identity import Role

ROTATE = ("certs", "rotate", "lab")
ROTATE_ETCD = (*ROTATE, "--ca", "etcd")
YES = ("--yes", "lab")


@pytest.fixture
def fleet(beside: ThreadedServer, fairlead: Run, spec: Path) -> RotatingFleet:
    """Cluster lab, with the control plane node lab-1 and the worker web-1."""
    fleet = RotatingFleet(beside)
    for name in ("lab-1", "web-1"):
        fleet.add(name)
    spec.write_text(f"{spec.read_text()}  workers: {{match: {{}}}}\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    return fleet


def read_json(fairlead: Run, *arguments: str) -> Any:
    result = fairlead(*arguments, "-o", "json")
    assert result.code == 0, result
    return json.loads(result.out)


def list_dependents(dependents: dict[str, Any]) -> dict[str, list[str]]:
    return {group["kind"]: [item["name"] for item in group["dependents"]] for group in dependents["groups"]}


def build_pod(name: str, started: str) -> dict[str, Any]:
    return {
        "metadata": {"name": name, "namespace": "shop"},
        "spec": {"volumes": [{"projected": {"sources": [{"serviceAccountToken": {}}]}}]},
        "status": {"containerStatuses": [{"state": {"running": {"startedAt": started}}}]},
    }


@pytest.mark.slow
def test_all_cas_are_replaced_with_the_restarts_that_the_dry_run_predicts(fairlead: Run, fleet: RotatingFleet) -> None:
    before = fleet.read_rings()
    preview = read_json(fairlead, *ROTATE, "--ca", "all", "--dry-run")["preview"]
    assert (fleet.read_rings(), preview["outage"]) == (before, True)
    assert read_json(fairlead, *ROTATE, "--ca", "all", *YES)["operation"]["state"] == "succeeded"
    changed = {name for name, ring in fleet.read_rings().items() if ring.trusted != before[name].trusted}
    assert changed == set(KeyName) - {KeyName.ENCRYPTION}
    assert all(len(ring.trusted) == 1 for ring in fleet.read_rings().values())
    predicted = {restart["component"]: restart["times"] for restart in preview["restarts"]}
    assert fleet.count_replacements("lab-1") == predicted
    fairlead("rollout", "undo", "lab", "--yes").expect_error("completed rotation", "--to N")


@pytest.mark.slow
def test_without_a_ca_only_the_certificates_are_reissued(fairlead: Run, fleet: RotatingFleet) -> None:
    before = fleet.read_rings()
    document = read_json(fairlead, *ROTATE, *YES)
    assert ([phase["name"] for phase in document["preview"]["phases"]], document["preview"]["outage"]) == (
        ["renew"],
        False,
    )
    assert (document["operation"]["state"], fleet.read_rings(), fleet.count_replacements("lab-1")) == (
        "succeeded",
        before,
        {},
    )
    assert "--ca" in fairlead(*ROTATE, *YES).out.partition("==> Reissued")[2]
    fairlead(*ROTATE, "--pause-before-drop").expect_error("requires --ca")


@pytest.mark.slow
def test_old_ca_is_dropped_only_after_the_cluster_name_is_typed(
    fairlead: Run, fleet: RotatingFleet, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = fleet.read_rings()[KeyName.ETCD].active

    def run_typing(typed: str) -> tuple[int, int]:
        monkeypatch.setattr("sys.stdin", StringIO(typed))
        return fairlead(*ROTATE_ETCD).code, len(fleet.read_rings()[KeyName.ETCD].trusted)

    fairlead(*ROTATE_ETCD, "--yes", "prod").expect_error("does not match")
    assert [run_typing(typed) for typed in ("", "n\n", "y\n", "y\n", "lab\n")] == [
        (1, 1),
        (1, 1),
        (1, 2),
        (1, 2),
        (0, 1),
    ]
    assert old not in fleet.read_rings()[KeyName.ETCD].trusted


@pytest.mark.slow
def test_paused_rotation_shows_its_dependents_and_can_be_undone(fairlead: Run, fleet: RotatingFleet) -> None:
    before, objects = fleet.read_rings()[KeyName.CLUSTER].trusted, fleet.agents["lab-1"].objects
    objects["pods"] = [build_pod("old", "2020-01-01T00:00:00Z"), build_pod("restarted", "2999-01-01T00:00:00Z")]
    objects["tokensecrets"] = [{"metadata": {"name": "ci", "namespace": "shop"}}]
    assert fairlead("kubeconfig", "lab", "--static", "--read-only", "--user", "before", "--out", "before").code == 0
    read_json(fairlead, *ROTATE, "--ca", "cluster", *YES, "--pause-before-drop")
    assert fairlead("kubeconfig", "lab", "--static", "--read-only", "--user", "after", "--out", "after").code == 0
    assert list_dependents(read_json(fairlead, "certs", "dependents", "lab")) == {
        "kubeconfigs": ["before"],
        "nodes": [],
        "pods": ["shop/old"],
        "token-secrets": ["shop/ci"],
    }
    listing = read_json(fairlead, "certs", "ls", "lab")
    assert [key["role"] for key in listing["keys"] if key["name"] == "cluster"] == ["active", "previous"]
    old = [item["name"] for item in listing["certificates"] if item["issuer_role"] != "active"]
    assert old == ["kube-apiserver/apiserver"]
    assert 'kind="rotation",phase="await-drop",state="paused"' in fairlead("metrics", "show").out

    fairlead(*ROTATE_ETCD, *YES).expect_error("not finished", "rollout undo lab")
    fairlead("rollout", "undo", "lab", "--to", "1", "--yes").expect_error("not finished")
    undone = read_json(fairlead, "rollout", "undo", "lab", "--yes")
    assert list_dependents(undone["preview"]["rotation"]["dependents"]) == {"kubeconfigs": ["after"]}
    assert len(undone["preview"]["rotation"]["dependents"]["warnings"]) == 1
    assert (undone["operation"]["state"], fleet.read_rings()[KeyName.CLUSTER].trusted) == ("succeeded", before)
    fairlead("certs", "dependents", "lab").expect_error("no rotation", "--dry-run")


@pytest.mark.slow
def test_source_that_cannot_be_checked_is_unknown(fairlead: Run, fleet: RotatingFleet) -> None:
    fleet.agents["lab-1"].listing_error = "the API server is not responding"
    output = fairlead(*ROTATE, "--ca", "service-account", "--dry-run").out
    assert (output.count(": unknown. "), output.count(": none")) == (2, 0), output


@pytest.mark.slow
def test_plan_explains_the_pending_restarts(fairlead: Run, fleet: RotatingFleet) -> None:
    fleet.frozen = True
    assert read_json(fairlead, *ROTATE_ETCD, *YES, "--no-wait")["operation"]["state"] == "running"
    assert fairlead("rollout", "pause", "lab").code == 0
    plan = fairlead("plan", "-f", "cluster.yaml").out
    assert ("rotated CAs or keys" in plan, "FAIRLEAD_KEY_VERSIONS" in plan) == (True, False), plan
    assert list_dependents(read_json(fairlead, "certs", "dependents", "lab")) == {"nodes": ["lab-1"]}


def test_only_an_admin_can_approve_the_drop(fairlead: Run, fleet: RotatingFleet, beside: ThreadedServer) -> None:
    beside.context("operator", Role.OPERATOR)
    assert fairlead(*ROTATE_ETCD, *YES, "--pause-before-drop").code == 0
    fairlead("--context", "operator", "rollout", "confirm", "lab", "--yes").expect_error("Permission denied", "admin")
    assert fleet.read_rings()[KeyName.ETCD].previous is not None
    assert fairlead("rollout", "confirm", "lab", "--yes").code == 0
    assert fleet.read_rings()[KeyName.ETCD].previous is None
    assert re.search(r"RotateKeys.*keys=etcd", fairlead("audit", "ls").out)


@pytest.mark.slow
def test_stopped_rotation_is_resumed_by_the_same_command(fairlead: Run, fleet: RotatingFleet) -> None:
    command = (*ROTATE, "--ca", "service-account", *YES)
    fleet.action_error = "a webhook denied the request"
    fairlead(*command).expect_error("phase drop", "a webhook denied", "rollout resume lab")
    new = fleet.read_rings()[KeyName.SERVICE_ACCOUNT].active
    fairlead("rollout", "undo", "lab", "--yes").expect_error("point of no return")
    fairlead(*command, "--pause-before-drop").expect_error("without a pause")
    fleet.action_error = ""
    assert read_json(fairlead, *command)["operation"]["state"] == "succeeded"
    assert fleet.read_rings()[KeyName.SERVICE_ACCOUNT].trusted == (new,)


@pytest.mark.slow
def test_rotation_continues_after_ctrl_c(fairlead: Run, fleet: RotatingFleet, monkeypatch: pytest.MonkeyPatch) -> None:
    async def interrupt(*_: Any, **__: Any) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(flow_module, "follow_operation", interrupt)
        patch.setattr("sys.stdin", StringIO("y\n"))
        result = fairlead(*ROTATE_ETCD)
    assert (result.code, "`fairlead rollout status lab --wait`" in result.err) == (130, True)
    document = read_json(fairlead, *ROTATE_ETCD, *YES)
    assert (document["preview"], document["operation"]["state"]) == (None, "succeeded")


@pytest.mark.slow
def test_encryption_key_is_rotated_and_names_the_snapshots_that_need_it(fairlead: Run, fleet: RotatingFleet) -> None:
    old = fleet.read_rings()[KeyName.ENCRYPTION].active
    needing, _ = fleet.add_snapshot(1, (old.id,)), fleet.add_snapshot(2, ("another",))
    unknown = fleet.add_snapshot(3, None)
    result = fairlead("secrets", "rotate-key", "lab", *YES, "-o", "json")
    assert sorted(list_dependents(json.loads(result.out)["dependents"])["snapshots"]) == [needing, unknown]
    assert needing in result.err
    assert old not in fleet.read_rings()[KeyName.ENCRYPTION].trusted


@pytest.mark.slow
def test_listing_has_the_reported_expiry_and_no_secret(
    fairlead: Run, fleet: RotatingFleet, monkeypatch: pytest.MonkeyPatch
) -> None:
    fleet.expiries.update({"lab-1": int(time.time()) + 10 * DAY_SECONDS + 60, "web-1": 0})
    assert fairlead(*ROTATE, *YES).code == 0, "makes the agents report again"
    monkeypatch.setattr(certs_command, "PAGE_SIZE", 5)
    listing = read_json(fairlead, "certs", "ls", "lab")
    assert len(listing["certificates"]) == sum(len(agent.assigned.certificates) for agent in fleet.agents.values())
    states = {(item["node"], item["state"], item["expire_time"] is None) for item in listing["certificates"]}
    assert states == {("nodes/lab-1", "valid", False), ("nodes/web-1", "unknown", True)}
    assert {key["name"]: key["id"] for key in listing["keys"]} == {
        name: ring.active.id for name, ring in fleet.read_rings().items()
    }
    assert "BEGIN" not in json.dumps(listing)
    assert re.search(r"lab-1 +kubelet/client .* 10 d +valid", fairlead("certs", "ls", "lab").out)

    metrics = fairlead("metrics", "show").out
    first = re.search(r'certificate_expiration_timestamp_seconds\{ca="etcd",cluster="lab"\} (.+)', metrics)
    assert first is not None
    assert float(first[1]) == fleet.expiries["lab-1"]
    unknown = len(fleet.agents["web-1"].assigned.certificates)
    assert f'certificates_unreported{{ca="cluster",cluster="lab"}} {unknown}.0' in metrics
    concerns = read_json(fairlead, "status")["concerns"]
    assert {(item["subject"], item["severity"]) for item in concerns} == {("certificates", "warning")}


@pytest.mark.slow
def test_status_warns_about_cas_that_expire_soon(
    fairlead: Run, fleet: RotatingFleet, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert read_json(fairlead, "status")["concerns"] == []
    monkeypatch.setattr(expiry, "CA_WARNING_SECONDS", 11 * 365 * DAY_SECONDS)
    assert fairlead(*ROTATE, *YES).code == 0, "refreshes the cached status"
    assert "`fairlead cluster certs rotate lab --ca etcd`" in fairlead("status").out


@pytest.mark.slow
def test_certificates_from_the_future_are_reported_and_need_a_current_agent(
    fairlead: Run, fleet: RotatingFleet
) -> None:
    fleet.expiries["web-1"] += 200 * DAY_SECONDS
    assert fairlead(*ROTATE, *YES).code == 0, "makes the agents report again"
    states = {(item["node"], item["state"]) for item in read_json(fairlead, "certs", "ls", "lab")["certificates"]}
    assert states == {("nodes/lab-1", "valid"), ("nodes/web-1", "not-yet-valid")}
    assert [item["subject"] for item in read_json(fairlead, "status")["concerns"]] == ["clock"]
    fleet.set_capabilities("web-1", tuple(set(Capability) - {Capability.SERIAL_NUMBERS}))
    fairlead(*ROTATE, *YES).expect_error("fairlead fleet agents upgrade")


@pytest.mark.slow
def test_each_rotation_requires_new_serial_numbers_from_current_agents(fairlead: Run, fleet: RotatingFleet) -> None:
    fleet.set_capabilities("web-1", tuple(set(Capability) - {Capability.SERIAL_NUMBERS}))
    assert [fairlead(*ROTATE, *YES).code for _ in range(2)] == [0, 0]
    assert [len(fleet.serial_suffixes[name] - {""}) for name in ("lab-1", "web-1")] == [2, 0]
