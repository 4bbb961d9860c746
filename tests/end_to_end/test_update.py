"""`fairlead update` under the soak test's workload and rules. Each test continues the previous one.

The soak test cannot have these steps, because they start from a fleet that 0.4.0 has installed. With
FAIRLEAD_FRESH_INSTALL=1, this checkout installs the fleet instead, which suits only the tests of broken patches.
"""

import os
import re
import signal
from contextlib import contextmanager

import pytest

from fairlead_cli.lab import product_cli
from fairlead_testing.images.upstream_patches import (
    PINNED_RUNC,
    PINNED_TRAEFIK,
    UpstreamPatches,
    add_patches,
    pull_traefik,
)
from fairlead_testing.images.upstream_release import serve_release
from fairlead_testing.images.upstream_server import forward_into
from fairlead_testing.lab.fresh_clone import trust_local_cas
from fairlead_testing.lab.released_lab import install_release
from fairlead_testing.lab.systemd_servers import run_on_server
from fairlead_testing.lab.workstation import create_bundle, install_wheel
from fairlead_testing.soak.application import SITE
from fairlead_testing.soak.cluster import APPLY, CLUSTER, CURRENT_VERSION, SSH_OPTIONS, WAIT_SECONDS
from fairlead_testing.soak.history import History, Probe
from fairlead_testing.soak.preparation import install_with_application, run_soak_lab
from fairlead_testing.soak.runner import StepRecord, format_table, run_step
from fairlead_testing.soak.step import Step
from fairlead_testing.soak.steps import STEPS
from fairlead_testing.soak.steps.ingress import INGRESS_RESTART_LIMITS
from fairlead_wire.images.versions import format_image, get_pinned_versions
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_HOME

pytestmark = pytest.mark.timeout(3600)

RELEASE_COMMIT = "39f64b80"
RELEASED_CONTAINERD = "fairlead/containerd:2.4.3-1"
LATER_RUNC, LATER_TRAEFIK = add_patches(PINNED_RUNC, 2), add_patches(PINNED_TRAEFIK, 2)
PINS = "fairlead_wire/images/versions.toml"
OPTIONS = "--skip-check etcd-disk -y"
RUNC = f"{CONTAINERD_HOME}/bin/runc"


@pytest.fixture(scope="module")
def upstream(tmp_path_factory):
    with serve_release(tmp_path_factory.mktemp("upstream")) as server_and_clone:
        pull_traefik(server_and_clone[1])
        yield server_and_clone


@pytest.fixture
def patches(upstream):
    return UpstreamPatches(upstream[0])


@pytest.fixture(scope="module")
def soak(upstream, tmp_path_factory):
    def provide_both_versions(home):
        checkout = tmp_path_factory.mktemp("release")
        released = install_release(RELEASE_COMMIT, checkout) / "fairlead"
        install_wheel(home, checkout, "released")
        create_bundle(released, home / f"released/bin/{CURRENT_VERSION}.tar", CURRENT_VERSION, ["--no-compress"])
        create_bundle(product_cli.find_executable("fairlead"), home / "fairlead.tar", options=["--no-compress"])
        install_wheel(home, upstream[1])

    def install_and_upgrade(soak):
        soak.model.has_project = False
        install_with_application(soak, CURRENT_VERSION, "released/bin/")
        soak.edit_spec(addons={"ingress": {"allowLists": {"office": ["198.51.100.0/24"]}}})  # a ConfigMap to replace
        soak.edit_spec(tenants={"shop": {"admins": ["alice"]}})
        soak.user.run(f"released/bin/{APPLY}")
        soak.user.run(f"released/bin/fairlead kubeconfig {CLUSTER} --tenant shop --user alice --ttl 8h --out alice")
        start_tenant_pod(soak, "released")
        soak.model.images["containerd"] = RELEASED_CONTAINERD
        for node in soak.model.members:  # as the changelog requires
            run_on_server(node, "ufw allow 7073/tcp")
        trust_local_cas(soak.model.controller)
        upgrade_fairlead(soak)
        start_tenant_pod(soak, "upgraded")
        soak.check_leaks()  # 0.4.0 has no leak guard, so the packets of its installation do not count.

    def provide_this_version(home):
        bundle = home / f"{CURRENT_VERSION}.tar"
        create_bundle(product_cli.find_executable("fairlead"), bundle, CURRENT_VERSION, ["--no-compress"])
        install_wheel(home, upstream[1])

    def install_this_version(soak):
        install_with_application(soak, CURRENT_VERSION)
        trust_local_cas(soak.model.controller)

    if os.environ.get("FAIRLEAD_FRESH_INSTALL"):
        lab = run_soak_lab(provide_this_version, install_this_version)
    else:
        lab = run_soak_lab(provide_both_versions, install_and_upgrade)
    with lab as running:
        # The stand-in's checksums differ in each run, and a kept lab has those of the first.
        [pins] = running.user.home.glob(f"venv/lib/*/site-packages/{PINS}")
        pins.write_bytes((upstream[1] / "proto" / PINS).read_bytes())
        yield running


