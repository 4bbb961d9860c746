"""The leader, the standbys and the database in `fairlead fleet show`, the metrics, the alerts and the dashboard."""

from __future__ import annotations

import json
import re
import subprocess
from dataclasses import replace

import pytest
import yaml
from playwright.async_api import expect

from fairlead.api.v1 import fleet_pb2
from fairlead_cli.system.shipped_files import MONITORING
from fairlead_controller.model.controllers import ControllerRecord, ControllerRole, HighAvailabilityStatus
from fairlead_controller.web.pages import PageRequest, Pages
from fairlead_testing.controller.api_server import open_user_channel
from fairlead_testing.controller.browser import check_usable, open_dashboard, run_web_command
from fairlead_testing.controller.cluster_client import AdminClient
from fairlead_testing.packages import find_packaged_program
from fairlead_wire.security.identity import Role

LEADER = ControllerRecord("1", "ctl-1", "192.0.2.1", "1.0", "0030", "nfs", ControllerRole.LEADER, 2e9, 2e9, 2e9)
STANDBY = replace(LEADER, instance="2", name="ctl-2", address="192.0.2.2", role=ControllerRole.STANDBY)
MISSING = replace(STANDBY, role=ControllerRole.MISSING)


@pytest.fixture
def set_status(beside, monkeypatch):
    def set_controllers(*controllers, is_synchronous=True):
        status = HighAvailabilityStatus(controllers, True, is_synchronous)
        monkeypatch.setitem(vars(beside.server.deps), "get_availability", lambda: status)

    return set_controllers


def read_status(fairlead):
    return json.loads(fairlead("fleet", "show", "-o", "json").out)["high_availability"]


def render_controllers(beside, clusters=()):
    async def render():
        fragments = Pages(beside.server.deps).get_page(PageRequest("fleet", "", "", Role.VIEWER, clusters)).fragments
        await fragments.cache.get()
        return fragments.html_by_id["controllers"]

    return beside.do(render())


def test_sqlite_shows_its_database_and_no_warning(beside, fairlead):
    output = fairlead("fleet", "show").out
    assert re.search(r"Database: +SQLite", output)
    assert "CONTROLLER" not in output
    assert read_status(fairlead)["concerns"] == []
    assert " hidden" in render_controllers(beside)


def test_sqlite_on_a_network_file_system_gets_a_warning(beside, fairlead, monkeypatch):
    status = HighAvailabilityStatus((LEADER,), network_filesystem="nfs4")
    monkeypatch.setitem(vars(beside.server.deps), "get_availability", lambda: status)
    assert "nfs4" in fairlead("fleet", "show").out
    assert "nfs4" in fairlead("status").out


def test_all_outputs_agree_on_the_controllers_and_warnings(beside, fairlead, set_status):
    set_status(LEADER, MISSING, is_synchronous=False)
    status, subjects = read_status(fairlead), ["database-replication", "controller-standby", "controller-missing"]
    assert (status["database"], status["replication"]) == ("postgresql", "asynchronous")
    assert [(item["name"], item["role"]) for item in status["controllers"]] == [
        ("ctl-1", "leader"),
        ("ctl-2", "missing"),
    ]
    assert [concern["subject"] for concern in status["concerns"]] == subjects
    assert json.loads(fairlead("status", "-o", "json").out)["concerns"] == status["concerns"]
    output = fairlead("fleet", "show").out
    assert re.search(r"ctl-1 +leader +192\.0\.2\.1 +1\.0", output)
    assert output.count("Warning:") == len(subjects)
    assert {
        'fairlead_database_info{kind="postgresql"} 1.0',
        "fairlead_database_synchronous_replication 0.0",
        'fairlead_controllers{role="standby"} 0.0',
        'fairlead_controller_role{name="ctl-2",role="missing",version="1.0"} 1.0',
    } <= set(fairlead("metrics", "show").out.splitlines())
    assert re.search(r"ctl-2.*missing", render_controllers(beside))


def test_standby_with_another_shared_directory_causes_a_warning(fairlead, set_status):
    set_status(LEADER, STANDBY)
    assert read_status(fairlead)["concerns"] == []
    set_status(LEADER, replace(STANDBY, shared_dir_id="local"))
    assert [concern["subject"] for concern in read_status(fairlead)["concerns"]] == ["controller-storage"]


def test_user_with_a_cluster_scoped_role_sees_no_controllers(beside, set_status):
    set_status(LEADER, MISSING)

    async def read_all():
        async with open_user_channel(beside.server, Role.VIEWER, "vera", clusters=("lab",)) as channel:
            fleet = AdminClient(channel).fleet
            return (
                await fleet.GetFleet(fleet_pb2.GetFleetRequest()),
                await fleet.ListConcerns(fleet_pb2.ListConcernsRequest()),
                await fleet.GetMetrics(fleet_pb2.GetMetricsRequest()),
            )

    assert "ctl-" not in f"{beside.do(read_all())}{render_controllers(beside, ('lab',))}"


@pytest.mark.browser
async def test_dashboard_updates_the_list_of_controllers_and_is_accessible(set_status):
    set_status(LEADER, STANDBY)
    async with run_web_command("test") as link, open_dashboard(link) as page:
        await expect(page.locator("#controllers")).to_contain_text("standby")
        set_status(LEADER, MISSING)
        await expect(page.locator("#controllers")).to_contain_text("missing", timeout=30_000)
        await check_usable(page)


@pytest.mark.external  # needs promtool
def test_availability_alerts_fire_only_for_the_affected_fleets(tmp_path):
    series = {}
    for fleet, kind, standbys, since in (
        ("healthy", "postgresql", 1, "1x10 2x10"),
        ("single", "sqlite", 0, "1x20"),
        ("alone", "postgresql", 0, "1x20"),
        ("flapping", "postgresql", 1, "1+1x20"),
    ):
        series[f'fairlead_database_info{{instance="{fleet}",kind="{kind}"}}'] = "1x20"
        series[f'fairlead_controllers{{instance="{fleet}",role="standby"}}'] = f"{standbys}x20"
        series[f'fairlead_controller_leader_since_timestamp_seconds{{instance="{fleet}"}}'] = since
    series['fairlead_concerns{instance="async",subject="database-replication"}'] = "1x20"
    series['up{job="fairlead"}'] = "1x20"
    firing = {"NoStandbyController": "alone", "LeaderChangesOften": "flapping", "NoSynchronousReplica": "async"}
    case = {
        "expr": 'count by (alertname, instance) (ALERTS{alertstate="firing"})',
        "eval_time": "20m",
        "exp_samples": [
            {"labels": f'{{alertname="Fairlead{alert}",instance="{fleet}"}}', "value": 1}
            for alert, fleet in firing.items()
        ],
    }
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [case]}
    content = {"rule_files": [str(MONITORING / "fairlead-alerts.yaml")], "tests": [test]}
    (path := tmp_path / "test.yaml").write_text(yaml.safe_dump(content))
    command = [find_packaged_program("promtool"), "test", "rules", path]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
