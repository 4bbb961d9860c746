"""A timeout of the state machine pauses while the server is overloaded. A restart would delay a rollback."""

from __future__ import annotations

import pytest

from fairlead_agent.machine.events import record_overload
from fairlead_agent.machine.view import Moment, View


@pytest.mark.parametrize(
    ("sample_times", "deadline"),
    [
        pytest.param([900], 1180, id="before the start"),
        pytest.param([990], 1200, id="at the start"),
        pytest.param([1170], 1210, id="just before the deadline"),
        pytest.param([1050, 1055, 1200], 1245, id="twice"),
        pytest.param([1190], 1180, id="after the deadline"),
        pytest.param(range(0, 4000, 5), 2800, id="always"),
    ],
)
def test_overload_adds_its_duration_to_a_running_timeout(sample_times, deadline):
    view = View()
    for time in sample_times:
        view = record_overload(view, Moment(time, 0), until=time + 30)
    assert view.compute_deadline(1000, 180) == deadline
