"""The weekly reboot window, with a controller whose clock the tests set, and with fake agents."""

from __future__ import annotations

import json
import time
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from datetime import datetime
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from fairlead_controller.api.actions.reboot import preview
from fairlead_controller.api.actions.reboot.window import PRINCIPAL, RebootWindows
from fairlead_controller.api.actions.upgrade_review import Drains
from fairlead_controller.model.event import DATABASE_RESTORED, Event
from fairlead_controller.model.reboot_window import COMPLETE, EVENT_KINDS, INCOMPLETE, STARTED, WEEK_SECONDS
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fake_agent import FakeAgent, report_all_healthy
from fairlead_testing.controller.process import wait_until
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskState

pytestmark = pytest.mark.slow
HOUR = 3600
POLICY_REFUSAL = 'the node policy does not allow reboots. To allow it, set "reboot" to true'
WARNING = "reboot-window-incomplete"


@dataclass
class Lab:
    """Cluster lab, whose window opens in about two hours and lasts two hours. Its agents reboot at once."""

    controller: ThreadedServer
    fairlead: Run
    agents: dict[str, FakeAgent] = field(default_factory=dict)
    rebooted: list[str] = field(default_factory=list)
    broken: set[str] = field(default_factory=set)
    hanging: set[str] = field(default_factory=set)
    seen_actions: set[tuple[str, str]] = field(default_factory=set)

    def set_facts(self, name: str, **facts: Any) -> None:
        def update(repositories) -> None:
            node = repositories.nodes.get_by_name(name)
            repositories.nodes.put(replace(node, facts=replace(node.facts, **facts)))

        self.controller.store(update)

    def report(self, assignment: Assignment) -> Iterable[Observation]:
        yield from report_all_healthy(assignment)
        for action in assignment.actions:
            if assignment.node in self.hanging:
                continue
            if assignment.node in self.broken:
                yield Observation(Subject.ACTION, action.kind.value, action.digest, TaskState.FAILED, "Access denied")
                continue
            if (assignment.node, action.digest) not in self.seen_actions:
                self.seen_actions.add((assignment.node, action.digest))
                self.rebooted.append(assignment.node)
            yield Observation(Subject.ACTION, action.kind.value, action.digest, TaskState.COMPLETED)

    def run_round(self, hours: float) -> None:
        """Run a round of a new worker, as after a restart, and wait for the reboot that it starts."""
        self.controller.server.ahead = hours * HOUR
        starts = self.list_kinds().count(STARTED)
        self.controller.do(RebootWindows(self.controller.server.deps).run_round())
        if self.list_kinds().count(STARTED) > starts:
            self.fairlead("rollout", "status", "lab", "--wait")

    def list_kinds(self) -> list[str]:
        events = self.controller.store(lambda repositories: repositories.events.list_page("lab", limit=5000))
        return [event.kind for event in events if event.kind in EVENT_KINDS]

    def find_concern(self, code: str = WARNING) -> str:
        concerns = json.loads(self.fairlead("status", "-o", "json").out)["concerns"]
        return next((json.dumps(concern) for concern in concerns if concern["code"] == code), "")


def format_window() -> str:
    opening = time.gmtime(time.time() + 2 * HOUR)
    closing = time.gmtime(time.time() + 4 * HOUR)
    hours = f"{time.strftime('%H:%M', opening)}-{time.strftime('%H:%M', closing)}"
    return f"  reboots: {{day: {time.strftime('%A', opening).lower()}, window: {hours}}}\n"


@pytest.fixture
def lab(beside: ThreadedServer, fairlead: Run, spec: Path) -> Lab:
    lab = Lab(beside, fairlead)
    for name in ("lab-1", "web-1", "web-2"):
        lab.agents[name] = beside.agent(name, report=lab.report, wanted_cluster="lab")
        lab.set_facts(name, capabilities=tuple(Capability), boot_id="boot-1", reboot_required=name != "web-1")
    spec.write_text(f"{spec.read_text()}  workers: {{match: {{}}}}\n{format_window()}")
    assert fairlead("apply", "-f", str(spec)).code == 0
    return lab


def test_each_window_reboots_once_although_the_servers_still_require_it(lab: Lab) -> None:
    lab.run_round(1)
    assert (lab.list_kinds(), lab.find_concern()) == ([], "")
    for hours in (2.5, 3, 1, 2.5, 5):  # The clock is set back once.
        lab.run_round(hours)
    assert (lab.rebooted, lab.list_kinds().count(STARTED)) == (["lab-1", "web-2"], 1)
    assert "lab-1 and web-2" in lab.find_concern()
    lab.set_facts("lab-1", reboot_required=False)
    lab.run_round(2.5 + WEEK_SECONDS / HOUR)
    assert lab.rebooted == ["lab-1", "web-2", "web-2"]


