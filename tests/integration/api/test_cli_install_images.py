"""`fairlead install` against a running controller: the images that it imports, and when it writes the kubeconfigs."""

import json
import re
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.bundle_source import open_bundle_option
from fairlead_cli.install.checks import GIB
from fairlead_cli.install.image_needs import add_other_release_steps
from fairlead_cli.install.images import ImageSupply, choose_images
from fairlead_cli.install.plans import Plan
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.recovery_files import get_recovery_directory
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.images import small_bundle
from fairlead_testing.images.bundle_site import write_release_bundle
from fairlead_testing.install_servers import CONTROLLER, build_server
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskState

pytestmark = pytest.mark.slow

SPEC = """apiVersion: fairlead/v1
kind: Cluster
metadata: {name: main}
spec:
  kubernetes: v1.37.2
  runtime: containerd
  controlPlane: {schedulable: true}
"""
APPLY = ("apply", "-f", "cluster.yaml")
ADD_IMAGES = ("install", "web-1", "--images-only", "--bundle", "b", "-y")


@pytest.fixture(autouse=True)
def server(beside, tmp_path, monkeypatch):
    """The controller's server. Its SSH commands do nothing."""

    async def enable_registry():
        beside.server.images.set_registry_endpoint("192.0.2.10:7072")

    def connect(access, *_):
        access.context = contexts.find("test")

    beside.do(enable_registry())
    host = Mock(target="", local_address="", read=lambda *_: "")
    host.name = "web-1"
    server = build_server(host=host, node_id="id-web-1", node_fleet="ours", agent_state="running", **CONTROLLER)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setattr(FleetAccess, "connect", connect)
    monkeypatch.setattr("fairlead_cli.commands.install.open_servers", lambda *_: nullcontext([server]))
    monkeypatch.setattr("fairlead_cli.install.installation.check_connections", lambda *_: [])
    monkeypatch.setattr("fairlead_cli.install.installation.find_kubectl", lambda: Path("kubectl"))
    write_release_bundle(Path("b"))
    Path("cluster.yaml").write_text(SPEC)
    return server


def add_node(beside, **options):
    beside.agent("web-1", **options)
    node = beside.store(lambda stored: stored.nodes.get_by_name("web-1"))
    capabilities = (Capability.CONTAINERD, Capability.NODE_POOLS, Capability.UPGRADE_REVIEW, Capability.REHEARSAL)
    beside.store(lambda stored: stored.nodes.put(replace(node, facts=replace(node.facts, capabilities=capabilities))))


def succeed(fairlead, *arguments):
    result = fairlead(*arguments, "-o", "json")
    assert result.code == 0, result.err
    return json.loads(result.out)


@pytest.mark.parametrize(
    ("spec", "added"),
    [
        (SPEC + "  addons: {ingress: {hostPorts: true}}", ["gateway-api", "ingress-gate", "traefik"]),
        (
            SPEC + "  addons: {ingress: {hostPorts: true, acme: a@b.test}}",
            ["acme-issuer", "gateway-api", "ingress-gate", "traefik"],
        ),
        (SPEC.replace("true", "true, address: 192.0.2.200"), ["keepalived"]),
        (SPEC.replace("containerd", "docker"), ["cri-dockerd"]),
        (SPEC + "  workers: {}\n  pools: {old: {match: {a: b}, runtime: docker}}", ["cri-dockerd"]),
    ],
    ids=["add-on", "acme", "vip", "runtime", "empty-pool"],
)
def test_apply_on_another_machine_is_refused_until_its_advice_has_added_the_images(beside, fairlead, spec, added):
    add_node(beside, images=set())
    assert {"restic", "registry", "network-policies"} <= set(succeed(fairlead, *ADD_IMAGES)["images"])
    succeed(fairlead, *APPLY)
    (get_recovery_directory(contexts.find("test").fleet_id) / "image-source.json").unlink()
    Path("new.yaml").write_text(spec)
    refusal = fairlead("apply", "-f", "new.yaml")
    refusal.expect_error("[bundle]", *added)
    assert fairlead("plan", "-f", "cluster.yaml").code == 0
    before = dict(beside.server.images.all())
    write_release_bundle(Path("rebuilt"))
    advice = re.search("`fairlead (install [^`]*)`", refusal.err)[1].replace("HOST", "web-1")
    assert succeed(fairlead, *advice.split(), "--bundle", "rebuilt", "-y")["images"] == added
    assert all(beside.server.images.all()[name] == image for name, image in before.items())
    succeed(fairlead, "apply", "-f", "new.yaml", "--no-wait")


