"""Runs one controller of a lab that has several, with its own IP address, data directory and log."""

from __future__ import annotations

import http.client
import signal
import socket
from contextlib import closing
from dataclasses import dataclass
from enum import StrEnum
from ipaddress import IPv4Address
from pathlib import Path

from fairlead_cli.bringup.processes import StepError, read_log_tail, start_detached
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.controller import process, registry_binary, restic_binary
from fairlead_cli.lab.host import process_table
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.network import LabAddresses

HEALTH_PORT = 7075
HEALTH_TIMEOUT_SECONDS = 2.0
SUPERVISOR_NAME = "fairlead-lab-supervisor"
SUPERVISOR_SCRIPT = 'while "$@"; [ $? -eq 75 ]; do sleep 1; done'
"""Replaces Docker's restart policy. A controller exits with status 75 when it can no longer be the leader."""


class MemberState(StrEnum):
    """The state of a controller, as its process and its health endpoint show it."""

    LEADER = "leader"
    STANDBY = "standby"
    UNRESPONSIVE = "not responding"
    STOPPED = "not running"


@dataclass(frozen=True)
class Member:
    """The controller at a zero-based position in a lab."""

    lab: Lab
    addresses: LabAddresses
    position: int

    @property
    def name(self) -> str:
        """The name that `fairlead fleet show` lists."""
        return self.data.name

    @property
    def address(self) -> IPv4Address:
        """The IP address that the controller listens on and advertises."""
        return self.addresses.get_controller_address(self.position)

    @property
    def database_address(self) -> IPv4Address:
        """The IP address at which this controller connects to PostgreSQL."""
        return self.addresses.get_database_address(self.position)

    @property
    def data(self) -> Path:
        """The controller's data directory."""
        return self.lab.get_controller_data(self.position)

    @property
    def log(self) -> Path:
        """The controller's log."""
        return self.data.with_suffix(".log")

    @property
    def url_file(self) -> Path:
        """The file with the database URL."""
        return self.data.with_suffix(".url")

    @property
    def database_options(self) -> list[str]:
        """The options of every `fairlead-controller` command that opens the database."""
        files = {"--data": self.data, "--database-url-file": self.url_file, "--key-file": self.lab.key_file}
        return [str(argument) for pair in files.items() for argument in pair]

    def find_pid(self) -> int | None:
        """Return the PID of the controller, or None if it is not running."""
        return process_table.find_process("serve", self.data, without=SUPERVISOR_NAME)

    def has_address(self) -> bool:
        """Return whether the controller's IP address is assigned to this machine."""
        with socket.socket() as probe:
            try:
                probe.bind((str(self.address), 0))
            except OSError:
                return False
        return True

    def fetch_state(self) -> MemberState:
        """Return the controller's state."""
        if self.find_pid() is None:
            return MemberState.STOPPED
        connection = http.client.HTTPConnection(str(self.address), HEALTH_PORT, timeout=HEALTH_TIMEOUT_SECONDS)
        with closing(connection):
            try:
                connection.request("GET", "/healthz")
                status = connection.getresponse().status
            except (OSError, http.client.HTTPException):
                return MemberState.UNRESPONSIVE
        return MemberState.LEADER if status == http.client.OK else MemberState.STANDBY

    def is_up(self) -> bool:
        """Return whether the controller is the leader or a standby."""
        return self.fetch_state() in (MemberState.LEADER, MemberState.STANDBY)

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal to the controller if it is running."""
        if pid := self.find_pid():
            process_table.send_signal(pid, number)

    def start(self) -> None:
        """Start the controller, or resume it if it is frozen, and wait until it is the leader or a standby."""
        self.send_signal(signal.SIGCONT)
        pid = process_table.find_process(SUPERVISOR_NAME, self.data)
        if pid is None:
            stop_member(self.data)  # a controller whose supervisor was killed would not be restarted
            process.check_ports_free(self.address, (process.ENROLL_PORT, process.FLEET_PORT, HEALTH_PORT))
            command = ["sh", "-c", SUPERVISOR_SCRIPT, SUPERVISOR_NAME, *self._build_command()]
            pid = start_detached(command, self.log, restic_binary.build_environment(self.lab))

        def is_ready() -> bool:
            if process_table.read_status(pid) is None:
                raise StepError(f"{self.name} exited during startup", self.format_log_tail())
            return self.is_up()

        wait_until(
            is_ready,
            description=f"{self.name} responds on {self.address}:{HEALTH_PORT}",
            timeout=STALL_TIMEOUT_SECONDS,
            advice=self.format_log_tail,
        )

    def kill(self) -> None:
        """End the controller with SIGKILL, like a crash. It stays down until `start` is called."""
        stop_member(self.data, (signal.SIGKILL,))

    def format_log_tail(self) -> str:
        """Return the end of the controller's log, for an error message."""
        return f"Last lines of {self.log}:\n{read_log_tail(self.log)}"

    def _build_command(self) -> list[str | Path]:
        command: list[str | Path] = [product_cli.find_executable("fairlead-controller"), "serve"]
        command += [*self.database_options, "--name", self.name, "--shared-dir", self.lab.shared_directory]
        command += ["--listen", str(self.address), "--advertise-address", str(self.address)]
        command += ["--health-port", str(HEALTH_PORT)]
        if (registry := registry_binary.find_binary(self.lab)) is not None:
            command += ["--registry", registry, "--registry-port", str(process.REGISTRY_PORT)]
        return command


def stop_member(data: Path, signals: tuple[signal.Signals, ...] = ()) -> bool:
    """Stop the controller with this data directory, and return whether it was running.

    The supervisor is stopped first, so that it cannot restart the controller.
    """
    was_running = False
    while pid := process_table.find_process("serve", data):  # the supervisor has the controller's arguments too
        process_table.stop_process(pid, signals)
        was_running = True
    return was_running
