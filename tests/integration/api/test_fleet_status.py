"""Fleet status is consistent across concerns, the watch, resource usage, revisions and metrics."""

from __future__ import annotations

import json
import re
import subprocess
import time

import pytest
import yaml

from fairlead.api.v1 import clusters_pb2, fleet_pb2, nodes_pb2, operations_pb2
from fairlead_cli.system.shipped_files import MONITORING
from fairlead_testing.controller.api_server import add_ready_node, run_responsive_agent
from fairlead_testing.controller.cluster_client import CHANGED_SPEC, RUNNING, AdminClient
from fairlead_testing.controller.fake_agent import report_failed_checks
from fairlead_testing.docker_cli.scripted_agent import add_offline_node
from fairlead_testing.packages import find_packaged_program
from fairlead_testing.planner.snapshot_records import build_snapshot_record
from fairlead_wire.display.fleet_summary import FleetSummary, get_node_health
from fairlead_wire.protocol.usage import Disk, Usage

GIB = 2**30
LOW_DISK_USAGE = Usage(250, 2 * GIB, (Disk("docker", 16 * GIB, 100 * GIB),), 80 * 2**20, 1500)
ALERTS = MONITORING / "fairlead-alerts.yaml"


@pytest.fixture
def troubled(beside, fairlead, spec):
    beside.agent("lab-1", usage=LOW_DISK_USAGE)
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    add_offline_node(beside, "spare")


def run_promtool(*arguments, text=None):
    command = [find_packaged_program("promtool"), *arguments]
    result = subprocess.run(command, input=text, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def test_status_node_show_and_metrics_agree(fairlead, troubled):
    status = json.loads(fairlead("status", "-o", "json").out)
    assert [(concern["cluster"], concern["subject"], concern["severity"]) for concern in status["concerns"]] == [
        ("clusters/lab", "disk", "warning"),
        ("", "node", "warning"),
    ]
    assert status["clusters"][0]["state"] == "ready"
    for command in ("status", "node show lab-1"):
        assert re.search(r"Warning: .*Docker on lab-1 .*17%", fairlead(*command.split()).out)
    assert re.search(r"Usage: +25%.* 2\.0 GiB", fairlead("node", "show", "lab-1").out)
    assert {
        'fairlead_concerns{cluster="lab",severity="warning",subject="disk"} 1.0',
        'fairlead_node_up{cluster="",node="spare"} 0.0',
        'fairlead_agent_cpu_seconds_total{cluster="lab",node="lab-1"} 1.5',
        'fairlead_calls_total{method="ApplyCluster",outcome="done"} 1.0',
    } <= set(fairlead("metrics", "show").out.splitlines())


@pytest.mark.external  # needs promtool
def test_promtool_accepts_metrics_alert_rules_and_grafana_queries(beside, fairlead, troubled, tmp_path):
    beside.store(lambda stored: stored.snapshots.put(build_snapshot_record(time.time())))
    metrics = fairlead("metrics", "show").out
    run_promtool("check", "metrics", text=metrics)
    run_promtool("check", "rules", ALERTS)
    grafana = fairlead("files", "fairlead-grafana.json").out
    used = set(re.findall(r"\b(?:fairlead|process)_\w+", grafana + fairlead("files", ALERTS.name).out))
    used.remove("fairlead_controller_s3_backup_timestamp_seconds")  # exported only with S3 storage
    used.remove("fairlead_controller_node_backup_timestamp_seconds")  # exported only for holders
    used.remove("fairlead_cluster_rolling_phase")  # exported only during an upgrade or a reboot
    used.remove("fairlead_volume_backup_problem")  # exported only for a volume that has one
    assert used <= set(re.findall(r"^\w+", metrics, re.MULTILINE))
    # Repeat the current metrics for an hour. Every panel must have data, and only the expected alerts may fire.
    samples = [line.rsplit(" ", 1) for line in [*metrics.splitlines(), "up 1"] if not line.startswith("#")]
    series = [
        {"series": name if "{" in name else name + '{job="fairlead"}', "values": f"{float(value):f}+0x60"}
        for name, value in samples
    ]
    queries = [panel["targets"][0]["expr"].replace("$cluster", ".*") for panel in json.loads(grafana)["panels"]]
    expected = {f"count({query}) > bool 0": {"labels": "{}", "value": 1} for query in queries}
    expected['count by (alertname) (ALERTS{alertstate="firing"})'] = {
        "labels": '{alertname="FairleadWarning"}',
        "value": 2,
    }
    cases = [{"expr": query, "eval_time": "1h", "exp_samples": [sample]} for query, sample in expected.items()]
    test = {
        "rule_files": [str(ALERTS)],
        "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": cases}],
    }
    (tmp_path / "test.yaml").write_text(yaml.safe_dump(test))
    run_promtool("test", "rules", tmp_path / "test.yaml")


