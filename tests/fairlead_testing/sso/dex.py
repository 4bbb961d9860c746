"""Runs a real Dex on loopback. The first use installs a pinned version from the Go module proxy."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fairlead_cli.builder.cache import BuildCache, compute_key, get_default_cache_root
from fairlead_cli.builder.go import toolchain
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_testing.controller.process import wait_until
from fairlead_testing.ports import reserve_port
from fairlead_testing.sso.mock_issuer import write_loopback_certificate
from fairlead_testing.sso.scripted_browser import ScriptedBrowser

GO_VERSION = "go1.27.5"
# The tags of Dex are not valid module versions. Its API is a separate module, which must be from the same commit.
_COMMIT = "20261021142137-75eb19238e10"
_PACKAGE = "github.com/dexidp/dex/cmd/dex"
_MODULES = (f"github.com/dexidp/dex/api/v2@v2.4.1-0.{_COMMIT}", f"{_PACKAGE}@v0.0.0-{_COMMIT}")
INSTALL_TIMEOUT_SECONDS = 1200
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


def ensure_dex_binary() -> Path:
    """Return the path of the Dex program, and install it if it is not cached."""
    cache = BuildCache(get_default_cache_root(os.environ, Path.home()))
    path = cache.get_directory("programs", compute_key(*_MODULES)) / "dex"
    if path.exists():
        return path
    step, search_path = StepReporter("go", ignore_progress, time.monotonic), os.environ.get("PATH", "")
    go = toolchain.ensure_toolchain(cache, step, search_path, toolchain.DEFAULT_LOCATIONS, GO_VERSION)
    environment = {**os.environ, **toolchain.ENVIRONMENT, "CGO_ENABLED": "0"}
    # `go install` refuses a module that has a `replace` directive, so a temporary module depends on it.
    with cache.create_scratch_dir() as scratch, cache.write_atomically(path) as temporary:
        for arguments in (
            ("mod", "init", "fairlead.test/dex"),
            ("get", _MODULES[0]),
            ("get", "-tool", _MODULES[1]),
            ("build", "-trimpath", "-gcflags=all=-N -l", "-o", str(temporary), _PACKAGE),
        ):
            command = [go.program, *arguments]
            subprocess.run(command, cwd=scratch, env=environment, check=True, timeout=INSTALL_TIMEOUT_SECONDS)
    return path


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
    command, log_file = [ensure_dex_binary(), "serve", config_file], directory / "dex.log"
    with log_file.open("w") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            wait_until(lambda: process.poll() is not None or dex.is_ready(), 60)
            assert process.poll() is None, log_file.read_text()
            yield dex
        finally:
            process.kill()
