"""A first `lab up` runs a pod before it builds optional images, and builds only those that the lab needs."""

from __future__ import annotations

from collections.abc import Sequence
from ipaddress import IPv4Network
from pathlib import Path
from typing import Any

import pytest
import yaml

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.steps import SetupStep, list_startable_steps
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.estimate import BuildCost
from fairlead_cli.images.progress import BuildProgress
from fairlead_cli.lab import bringup, cluster, kubectl, messages, network, settings
from fairlead_cli.lab.controller import api
from fairlead_cli.lab.images.image_source import COMPONENTS, OPTIONAL_IMAGES, ImageSource, format_build_progress
from fairlead_cli.lab.images.preparation import BuildEstimate, choose_quick_addons, prepare_images
from fairlead_cli.lab.images.selection import ADDON_SET_IMAGES, ImageSelection, select_images
from fairlead_cli.lab.lock import lock_lab
from fairlead_cli.lab.names import AddonSet, Lab, LabImageOrigin, PodRuntime
from fairlead_cli.lab.network import LabAddresses
from fairlead_cli.lab.spec import prepare_spec
from fairlead_cli.main import main
from fairlead_cli.system import shipped_files
from fairlead_controller.model.addons import DEFAULT_ADDONS
from fairlead_controller.plan.desired.addons.registry import ADDONS

LAB = Lab("spare", 2)
NOTHING_CACHED = select_images(AddonSet.ALL, (), can_defer=True)


@pytest.fixture(autouse=True)
def _empty_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(network, "require_addresses", lambda lab: LabAddresses(IPv4Network("172.30.0.0/24")))


def list_startable_without(steps: Sequence[SetupStep], *unfinished: str) -> set[str]:
    """Return the names of all steps that start while the given steps never finish."""
    started: set[str] = set()
    while startable := list_startable_steps(steps, started, started - set(unfinished)):
        started |= {step.name for step in startable}
    return started


def list_enabled_addons(spec: Path) -> set[str]:
    switches = dict.fromkeys(DEFAULT_ADDONS, True) | yaml.safe_load(spec.read_text())["spec"].get("addons", {})
    return {name for name, value in switches.items() if value}


@pytest.mark.parametrize("addons", AddonSet)
def test_each_addon_set_selects_exactly_the_images_of_its_spec(addons: AddonSet) -> None:
    settings.save_addons(LAB, addons)
    enabled = list_enabled_addons(prepare_spec(LAB))
    needed = {image for name in enabled & ADDONS.keys() for image in ADDONS[name].images}
    assert set(ADDON_SET_IMAGES[addons]) == needed | ({"network-policies"} if "networkPolicies" in enabled else set())


def test_optional_images_are_deferred_or_omitted_if_nothing_is_cached() -> None:
    assert set(NOTHING_CACHED.initial) == set(COMPONENTS) - set(OPTIONAL_IMAGES)
    assert NOTHING_CACHED.omitted == ("keepalived", "containerd", "restic", "acme-issuer", "helm")
    assert select_images(AddonSet.NONE, (), can_defer=True).deferred == ()


@pytest.mark.parametrize("addons", AddonSet)
def test_servers_get_every_cached_image(addons: AddonSet) -> None:
    assert select_images(addons, OPTIONAL_IMAGES, can_defer=True) == ImageSelection(COMPONENTS, ())


def test_cluster_with_addons_gets_missing_images_before_the_spec_is_applied() -> None:
    LAB.controller_data.mkdir(parents=True)
    selection = select_images(AddonSet.USUAL, ADDON_SET_IMAGES[AddonSet.BASIC], settings.can_defer_addons(LAB))
    assert selection.deferred == ()
    assert "metrics-server" in selection.initial
    assert "traefik" in selection.omitted


def test_all_builds_start_together_and_the_controller_does_not_wait_for_the_components() -> None:
    steps = bringup.build_steps(LAB, selection=NOTHING_CACHED)
    builds = ("images", "lab images", "agent image")
    assert set(builds) <= list_startable_without(steps, *builds)
    assert "controller" in list_startable_without(steps, "images", "agent image")


