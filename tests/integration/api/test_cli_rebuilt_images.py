"""`plan`, `apply` and `status` after the fleet got new builds of a cluster's images."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.local_state import contexts
from fairlead_controller.plan import catalog
from fairlead_controller.reconcile.pinned_images import list_pinned_images
from fairlead_testing.controller.api_server import ThreadedServer, run_threaded_server
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_wire.images import versions
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.references import normalize_reference

pytestmark = pytest.mark.slow

RELEASE = catalog.get_kubernetes_release("v1.37.2")
API_PROXY, METRICS = RELEASE.get_image(catalog.API_PROXY), RELEASE.get_image("metrics-server")
PLAN, APPLY = ("plan", "-f", "cluster.yaml"), ("apply", "-f", "cluster.yaml")


@pytest.fixture
def beside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ThreadedServer]:
    """A controller whose registry has all images of the release."""
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    monkeypatch.delenv("FAIRLEAD_CONTEXT", raising=False)
    images = FakeFleetImages()
    images.open("192.0.2.1:7072")
    images.add_images(*map(build_fleet_image, RELEASE.images.values()))
    with run_threaded_server(tmp_path / "config", lambda: FleetServer(fake_images=images)) as controller:
        yield controller


def import_image(beside: ThreadedServer, reference: str, build: str) -> str:
    """Add a build of an image to the fleet, and return its build tag."""
    image = replace(build_fleet_image(reference, build=build), put_at=beside.server.clock.now())

    async def add_image() -> None:
        beside.server.fake_images.add_images(image)

    beside.do(add_image())
    return add_build_tag(reference, [image.image_id])


def read_json(fairlead: Run, *arguments: str):
    return json.loads(fairlead(*arguments, "-o", "json").out)


def list_warnings(fairlead: Run) -> list[str]:
    return [concern["subject"] for concern in read_json(fairlead, "status")["concerns"] if concern["cluster"]]


def list_running_images(fairlead: Run) -> set[str]:
    return {component["image"] for component in read_json(fairlead, "cluster", "show", "lab")["components"]}


def test_a_rebuilt_image_reaches_the_node_through_plan_and_apply(beside, fairlead: Run, cluster: str) -> None:
    old = import_image(beside, API_PROXY, "")
    assert (fairlead(*PLAN).code, list_warnings(fairlead)) == (0, [])
    new = import_image(beside, API_PROXY, "2")
    assert (list_warnings(fairlead), old in list_running_images(fairlead)) == (["new-images"], True)
    assert read_json(fairlead, "cluster", "show", "lab")["state"] == "ready"

    text, plan = fairlead(*PLAN), read_json(fairlead, *PLAN)
    assert (text.code, f"{old} → {new}" in text.out.partition("Changed images:")[2]) == (2, True)
    [change] = plan["image_changes"]
    assert (change["old_image"], change["new_image"], change["kind"]) == (old, new, "rebuilt")

    assert fairlead(*APPLY, "--pin", plan["pin"]).code == 0
    assert (new in list_running_images(fairlead), fairlead(*PLAN).code, list_warnings(fairlead)) == (True, 0, [])


def test_an_import_between_plan_and_apply_invalidates_the_plan(beside, fairlead: Run, spec: Path) -> None:
    """The moves of both plans are the same, because only an add-on image changes."""
    spec.write_text(f"{spec.read_text()}  addons: {{metricsServer: true}}\n")
    beside.agent("lab-1")
    assert fairlead(*APPLY).code == 0
    import_image(beside, METRICS, "2")
    pin = read_json(fairlead, *PLAN)["pin"]
    import_image(beside, METRICS, "3")
    fairlead(*APPLY, "--pin", pin).expect_error(pin, "fairlead plan")


def test_a_paused_rollout_keeps_the_old_and_the_new_build_pinned(beside, fairlead: Run, cluster: str) -> None:
    old, new = (normalize_reference(import_image(beside, API_PROXY, build)) for build in ("", "2"))
    assert beside.store(list_pinned_images) & {old, new} == {old}
    assert fairlead("rollout", "pause", cluster).code == 0
    assert fairlead(*APPLY, "--no-wait").code == 0
    assert beside.store(list_pinned_images) & {old, new} == {old, new}
    assert fairlead("rollout", "resume", cluster).code == 0
    assert fairlead(*APPLY).code == 0
    assert beside.store(list_pinned_images) & {old, new} == {old, new}  # for `fairlead rollout undo`


def test_undo_returns_to_the_previous_build_or_reports_that_it_is_missing(beside, fairlead: Run, cluster: str) -> None:
    old, new = (import_image(beside, API_PROXY, build) for build in ("", "2"))
    assert fairlead(*APPLY).code == 0
    assert fairlead("rollout", "undo", cluster, "--yes").code == 0
    assert list_running_images(fairlead) & {old, new} == {old}

    import_image(beside, API_PROXY, "3")
    assert fairlead("images", "rm", new, "--force").code == 0
    fairlead("rollout", "undo", cluster, "--yes").expect_error(new, "fairlead images bundle import")


def update_api_proxy(fairlead: Run, cluster: str) -> None:
    """Roll out the fleet's build with the request of `fairlead update`."""
    update = clusters_pb2.VersionUpdate(cluster=f"clusters/{cluster}", rebuilt_images=[catalog.API_PROXY])
    access = FleetAccess("", context=contexts.find("test"))
    access.call(lambda client: client.clusters.ApplyCluster, clusters_pb2.ApplyClusterRequest(update=update))
    assert fairlead(*APPLY).code == 0  # waits for the rollout


