"""`serve --init-address` creates a fleet on the first start, and keeps it on later starts."""

from __future__ import annotations

import shutil
from contextlib import closing
from pathlib import Path

import pytest

from fairlead_cli.local_state import contexts
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.ports import reserve_port

pytestmark = pytest.mark.slow


def test_fleet_is_created_only_once(tmp_path: Path) -> None:
    context_file, ports = tmp_path / "first.json", (str(reserve_port()), str(reserve_port()))
    options = ("--init-address", "127.0.0.1", "--init-context-file", str(context_file))
    with closing(
        ControllerProcess(tmp_path, (*options, "--enrol-port", ports[0], "--fleet-port", ports[1]))
    ) as process:
        shutil.rmtree(process.data)
        process.start()
        endpoint = process.wait_for_log("serving")["fleet"]
        context = contexts.load(context_file)
        assert context.endpoint == endpoint == f"127.0.0.1:{ports[1]}"
        assert process.stop() == 0
        process.start()
        process.wait_for_log("serving")
        assert contexts.load(context_file) == context
