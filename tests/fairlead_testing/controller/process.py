"""Runs a real controller as a subprocess and reads its log."""

from __future__ import annotations

import json
import os
import queue
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import grpc

from fairlead_controller.app import main
from fairlead_testing.ports import reserve_port
from fairlead_wire.security.channels import Credentials, open_channel

PROGRAM = "import sys; from fairlead_controller.app import run; sys.exit(run())"
TIMEOUT_SECONDS = 90.0


@dataclass
class ControllerProcess:
    """A controller subprocess with its data in `directory`. `args` are extra arguments for `serve`.

    The fleet is created in the PostgreSQL database in `url_file`, or else in SQLite. A controller with
    `creates_fleet=False` joins an existing fleet. `host` is the loopback address to listen on.
    """

    directory: Path
    args: tuple[str, ...] = ()
    environment: dict[str, str] = field(default_factory=lambda: dict(os.environ))
    fleet_port: int = field(default_factory=reserve_port)
    registry_port: int = field(default_factory=reserve_port)
    process: subprocess.Popen[str] | None = None
    url_file: Path | None = None
    host: str = "127.0.0.1"
    enroll_port: int = field(default_factory=reserve_port)
    creates_fleet: bool = True
    prelude: str = ""
    """Python code that the process runs first, for example to inject a fault."""

    def __post_init__(self) -> None:
        if self.creates_fleet:
            args = ["init", *self._database_args, "--address", self.host, "--enrol-port", str(self.enroll_port)]
            args += ["--fleet-port", str(self.fleet_port), "--context-file", str(self.directory / "admin.json")]
            assert main(args) == 0
        self._lines: queue.Queue[dict[str, Any]] = queue.Queue()

    @property
    def data(self) -> Path:
        return self.directory / "data"

    @property
    def _database_args(self) -> list[str]:
        return ["--data", str(self.data), *(["--database-url-file", str(self.url_file)] if self.url_file else [])]

    @property
    def registry(self) -> str:
        return f"{self.host}:{self.registry_port}"

    @property
    def pid(self) -> int:
        assert self.process is not None
        return self.process.pid

    def start(self) -> None:
        args = ["serve", *self._database_args, "--listen", self.host, "--log-format", "json"]
        args += ["--registry-port", str(self.registry_port), *self.args]
        environment = {**self.environment, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)}
        self.process = subprocess.Popen(
            [sys.executable, "-c", f"{self.prelude}\n{PROGRAM}", *args],
            env=environment,
            stderr=subprocess.PIPE,
            text=True,
        )
        self._lines = queue.Queue()
        threading.Thread(target=_read_log, args=(self.process, self._lines), daemon=True).start()

    def wait_for_log(self, event: str) -> dict[str, Any]:
        """Wait for the next log entry with this event and return it."""
        log_entries: list[dict[str, Any]] = []
        # one deadline for all lines, or a steady log would never time out
        end = time.monotonic() + TIMEOUT_SECONDS
        while True:
            try:
                line = self._lines.get(timeout=max(0, end - time.monotonic()))
            except queue.Empty:
                raise AssertionError(f"the controller did not log {event!r}. Its log: {log_entries}") from None
            log_entries.append(line)
            if line["event"] == event:
                return line

    def kill(self) -> None:
        """Kill the controller with SIGKILL."""
        assert self.process is not None
        self.process.kill()
        self.process.wait(TIMEOUT_SECONDS)

    def stop(self) -> int:
        """Stop the controller with SIGTERM and return its exit code."""
        assert self.process is not None
        self.process.terminate()
        return self.process.wait(TIMEOUT_SECONDS)

    def send_signal(self, number: int) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    def wait_for_exit(self) -> int:
        """Wait until the controller exits, and return its exit code."""
        assert self.process is not None
        return self.process.wait(TIMEOUT_SECONDS)

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def close(self) -> None:
        if self.process is not None:
            self.kill()

    def credentials(self) -> Credentials:
        context = json.loads((self.directory / "admin.json").read_text())
        return Credentials(
            context["fleet_id"], *(context[name].encode() for name in ("authority", "certificate", "key"))
        )

    def channel(self) -> grpc.aio.Channel:
        return open_channel(f"{self.host}:{self.fleet_port}", self.credentials())


def list_child_pids(pid: int) -> list[int]:
    """Return the PIDs of a process's running children."""
    children = []
    for entry in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, ValueError):
            state, parent = (entry / "stat").read_text().rpartition(")")[2].split()[:2]
            if int(parent) == pid and state not in "ZX":
                children.append(int(entry.name))
    return children


def wait_until(condition: Callable[[], bool], seconds: float = 10.0) -> None:
    """Poll until `condition` is true, and fail after `seconds`."""
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, f"the condition was not met within {seconds} s"
        time.sleep(0.01)


def has_exited(pid: int) -> bool:
    """Return whether the process has exited. A zombie counts as exited."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "ZX"
    except OSError:
        return True


def _read_log(process: subprocess.Popen[str], lines: queue.Queue[dict[str, Any]]) -> None:
    assert process.stderr is not None
    with process.stderr:
        for line in process.stderr:
            try:
                lines.put(json.loads(line))
            except ValueError:
                lines.put({"event": line.strip()})
