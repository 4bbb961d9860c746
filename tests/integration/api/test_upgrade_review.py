"""`plan` and `apply` review a minor upgrade, and all views show its phase. Agents are fake."""

from __future__ import annotations

import json
import re
from dataclasses import replace

import pytest

from fairlead.agent.v1.listing_pb2 import DeprecatedApi
from fairlead_controller.plan.catalog import KUBELET, get_kubernetes_release
from fairlead_controller.plan.validation.component_options import OptionSchema
from fairlead_controller.web.html import TEMPLATES
from fairlead_testing.controller.api_server import open_user_channel, run_threaded_server
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.operation_state import set_operation_state
from fairlead_testing.controller.restore_agent import RestorableCluster
from fairlead_testing.planner.cluster_objects import build_node, build_pod
from fairlead_testing.planner.rolling_world import NEW_VERSION, OLD_VERSION
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.reasons import Reason

pytestmark = pytest.mark.slow  # each test creates a cluster of three nodes

NEW_SPEC = SPEC + "  controlPlane: {nodes: [lab-1]}\n  workers: {}\n  upgrades: {pauseBeforeFinalize: true}\n"
OLD_SPEC = NEW_SPEC.replace(NEW_VERSION, OLD_VERSION)
REMOVED_API = DeprecatedApi(api_version="networking.k8s.io/v1beta1", resource="servicecidrs", removed_release="1.37")
STRICT_BUDGET = {
    "metadata": {"namespace": "shop", "name": "all"},
    "spec": {"selector": {}},
    "status": {"expectedPods": 2, "desiredHealthy": 2, "currentHealthy": 2},
}
PLAN, APPLY = ("plan", "-f", "cluster.yaml"), ("apply", "-f", "cluster.yaml")


def get_option_schemas(version):
    flag = "old-flag" if version == OLD_VERSION else "new-flag"
    return {KUBELET: OptionSchema(get_kubernetes_release(version).get_image(KUBELET), {flag: "string"})}


@pytest.fixture
def beside(tmp_path, monkeypatch):
    """A controller whose kubelet accepts other flags in each version."""
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.delenv("FAIRLEAD_CONTEXT", raising=False)
    with run_threaded_server(tmp_path / "config", lambda: FleetServer(get_option_schema=get_option_schemas)) as server:
        yield server


@pytest.fixture
def lab(beside, fairlead, spec):
    """A cluster of the old version with two workers. cluster.yaml specifies the new version."""
    cluster = RestorableCluster(beside.server)
    for name in ("lab-1", "lab-2", "lab-3"):
        beside.do(cluster.connect(name))
    spec.write_text(OLD_SPEC)
    assert fairlead(*APPLY).code == 0
    spec.write_text(NEW_SPEC)
    cluster.agents["lab-1"].objects = {
        "nodes": [build_node("lab-2"), build_node("lab-3")],
        "pods": [build_pod("cache", "lab-2", volumes=[{"emptyDir": {}}]), build_pod("debug", "lab-3", owner="")],
    }
    yield cluster
    beside.do(cluster.close())


def call(beside, work):
    async def run():
        async with open_user_channel(beside.server) as channel:
            return await work(AdminClient(channel))

    return beside.do(run())


def list_failed_checks(beside, text=NEW_SPEC):
    """Return the checks that refuse a spec, which must be the same for a plan and an apply."""
    planned = call(beside, lambda client: client.expect_error(client.plan(text)))
    applied = call(beside, lambda client: client.expect_error(client.apply(text)))
    assert (planned.reason, planned.problems) == (Reason.UPGRADE_BLOCKED, applied.problems)
    return [problem.what.partition("]")[0][1:] for problem in planned.problems]


def change_upgrade(beside, **changes):
    beside.store(
        lambda stored: set_operation_state(
            stored, "lab", rolling=replace(stored.clusters.get("lab").rolling, **changes)
        )
    )


def start_in_phase(beside, fairlead, phase):
    """Start the upgrade and skip its first phases, because fake agents create no snapshots."""
    assert fairlead("rollout", "pause", "lab").code == 0
    assert fairlead(*APPLY, "--no-wait").code == 0
    change_upgrade(beside, phase=phase)
    beside.store(lambda stored: set_operation_state(stored, "lab", paused=False))


def test_plan_lists_phases_waves_and_evictions(lab, fairlead):
    plan = json.loads(fairlead(*PLAN, "-o", "json").out)
    review = plan["upgrade"]
    assert review["point_of_no_return"] == next(item["name"] for item in review["phases"] if not item["can_roll_back"])
    assert [
        (wave["nodes"], wave["drains"], [item["pod"] for item in wave["evictions"]]) for wave in review["waves"]
    ] == [
        (["lab-1"], False, []),
        (["lab-2"], True, ["shop/cache"]),
        (["lab-3"], True, ["shop/debug"]),
    ]
    assert {"data-deleted", "pod-stranded"} <= {impact["kind"] for impact in plan["impacts"]}
    result = fairlead(*PLAN)
    assert (result.code, "Point of no return" in result.out, "waiting for" in result.out) == (2, True, False)


