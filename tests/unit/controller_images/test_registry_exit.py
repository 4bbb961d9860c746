"""The exit of the registry process is an error, so that the supervisor restarts and reports it."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from fairlead_controller.images import registry_process
from fairlead_wire.errors import Unreachable
from fairlead_wire.security.channels import Credentials


@pytest.mark.parametrize("program", ["/bin/false", "/bin/true"])
async def test_registry_that_exits_fails_its_task(tmp_path, monkeypatch, program):
    monkeypatch.setattr(registry_process, "_is_registry_serving", AsyncMock(return_value=False))
    credentials = Credentials("fleet", authority=b"ca", chain=b"chain", key=b"key")
    config = registry_process.RegistryProcessConfig(
        Path(program), tmp_path, "127.0.0.1", 0, "", lambda: credentials, AsyncMock()
    )
    endpoints = []
    with pytest.raises(Unreachable):
        await asyncio.wait_for(registry_process.RegistryProcess(config, endpoints.append).run(), 60)
    assert endpoints == [""]
