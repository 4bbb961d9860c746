"""Docker's HTTP proxy is checked against the fleet's. The API server uses a proxy only if the spec sets one."""

from __future__ import annotations

from typing import Any

import pytest

from fairlead_controller.plan.validation.preflight.checks import run_checks
from fairlead_controller.spec.rules import find_problems
from fairlead_testing.planner.preflight import build_case
from fairlead_testing.planner.world import build_converged_world, build_spec
from fairlead_wire.images.proxy import RESTART_COMMAND, ProxySettings, build_no_proxy

URL = "http://proxy:3128"
PROXY = ProxySettings(URL, "ann", "hunter2", build_no_proxy(()))
LOADED = {"proxy": PROXY, "proxy_installed": True, "https_proxy": URL, "no_proxy": ",".join(PROXY.no_proxy)}
OWN = {"https_proxy": URL, "no_proxy": "192.0.2.0/24"}


@pytest.mark.parametrize("state", [LOADED, OWN, {**OWN, "proxy": PROXY}])
def test_working_proxy_has_no_findings(state: dict[str, Any]) -> None:
    assert run_checks(build_case(**state)) == ()


@pytest.mark.parametrize(
    ("state", "remedy"),
    [
        ({"proxy": PROXY}, "fleet_images"),
        ({**LOADED, "proxy_restart_pending": True}, RESTART_COMMAND),
        ({"proxy_restart_pending": True}, RESTART_COMMAND),
        ({**LOADED, "proxy_restart_pending": True, "claimed": True, "live_restore": False}, "node drain web-1"),
        ({**LOADED, "https_proxy": "http://other:1"}, "daemon.json"),
        ({**OWN, "controllers": ("fleet.example.com",)}, "Add fleet.example.com to"),
    ],
)
def test_proxy_mismatch_is_a_warning_with_its_remedy(state: dict[str, Any], remedy: str) -> None:
    [finding] = [finding for finding in run_checks(build_case(**state)) if finding.check == "proxy"]
    assert not finding.is_error
    assert remedy in finding.cure
    assert "hunter2" not in finding.reason + finding.cure


def test_spec_proxy_changes_only_the_api_server() -> None:
    proxy = {"url": URL, "noProxy": [".corp"]}
    worlds = (build_converged_world(), build_converged_world(proxy=proxy))
    before, after = (
        {task for item in world.snapshot().assignments.values() for task in item.tasks} for world in worlds
    )
    [task] = after - before
    assert task.component == "kube-apiserver"
    assert {variable.name: variable.value for variable in task.env} == {
        "HTTP_PROXY": URL,
        "HTTPS_PROXY": URL,
        "NO_PROXY": "localhost,0.0.0.0/0,.svc,.cluster.local,.corp",
    }
    assert "proxy" not in build_spec().model_dump()["spec"]


def test_spec_proxy_with_credentials_is_refused_without_repeating_them() -> None:
    [problem] = find_problems(build_spec(proxy={"url": "http://ann:hunter2@proxy:3128"}, dns={}), {})
    assert (problem.where, "hunter2" in problem.what) == ("spec.proxy.url", False)
