"""The Helm releases of `spec.charts` in plans, status, events and exports, with a fake agent."""

import gzip
import json
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from fairlead.api.v1 import clusters_pb2
from fairlead.client import source
from fairlead.client.clients import Client
from fairlead_controller.api.views import helm_status
from fairlead_controller.web.html import load_macros
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.controller.helm_agent import Outcome, pack_chart, run_helm_agent
from fairlead_testing.controller.snapshot_agent import run_snapshot_agent
from fairlead_wire.errors import FairleadError
from fairlead_wire.kubernetes.helm_previews import HelmReleasePreview, Remark, RemarkKind
from fairlead_wire.kubernetes.helm_releases import HelmReleaseAction
from fairlead_wire.protocol.assignment import Observation, ObservationReason, RemovalKind, Subject
from fairlead_wire.protocol.hook_logs import separate_hook_log
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Role

pytestmark = pytest.mark.slow

DB, WEB = "shop/db", "shop/web"
APPLY, PLAN = ("apply", "-f", "cluster.yaml"), ("plan", "-f", "cluster.yaml")
UNDO = ("rollout", "undo", "lab", "--yes")
HOOK_LOGS = ("cluster", "hook-logs")
ENTRY = "{name: db, namespace: shop, chart: db.tgz, valuesFiles: [values.yaml], timeout: 3m}"
PASSWORD = "correct-horse-battery"
FORGED, LAST_LINE = "==> Cluster lab is ready", "<b>no table</b> \x1b[2J `rm -rf /`"
FAILED = Outcome(TaskState.FAILED, f"job migrate failed. Last log lines of pod shop/m:\nfirst\n{FORGED}\n{LAST_LINE}")
DIFFERS = Outcome(TaskState.UNHEALTHY, "changed outside Fairlead", ObservationReason.RELEASE_DIFFERS)
HELD = Outcome(TaskState.UNHEALTHY, "etcd was restored", ObservationReason.RELEASE_HELD)
CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "db", "namespace": "shop"}}


def write_spec(*entries, section="charts", version="1.0.0"):
    Path("db.tgz").write_bytes(pack_chart(version))
    Path("values.yaml").write_text(f"password: {PASSWORD}\n")
    Path("cluster.yaml").write_text(f"{SPEC}  {section}: [{', '.join(entries)}]\n")


@pytest.fixture
def agent(beside, spec):
    return beside.do(beside.keep(run_helm_agent(beside.server)))


@pytest.fixture
def query(fairlead):
    return lambda *arguments: json.loads(fairlead(*arguments, "-o", "json").out)


@pytest.fixture
def get_reason(fairlead, monkeypatch):
    """Run a command that must be refused, and return the reason code."""

    def get_reason(*arguments):
        errors = []
        with monkeypatch.context() as patch:
            patch.setattr("fairlead_cli.main.print_error", errors.append)
            result = fairlead(*arguments)
        assert result.code == 1, result
        return errors[0].reason

    return get_reason


@pytest.fixture
def installed(agent, fairlead):
    write_spec(ENTRY)
    result = fairlead(*APPLY)
    assert result.code == 0, result
    return agent


@pytest.fixture
def failed_upgrade(installed, fairlead):
    write_spec(ENTRY, version="2.0.0")
    installed.outcomes[DB] = FAILED
    return fairlead(*APPLY)


@pytest.fixture
def rendered(monkeypatch):
    """Make the CLI render each chart in `manifests` to these objects, without Helm."""
    objects = [{**CONFIG_MAP, "metadata": {**CONFIG_MAP["metadata"], "labels": {"helm.sh/chart": "app-1.0.0"}}}]

    def render(content, *_):
        return {f"helm:{DB}": yaml.safe_dump_all(objects)} if "manifests" in content["spec"] else {}

    monkeypatch.setattr(source, "render_charts", render)


def test_status_and_why_show_a_healthy_release(installed, fairlead, query):
    [cluster] = query("status")["clusters"]
    assert [(item["release"], item["chart"], item["version"], item["state"]) for item in cluster["releases"]] == [
        (DB, "app", "1.0.0", "healthy")
    ]
    assert not cluster["concerns"]
    assert DB in fairlead("status").out
    for name in (DB, f"release/{DB}"):
        [explanation] = query("why", name)
        assert DB in explanation["facts"][0]["message"]
        assert not explanation["cure"]
    fairlead("why", "db").expect_error(DB)


