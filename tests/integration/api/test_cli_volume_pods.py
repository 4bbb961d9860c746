"""A volume command returns when the pods that it has interrupted are ready, and otherwise only warns."""

from __future__ import annotations

import json

import pytest

from fairlead_cli.commands import volume_pods
from fairlead_controller.volumes.cluster.objects import parse_readiness
from fairlead_testing.controller.tenant_world import FAULT, TenantWorld
from fairlead_wire.errors import Refused, Unreachable

SLOW_START = (None, Unreachable(FAULT), False, True)


@pytest.fixture
def world(beside, monkeypatch, tmp_path, fairlead):
    monkeypatch.setattr(volume_pods, "POLL_SECONDS", 0.01)
    return TenantWorld(beside, monkeypatch, tmp_path, fairlead)


def test_restore_undo_and_move_wait_for_the_new_pod(world):
    for run, command in (
        (world.read, "restore data -y"),
        (world.read, "undo data -y"),
        (world.admin, "move shop-bank/ledger --to lab-3 -y"),
    ):
        world.pod_states = [*SLOW_START]
        change = run(command)
        assert world.pod_states == [True], command
        assert "db-0" not in "".join(change["warnings"])


@pytest.mark.parametrize(("phase", "remaining"), [("bind", 1), ("stage", len(SLOW_START))])
def test_a_rollback_waits_only_if_the_pods_have_stopped(world, phase, remaining):
    world.errors[phase] = Refused(FAULT)
    world.pod_states = [*SLOW_START]

    assert world.member("restore data -y").code == 1
    assert len(world.pod_states) == remaining


@pytest.mark.parametrize(
    ("state", "next_step"),
    [(False, "describe pod db-0"), (None, "get events"), (Unreachable(FAULT), "get pods")],
)
def test_a_pod_that_does_not_return_is_only_a_warning(world, monkeypatch, state, next_step):
    monkeypatch.setattr(volume_pods, "READY_SECONDS", 2.0)
    monkeypatch.setattr(volume_pods, "CREATION_SECONDS", 0.0)
    world.pod_states = [state]

    result = world.member("restore data -y -o json")

    change = json.loads(result.out)
    assert (result.code, change["operations"][0]["phase"]) == (0, "await-confirmation")
    assert next_step in change["warnings"][-1]
    assert next_step in result.err
    assert world.read("confirm data -y")["warnings"] == []


def test_only_the_current_pods_of_the_claim_count():
    def build_pod(name, phase, ready="False", claim="data", **metadata):
        return {
            "metadata": {"name": name, **metadata},
            "spec": {"volumes": [{"persistentVolumeClaim": {"claimName": claim}}]},
            "status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]},
        }

    pods = [
        build_pod("lost", "Running", "True", deletionTimestamp="1970-01-01T00:00:30Z"),
        build_pod("old", "Running", "True", deletionTimestamp="1970-01-01T00:01:30Z"),
        build_pod("evicted", "Failed"),
        build_pod("other", "Pending", claim="log"),
        build_pod("new", "Pending"),
        build_pod("job", "Succeeded"),
        build_pod("web", "Running", "True"),
    ]

    assert parse_readiness(pods, "shop/data", 60) == {
        "shop/old": False,
        "shop/new": False,
        "shop/job": True,
        "shop/web": True,
    }