@pytest.mark.external  # needs promtool
def test_snapshot_alerts_fire_only_for_the_affected_clusters(tmp_path):
    hour, now = 3600, 9 * 86_400

    def build_series(cluster, newest=now - hour, verified=None, interval=6 * hour, damaged=0, step="create", failing=0):
        values = {
            "timestamp_seconds{": newest,
            "verified_timestamp_seconds{": newest if verified is None else verified,
            "interval_seconds{": interval,
            "verification_failed{": damaged,
            f'failing{{step="{step}",': failing,
        }
        return {f'fairlead_cluster_snapshot_{name}cluster="{cluster}"}}': value for name, value in values.items()}

    series = {
        **build_series("healthy"),
        **build_series("missing", newest=0),
        **build_series("overdue", newest=now - 8 * hour),
        **build_series("unscheduled", newest=now - 48 * hour, verified=0, interval=0),
        **build_series("forgotten", newest=hour, interval=0),
        **build_series("damaged", verified=now - 7 * hour, damaged=1, step="verify", failing=1),
        **build_series("untested", verified=0),
        **build_series("uncopied", step="copy-to-s3", failing=1),
        **build_series("full", step="retain", failing=1),
        'fairlead_volume_backup_problem{cluster="overdue",problem="old"}': 1,
        'fairlead_volume_backup_problem{cluster="damaged",problem="suspect"}': 1,
        'fairlead_concerns{cluster="uncopied",subject="volume-storage"}': 1,
        "fairlead_controller_s3_backup_timestamp_seconds": now - 72 * hour,
        'fairlead_controller_node_backup_timestamp_seconds{node="web-2"}': now - 3 * hour,
        'up{job="fairlead"}': 1,
    }
    firing = {
        "SnapshotMissing": ["missing"],
        "SnapshotOld": ["overdue", "forgotten"],
        "SnapshotUnverified": ["damaged", "untested"],
        "SnapshotCopyFailing": ["uncopied"],
        "SnapshotRetentionDoesNotFit": ["full"],
        "VolumeBackupOverdue": ["overdue"],
        "VolumeBackupFailing": ["damaged"],
        "VolumeStorageFailing": ["uncopied"],
        "ControllerNodeBackupOld": [""],
        "ControllerS3BackupOld": [""],
    }
    case = {
        "expr": 'count by (alertname, cluster) (ALERTS{alertstate="firing"})',
        "eval_time": "9d",
        "exp_samples": [
            {"labels": f'{{alertname="Fairlead{alert}"' + (f',cluster="{cluster}"}}' if cluster else "}"), "value": 1}
            for alert, clusters in firing.items()
            for cluster in clusters
        ],
    }
    inputs = [{"series": name, "values": f"{value}+0x2592"} for name, value in series.items()]
    test = {"interval": "5m", "input_series": inputs, "promql_expr_test": [case]}
    content = {"rule_files": [str(ALERTS)], "evaluation_interval": "15m", "tests": [test]}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump(content))
    run_promtool("test", "rules", tmp_path / "test.yaml")


@pytest.mark.external  # needs promtool
def test_stalled_upgrade_alert_ignores_pauses_and_progressing_waves(tmp_path):
    series = {
        ("stalled", "running", "a"): "1x20",
        ("stopped", "stopped", "a"): "1x20",
        ("paused", "paused", "a"): "1x20",
        ("progressing", "running", "a"): "1x9 stale",
        ("progressing", "running", "b"): "_x10 1x10",
    }
    inputs = [
        {
            "series": f'fairlead_cluster_rolling_phase{{cluster="{name}",state="{state}",wave="{wave}"}}',
            "values": values,
        }
        for (name, state, wave), values in series.items()
    ]
    case = {
        "expr": 'count by (cluster) (ALERTS{alertstate="firing",alertname="FairleadUpgradeStalled"})',
        "eval_time": "95m",
        "exp_samples": [{"labels": f'{{cluster="{name}"}}', "value": 1} for name in ("stalled", "stopped")],
    }
    test = {"interval": "5m", "input_series": inputs, "promql_expr_test": [case]}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": [test]}))
    run_promtool("test", "rules", tmp_path / "test.yaml")


@pytest.mark.external  # needs promtool
def test_expiry_alerts_ignore_distant_and_unknown_dates(tmp_path):
    days_left = {("ca", "old"): 179, ("ca", "new"): 181, ("certificate", "stuck"): 29, ("certificate", "renewed"): 31}
    inputs = [
        {
            "series": f'fairlead_cluster_{kind}_expiration_timestamp_seconds{{cluster="{cluster}"}}',
            "values": f"{days * 86_400}x20",
        }
        for (kind, cluster), days in {**days_left, ("certificate", "unknown"): 0}.items()
    ]
    firing = {"old": "FairleadClusterCAExpiresSoon", "stuck": "FairleadClusterCertificateExpiresSoon"}
    case = {
        "expr": 'count by (alertname, cluster) (ALERTS{alertstate="firing",cluster!=""})',
        "eval_time": "95m",
        "exp_samples": [
            {"labels": f'{{alertname="{alert}",cluster="{cluster}"}}', "value": 1} for cluster, alert in firing.items()
        ],
    }
    test = {"interval": "5m", "input_series": inputs, "promql_expr_test": [case]}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": [test]}))
    run_promtool("test", "rules", tmp_path / "test.yaml")