def test_status_parses_a_chart_only_once(installed, query, monkeypatch):
    query("status")
    monkeypatch.setattr(helm_status, "read_chart", None)
    assert query("status")["clusters"][0]["releases"][0]["chart"] == "app"


def test_failed_hook_fails_apply_and_is_the_only_concern(failed_upgrade, query):
    failed_upgrade.expect_error(DB, "first", "no table")
    [cluster] = query("status")["clusters"]
    [concern] = cluster["concerns"]
    assert (cluster["state"].lower(), concern["subject"]) == ("degraded", f"release {DB}")
    assert all(command in concern["cure"] for command in ("fairlead apply -f", "fairlead rollout undo lab"))
    for name in ("lab", DB):
        explanation = query("why", name)[0]
        assert explanation["cure"] == concern["cure"]
        assert "anna" in explanation["facts"][-1]["message"]


def test_log_of_a_hook_cannot_pass_for_the_output_of_a_command(failed_upgrade, fairlead):
    for result in (failed_upgrade, fairlead(*HOOK_LOGS)):
        text = result.out + result.err
        assert "no table" in text
        assert "\x1b" not in text
        assert all(line.lstrip().startswith("| ") for line in text.splitlines() if FORGED in line)


def test_log_of_a_hook_is_in_no_status_event_bundle_or_stored_report(beside, failed_upgrade, fairlead, caplog):
    assert "no table" in failed_upgrade.err
    assert "no table" in fairlead(*HOOK_LOGS).out
    for command in (("status",), ("why",), ("events",), ("cluster", "show", "lab"), ("rollout", "status", "lab")):
        text = fairlead(*command, "-o", "json").out
        assert ("no table" in text, "fairlead cluster hook-logs" in text) == (False, True), command
    audit = fairlead("audit", "ls", "-o", "json").out
    assert "GetHookLogs" in audit
    assert fairlead("support", "--out", "bundle.tar.gz", "--max-nodes", "0").code == 0
    bundle = gzip.decompress(Path("bundle.tar.gz").read_bytes()).decode()
    assert "job migrate failed" in bundle
    assert "no table" not in audit + bundle + caplog.text
    assert "no table" not in fairlead("metrics", "show").out
    [node] = beside.server.store.now(lambda stored: stored.nodes.all())
    reports = beside.server.store.now(lambda stored: stored.observations.list_for_node(node.id))
    text = " ".join(report.message + report.log for report in reports)
    assert ("job migrate failed" in text, "no table" in text) == (True, False)


@pytest.mark.parametrize(("role", "can_read"), [(Role.VIEWER, False), (Role.OPERATOR, True)])
def test_only_roles_that_can_read_logs_get_the_log_of_a_hook(beside, failed_upgrade, fairlead, role, can_read):
    beside.context("other", role)
    result = fairlead("--context", "other", *HOOK_LOGS)
    assert (result.code == 0, "no table" in result.out + result.err) == (can_read, can_read)
    with Client("other") as client, pytest.raises(FairleadError) as raised:
        client.wait(client.operations.list_operations().operations[0])
    assert ("no table" in str(raised.value), "hook-logs" in str(raised.value)) == (can_read, not can_read)


def test_log_from_a_current_agent_is_shown_until_the_release_changes(installed, fairlead, query):
    write_spec(ENTRY, version="2.0.0")
    report = separate_hook_log(Observation(Subject.OBJECT, DB, message=FAILED.message))
    installed.outcomes[DB] = Outcome(TaskState.FAILED, report.message, log=report.log)
    fairlead(*APPLY).expect_error("no table")
    [log] = query(*HOOK_LOGS, "lab")["logs"]
    assert (log["release"], log["pod"], len(log["lines"])) == (DB, "shop/m", 3)
    installed.outcomes = {}
    assert fairlead(*APPLY).code == 0
    assert query(*HOOK_LOGS) == {"logs": []}


def test_dashboard_quotes_the_log_of_a_hook():
    release = clusters_pb2.ReleaseStatus(release=DB, state="failed", message="failed", log_lines=[LAST_LINE])
    card = load_macros("cluster").releases(clusters_pb2.Cluster(releases=[release]))
    assert "&lt;b&gt;no table" in card
    assert "<code>" not in card


