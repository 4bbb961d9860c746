"""Canceling a reboot keeps only the nodes that are still out of service."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.rolling_operation import RebootSettings, WaveNode, WaveStage
from fairlead_controller.plan.operations.reboot import cancel_reboot, start_reboot


@pytest.mark.parametrize(("error", "stage"), [("", WaveStage.WORK), ("c did not return", WaveStage.UNCORDON)])
def test_cancellation_waits_for_a_rebooting_node_unless_the_reboot_has_failed(error: str, stage: WaveStage) -> None:
    wave = (WaveNode("b", WaveStage.DRAIN, True, 1.0, 1.0), WaveNode("c", WaveStage.WORK, True, 1.0, 1.0))
    rolling = replace(start_reboot("op", RebootSettings(tuple("abcd"), ("a",)), 1.0), wave=wave, error=error)
    canceled = cancel_reboot(rolling, 2.0)
    assert [entry.stage for entry in canceled.wave] == [WaveStage.UNCORDON, stage]
    assert (canceled.reboot.node_ids, canceled.error) == (("a", "b", "c"), "")