async def test_watch_sends_only_changed_nodes(server, admin):
    caller, summary, updated_nodes = AdminClient(admin), FleetSummary(), []
    add_ready_node(server, "spare", wanted_cluster="other")
    watch = caller.fleet.WatchFleet(fleet_pb2.WatchFleetRequest(), timeout=60)

    async def wait_for_health(healths):
        nonlocal summary
        while {name: get_node_health(node) for name, node in summary.nodes.items()} != healths:
            summary = summary.apply_update(update := await watch.read())
            updated_nodes.extend(node.name for node in update.nodes)

    await wait_for_health({"spare": "unreachable"})
    async with run_responsive_agent(server, "lab-1"):
        await wait_for_health({"spare": "unreachable", "lab-1": "free"})
        await caller.apply_and_wait()
        await wait_for_health({"spare": "unreachable", "lab-1": "healthy"})
        server.store.now(lambda repositories: repositories.nodes.remove("id-spare"))
        server.feed.publish("events")
        await wait_for_health({"lab-1": "healthy"})
    assert updated_nodes.count("nodes/spare") == 1
    assert summary.subline == "Cluster lab is ready · no concerns"


async def test_node_without_pod_connectivity_is_never_healthy(server, admin):
    async with run_responsive_agent(server, "lab-1", report_failed_checks("apiserver")):
        watch = AdminClient(admin).fleet.WatchFleet(fleet_pb2.WatchFleetRequest(), timeout=60)
        await AdminClient(admin).apply()
        while "unhealthy" not in (healths := [get_node_health(node) for node in (await watch.read()).nodes]):
            assert "healthy" not in healths


async def test_revisions_show_author_and_diff(server, admin):
    caller = AdminClient(admin)
    async with run_responsive_agent(server, "lab-1"):
        await caller.apply_and_wait()
        assert (await caller.apply_and_wait(CHANGED_SPEC)).principal == "anna"
    request = clusters_pb2.ListRevisionsRequest(cluster="clusters/lab", page_size=1)
    first = await caller.clusters.ListRevisions(request)
    request.page_token = first.next_page_token
    second = await caller.clusters.ListRevisions(request)
    assert [
        (revision.number, revision.principal, [*revision.changes]) for revision in (*first.revisions, *second.revisions)
    ] == [
        (2, "anna", ["spec.components.kube-apiserver.args.audit-log-maxage"]),
        (1, "anna", []),
    ]
    assert not second.next_page_token
    newest = await caller.clusters.GetRevision(clusters_pb2.GetRevisionRequest(cluster="clusters/lab"))
    assert newest.difference.endswith(f"\n+{CHANGED_SPEC.splitlines()[-1]}")
    missing = caller.clusters.GetRevision(clusters_pb2.GetRevisionRequest(cluster="clusters/lab", number=3))
    assert (await caller.expect_error(missing)).reason == "REVISION_NOT_FOUND"
    assert not (await caller.operations.ListOperations(operations_pb2.ListOperationsRequest(state=RUNNING))).operations
    [brief] = (await caller.clusters.ListClusters(clusters_pb2.ListClustersRequest(brief=True))).clusters
    assert (brief.revision, brief.spec_yaml, [*brief.components]) == (2, "", [])


@pytest.mark.parametrize(
    ("fields", "names", "total"),
    [
        ({"filter": "rack=1"}, "web-2", 1),
        ({"filter": "WEB unreachable"}, "web-1 web-2", 2),
        ({"filter": "reachable"}, "", 0),
        ({"order_by": "create_time", "page_size": 2}, "web-2 db", 3),
    ],
)
async def test_list_nodes_filters_and_sorts(server, admin, fields, names, total):
    for name, rack in (("web-2", "1"), ("db", "2"), ("web-1", "12")):
        add_ready_node(server, name, labels=(("rack", rack),))
    response = await AdminClient(admin).nodes.ListNodes(nodes_pb2.ListNodesRequest(**fields))
    assert ([node.name for node in response.nodes], response.total_size) == (
        [f"nodes/{name}" for name in names.split()],
        total,
    )


def test_events_are_filtered_by_kind(fairlead, cluster):
    def list_kinds(*arguments):
        return {event["kind"] for event in json.loads(fairlead("events", "-n", "1000", "-o", "json", *arguments).out)}

    assert (
        list_kinds("--kind", "task-healthy")
        == {"task-healthy"}
        == list_kinds() - list_kinds("--without", "task-healthy")
    )