def test_helm_image_is_added_only_for_a_spec_with_charts(fairlead):
    assert "helm" not in succeed(fairlead, *ADD_IMAGES)["images"]
    Path("cluster.yaml").write_text(SPEC + "  charts: [{name: shop, chart: ./shop, valuesFiles: [shop.yaml]}]")
    assert succeed(fairlead, *ADD_IMAGES)["images"] == ["helm"]


def test_images_that_a_node_has_are_not_required(beside, fairlead):
    add_node(beside)
    succeed(fairlead, "bundle", "import", "b", "controller")
    succeed(fairlead, *APPLY)


def test_upgrade_and_restore_get_the_version_of_the_cluster(beside, fairlead, server, monkeypatch):
    add_node(beside)
    Path("cluster.yaml").write_text(SPEC.replace("v1.37.2", "v1.37.3"))
    succeed(fairlead, *APPLY)
    Path("cluster.yaml").unlink()
    for options, expected in (((), ["v1.37.3"]), (("--kubernetes", "v1.37.2"), ["v1.37.2", "v1.37.3"])):
        changes = succeed(fairlead, "install", "web-1", "--upgrade", "--dry-run", *options)
        assert re.findall(r"Kubernetes (v[\d.]+)", str(changes)) == expected

    assert "v1.37.3" in str(succeed(fairlead, "install", "web-1", "--upgrade", "--dry-run", "--bundle", "b"))

    imported, plan = [], Plan()
    monkeypatch.setattr(ImageSupply, "import_into_fleet", lambda supply, *_: imported.append(supply.release))
    add_other_release_steps(plan, choose_images(server, None, ""), FleetAccess("", context=contexts.find("test")), {})
    plan.steps[0].action(print)
    assert imported == ["v1.37.3"]


@pytest.mark.parametrize(
    ("free_percent", "kubelet", "options", "is_replaced"),
    [
        (16, "", (), False),
        (18, "", (), True),
        (16, "", ("--skip-check", "disk-space"), True),
        (16, "{config: {evictionHard: {nodefs.available: 5%, imagefs.available: 5%}}}", (), True),
    ],
    ids=["in-reserve", "enough", "skipped", "lower-thresholds"],
)
def test_upgrade_replaces_the_controller_only_if_its_images_fit(
    beside, fairlead, server, monkeypatch, free_percent, kubelet, options, is_replaced
):
    add_node(beside)
    Path("cluster.yaml").write_text(SPEC + (f"  components: {{kubelet: {kubelet}}}" if kubelet else ""))
    succeed(fairlead, *APPLY)
    server.host.read = lambda function, *_: f"{100 << 20} {free_percent << 20}" if "disk" in function else ""
    replace_controller = Mock(side_effect=StepError("the test ends here", ""))
    monkeypatch.setattr("fairlead_cli.install.upgrade.upgrade_controller", replace_controller)
    assert fairlead("install", "web-1", "--upgrade", "--bundle", "b", "-y", *options).code == 1
    assert replace_controller.called == is_replaced


