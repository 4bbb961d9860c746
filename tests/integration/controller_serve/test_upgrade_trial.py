"""An upgraded controller passes its trial only while it responds to requests."""

import asyncio
import os
import time
from dataclasses import replace

import pytest

from fairlead_agent.upgrade.record import Phase, UpgradeRecord
from fairlead_agent.upgrade.replacement import controller_probe, controller_state
from fairlead_controller.process import setup
from fairlead_controller.process.serve import run_controller
from fairlead_controller.wiring.config import ServeConfig
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.ports import reserve_port


@pytest.mark.parametrize("has_options", [False, True])
async def test_controller_that_listens_but_hangs_does_not_pass(tmp_path, monkeypatch, has_options):
    clock = Clock(time.time, os.urandom)
    config = ServeConfig(tmp_path / "data", "127.0.0.1", reserve_port(), reserve_port())
    endpoints = setup.FleetEndpoints("127.0.0.1", config.enroll_port, config.fleet_port)
    admin = setup.ContextRequest(setup.make_user_principal("admin", "admin"), tmp_path / "admin.json", days=1)
    await setup.init_fleet(config.data_dir, endpoints, setup.get_default_key_source(config.data_dir), admin, clock)
    command = ["serve", "--data", str(config.data_dir)]
    if has_options:
        config = replace(config, listen="127.0.0.2", enroll_port=reserve_port())
        command += ["--listen", config.listen, f"--enrol-port={config.enroll_port}"]
    record = UpgradeRecord("1", "image", "new", "old", "controller", {"Cmd": command}, phase=Phase.TRIAL)
    state = controller_state.ControllerState(tmp_path, [config.fleet_port], None)
    monkeypatch.setattr(controller_state, "STABLE_SECONDS", 0)
    async with run_controller(config, None, clock):
        assert await asyncio.to_thread(state.has_passed, record)
        monkeypatch.setattr(controller_probe, "TIMEOUT_SECONDS", 0.5)
        assert not state.has_passed(record)  # this call blocks the controller's event loop