@pytest.mark.parametrize(("outcome", "option"), [(DIFFERS, ()), (HELD, ("--chart-hooks", "skip"))])
def test_release_that_waits_for_a_user_is_a_concern_whose_next_step_works(
    beside, installed, fairlead, query, outcome, option
):
    beside.do(installed.report(beside.server, DB, outcome))
    [cluster] = query("status")["clusters"]
    [concern] = cluster["concerns"]
    assert cluster["state"].lower() == "degraded"
    assert ("--chart-hooks" in concern["cure"]) == bool(option)
    first, installed.outcomes = installed.releases[DB], {}
    assert fairlead(*APPLY, *option).code == 0
    assert installed.releases[DB].earlier_ids == (first.change_id,)
    assert not query("status")["clusters"][0]["concerns"]


def test_held_release_changes_only_with_a_decision_about_its_hooks(beside, installed, fairlead, get_reason):
    beside.do(installed.report(beside.server, DB, HELD))
    held = installed.releases[DB]
    assert "--chart-hooks" in fairlead(*PLAN).out
    Path("cluster.yaml").write_text(Path("cluster.yaml").read_text() + "  addons: {metricsServer: false}\n")
    result = fairlead(*APPLY)
    assert (result.code, installed.releases[DB]) == (0, held)
    assert "is ready" not in result.out
    write_spec(ENTRY, version="2.0.0")
    assert get_reason(*APPLY) == Reason.HOOKS_UNDECIDED


def test_event_log_has_one_event_for_each_outcome(beside, failed_upgrade, installed, fairlead, query):
    installed.outcomes = {}
    assert fairlead(*APPLY).code == 0
    events = [event for event in query("events") if event["component"] == f"release/{DB}"]
    assert [event["kind"] for event in events] == ["object-healthy", "object-failed", "object-healthy"]
    assert not any("\n" in event["message"] for event in events)


def test_releases_that_wait_for_a_failed_one_are_not_concerns(agent, fairlead, query):
    write_spec(ENTRY, "{name: web, namespace: shop, chart: db.tgz}")
    agent.outcomes = {DB: FAILED, WEB: Outcome(TaskState.STARTING, f"waiting for release {DB}")}
    assert fairlead(*APPLY).code == 1
    [concern] = query("status")["clusters"][0]["concerns"]
    assert "undo" not in concern["cure"]
    assert query("why", WEB)[0]["cure"]


def test_apply_retries_a_failed_release_and_undo_skips_the_retries(failed_upgrade, installed, fairlead, query):
    failed = installed.releases[DB]
    assert fairlead(*APPLY).code == 1
    assert installed.releases[DB].earlier_ids[0] == failed.change_id
    installed.outcomes = {}
    assert fairlead(*UNDO).code == 0
    assert installed.releases[DB].is_undo
    assert query("status")["clusters"][0]["releases"][0]["version"] == "1.0.0"


def test_minor_upgrade_waits_for_a_failed_release(agent, fairlead):
    write_spec(ENTRY)
    text = Path("cluster.yaml").read_text()
    Path("cluster.yaml").write_text(text.replace("v1.37.2", "v1.36.8"))
    agent.outcomes[DB] = FAILED
    fairlead(*APPLY).expect_error(DB)
    Path("cluster.yaml").write_text(text)
    fairlead(*PLAN).expect_error("current-revision", DB)


def test_minor_upgrade_waits_for_a_release_that_uses_a_removed_api(agent, fairlead):
    write_spec(ENTRY)
    text = Path("cluster.yaml").read_text()
    Path("cluster.yaml").write_text(text.replace("v1.37.2", "v1.36.8"))
    assert fairlead(*APPLY).code == 0
    Path("cluster.yaml").write_text(text)
    agent.preview = replace(agent.preview, installed_kinds=("storage.k8s.io/v1beta1 VolumeAttributesClass",))
    fairlead(*PLAN).expect_error("removed-apis", DB)
    agent.preview = replace(agent.preview, installed_kinds=("storage.k8s.io/v1 VolumeAttributesClass",))
    result = fairlead(*PLAN)
    assert "removed-apis" not in result.out + result.err


def test_release_does_not_change_together_with_a_minor_upgrade(agent, fairlead, get_reason):
    write_spec(ENTRY)
    Path("cluster.yaml").write_text(Path("cluster.yaml").read_text().replace("v1.37.2", "v1.36.8"))
    assert fairlead(*APPLY).code == 0
    write_spec(ENTRY, version="2.0.0")
    assert get_reason(*PLAN) == Reason.RELEASE_REFUSED


def test_old_removal_does_not_uninstall_a_release_that_was_added_again(beside, installed, fairlead):
    write_spec()
    assert fairlead(*APPLY).code == 0
    removal = installed.releases[DB]
    beside.do(installed.report(beside.server, DB, DIFFERS))
    assert (fairlead(*APPLY).code, installed.releases[DB]) == (0, removal)