def start_tenant_pod(soak, name):
    soak.kubectl(f"--kubeconfig alice run {name} --image=nginx")
    soak.kubectl(f"--kubeconfig alice wait pod/{name} --for=condition=Ready --timeout={WAIT_SECONDS}s")


def upgrade_fairlead(soak):
    with soak.expect_no_restart():
        soak.user.run(f"fairlead install {soak.model.controller} --upgrade --bundle fairlead.tar {SSH_OPTIONS}")


def check_step(soak, run, limits=None):
    record = StepRecord(Step(run.__name__, run, limits or {}), History(), outcome="")
    problems = run_step(soak, record, seed=0)
    print(*format_table([record]), sep="\n")
    assert problems == []


def build_and_update(soak, patches, programs, code=0):
    options = " ".join(f"--only {program}" for program in programs)
    with forward_into(patches.server, soak.model.controller):
        return soak.user.run(patches.format_update(f"{options} --from upstream {OPTIONS}", is_build=True), code)


def list_containers(soak, namespace):
    """Return the IDs of the containers in each running pod of a namespace."""
    path = f"/api/v1/namespaces/{namespace}/pods?fieldSelector=status.phase%3DRunning"
    pods = soak.workload.request_api("GET", path)["items"]
    return {
        pod["metadata"]["name"]: [item["containerID"] for item in pod["status"]["containerStatuses"]] for pod in pods
    }


@contextmanager
def expect_only_containerd_replaced(soak, *namespaces):
    def list_processes():
        components = {
            (node, name): container["State"]["StartedAt"]
            for node in soak.model.members
            for name, container in soak.inspect_components(node).items()
            if name != "containerd"
        }
        return components, [list_containers(soak, namespace) for namespace in ("default", "kube-system", *namespaces)]

    before = list_processes()
    yield
    assert list_processes() == before


def read_reported_versions(soak):
    """Return the versions that the runc of each node's containerd and each Traefik pod report."""
    path = f"$(tr '\\0' '\\n' </proc/$(pgrep -f '^{CONTAINERD_HOME}/bin/containerd ')/environ | grep ^PATH=)"
    outputs = [run_on_server(node, f"env {path} runc --version") for node in soak.model.members]
    pods = list_containers(soak, "fairlead-ingress")
    outputs += (soak.kubectl(f"exec --namespace=fairlead-ingress {pod} -- traefik version") for pod in pods)
    return {re.search(r"\d+\.\d+\.\d+", output)[0] for output in outputs}


def assert_later_patches_run(soak):
    assert {run_on_server(node, f"tail -c {len(LATER_RUNC)} {RUNC}") for node in soak.model.members} == {LATER_RUNC}
    images = soak.kubectl("get pods --namespace=fairlead-ingress -o 'jsonpath={..spec.containers[*].image}'")
    assert re.findall(r"traefik:v([\d.]+)", images) == [LATER_TRAEFIK] * len(soak.model.members)


def test_broken_traefik_is_undone_after_the_cli_is_killed(soak, patches):
    def show_cluster():
        return soak.user.json(f"fairlead cluster show {CLUSTER}")

    def kill_update(soak):
        broken = add_patches(PINNED_TRAEFIK, 1)
        patches.publish_traefik(broken, is_broken=True)
        before = show_cluster()
        command = patches.format_update(f"--only traefik --from upstream {OPTIONS} -o json", is_build=True)
        with expect_only_containerd_replaced(soak, "fairlead-ingress"):
            with forward_into(patches.server, soak.model.controller):
                code = soak.user.interrupt(
                    command, broken, when=lambda: show_cluster()["revision"] > before["revision"]
                )
            assert code == -signal.SIGKILL
            assert show_cluster()["revision"] == before["revision"] + 1
            soak.wait_for("the undo has started", lambda: show_cluster()["revision"] > before["revision"] + 1)
            soak.user.run(f"fairlead rollout status {CLUSTER} --wait")
        after = show_cluster()
        assert (after["revision"], after["images"]) == (before["revision"] + 2, before["images"])
        with soak.open_client() as client:
            assert not [item for item in client.images.list_fleet_images().images if item.reference.endswith(broken)]
            assert "update-failed" in {item.code for item in client.fleet.list_concerns().concerns}
        soak.wait_for("the notification has arrived", lambda: soak.inbox.has_warning("update-failed"))

    check_step(soak, kill_update)