def test_first_pod_runs_before_addon_images_are_built() -> None:
    steps = bringup.build_steps(LAB, selection=NOTHING_CACHED)
    assert "add-on images" not in list_startable_without(steps, "pod")
    assert "add-ons" not in list_startable_without(steps, "add-on images spare-2")
    assert list_startable_without(steps) == {step.name for step in steps}


def test_mirror_waits_only_for_a_new_cluster_that_is_part_of_the_run() -> None:
    steps = bringup.build_steps(LAB)
    assert "registry" not in list_startable_without(steps, "cluster")
    assert "registry" in list_startable_without([step for step in steps if step.name != "cluster"])
    LAB.directory.mkdir(parents=True)
    LAB.kubeconfig.touch()
    assert "registry" in list_startable_without(bringup.build_steps(LAB), "cluster")


def test_usable_cluster_is_announced_before_the_build(monkeypatch: pytest.MonkeyPatch) -> None:
    calls: list[object] = []
    monkeypatch.setattr(ImageSource, "build", lambda source, names, report: calls.append(names) or [])
    steps = bringup.build_steps(LAB, None, NOTHING_CACHED, lambda: calls.append("usable"))
    next(step for step in steps if step.name == "add-on images").action(print)
    assert calls == ["usable", NOTHING_CACHED.deferred]


def test_interrupted_first_run_resumes_and_never_disables_addons(monkeypatch: pytest.MonkeyPatch) -> None:
    applied: list[set[str]] = []

    def apply_and_interrupt(lab: Lab, spec: Path, *_: Any) -> None:
        applied.append(list_enabled_addons(spec))
        raise StepError("interrupted", "")

    monkeypatch.setattr(cluster, "is_ready", lambda lab: True)
    monkeypatch.setattr(api, "apply_spec", apply_and_interrupt)
    settings.save_addons(LAB, AddonSet.ALL)
    settings.save_addons_deferred(LAB, True)
    LAB.controller_data.mkdir()
    with pytest.raises(StepError):
        bringup.create_cluster(LAB, print)
    assert settings.can_defer_addons(LAB)
    with pytest.raises(StepError):
        cluster.enable_addons(LAB, print)
    assert not settings.can_defer_addons(LAB)
    assert bringup.check_cluster(LAB) is None

    monkeypatch.setattr(api, "apply_spec", lambda lab, spec, *_: applied.append(list_enabled_addons(spec)))
    bringup.create_cluster(LAB, print)
    assert bringup.check_cluster(LAB)
    assert [{"localStorage", "ingress"} & addons for addons in applied] == [set(), *[{"localStorage", "ingress"}] * 2]


def test_locked_lab_keeps_its_settings(capsys: pytest.CaptureFixture[str]) -> None:
    settings.save_settings(LAB)
    with lock_lab(LAB):
        assert main(["lab", "up", "--name", LAB.name, "--servers", "5", "--addons", "none"]) == 1
    assert "locked" in capsys.readouterr().err
    assert (settings.load_server_count(LAB.name), settings.load_addons(LAB.name)) == (2, AddonSet.USUAL)


def test_origin_is_decided_once_for_all_builds_and_later_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ImageBuilder, "choose_source", lambda builder, names: "upstream")
    monkeypatch.setattr(ImageBuilder, "find", lambda builder, names: {})
    monkeypatch.setattr(ImageBuilder, "estimate_cost", lambda builder, names: BuildCost(60.0 * len(names)))
    settings.save_addons(LAB, AddonSet.BASIC)
    source = ImageSource()
    selection, estimate = prepare_images(LAB, source)
    assert source.origin is settings.load_image_origin(LAB.name) is LabImageOrigin.UPSTREAM
    assert selection.deferred == ADDON_SET_IMAGES[AddonSet.BASIC]
    assert "localStorage" not in list_enabled_addons(prepare_spec(LAB))
    [notice] = messages.format_estimate_notice(source.origin, estimate)
    assert "about 3 min for the add-ons" in notice