def test_start_is_attributed_to_the_window(lab: Lab) -> None:
    lab.run_round(2.5)
    operation = lab.controller.store(lambda repositories: repositories.operations.all("lab"))[0]
    cause = lab.controller.store(lambda repositories: repositories.events.get(operation.cause_id))
    assert (operation.principal, cause.principal, cause.kind) == (PRINCIPAL.name, PRINCIPAL.name, STARTED)
    assert any(
        PRINCIPAL.name in line and "RebootNodes" in line for line in lab.fairlead("audit", "ls").out.splitlines()
    )


def test_refusal_is_a_warning_and_is_retried_in_the_window(lab: Lab) -> None:
    lab.fairlead("rollout", "pause", "lab")
    lab.run_round(2.5)
    lab.run_round(2.6)
    assert (lab.rebooted, lab.list_kinds()) == ([], [INCOMPLETE])
    assert "fairlead rollout resume lab" in lab.find_concern()
    lab.fairlead("rollout", "resume", "lab")
    lab.run_round(3)
    assert (lab.rebooted, lab.find_concern()) == (["lab-1", "web-2"], "")


def test_budget_that_cannot_be_met_is_named(lab: Lab) -> None:
    metadata = {"name": "db", "namespace": "shop", "uid": "db", "labels": {"app": "db"}}
    objects = lab.agents["lab-1"].objects
    objects["pods"] = [{"metadata": metadata, "spec": {"nodeName": "web-2"}, "status": {"phase": "Running"}}]
    objects["poddisruptionbudgets"] = [
        {
            "metadata": {"name": "strict", "namespace": "shop"},
            "spec": {"selector": {"matchLabels": {"app": "db"}}},
            "status": {"expectedPods": 1, "desiredHealthy": 1},
        }
    ]
    lab.run_round(2.5)
    assert (lab.rebooted, "shop/strict" in lab.find_concern()) == ([], True)


def build_objects(owner_api: str = "apps/v1", **status: int) -> dict[str, list[dict[str, Any]]]:
    """Return two workers and a pod on web-2, whose budget has this status."""
    owner = {"apiVersion": owner_api, "kind": "Owner", "name": "db", "uid": "owner", "controller": True}
    metadata = {"name": "db", "namespace": "shop", "uid": "db", "labels": {"app": "db"}, "ownerReferences": [owner]}
    budget = {
        "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"selector": {"matchLabels": {"app": "db"}}},
        "status": {"expectedPods": 2, "desiredHealthy": 1, "disruptionsAllowed": 1} | status,
    }
    return {
        "nodes": [{"metadata": {"name": name}, "spec": {}} for name in ("web-1", "web-2")],
        "pods": [{"metadata": metadata, "spec": {"nodeName": "web-2"}, "status": {"phase": "Running"}}],
        "poddisruptionbudgets": [budget],
    }


