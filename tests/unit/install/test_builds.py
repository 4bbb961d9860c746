"""The checks before a build on the server, the deletion of its cache, and an interrupted image import."""

import shutil
from dataclasses import replace
from unittest.mock import Mock

import pytest

from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.administration import DATA_DIRECTORY, parse_command, plan_command
from fairlead_cli.install.bundle_source import BundleSource
from fairlead_cli.install.checks import GIB
from fairlead_cli.install.facts import parse_facts
from fairlead_cli.install.image_needs import check_supply
from fairlead_cli.install.images import ImageSupply, choose_images
from fairlead_cli.install.installation import Installation
from fairlead_cli.install.upgrade import plan_upgrade
from fairlead_testing.install_servers import CONTROLLER, DirectoryHost, build_server, write_programs
from fairlead_wire.errors import Refused

WORK_DIRECTORY = "/var/lib/fairlead-install"


@pytest.fixture
def host(tmp_path):
    host = DirectoryHost(tmp_path)
    write_programs(host.locate("/bin"), "flock")
    host.locate("/var/lib").mkdir(parents=True)
    return host


def test_upgrade_checks_the_server_before_it_builds():
    images = choose_images(build_server(**CONTROLLER | {"ports": ""}, memory_kib=GIB, free_kib=GIB), None, "")
    with pytest.raises(Refused) as raised:
        plan_upgrade(images, FleetAccess(""))
    assert [problem.where for problem in raised.value.problems] == ["web-1 (memory)", "web-1 (disk-space)"]
    assert "Images" in plan_upgrade(images, FleetAccess("", ("memory", "disk-space"))).titles


def test_required_disk_space_depends_on_the_images_and_their_source():
    everything = choose_images(build_server(free_kib=6 * GIB), None, "")
    pulled = replace(everything, names=frozenset({"kube-proxy"}))
    check_supply(pulled, FleetAccess(""))
    for images in (everything, replace(pulled, source="source")):
        with pytest.raises(Refused):
            check_supply(images, FleetAccess(""))


def test_interrupted_restore_resumes_the_import_of_a_released_bundle(host, monkeypatch):
    monkeypatch.setattr(ImageSupply, "provide_controller", Mock())
    monkeypatch.setattr("fairlead_cli.install.administration.check_controller_access", lambda _: [])
    monkeypatch.setattr("fairlead_cli.install.administration._run_command", Mock())
    bundle = Mock(BundleSource, is_released=True, opened=None, location="url", describe_verification=str)

    def plan_restore(**facts):
        observed = parse_facts(host.read("print_facts")).model_dump()
        flags = {name: value for name, value in observed.items() if value is True}
        images = ImageSupply(build_server(host=host, **flags, **facts), bundle, "v1.37.2")
        plan = plan_command(parse_command(["restore", "--from", f"{DATA_DIRECTORY}a.db"]), images, FleetAccess(""))
        return {step.name: step.action for step in plan.steps}

    plan_restore()["Images"](print)
    resumed = plan_restore(**CONTROLLER)
    assert "Fleet registry" in resumed
    resumed["Build cache"](print)
    assert "Fleet registry" not in plan_restore(**CONTROLLER)
    assert not host.locate(WORK_DIRECTORY).exists()


@pytest.mark.parametrize(("free_gib", "agent_waits"), [(30, False), (5, True)])
def test_agent_waits_for_the_cache_deletion_only_on_a_small_disk(tmp_path, monkeypatch, free_gib, agent_waits):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setattr("fairlead_cli.install.installation.check_connections", lambda *_: [])
    server = build_server(free_kib=free_gib * GIB, has_build=1)
    server.host.change = Mock()
    server.host.change_unlocked = Mock()
    plan = Installation([server], choose_images(server, None, ""), FleetAccess(""), tmp_path / "spec").build_plan()
    steps = {step.name: step for step in plan.steps}
    assert ("Build cache" in steps["Agent on web-1"].after) == agent_waits
    assert "Build cache" in steps["Cluster"].after  # its preflight checks measure the free space
    assert steps["Build tools"].after == steps["Controller"].after == ("Images",)
    steps["Build cache"].action(print)
    assert server.host.change.called == agent_waits


def test_disk_and_bundle_are_measured(host):
    write_programs(host.locate("/bin"), "df wc")
    host.put("/var/lib/fairlead-controller/fairlead.db")
    host.put(f"{WORK_DIRECTORY}/build/bundle.tar", "12345")
    total_kib, free_kib = map(int, host.read("read_controller_disk_kib").split())
    assert free_kib < total_kib == shutil.disk_usage(host.root).total // 1024
    assert host.read("read_built_bundle_bytes") == "5"


def test_deleting_the_build_tools_keeps_the_results(host):
    for name in ("go-build", "go-modules", "toolchain", "images", "downloads", "go"):
        host.put(f"{WORK_DIRECTORY}/build/cache/{name}/file")
    host.read("remove_build_tools")
    assert {path.name for path in host.locate(f"{WORK_DIRECTORY}/build/cache").iterdir()} == {
        "images",
        "downloads",
        "go",
    }


def test_cache_deletion_leaves_no_directory(host):
    host.put(f"{WORK_DIRECTORY}/build/cache/file")
    host.read("remove_build_cache")
    assert not host.locate(WORK_DIRECTORY).exists()


def test_status_changes_when_the_wait_for_another_command_ends(host):
    write_programs(host.locate("/bin"), stubs={"flock": "[ -e waited ]", "sleep": "touch waited"})
    assert "waiting" not in host.read("lock_server").splitlines()[-1]
    assert host.read("lock_server") == ""
