"""A preview names the risks that a user could not guess from the command."""

import pytest

from fairlead.api.v1 import clusters_pb2, fleet_ca_pb2, restores_pb2, volumes_pb2
from fairlead_cli.commands.apply import _list_known_losses
from fairlead_cli.commands.fleet_ca.report import format_plan
from fairlead_cli.render.volumes import describe_change
from fairlead_controller.api.actions.restore.preview import _describe_access_effects


@pytest.mark.parametrize("pods", [[], ["shop/web"]])
def test_volume_move_warns_that_it_ignores_disruption_budgets(pods):
    move = volumes_pb2.VolumeOperation(action="move", claim="shop/data", restarted_pods=pods)
    lines = describe_change(volumes_pb2.VolumeChange(operations=[move]), now=0)
    assert any("PodDisruptionBudgets" in line for line in lines) == bool(pods)


def test_fleet_ca_rotation_names_the_s3_key_that_must_be_replaced_first():
    assert "backup set-s3" in format_plan(fleet_ca_pb2.FleetCa())


def test_restore_names_the_rbac_bindings_that_return():
    changes = restores_pb2.RestoreChanges()
    changes.recreated.add(resource="rolebindings", count=1, names=["shop/former"])
    changes.recreated.add(resource="configmaps", count=1, names=["shop/settings"])
    changes.deleted.add(resource="rolebindings", count=1, names=["shop/newer"])
    [effect] = _describe_access_effects(changes)
    assert [name in effect for name in ("shop/former", "shop/settings", "shop/newer")] == [True, False, False]


def test_apply_does_not_prompt_for_a_preview_that_waits_for_missing_images():
    plan = clusters_pb2.PlanClusterResponse(impacts=[{"kind": "unknown", "message": "No preview."}])
    assert _list_known_losses(plan) == ["No preview."]
    plan.findings.add(check="bundle", severity="SEVERITY_ERROR")
    assert _list_known_losses(plan) == []
    assert _list_known_losses(plan, ["bundle"]) == ["No preview."]
