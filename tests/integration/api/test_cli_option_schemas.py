"""Validation of `spec.components` through the CLI: unknown options are rejected before anything changes."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_controller.plan.catalog import RELEASES
from fairlead_controller.plan.validation import component_options
from fairlead_controller.plan.validation.component_options import OptionSchema
from fairlead_controller.spec import parse
from fairlead_testing.controller.api_server import ThreadedServer, run_threaded_server
from fairlead_testing.controller.cli_runner import SPEC, ZONE, Run
from fairlead_testing.controller.fleet_server import FleetServer

pytestmark = pytest.mark.slow

RELEASE = RELEASES["v1.37.2"]
KUBELET = OptionSchema(RELEASE.get_image("kubelet"), fields={"maxPods": "int32"})
MISTYPED_SPEC = SPEC + "  components: {kubelet: {config: {maxpods: 200}}}\n"


@pytest.fixture
def known() -> dict[str, OptionSchema]:
    """The controller's option schemas by component, initially empty."""
    return {}


@pytest.fixture
def beside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, known: dict[str, OptionSchema]) -> Iterator[ThreadedServer]:
    directory = tmp_path / "config"
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(directory))
    monkeypatch.delenv("FAIRLEAD_CONTEXT", raising=False)
    with run_threaded_server(directory, lambda: FleetServer(get_option_schema=lambda version: known)) as controller:
        yield controller


@pytest.mark.parametrize("command", [("cluster", "validate"), ("plan",), ("apply",)])
def test_a_mistyped_setting_is_refused_with_its_line(
    fairlead: Run, cluster: str, spec: Path, known: dict[str, OptionSchema], command: tuple[str, ...]
) -> None:
    known["kubelet"] = KUBELET
    spec.write_text(MISTYPED_SPEC, encoding="utf-8")
    refused = fairlead(*command, "-f", "cluster.yaml")
    assert refused.code == 1
    assert "cluster.yaml:7 spec.components.kubelet.config.maxpods: " in refused.err
    assert "did you mean maxPods?" in refused.err
    assert fairlead("cluster", "show", cluster, "--spec").out == SPEC


def test_missing_option_schema_warns_and_continues(fairlead: Run, cluster: str, spec: Path) -> None:
    assert fairlead("cluster", "validate", "-f", "cluster.yaml").err == ""
    spec.write_text(MISTYPED_SPEC, encoding="utf-8")
    for command, code in ((("cluster", "validate"), 0), (("plan",), 2), (("apply",), 0)):
        result = fairlead(*command, "-f", "cluster.yaml")
        assert result.code == code
        assert "kubelet were not validated" in result.out + result.err


def test_cluster_with_an_accepted_unknown_setting_can_be_changed(
    fairlead: Run, cluster: str, spec: Path, known: dict[str, OptionSchema]
) -> None:
    spec.write_text(MISTYPED_SPEC, encoding="utf-8")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    known["kubelet"] = KUBELET  # a newer controller
    same = fairlead("apply", "-f", "cluster.yaml")
    assert same.code == 0
    assert "cluster.yaml:7 spec.components.kubelet.config.maxpods: " in same.err
    spec.write_text(MISTYPED_SPEC + "  controlPlane: {schedulable: false}\n", encoding="utf-8")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    spec.write_text(MISTYPED_SPEC.replace("maxpods", "maxpod"), encoding="utf-8")
    assert fairlead("apply", "-f", "cluster.yaml").code == 1


def test_ineffective_setting_is_refused_only_if_new_or_changed(
    fairlead: Run, cluster: str, spec: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = SPEC + "  components: {kubelet: {config: {memoryThrottlingFactor: 0.8, maxPods: 90}}}\n"
    spec.write_text(text, encoding="utf-8")
    fairlead("apply", "-f", "cluster.yaml").expect_error("config.memoryThrottlingFactor", "cri-dockerd")
    with monkeypatch.context() as older:
        older.setattr(component_options, "find_ineffective_options", lambda spec: ())
        assert fairlead("apply", "-f", "cluster.yaml").code == 0
    spec.write_text(text.replace("maxPods: 90", "maxPods: 80"), encoding="utf-8")
    unchanged = fairlead("apply", "-f", "cluster.yaml")
    assert (unchanged.code, "config.memoryThrottlingFactor" in unchanged.err) == (0, True)
    spec.write_text(text.replace("0.8", "0.7"), encoding="utf-8")
    fairlead("apply", "-f", "cluster.yaml").expect_error("config.memoryThrottlingFactor", "cri-dockerd")


def test_cluster_with_an_accepted_invalid_zone_can_be_changed(
    beside: ThreadedServer, fairlead: Run, spec: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    beside.agent("lab-1")
    zone = spec.parent / "zones" / "example.internal.zone"
    zone.write_text(f"{ZONE}www 300 IN CNAME ns\n", encoding="utf-8")
    with monkeypatch.context() as older:
        older.setattr(parse, "find_zone_record_problems", lambda spec, files: ())
        assert fairlead("apply", "-f", "cluster.yaml").code == 0
    spec.write_text(SPEC + "  controlPlane: {schedulable: false}\n", encoding="utf-8")
    changed = fairlead("apply", "-f", "cluster.yaml")
    assert changed.code == 0
    assert "cluster.yaml:6 spec.dns.zones.example.internal: zones/" in changed.err
    zone.write_text(f"{ZONE}www 300 IN CNAME web\n", encoding="utf-8")
    fairlead("apply", "-f", "cluster.yaml").expect_error("spec.dns.zones.example.internal", "CNAME")


def test_offline_validation_checks_options_without_a_build(
    fairlead: Run, spec: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "nobody"))
    monkeypatch.setenv("FAIRLEAD_CACHE", str(tmp_path / "cache"))
    spec.write_text(MISTYPED_SPEC, encoding="utf-8")
    refused = fairlead("cluster", "validate", "-f", "cluster.yaml")
    assert refused.code == 1
    assert "did you mean maxPods?" in refused.err
    assert not (tmp_path / "cache").exists()