def test_all_problems_are_refused_at_once_and_can_be_skipped(lab, beside, fairlead):
    lab.agents["lab-1"].deprecated_apis.append(REMOVED_API)
    lab.agents["lab-1"].objects["poddisruptionbudgets"] = [STRICT_BUDGET]
    assert list_failed_checks(beside) == ["removed-apis", "disruption-budgets"]
    assert list_failed_checks(beside, NEW_SPEC.replace("pauseBeforeFinalize: true", "drain: false")) == ["removed-apis"]
    skip = "--skip-check removed-apis --skip-check disruption-budgets"
    fairlead(*PLAN).expect_error(skip)
    assert skip in fairlead(*PLAN, *skip.split()).out.splitlines()[-1]
    assert fairlead(*APPLY, "--no-wait", *skip.split()).code == 0
    assert "removed-apis" in fairlead("events").out
    assert fairlead(*APPLY, "--no-wait").code == 0  # the upgrade has started, so the checks do not run again


def test_review_fails_closed(lab, beside):
    lab.agents["lab-1"].listing_error = "The API server is not responding."
    assert list_failed_checks(beside) == ["removed-apis", "disruption-budgets"]
    beside.do(lab.disconnect("lab-1"))
    assert "control-plane-health" in list_failed_checks(beside)


def test_removed_option_is_reported_with_the_other_problems(lab, beside):
    lab.agents["lab-1"].deprecated_apis.append(REMOVED_API)
    text = NEW_SPEC + "  components: {kubelet: {args: {old-flag: x}}}\n"
    assert list_failed_checks(beside, text) == ["removed-options", "removed-apis"]
    for invalid in (
        text.replace("old-flag: x", "old-flag: x, typo: x"),
        text.replace(NEW_VERSION, OLD_VERSION).replace("old-flag", "new-flag"),
    ):
        error = call(beside, lambda client, invalid=invalid: client.expect_error(client.apply(invalid)))
        assert error.reason == Reason.SPEC_INVALID


def test_failed_upgrade_names_the_commands_that_resume_and_undo_it(lab, beside, fairlead):
    def report(assignment):
        for observation in report_all_healthy(assignment):
            task = assignment.find_task(observation.name) if observation.subject is Subject.TASK else None
            is_new = task is not None and task.image.endswith(NEW_VERSION)
            yield replace(observation, state=TaskState.FAILED, message="bad flag") if is_new else observation

    beside.do(lab.disconnect("lab-1"))
    lab.agents["lab-1"].report = report
    beside.do(lab.connect("lab-1"))
    call(beside, lambda client: client.apply_and_wait(OLD_SPEC))
    start_in_phase(beside, fairlead, "apiservers")
    fairlead(*APPLY).expect_error("phase apiservers", "bad flag", "rollout resume lab", "rollout undo lab")


def test_apply_follows_the_last_phases_to_the_end(lab, beside, fairlead):
    start_in_phase(beside, fairlead, "finalize-apiservers")
    result = fairlead(*APPLY)
    assert (result.code, "is ready" in result.out) == (0, True)
    assert "fairlead_cluster_rolling_phase{" not in fairlead("metrics", "show").out


def test_minor_downgrade_is_refused(beside, cluster):
    assert list_failed_checks(beside, SPEC.replace(NEW_VERSION, OLD_VERSION)) == ["version-step"]


def test_paused_and_stopped_upgrade_is_shown_everywhere(lab, beside, fairlead):
    def check_views(state, severity, wording, verb):
        for command in ("status", "cluster show lab", "why"):
            out = fairlead(*command.split()).out
            assert re.search(f"({wording}) in phase 6 of 11", out), out
            assert all(f"rollout {each} lab" in out for each in (verb, "undo")), out
        concerns = json.loads(fairlead("status", "-o", "json").out)["concerns"]
        assert [item["severity"] for item in concerns if item["subject"] in ("upgrade", "change")] == [severity]
        metrics = fairlead("metrics", "show").out
        assert f'kind="upgrade",phase="await-finalize",state="{state}"' in metrics
        assert 'restore_running{cluster="lab"} 0' in metrics
        parts = TEMPLATES.get_template("parts/cluster.html").module
        card = parts.rolling(call(beside, lambda client: client.get()))
        assert 'class="note"' not in card  # the dashboard shows the concern above the card
        assert "Warning: The upgrade" not in fairlead("cluster", "show", "lab").out

    start_in_phase(beside, fairlead, "apiservers")
    result = fairlead(*APPLY)
    assert (result.code, "rollout confirm lab" in result.out, "rollout undo lab" in result.out) == (0, True, True)
    check_views("paused", "warning", "paused|awaits approval", "confirm")
    change_upgrade(beside, error="kube-scheduler on lab-1 failed")
    check_views("stopped", "error", "stopped", "resume")
