"""The registry's certificate is renewed by the wall clock, which can jump."""

from __future__ import annotations

import pytest

from fairlead_controller.images.registry_process import RENEW_AFTER_SECONDS, wait_for_renewal
from fairlead_testing.virtual_time import run_virtual


@pytest.mark.parametrize("jump", [-7200, RENEW_AFTER_SECONDS])
def test_only_a_large_jump_of_the_clock_renews_the_certificate(jump: float) -> None:
    readings = [0, -60, 86_400, jump]
    run_virtual(wait_for_renewal(0, lambda: readings.pop(0)))
    assert readings == []
