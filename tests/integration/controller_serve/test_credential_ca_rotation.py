"""A credential for CI, which nothing refreshes, during a rotation of the fleet CA."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead import AsyncClient
from fairlead.client import contexts
from fairlead_cli.commands.fleet_ca import rotate
from fairlead_controller.dispatch import fleet_ca_rotator
from fairlead_testing.controller.restartable_controller import run_restartable_controller

pytestmark = pytest.mark.slow


async def test_credential_blocks_the_drop_until_it_is_rotated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path))
    monkeypatch.setattr(fleet_ca_rotator, "ROUND_SECONDS", 0.02)
    monkeypatch.setattr(fleet_ca_rotator, "IDLE_SECONDS", 0.2)
    monkeypatch.setattr(rotate, "POLL_SECONDS", 0.05)
    async with run_restartable_controller(tmp_path) as fleet:

        async def create_credential() -> None:
            result = await fleet.cli("user", "create", "ci", "--role", "viewer", "--out", "-")
            monkeypatch.setenv("FAIRLEAD_CREDENTIAL", result.out)

        async def run_job() -> None:
            async with AsyncClient(contexts.VARIABLE_CONTEXT) as client:
                await client.fleet.get_fleet()

        await create_credential()
        assert (await fleet.cli("fleet", "rotate-ca", "--yes")).code == 2
        await run_job()
        async with fleet.connect() as admin:
            assert [item.name for item in (await admin.fleet_ca.get_fleet_ca()).ca.dependents] == ["people/ci"]

        await create_credential()
        await run_job()  # The controller waits until the new secret is in use.
        assert (await fleet.cli("fleet", "rotate-ca", "--yes", "--resume")).code == 0
        await fleet.restart()
        await run_job()
