"""A preview names the risks that a user could not guess from the command."""

import pytest

from fairlead.api.v1 import fleet_ca_pb2, volumes_pb2
from fairlead_cli.commands.fleet_ca.report import format_plan
from fairlead_cli.render.volumes import describe_change


@pytest.mark.parametrize("pods", [[], ["shop/web"]])
def test_volume_move_warns_that_it_ignores_disruption_budgets(pods):
    move = volumes_pb2.VolumeOperation(action="move", claim="shop/data", restarted_pods=pods)
    lines = describe_change(volumes_pb2.VolumeChange(operations=[move]), now=0)
    assert any("PodDisruptionBudgets" in line for line in lines) == bool(pods)


def test_fleet_ca_rotation_names_the_s3_key_that_must_be_replaced_first():
    assert "backup set-s3" in format_plan(fleet_ca_pb2.FleetCa())
