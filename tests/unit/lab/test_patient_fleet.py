"""Python only prints an error in a startup hook, so a renamed timeout would look like a slow virtual machine."""

import pytest

from fairlead_cli import client
from fairlead_controller.api.actions import preflight
from fairlead_controller.dispatch import server
from fairlead_controller.reconcile import operations
from fairlead_testing.lab.patient_fleet import STARTUP_HOOK


@pytest.mark.parametrize(
    ("command", "factors"),
    [
        (["/bin/fairlead-controller", "serve"], [8, 8, 1]),
        (["/bin/fairlead", "apply"], [1, 1, 8]),
        (["-m", "pytest"], [1, 1, 1]),
    ],
)
def test_startup_hook_extends_the_timeouts_of_its_program(command, factors, monkeypatch):
    timeouts = [
        (preflight, "INSPECT_TIMEOUT_SECONDS"),
        (operations, "CONNECTIVITY_TIMEOUT_SECONDS"),
        (client, "PLAN_TIMEOUT_SECONDS"),
    ]
    for module, name in timeouts:
        monkeypatch.setattr(module, name, 1)
    monkeypatch.setattr(server, "DispatchSettings", server.DispatchSettings)  # restores it after the test
    default = server.DispatchSettings().sessions
    monkeypatch.setattr("sys.orig_argv", ["python", *command])

    exec(STARTUP_HOOK.format(factor=8), {})

    assert [getattr(module, name) for module, name in timeouts] == factors
    sessions = server.DispatchSettings().sessions
    assert (sessions.missed, sessions.hello) == (default.missed * factors[0], default.hello * factors[0])
