"""Runs a real Dex on loopback. The first use installs a pinned version from the Go module proxy."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fairlead_testing.controller.process import wait_until
from fairlead_testing.ports import reserve_port
from fairlead_testing.programs import ensure_dex
from fairlead_testing.sso.mock_issuer import write_loopback_certificate
from fairlead_testing.sso.scripted_browser import ScriptedBrowser

EMAIL, GROUP = "kilgore@kilgore.trout", "authors"
"""The user that the `mockCallback` connector of Dex logs in."""


@dataclass(frozen=True)
class Dex:
    """A running Dex, with its issuer URL and the file of its CA."""

    url: str
    ca_file: Path

    def is_ready(self) -> bool:
        """Return whether Dex serves its signing keys."""
        try:
            return ScriptedBrowser(self.ca_file.read_text()).request(f"{self.url}/keys").status == 200
        except OSError:
            return False


@contextmanager
def run_dex(directory: Path, clients: Sequence[Mapping[str, Any]]) -> Iterator[Dex]:
    """Run Dex with these `staticClients`. It shows its approval page before each login."""
    (ca_file, server_file), endpoint = write_loopback_certificate(directory), f"127.0.0.1:{reserve_port()}"
    dex, config_file = Dex(f"https://{endpoint}/dex", ca_file), directory / "dex.yaml"
    config = {
        "issuer": dex.url,
        "storage": {"type": "memory"},
        "web": {"https": endpoint, "tlsCert": str(server_file), "tlsKey": str(server_file)},
        "connectors": [{"type": "mockCallback", "id": "mock", "name": "Example"}],
        "staticClients": clients,
    }
    config_file.write_text(json.dumps(config))
    command, log_file = [ensure_dex(), "serve", config_file], directory / "dex.log"
    with log_file.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            wait_until(lambda: process.poll() is not None or dex.is_ready(), 60)
            assert process.poll() is None, log_file.read_text()
            yield dex
        finally:
            process.kill()