def test_removed_release_is_listed_until_it_is_uninstalled(installed, fairlead, query):
    write_spec()
    installed.outcomes[DB] = FAILED
    assert fairlead(*APPLY).code == 1
    [cluster] = query("status")["clusters"]
    assert [item["release"] for item in cluster["releases"]] == [DB]
    assert "--chart-hooks" in cluster["concerns"][0]["cure"]
    installed.outcomes = {}
    assert fairlead(*APPLY, "--chart-hooks", "skip").code == 0
    assert installed.releases[DB].is_removal
    assert not query("status")["clusters"][0]["releases"]
    assert fairlead(*PLAN).code == 0


def test_unchanged_entry_is_no_change_even_if_it_is_packed_again(installed, fairlead):
    Path("db.tgz").write_bytes(pack_chart(mtime=1_000_000))
    assert (fairlead(*PLAN).code, installed.previewed) == (0, [])


def test_charts_replace_no_component_and_their_plan_has_a_stable_pin(agent, fairlead, query):
    write_spec()
    assert fairlead(*APPLY).code == 0
    tasks = agent.assigned.tasks
    for entries, version in (((ENTRY,), "1.0.0"), ((ENTRY,), "2.0.0"), ((), "2.0.0")):
        write_spec(*entries, version=version)
        plan = query(*PLAN)
        assert [item["release"] for item in plan["releases"]] == [DB]
        assert fairlead(*APPLY, "--pin", plan["pin"]).code == 0
        assert agent.assigned.tasks == tasks


def test_pin_covers_the_values(installed, fairlead, query):
    write_spec(ENTRY, version="2.0.0")
    pin = query(*PLAN)["pin"]
    Path("values.yaml").write_text("replicas: 2\n")
    fairlead(*APPLY, "--pin", pin).expect_error(pin)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"needs_hook_consent": True, "hooks": ("pre-delete: job/wipe",)}, Reason.HOOKS_UNDECIDED),
        ({"refusals": ("it deletes a PVC",)}, Reason.RELEASE_REFUSED),
        ({"error": "template: nil pointer"}, Reason.RELEASE_REFUSED),
    ],
)
def test_change_that_the_preview_rejects_is_refused(installed, get_reason, fields, reason):
    write_spec(ENTRY, version="2.0.0")
    before, installed.preview = installed.releases, replace(installed.preview, **fields)
    assert [get_reason(*PLAN), get_reason(*APPLY)] == [reason, reason]
    assert installed.releases == before


def test_preview_error_that_the_same_change_may_fix_is_a_warning(installed, query):
    write_spec(ENTRY, version="2.0.0")
    installed.preview = HelmReleasePreview(HelmReleaseAction.UPGRADE, error="no matches for kind", may_lack_crds=True)
    assert [impact["kind"] for impact in query(*PLAN)["impacts"]] == ["unknown"]


def test_new_chart_that_brings_its_own_crds_causes_no_warning(installed, query):
    write_spec(ENTRY, version="2.0.0")
    installed.preview = HelmReleasePreview(
        HelmReleaseAction.INSTALL, changes=("+ crd/a",), error="no kind A", may_lack_crds=True
    )
    plan = query(*PLAN)
    assert (plan["impacts"], len(plan["notes"])) == ([], 1)


def test_remarks_of_the_preview_become_warnings(installed, query):
    write_spec(ENTRY, version="2.0.0")
    remarks = (Remark(RemarkKind.OBJECT_KEPT, "pvc/a", "stays"), Remark(RemarkKind.DATA_DELETED, "pvc/b", "is deleted"))
    installed.preview = HelmReleasePreview(HelmReleaseAction.UPGRADE, remarks=remarks)
    plan = query(*PLAN)
    assert [(impact["kind"], impact["subject"]) for impact in plan["impacts"]] == [("object-kept", "pvc/a")]
    assert "pvc/b" in plan["data_deletions"][0]["name"]


def test_operator_gets_a_plan_without_a_dry_run(beside, installed, query):
    beside.context("operator", Role.OPERATOR)
    write_spec(ENTRY, version="2.0.0")
    plan = query("--context", "operator", *PLAN)
    assert ([item["action"] for item in plan["releases"]], installed.previewed) == (["upgrade"], [])
    assert [impact["kind"] for impact in plan["impacts"]] == ["unknown"]


def test_old_agent_is_refused(beside, spec, get_reason):
    beside.agent("lab-1")
    write_spec(ENTRY)
    assert get_reason(*APPLY) == Reason.AGENT_TOO_OLD