@pytest.mark.parametrize(
    ("options", "free_gib", "facts", "is_built"),
    [
        ("--upgrade", 21, {}, False),
        ("--upgrade", 29, {}, True),
        ("--upgrade --skip-check disk-space", 10, {}, True),
        ("--upgrade", 21, {"has_build": True}, True),
        ("--upgrade", 10, {"has_build": True}, False),
        ("--upgrade", 21, {"has_controller_disk": True}, True),
        ("--upgrade", 18, {"has_controller_disk": True}, False),
        ("--images-only", 18, {}, False),
    ],
    ids=["short", "enough", "skipped", "resumed", "resumed-short", "own-disk", "own-disk-short", "images-only"],
)
def test_build_starts_only_if_it_fits_in_addition_to_the_reserve(
    beside, fairlead, server, monkeypatch, options, free_gib, facts, is_built
):
    """The disk has 200 GiB, of which 17 GiB must stay free."""
    add_node(beside)
    succeed(fairlead, *APPLY)
    facts = {"controller_disk_kib": (200 * GIB, free_gib * GIB), **facts}
    server = replace(server, facts=server.facts.model_copy(update=facts))
    monkeypatch.setattr("fairlead_cli.commands.install.open_servers", lambda *_: nullcontext([server]))
    build = Mock(side_effect=StepError("the test ends here", ""))
    monkeypatch.setattr(ImageSupply, "obtain", build)

    preview = fairlead("install", "web-1", *options.split(), "--dry-run")
    assert fairlead("install", "web-1", *options.split(), "-y").code == 1

    assert build.called == is_built
    if not is_built:
        preview.expect_error("web-1 (disk-space)")


def test_upgrade_and_restore_keep_builds_with_newer_debian_packages(beside, fairlead, server, monkeypatch):
    def import_bundle(name, libssl):
        """Import a bundle as an upgrade or restore does, and return the names of the images that it has changed."""
        status = f"Package: libssl3\nVersion: {libssl}\n".encode()
        monkeypatch.setattr(small_bundle, "BASE", {"/var/lib/dpkg/status": status})
        bundle = open_bundle_option(str(write_release_bundle(Path(name))), "", small_bundle.build_silent_step())
        supply = choose_images(server, bundle, "")
        before = dict(beside.server.images.all())
        supply.import_into_fleet(FleetAccess("", context=contexts.find("test")), lambda _: None)
        after = beside.server.images.all()
        return {name for name, tag in supply.list_references().items() if after[tag] != before.get(tag)}

    add_node(beside)
    import_bundle("patched", "3.5-1+deb13u1")
    succeed(fairlead, *APPLY)
    checked = {"kubelet", "containerd", "api-proxy", "restic", "agent", "controller"}
    assert import_bundle("older", "3.5-1") & checked == {"agent", "controller"}
    # The plan is not empty, because a revision also pins the images that the cluster does not run.
    plan = json.loads(fairlead("plan", "-f", "cluster.yaml", "-o", "json").out)
    assert (plan["moves"], plan["image_changes"]) == ([], [])

    succeed(fairlead, "images", "rm", "fairlead/api-proxy:3.0")
    assert import_bundle("older-again", "3.5-1") & checked == {"agent", "controller", "api-proxy"}
    assert import_bundle("same", "3.5-1+deb13u1") >= checked


def test_resumed_install_keeps_the_version_that_was_imported(beside, fairlead):
    add_node(beside)
    succeed(fairlead, "bundle", "import", str(write_release_bundle(Path("old"), "v1.37.3")))
    Path("cluster.yaml").unlink()
    assert re.findall(r"Kubernetes (v[\d.]+)", str(succeed(fairlead, "install", "web-1", "--dry-run"))) == ["v1.37.3"]


def test_kubeconfigs_are_written_although_an_addon_fails(beside, fairlead, monkeypatch):
    def report(assignment):
        for item in report_all_healthy(assignment):
            is_addon = item.subject is Subject.OBJECT and "metrics-server" in item.name
            yield replace(item, state=TaskState.FAILED, message="rejected") if is_addon else item

    monkeypatch.setattr("fairlead_cli.bringup.fleet.MAX_RETRIES", 0)
    add_node(beside, report=report)
    fairlead("install", "web-1", "--bundle", "b", "-y").expect_error("metricsServer")
    for path in ("kubeconfig", f"config/recovery/{contexts.find('test').fleet_id}/main.kubeconfig"):
        assert "fairlead-main" in Path(path).read_text()
