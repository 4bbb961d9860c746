"""Follow the upgrade guide from one minor version to the next, on three control plane nodes and two workers under load.

The tests share one lab and are fastest in this order. To repeat one of them on the lab of the previous run:

    FAIRLEAD_KEEP_LABS=1 pytest tests/end_to_end/test_minor_upgrade.py -s -k undo
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pytest

from fairlead_cli.lab.host import docker
from fairlead_controller.plan import catalog
from fairlead_testing.lab.fault_lab import FaultLab
from fairlead_testing.lab.upgrade import guide, load
from fairlead_testing.lab.upgrade.objects import WEB, build_web_budget
from fairlead_testing.lab.upgrade.upgrade_lab import NEW, OBJECT_COUNT, OLD, UpgradeLab, run_upgrade_lab
from fairlead_testing.lab.workloads import eventually

BAD_FLAG = "goaway-chance"
BAD_COMPONENTS = {catalog.APISERVER: {"args": {BAD_FLAG: "0.9"}}}
"""The value has the right type, but the API server refuses to start with more than 0.02."""
MIN_REQUESTS = 20
"""Fewer successful requests mean that the load was not running."""


@pytest.fixture(scope="module")
def shared_lab() -> Iterator[UpgradeLab]:
    with run_upgrade_lab("minor") as lab:
        yield lab


@pytest.fixture
def old(shared_lab: UpgradeLab) -> UpgradeLab:
    """The lab at the old version."""
    shared_lab.return_to_old_version()
    return shared_lab


@pytest.fixture
def upgraded(shared_lab: UpgradeLab) -> UpgradeLab:
    """The lab at the new version."""
    if shared_lab.list_mismatches(NEW):
        shared_lab.run("apply", "-f", str(shared_lab.write_spec()))
    return shared_lab


def assert_cluster_works(lab: UpgradeLab, version: str) -> None:
    """Check the version of every component, the stored objects, scheduling, `kubectl exec` and `kubectl logs`."""
    lab.wait_until_serving()
    assert lab.list_mismatches(version) == []
    assert lab.kube.list_runtimes() == ["docker" if node == lab.workers[0] else "containerd" for node in lab.nodes]
    nodes = json.loads(lab.kube(*guide.read_command("kubectl get nodes", {}), "-o", "json"))["items"]
    assert [node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes] == [version] * len(lab.nodes)
    assert [node["metadata"]["name"] for node in nodes if node["spec"].get("unschedulable")] == []
    assert json.loads(lab.kube("get", "--raw", "/version"))["gitVersion"] == version
    assert len(lab.recorded_objects) >= OBJECT_COUNT
    assert lab.list_changed_objects() == []
    lab.kube("exec", f"deployment/{WEB}", "--", "sh", "-c", f"echo checked {version} > /proc/1/fd/1")
    logs = ("logs", f"--selector=app={WEB}", "--tail=500")
    eventually(lambda: f"checked {version}" in lab.kube(*logs), "the pod's log has the new line", 30)


def assert_load_was_served(lab: UpgradeLab, results: load.LoadResults) -> None:
    """Check that the Deployment always responded, and that no acknowledged write is lost."""
    print(results.api, results.pages)
    assert results.pages.failures == []
    assert min(results.pages.succeeded, len(results.written)) > MIN_REQUESTS
    stored = lab.kube("get", "configmaps", f"--namespace={load.NAMESPACE}", "-o=jsonpath={.items[*].metadata.name}")
    assert set(results.written) - set(stored.split()) == set()


def set_budget(lab: UpgradeLab, min_available: int) -> None:
    lab.kube.apply_objects(build_web_budget(min_available))
    lab.kube("wait", f"poddisruptionbudget/{WEB}", f"--for=jsonpath={{.status.desiredHealthy}}={min_available}")


def test_plan_lists_the_phases_waves_and_evictions(old: UpgradeLab) -> None:
    assert old.follow_guide("plan", spec=old.write_spec()).code == 2
    review = old.json("plan", "-f", str(old.write_spec()))["upgrade"]
    assert (review["from_version"], review["to_version"]) == (OLD, NEW)
    assert review["point_of_no_return"] in [phase["name"] for phase in review["phases"]]
    drained = [wave for wave in review["waves"] if wave["drains"]]
    docker_worker, default_worker = old.workers  # Pools take turns in the order of their names.
    assert [wave["nodes"] for wave in drained] == [[default_worker], [docker_worker]]
    pods = old.kube("get", "pods", f"--selector=app={WEB}", "-o=jsonpath={.items[*].metadata.name}").split()
    assert {eviction["pod"] for wave in drained for eviction in wave["evictions"]} == {f"default/{pod}" for pod in pods}


def test_plan_refuses_a_budget_that_can_never_be_met(old: UpgradeLab) -> None:
    set_budget(old, min_available=2)
    try:
        refused = old.follow_guide("plan", spec=old.write_spec())
        assert refused.code == 1
        assert f"default/{WEB}" in refused.output + refused.errors
        assert old.follow_guide("plan", spec=old.write_spec(upgrades={"drain": False})).code == 2
    finally:
        set_budget(old, min_available=1)


def test_rehearsal_catches_a_bad_flag_before_anything_is_replaced(old: UpgradeLab) -> None:
    containers, spec = old.list_container_ids(), old.write_spec(components=BAD_COMPONENTS)
    assert old.follow_guide("plan", spec=spec).code == 2, "the flag must pass validation"
    for command in ("rehearse", "apply"):
        failed = old.follow_guide(command, spec=spec)
        assert failed.code == 1
        assert BAD_FLAG in failed.output + failed.errors
    assert old.get_phase() == "rehearsal"
    assert old.follow_guide("rollout undo", "--yes").ok
    assert old.list_container_ids() == containers


def test_undo_halfway_returns_to_the_old_version_and_fails_no_request(old: UpgradeLab) -> None:
    before = old.list_container_ids()
    with old.run_load() as results:
        assert old.follow_guide("apply", "--no-wait", spec=old.write_spec()).ok
        old.wait_for_phase("controllers")
        assert old.follow_guide("rollout pause").ok
        version = json.loads(old.kube("get", "--raw", "/version"))
        assert (version["gitVersion"], version["emulationMinor"]) == (NEW, OLD.split(".")[1])
        assert old.follow_guide("rollout undo", "--yes").ok
    assert_cluster_works(old, OLD)
    assert_load_was_served(old, results)
    assert results.api.failures == []
    after = old.list_container_ids()
    replaced = {component for node in old.nodes for component, _ in before[node].items() - after[node].items()}
    assert {catalog.APISERVER} <= replaced <= {catalog.APISERVER, catalog.CONTROLLER_MANAGER, catalog.SCHEDULER}


def test_upgrade_completes_after_a_node_and_the_controller_are_killed(old: UpgradeLab) -> None:
    spec, victim, faults = old.write_spec(), old.control_planes[-1], FaultLab(old.lab)
    assert old.follow_guide("rehearse", spec=spec).ok
    with old.run_load() as results:
        assert old.follow_guide("apply", "--no-wait", spec=spec).ok
        old.wait_for_phase("finalize-apiservers", "finalize-controllers")
        faults.kill_controller()
        docker.run("kill", victim)
        faults.start_controller()
        old.boot(victim)
        assert old.get_phase(), "the upgrade ended before the faults"
        assert old.follow_guide("apply", spec=spec).ok
    assert_cluster_works(old, NEW)
    assert_load_was_served(old, results)  # API requests may fail while a control plane node is down.
    assert old.follow_guide("plan", spec=spec).code == 0


def test_undo_after_the_upgrade_names_a_snapshot_that_restores_the_old_version(upgraded: UpgradeLab) -> None:
    refused = upgraded.follow_guide("rollout undo", "--yes")
    assert refused.code == 1
    assert upgraded.list_mismatches(NEW) == []
    snapshot = re.search(r"snapshot\s+restore\s+([\w.-]+)", refused.errors)
    assert snapshot, refused.errors
    upgraded.restore(snapshot[1])
    assert_cluster_works(upgraded, OLD)