def test_only_long_builds_show_an_estimate() -> None:
    assert messages.format_estimate_notice(LabImageOrigin.SOURCE, BuildEstimate(BuildCost(10), BuildCost(10))) == []
    assert format_build_progress(BuildProgress("etcd", "", seconds_left=300)).endswith(", about 5 min left")


def test_origin_and_bundle_exclude_each_other(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["lab", "up", "--name", LAB.name, "--from", "source", "--bundle", "lab.tar"]) == 1
    assert "--from cannot be used" in capsys.readouterr().err


def test_nothing_is_built_or_started_before_the_preflight_checks_pass():
    steps = bringup.build_steps(Lab("spare", controllers=2), selection=NOTHING_CACHED)
    assert list_startable_without(steps, "preflight") == {"engine", "network", "preflight"}


@pytest.mark.parametrize(
    ("origin", "addons"), [(LabImageOrigin.SOURCE, AddonSet.BASIC), (LabImageOrigin.UPSTREAM, AddonSet.ALL)]
)
def test_quick_lab_omits_only_addons_that_must_be_compiled(tmp_path, monkeypatch, origin, addons):
    monkeypatch.setenv("FAIRLEAD_CACHE", str(tmp_path / "cache"))
    source = ImageSource(origin=origin)
    assert choose_quick_addons(LAB, source) is AddonSet.BASIC, "Traefik is always compiled"
    estimate = source.estimate_cost
    monkeypatch.setattr(ImageSource, "estimate_cost", lambda _, names: estimate([n for n in names if n != "traefik"]))
    assert choose_quick_addons(LAB, source) is addons
    settings.save_addons(LAB, addons)
    notes = " ".join(messages.format_notes(LAB, select_images(addons, (), can_defer=True)))
    assert ("lab up --name spare --addons all" in notes) is (addons is AddonSet.BASIC)


@pytest.mark.parametrize("addons", AddonSet)
def test_lab_up_ends_with_the_commands_that_deploy_the_example(monkeypatch, addons):
    monkeypatch.setattr(kubectl, "require_kubectl", lambda lab: Path("/opt/kubectl"))
    monkeypatch.chdir(shipped_files.ROOT)
    settings.save_addons(LAB, addons)
    *_, preparation, deploy, request = messages.format_next_commands(LAB)
    assert preparation.endswith("lab up --name spare --addons all") is (addons is not AddonSet.ALL)
    assert deploy.endswith("fairlead --context spare deploy -f docs/examples/shop/compose.yaml")
    [site] = yaml.safe_load(shipped_files.COMPOSE_FILE.read_text())["services"]["web"]["x-ports"]
    assert f"'Host: {site.partition(':')[0]}'" in request


def test_quick_lab_skips_the_helm_image_even_if_it_is_cached(tmp_path, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CACHE", str(tmp_path / "cache"))
    monkeypatch.setattr(ImageSource, "list_available", lambda source, names: list(names))
    settings.save_addons(LAB, AddonSet.ALL)
    quick, _ = prepare_images(LAB, ImageSource(origin=LabImageOrigin.SOURCE), skips_helm=True)
    assert quick.omitted == ("helm",)
    assert "images build --from source helm`" in " ".join(messages.format_notes(LAB, quick))
    assert "helm" in prepare_images(LAB, ImageSource(origin=LabImageOrigin.SOURCE))[0].initial


def test_runtime_changes_the_spec_and_only_containerd_builds_its_image(tmp_path, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CACHE", str(tmp_path / "cache"))
    for runtime in (PodRuntime.CONTAINERD, PodRuntime.DOCKER):
        settings.save_runtime(LAB, runtime)
        LAB.spec_changed_marker.unlink()
        settings.save_runtime(LAB, runtime)
        assert not LAB.spec_changed_marker.exists()
        selection, _ = prepare_images(LAB, ImageSource(origin=LabImageOrigin.SOURCE))
        assert "containerd" in (selection.initial if runtime is PodRuntime.CONTAINERD else selection.omitted)
        assert yaml.safe_load(prepare_spec(LAB).read_text())["spec"].get("runtime", "docker") == runtime
