"""A restore compares PersistentVolumes with the live ones and with the directories on the nodes."""

import json
from unittest.mock import Mock

import pytest

from fairlead_controller.model.phased_operation import RestoreSettings
from fairlead_controller.plan.operations.restore import volumes
from fairlead_controller.plan.operations.restore.volumes import VolumeDirectory, build_found_volume, list_findings
from fairlead_testing.planner.world import build_cluster, build_converged_world
from fairlead_wire.kubernetes.annotations import SUSPENDED_BY_RESTORE
from fairlead_wire.protocol.actions import Reconciliation

CLAIM = {"namespace": "shop", "name": "data"}


def build_directory(name, changed_at=0):
    return volumes.VolumeDirectory(changed_at, "lab-1", f"{volumes.get_storage_root(build_cluster())}/{name}")


def copy_volume(phase, policy):
    spec = {"claimRef": {**CLAIM, "uid": "u", "resourceVersion": "7"}, "persistentVolumeReclaimPolicy": policy}
    volume = {"metadata": {"name": "live", "uid": "v"}, "spec": spec, "status": {"phase": phase}}
    return tuple(volumes.copy_live_volumes([volume, {"metadata": {"name": "unclaimed"}, "spec": {}}]))


def reserve(directories, live=(), listed_at=0):
    restore = RestoreSettings(reconciliation=Reconciliation(volumes=live), volumes_listed_at=listed_at)
    return [*map(json.loads, volumes.add_directories(restore, directories).reconciliation.volumes)]


@pytest.mark.parametrize(
    ("phase", "policy", "claims"),
    [("Bound", "Delete", [CLAIM]), ("Released", "Delete", []), ("Released", "Retain", [{**CLAIM, "uid": "u"}])],
)
def test_only_a_volume_in_use_can_bind_to_a_recreated_claim(phase, policy, claims):
    assert [json.loads(copy)["spec"]["claimRef"] for copy in copy_volume(phase, policy)] == claims


@pytest.mark.parametrize(
    ("phase", "listed_at", "names"),
    [
        ("", 0, ["pvc-a"]),
        ("", 2010, ["pvc-a"]),
        ("", 9000, []),
        ("Bound", 0, ["live"]),
        ("Released", 0, ["live", "pvc-a"]),
    ],
)
def test_newest_directory_is_reserved_if_the_live_list_can_have_missed_it(phase, listed_at, names):
    directories = [build_directory("pvc-a_shop_data", 2000), build_directory("pvc-b_shop_data", 1000)]
    reserved = reserve(directories, copy_volume(phase, "Retain") if phase else (), listed_at)
    assert [volume["metadata"]["name"] for volume in reserved] == names
    assert all(volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain" for volume in reserved)


def test_findings_name_each_difference():
    state, directory = build_converged_world().snapshot(), build_directory("pvc-a_shop_data")
    [volume], metadata = reserve([directory]), {"namespace": "shop", "name": "init"}

    def list_subjects(directories, restored, jobs=()):
        return [text.rpartition(": ")[2] for text, _ in volumes.list_findings(state, directories, restored, jobs)]

    assert list_subjects({"lab-1": [directory]}, [volume]) == ["shop/data."]
    volume["spec"]["claimRef"]["uid"] = "bound"
    assert list_subjects({"lab-1": [directory]}, [volume]) == []
    assert list_subjects({"lab-1": []}, [volume]) == ["shop/data."]
    assert list_subjects({}, [volume]) == ["lab-1."]
    assert list_subjects({"lab-1": [directory]}, []) == [f"lab-1:{directory.path}."]
    job = {"metadata": {**metadata, "annotations": {SUSPENDED_BY_RESTORE: "true"}}, "spec": {"suspend": True}}
    assert list_subjects({"lab-1": []}, [], [job, {**job, "spec": {}}, {**job, "metadata": metadata}]) == ["shop/init."]


def test_findings_name_a_volume_whose_node_has_left_the_cluster():
    state, directory = build_converged_world().snapshot(), build_directory("pvc-a_shop_data")
    volume = json.loads(build_found_volume(VolumeDirectory(0.0, "removed", directory.path)))
    volume["spec"]["claimRef"]["uid"] = "bound"
    [(text, next_step)] = list_findings(state, {"lab-1": [directory]}, [volume], ())
    assert "shop/data" in text
    assert "--missing" in next_step


@pytest.mark.parametrize("node", ["lab-1", "removed"])
def test_findings_omit_a_released_volume_because_its_claim_may_have_a_new_one(node):
    state, directory = build_converged_world().snapshot(), build_directory("pvc-a_shop_data")
    volume = json.loads(build_found_volume(VolumeDirectory(0.0, node, directory.path)))
    volume["spec"]["claimRef"]["uid"], volume["status"] = "deleted", {"phase": "Released"}
    assert list(list_findings(state, {"lab-1": []}, [volume], ())) == []


def test_directory_of_a_moved_volume_is_not_offered_for_deletion():
    state = Mock(**{"cluster.spec.spec.addons.local_storage": None, "fleet.list_claims.return_value": ()})
    path = "/opt/local-path-provisioner/pvc-1_shop_data"
    volume = json.loads(build_found_volume(VolumeDirectory(0.0, "old", path)))
    directories = {"old": [], "new": [VolumeDirectory(0.0, "new", path), VolumeDirectory(0.0, "new", "/orphan")]}
    findings = " ".join(text for text, _ in list_findings(state, directories, [volume], ()))
    assert "new:/orphan" in findings
    assert path not in findings
