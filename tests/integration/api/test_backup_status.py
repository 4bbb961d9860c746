"""`status`, `cluster show`, `why` and the metrics report the same snapshots, restores and lost nodes."""

from __future__ import annotations

import json
import re
import time
from dataclasses import replace

from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy
from fairlead_controller.model.operation import Operation, OperationKind
from fairlead_controller.model.phased_operation import PhasedOperation, RestoreSettings
from fairlead_testing.controller.operation_state import set_operation_state
from fairlead_testing.docker_cli.scripted_agent import add_offline_node
from fairlead_testing.planner.snapshot_records import FAILED, build_snapshot_record


def read_metric(fairlead, name):
    return float(re.search(rf"^fairlead_cluster_{re.escape(name)} (.*)", fairlead("metrics", "show").out, re.M)[1])


def test_failed_verification_is_a_warning_everywhere_and_leaves_the_cluster_ready(beside, fairlead, cluster):
    verified, damaged = build_snapshot_record(time.time()), build_snapshot_record(time.time() + 5, verification=FAILED)
    beside.store(lambda stored: [stored.snapshots.put(record) for record in (verified, damaged)])
    status = json.loads(fairlead("status", "-o", "json").out)
    [lab], [concern] = status["clusters"], status["concerns"]
    assert (lab["state"], lab["concerns"], lab["backups"]["concerns"]) == ("ready", [], [concern])
    assert (concern["subject"], concern["severity"]) == ("snapshot", "warning")
    assert lab["backups"]["last_snapshot"] == f"snapshots/{damaged.name}"
    for command in ("status", "cluster show lab", "why"):
        result = fairlead(*command.split())
        assert (result.code, concern["cure"] in result.out) == (0, True), command
    assert all(explanation["well"] for explanation in json.loads(fairlead("why", "-o", "json").out))
    assert read_metric(fairlead, 'snapshot_verification_failed{cluster="lab"}') == 1
    assert read_metric(fairlead, 'snapshot_copies{cluster="lab",location="controller"}') == 2


def test_metric_ignores_snapshot_whose_only_copy_is_on_an_unreachable_node(beside, fairlead, cluster):
    add_offline_node(beside, "gone")
    record = build_snapshot_record(time.time(), (SnapshotCopy(CopyLocation.NODE, "id-gone", "gone"),))
    beside.store(lambda stored: stored.snapshots.put(record))
    assert read_metric(fairlead, 'snapshot_timestamp_seconds{cluster="lab"}') == 0


def test_running_restore_shows_its_phase(beside, fairlead, cluster):
    def start_restore(stored):
        now, settings = time.time(), RestoreSettings("lab-20270101-000000", member_ids=("id-lab-1",))
        stored.operations.put(Operation("op", "lab", OperationKind.RESTORE, 1, created_at=now, principal="anna"))
        phased = PhasedOperation("op", OperationKind.RESTORE, "stop-etcd", now, now, settings)
        set_operation_state(stored, "lab", phased=phased)

    beside.store(start_restore)
    for command in ("status", "cluster show lab", "why"):
        assert re.search(r"phase 3 of \d+: Stop etcd", fairlead(*command.split()).out), command
    [lab] = json.loads(fairlead("status", "-o", "json").out)["clusters"]
    assert (lab["state"], lab["phased_operation"]["kind"]) == ("changing", "restore")
    assert read_metric(fairlead, 'restore_running{cluster="lab"}') == 1


def test_lost_node_is_marked_and_explained(beside, fairlead):
    add_offline_node(beside, "gone")
    beside.store(lambda stored: stored.nodes.put(replace(stored.nodes.get("id-gone"), lost=True)))
    [concern] = json.loads(fairlead("status", "-o", "json").out)["concerns"]
    assert (concern["subject"], concern["nodes"]) == ("lost-node", ["gone"])
    assert concern["cure"] in fairlead("why", "gone").out
    for command in ("node ls", "node show gone"):
        assert "unreachable, lost" in fairlead(*command.split()).out