def test_entry_moves_from_the_manifests_with_its_version_and_prunes_nothing(agent, rendered, fairlead, get_reason):
    entry = "{name: db, namespace: shop, chart: db.tgz}"
    write_spec(entry, section="manifests")
    assert fairlead(*APPLY).code == 0
    write_spec(entry, version="2.0.0")
    assert get_reason(*APPLY) == Reason.RELEASE_REFUSED
    write_spec(entry)
    removals, apply_assignment = [], agent._session.apply_assignment

    def record_removals(message):
        apply_assignment(message)
        removals.extend(item.name for item in agent._session.assigned.removals if item.kind is RemovalKind.OBJECT)

    agent._session.apply_assignment = record_removals
    assert fairlead(*APPLY).code == 0
    assert "/api/v1/namespaces/shop/configmaps/db" in agent.releases[DB].former_paths
    assert not removals


def test_plan_warns_about_a_helm_release_with_the_name_of_a_rendered_chart(agent, rendered, fairlead, query):
    write_spec()
    assert fairlead(*APPLY).code == 0
    write_spec("{name: db, namespace: shop, chart: db.tgz}", section="manifests")
    agent.objects["helmreleases"] = [{"metadata": {"namespace": "other", "name": "db"}}]
    assert not query(*PLAN)["impacts"]
    agent.objects["helmreleases"].append({"metadata": CONFIG_MAP["metadata"]})
    assert [impact["kind"] for impact in query(*PLAN)["impacts"]] == ["release-conflict"]
    assert fairlead(*APPLY).code == 0
    unchanged = fairlead(*PLAN)
    assert (unchanged.code, "helm uninstall" in unchanged.out) == (0, True)


def write_crd(*fields):
    schema = {"type": "object", "properties": {"spec": {"properties": {name: {"type": "string"} for name in fields}}}}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]
    names = {"kind": "Mouse", "plural": "mice"}
    crd = {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": "mice.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions},
    }
    Path("crd.yaml").write_text(yaml.safe_dump(crd))
    write_spec("crd.yaml", section="manifests")
    return crd


def test_plan_compares_a_crd_with_the_live_one(agent, fairlead, query):
    write_spec()
    assert fairlead(*APPLY).code == 0
    live = write_crd("size", "backup")
    write_crd("size")
    assert not query(*PLAN)["impacts"]
    agent.objects["customresourcedefinitions"] = [live]
    [impact] = query(*PLAN)["impacts"]
    assert (impact["kind"], "spec.backup" in impact["message"]) == ("crd-fields-lost", True)
    agent.listing_error = "etcd is down"
    assert [impact["kind"] for impact in query(*PLAN)["impacts"]] == ["unknown"]


def test_undo_names_the_lost_fields_and_an_old_agent_causes_no_other_warning(beside, spec, rendered, fairlead, query):
    agent = beside.agent("lab-1")
    for fields in (("size",), ("size", "backup")):
        write_crd(*fields)
        write_spec("crd.yaml", "{name: db, namespace: shop, chart: db.tgz}", section="manifests")
        assert not query(*APPLY)["impacts"]
        agent.listing_error = "this agent does not support that resource"
    undo = fairlead(*UNDO, "--dry-run")
    assert (undo.out + undo.err).count("Warning:") == 1
    assert "spec.backup" in undo.out + undo.err


def test_export_has_the_charts_and_is_no_change_to_the_releases(beside, installed, fairlead, query):
    beside.do(beside.keep(run_snapshot_agent(installed, is_current=True)))
    files = query("cluster", "export", "lab", "--out", "out")["files"]
    assert [path for path in files if "db" in path.split("/") or path.startswith("files/")] == [
        f"charts/{DB}/chart.tgz",
        f"charts/{DB}/values-1.yaml",
    ]
    assert not query("plan", "-f", "out/cluster.yaml")["releases"]
    assert yaml.safe_load(Path("out/cluster.yaml").read_text())["spec"]["charts"][0]["timeout"] == "3m"
    assert not source.read_source("out/cluster.before-restore.yaml").files


def test_values_appear_in_no_output(failed_upgrade, fairlead):
    history = ("rollout", "history", "lab")
    commands = (PLAN, ("status",), ("events",), ("audit", "ls"), history, (*history, "--revision", "2"))
    for command in commands:
        result = fairlead(*command, "-o", "json")
        assert result.out
        assert PASSWORD not in result.out + result.err
    assert "release:" not in fairlead(*history, "--revision", "2").out