def test_risks_that_only_warn_a_user_delay_the_window(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    def find_refusal(objects: dict[str, list[dict[str, Any]]]) -> str:
        lab.agents["lab-1"].objects = objects
        lab.run_round(2.5)
        assert lab.rebooted == []
        return lab.find_concern()

    template = {"spec": {"containers": [{"image": "ghcr.io/kubereboot/kured:1.20.0"}]}}
    kured = {"metadata": {"name": "kured", "namespace": "ops"}, "spec": {"template": template}}
    assert "ops/kured" in find_refusal({"daemonsets": [kured]})
    assert "allows no eviction now" in find_refusal(build_objects(disruptionsAllowed=0))
    cordoned = build_objects()
    cordoned["nodes"][0]["spec"] = {
        "unschedulable": True,
        "taints": [{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}],
    }
    assert "uncordon web-1" in find_refusal(cordoned)
    monkeypatch.setattr(preview, "query_drains", AsyncMock(return_value=Drains(error="Timed out.")))
    assert "Timed out." in find_refusal({})


@pytest.mark.parametrize("has_other_worker", [True, False])
def test_operators_budget_and_a_single_worker_do_not_delay_the_window(lab: Lab, has_other_worker: bool) -> None:
    objects = build_objects("postgresql.cnpg.io/v1", expectedPods=1, disruptionsAllowed=0)
    if not has_other_worker:
        objects = {"nodes": objects["nodes"][1:], "pods": objects["pods"]}
    lab.agents["lab-1"].objects = objects
    lab.run_round(2.5)
    assert lab.rebooted == ["lab-1", "web-2"]


def test_clusters_with_the_same_window_reboot_one_at_a_time(lab: Lab, spec: Path) -> None:
    lab.controller.agent("other-1", report=report_without_reboots, wanted_cluster="other")
    lab.agents["lab-1"].report = report_without_reboots
    lab.set_facts("other-1", capabilities=tuple(Capability), boot_id="boot-1", reboot_required=True)
    other = spec.read_text().replace("lab-1", "other-1").replace("name: lab", "name: other")
    spec.write_text(other.replace("  workers: {match: {}}\n", ""))
    assert lab.fairlead("apply", "-f", str(spec)).code == 0
    lab.controller.server.ahead = 2.5 * HOUR
    for _ in range(2):
        lab.controller.do(RebootWindows(lab.controller.server.deps).run_round())
    clusters = lab.controller.store(lambda repositories: repositories.clusters.all())
    [rebooting] = [cluster.name for cluster in clusters if cluster.reboot]
    assert f"Cluster {rebooting} is rebooting" in lab.find_concern()


def report_without_reboots(assignment: Assignment) -> Iterable[Observation]:
    return (item for item in report_all_healthy(assignment) if item.subject is not Subject.ACTION)


def test_node_that_forbids_reboots_is_skipped_and_reported_until_it_is_rebooted(lab: Lab) -> None:
    lab.set_facts("lab-1", reboot_refusal=POLICY_REFUSAL)
    assert "skips lab-1" in lab.fairlead("plan", "-f", "cluster.yaml").out
    lab.run_round(2.5)
    lab.set_facts("web-2", reboot_required=False)
    lab.run_round(3)
    assert (lab.rebooted, "node policy" in lab.find_concern()) == (["web-2"], True)
    lab.set_facts("lab-1", reboot_required=False)
    lab.run_round(5)
    lab.set_facts("web-1", reboot_required=True)
    lab.run_round(6)
    assert (lab.list_kinds(), lab.find_concern()) == ([STARTED, INCOMPLETE, COMPLETE], "")


def test_rollout_status_shows_the_deadline_of_a_hanging_reboot(lab: Lab) -> None:
    def read_deadline() -> Any:
        operation = json.loads(lab.fairlead("rollout", "status", "lab", "-o", "json").out)["operation"]
        return (operation["rolling"] or {}).get("wave_deadline") or {}

    lab.hanging.add("lab-1")
    lab.controller.server.ahead = 2.5 * HOUR
    lab.controller.do(RebootWindows(lab.controller.server.deps).run_round())
    wait_until(lambda: read_deadline().get("stage") == "work")
    expires_at = datetime.fromisoformat(read_deadline()["expire_time"]).astimezone()
    assert f"{expires_at:%H:%M:%S}" in lab.fairlead("rollout", "status", "lab").out


def test_failed_reboot_is_an_error_and_starts_no_wave_after_the_window(lab: Lab) -> None:
    lab.broken.add("lab-1")
    lab.run_round(2.5)
    lab.run_round(5)
    assert "rollout resume lab" in lab.find_concern("operation-stopped")
    lab.broken.clear()
    assert lab.fairlead("rollout", "resume", "lab").code == 0
    assert lab.fairlead("rollout", "status", "lab", "--wait").code == 0
    lab.set_facts("lab-1", reboot_required=False)
    lab.run_round(5)
    assert (lab.rebooted, "web-2" in lab.find_concern()) == (["lab-1"], True)


def test_window_with_a_restore_starts_nothing(lab: Lab) -> None:
    def set_restore_time(restored_at: float) -> None:
        lab.controller.store(lambda stored: stored.fleets.put(replace(stored.fleets.get(), restored_at=restored_at)))

    restored_at = time.time() + 2.4 * HOUR
    lab.controller.store(lambda stored: stored.events.append(Event(DATABASE_RESTORED, "Restored."), restored_at))
    set_restore_time(restored_at)
    lab.run_round(2.5)
    assert lab.list_kinds() == []
    set_restore_time(0.0)
    lab.run_round(3)
    assert (lab.rebooted, lab.list_kinds()) == ([], [INCOMPLETE])


def test_plan_names_the_window_and_its_outages_and_changes_no_node(lab: Lab, spec: Path) -> None:
    lab.agents["lab-1"].objects["deployments"] = [
        {"metadata": {"name": name, "namespace": "shop"}, "spec": {"replicas": replicas}}
        for name, replicas in (("single", 1), ("pair", 2))
    ]
    without_window = spec.read_text().partition("  reboots:")[0]
    spec.write_text(without_window + "  reboots: {day: sunday, window: 02:00-05:01}\n")
    plan = json.loads(lab.fairlead("plan", "-f", str(spec), "-o", "json").out)
    assert not plan["moves"]
    assert [impact["kind"] for impact in plan["impacts"]] == ["reboot-outage", "reboot-outage", "reboot-window-changed"]
    text = lab.fairlead("plan", "-f", str(spec)).out
    assert ("Sunday, 02:00-05:01 UTC" in text, "shop/single" in text, "shop/pair" in text) == (True, True, False)
    assert "No changes." not in text
    spec.write_text(without_window)
    assert lab.fairlead("apply", "-f", str(spec)).code == 0
    lab.run_round(2.5)
    assert lab.list_kinds() == []


@pytest.mark.parametrize(
    ("value", "path"),
    [
        ("true", "spec.reboots"),
        ("{day: Sun, window: 02:00-05:00}", "spec.reboots.day"),
        ("{day: sunday}", "spec.reboots.window"),
        ("{day: sunday, window: 02:00-02:10}", "spec.reboots.window"),
    ],
)
def test_invalid_window_is_rejected(fairlead: Run, spec: Path, value: str, path: str) -> None:
    spec.write_text(f"{spec.read_text()}  reboots: {value}\n")
    fairlead("plan", "-f", str(spec)).expect_error(path)