def test_broken_runc_fails_no_request(soak, patches):
    def try_broken_patch(soak):
        patches.publish_runc(add_patches(PINNED_RUNC, 1), is_broken=True)
        before = soak.user.json(f"fairlead cluster show {CLUSTER}")
        with expect_only_containerd_replaced(soak, "fairlead-ingress"):
            build_and_update(soak, patches, ["runc"], 1)
        after = soak.user.json(f"fairlead cluster show {CLUSTER}")
        assert (after["revision"], after["images"]) == (before["revision"] + 2, before["images"])

    check_step(soak, try_broken_patch)


def test_update_patches_runc_and_traefik(soak, patches):
    def update(soak):
        assert read_reported_versions(soak) == {"1.5.3", "3.8.0"}
        with expect_only_containerd_replaced(soak):
            soak.user.run(patches.format_update("--check"), 2)
            soak.user.run(patches.format_update(OPTIONS))
        soak.model.images.clear()
        assert read_reported_versions(soak) == {PINNED_RUNC, PINNED_TRAEFIK}
        soak.user.run(patches.format_update("--check"))

    check_step(soak, update, INGRESS_RESTART_LIMITS)


def test_undo_reverts_both(soak):
    def undo(soak):
        with expect_only_containerd_replaced(soak):
            soak.user.run(f"fairlead rollout undo {CLUSTER} {OPTIONS}")
        soak.model.images["containerd"] = RELEASED_CONTAINERD
        assert read_reported_versions(soak) == {"1.5.3", "3.8.0"}

    check_step(soak, undo, INGRESS_RESTART_LIMITS)


def test_update_builds_patches_that_are_newer_than_the_pins(soak, patches):
    def update_beyond_pins(soak):
        soak.model.snapshot_before_upgrade = soak.create_snapshot()
        patches.publish_runc(LATER_RUNC)
        patches.publish_traefik(LATER_TRAEFIK)
        with expect_only_containerd_replaced(soak):
            build_and_update(soak, patches, ["runc", "traefik"])
        soak.model.images["containerd"] = format_image("containerd", {**get_pinned_versions(), "runc": LATER_RUNC})
        assert_later_patches_run(soak)

    check_step(soak, update_beyond_pins, INGRESS_RESTART_LIMITS)


def test_patches_survive_the_restore_of_an_earlier_snapshot(soak):
    def restore(soak):
        snapshot, created = soak.model.snapshot_before_upgrade
        soak.user.run(f"fairlead snapshot restore {snapshot} --yes {CLUSTER}")
        soak.allow_rollback(Probe.API, created)
        soak.wait_until_ready()
        assert_later_patches_run(soak)
        soak.user.run(f"fairlead rollout confirm {CLUSTER} -y")

    check_step(soak, restore, dict.fromkeys(Probe, 180))


def test_fairlead_with_older_pins_downgrades_nothing(soak):
    def upgrade_and_apply(soak):
        upgrade_fairlead(soak)
        soak.user.run(APPLY)
        # Only new pods have the shorter tolerations that the limits of the takeover assume.
        soak.kubectl(f"rollout restart deployment/{SITE}")
        soak.kubectl(f"rollout status deployment/{SITE} --timeout={WAIT_SECONDS}s")
        assert_later_patches_run(soak)

    check_step(soak, upgrade_and_apply, INGRESS_RESTART_LIMITS)


def test_tenant_and_kubeconfig_of_the_release_keep_working(soak):
    before = list_containers(soak, "shop")
    soak.user.run(APPLY)
    assert list_containers(soak, "shop") == before
    start_tenant_pod(soak, "applied")
    # An existing tenant gets no limit that could stop its pods.
    assert "ephemeral-storage" not in soak.kubectl("--kubeconfig alice get pod/applied -o yaml")
    soak.kubectl("--kubeconfig alice delete pods --all")
    soak.user.run("kubectl --kubeconfig alice get pods --namespace=default", 1)


def test_patches_survive_a_takeover_and_reach_an_added_node(soak):
    [takeover] = (step for step in STEPS if step.name == "takeover")
    check_step(soak, takeover.run, takeover.limits)
    assert_later_patches_run(soak)
