"""Runs a fleet that waits longer for virtual machines whose clock is slow.

A guest times its heartbeats, inspections and connectivity checks by its own clock, so a controller outside it would
give up too early. The controller and the CLI have no options for these timeouts, so a startup hook extends them.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from fairlead_testing.lab.bare_servers import BareServers, run_bare_servers
from fairlead_testing.lab.virtual_machine import choose_clock_slowdown

STARTUP_HOOK = """
import sys

if "serve" in sys.orig_argv:
    from functools import partial
    from fairlead_controller.api.actions import preflight
    from fairlead_controller.dispatch import server, sessions
    from fairlead_controller.reconcile import operations

    preflight.INSPECT_TIMEOUT_SECONDS *= {factor}
    operations.CONNECTIVITY_TIMEOUT_SECONDS *= {factor}
    default = sessions.SessionSettings()
    patient = sessions.SessionSettings(missed=default.missed * {factor}, hello=default.hello * {factor})
    server.DispatchSettings = partial(server.DispatchSettings, patient)
elif any(arg.endswith("/fairlead") for arg in sys.orig_argv[:2]):
    from fairlead_cli import client

    client.PLAN_TIMEOUT_SECONDS *= {factor}
"""


@contextmanager
def run_patient_fleet(name: str) -> Iterator[BareServers]:
    """Run a controller and one lab server, with timeouts that match `slow_clock_if_emulated`."""
    factor = choose_clock_slowdown()
    with TemporaryDirectory() as hooks, pytest.MonkeyPatch.context() as patch:
        Path(hooks, "sitecustomize.py").write_text(STARTUP_HOOK.format(factor=factor), encoding="utf-8")
        patch.setenv("PYTHONPATH", hooks, prepend=":")
        with run_bare_servers(name, count=1) as fleet:
            fleet.patience = factor
            yield fleet