@pytest.fixture
def reverted(beside, fairlead: Run, cluster: str) -> str:
    """The build tag of an update that was undone."""
    build = import_image(beside, API_PROXY, "2")
    update_api_proxy(fairlead, cluster)
    assert fairlead("rollout", "undo", cluster, "--yes").code == 0
    return build


def test_a_reverted_build_stays_out_until_an_update(fairlead: Run, cluster: str, spec: Path, reverted: str) -> None:
    spec.write_text(f"{spec.read_text()}  upgrades: {{drain: false}}\n")
    assert fairlead(*APPLY).code == 0
    assert reverted not in list_running_images(fairlead)
    plan = read_json(fairlead, *PLAN)
    assert (plan["unchanged"], list_warnings(fairlead)) == (True, [])
    assert API_PROXY in " ".join(plan["notes"])

    update_api_proxy(fairlead, cluster)
    assert reverted in list_running_images(fairlead)


def test_a_reverted_patch_does_not_replace_a_missing_pin(beside, fairlead: Run, cluster: str, monkeypatch) -> None:
    program = versions.PROGRAMS["coredns"]
    pinned, patch = (f"{versions.get_series(program.version)}.{number}" for number in (80, 90))
    import_image(beside, versions.format_image("coredns", {"coredns": patch}), "1")
    update = clusters_pb2.VersionUpdate(cluster=f"clusters/{cluster}", versions={"coredns": patch})
    access = FleetAccess("", context=contexts.find("test"))
    access.call(lambda client: client.clusters.ApplyCluster, clusters_pb2.ApplyClusterRequest(update=update))
    assert fairlead(*APPLY).code == 0
    assert fairlead("rollout", "undo", cluster, "--yes").code == 0

    monkeypatch.setitem(versions.PROGRAMS, "coredns", replace(program, version=pinned))
    plan = json.dumps(read_json(fairlead, *PLAN))
    assert (f":v{pinned}" in plan, f":v{patch}" in plan) == (True, False)


def test_the_undo_of_a_spec_change_does_not_keep_its_patch_out(
    beside, fairlead: Run, cluster: str, spec: Path, monkeypatch
) -> None:
    program = versions.PROGRAMS["coredns"]
    pinned, patch = (f"{versions.get_series(program.version)}.{number}" for number in (80, 90))
    import_image(beside, versions.format_image("coredns", {"coredns": patch}), "1")
    monkeypatch.setitem(versions.PROGRAMS, "coredns", replace(program, version=pinned))
    spec.write_text(f"{spec.read_text()}  upgrades: {{drain: false}}\n")
    assert fairlead(*APPLY).code == 0
    assert fairlead("rollout", "undo", cluster, "--yes").code == 0
    assert f":v{patch}" in json.dumps(read_json(fairlead, *PLAN))


def test_a_later_import_replaces_a_reverted_build(beside, fairlead: Run, reverted: str) -> None:
    for build in ("3", "2"):
        new = import_image(beside, API_PROXY, build)
        assert [change["new_image"] for change in read_json(fairlead, *PLAN)["image_changes"]] == [new]


def test_the_undo_of_a_spec_change_does_not_keep_its_builds_out(
    beside, fairlead: Run, cluster: str, spec: Path
) -> None:
    new = import_image(beside, API_PROXY, "2")
    spec.write_text(f"{spec.read_text()}  upgrades: {{drain: false}}\n")
    assert fairlead(*APPLY).code == 0
    assert fairlead("rollout", "undo", cluster, "--yes").code == 0
    assert [change["new_image"] for change in read_json(fairlead, *PLAN)["image_changes"]] == [new]


def test_a_stopped_registry_changes_no_pin(beside, fairlead: Run, cluster: str) -> None:
    import_image(beside, API_PROXY, "2")
    beside.server.fake_images.registry = ""
    assert fairlead(*PLAN).code == 0
