"""Runs the lab's controller as an ordinary process that listens on the host's address in the lab's network."""

from __future__ import annotations

import os
import signal
import socket
from collections.abc import Sequence
from ipaddress import IPv4Address
from pathlib import Path

from fairlead_cli.bringup.processes import CommandResult, StepError, read_log_tail, start_detached, try_command
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.controller import registry_binary, restic_binary
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.network import LabAddresses

ENROLL_PORT = 7070
FLEET_PORT = 7071
REGISTRY_PORT = 7072  # the fleet's image registry
STOP_TIMEOUT_SECONDS = 15.0
POLL_INTERVAL_SECONDS = 0.05  # a check starts no process


def get_log_path(lab: Lab) -> Path:
    """Return the path of the controller's log."""
    return lab.directory / "controller.log"


def get_pidfile_path(lab: Lab) -> Path:
    """Return the path of the controller's PID file."""
    return lab.directory / "controller.pid"


def find_pid(lab: Lab) -> int | None:
    """Return the PID of the lab's controller, or None if it is not running.

    A command that was interrupted right after starting the controller wrote no PID file, so all processes are searched
    as a fallback.
    """
    try:
        saved_pid = int(get_pidfile_path(lab).read_text(encoding="ascii"))
    except (OSError, ValueError):
        saved_pid = 0
    if saved_pid and is_lab_controller(lab, saved_pid, just_started=True):
        return saved_pid
    all_pids = (int(path.name) for path in Path("/proc").glob("[0-9]*"))
    return next((pid for pid in all_pids if is_lab_controller(lab, pid)), None)


def is_lab_controller(lab: Lab, pid: int, just_started: bool = False) -> bool:
    """Return whether a process is the lab's controller. PIDs are reused, so this checks its command line.

    The command line is empty for a zombie, and for a moment after a process starts.
    """
    try:
        arguments = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
        state = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[0]
    except OSError:
        return False
    if arguments == [b""]:
        return just_started and state not in "ZX"
    return b"serve" in arguments and str(lab.controller_data).encode() in arguments


def is_listening(address: IPv4Address, port: int) -> bool:
    """Return whether a TCP port accepts connections."""
    try:
        with socket.create_connection((str(address), port), timeout=1):
            return True
    except OSError:
        return False


def is_up(lab: Lab, addresses: LabAddresses) -> bool:
    """Return whether the lab's controller is running, both of its ports accept connections, and its context exists."""
    ports = (ENROLL_PORT, FLEET_PORT)
    return (
        find_pid(lab) is not None and lab.context.exists() and all(is_listening(addresses.host, port) for port in ports)
    )


def is_initialized(lab: Lab) -> bool:
    """Return whether the fleet has been created, including its context, which is written last."""
    return lab.context_marker.exists() and lab.controller_data.exists() and lab.context.exists()


def initialize_fleet(lab: Lab, addresses: LabAddresses) -> None:
    """Create the controller's data and the admin context, unless they exist.

    An earlier `init` may have been interrupted before it created the fleet, or before it wrote the context.
    `admin-cert` fails in the first case and writes the context in the second.
    """
    claim_context(lab)
    if is_initialized(lab) or (
        lab.controller_data.exists() and run_controller_command(lab, "admin-cert", "--name", "admin").ok
    ):
        return
    lab.context.unlink(missing_ok=True)  # left over from a deleted fleet
    lab.context.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    ports = ["--enrol-port", str(ENROLL_PORT), "--fleet-port", str(FLEET_PORT)]
    result = run_controller_command(lab, "init", "--address", str(addresses.host), *ports)
    if not result.ok:
        raise StepError(
            f"`fairlead-controller init` failed: {result.last_message.rstrip('.')}",
            f"Run `{lab.format_command('up')}` to retry",
        )


def require_context_name(lab: Lab) -> None:
    """Raise StepError if the CLI context with the lab's name, and its key, belong to another fleet."""
    if not lab.context_marker.exists() and lab.context.exists():
        raise StepError(
            f"context `{lab.name}` already exists and does not belong to this lab. It was not changed",
            f"Choose another lab name with --name. If you no longer need the existing context, delete {lab.context}",
        )


def claim_context(lab: Lab) -> None:
    """Record that the CLI context with the lab's name belongs to this lab. Raises StepError if the name is taken."""
    require_context_name(lab)
    lab.directory.mkdir(parents=True, exist_ok=True)
    lab.context_marker.write_text("\n", encoding="ascii")


def run_controller_command(lab: Lab, *arguments: str) -> CommandResult:
    """Run a `fairlead-controller` command that writes the lab's context."""
    files = ["--data", str(lab.controller_data), "--context-file", str(lab.context)]
    return try_command(
        [product_cli.find_executable("fairlead-controller"), *arguments, *files], timeout=STALL_TIMEOUT_SECONDS
    )


def start_controller(lab: Lab, addresses: LabAddresses) -> None:
    """Start the controller unless it is running, and wait until it is listening.

    The controller of a new lab also creates the fleet, which saves loading the program a second time.
    """
    if find_pid(lab) is None:
        check_ports_free(addresses.host)
        program = product_cli.find_executable("fairlead-controller")
        arguments = [str(program), "serve", "--data", str(lab.controller_data), "--listen", str(addresses.host)]
        if (registry := registry_binary.find_binary(lab)) is not None:
            arguments += ["--registry", str(registry), "--registry-port", str(REGISTRY_PORT)]
        if not lab.controller_data.exists():
            arguments += ["--init-address", str(addresses.host), "--init-context-file", str(lab.context)]
        pid = start_detached(arguments, get_log_path(lab), restic_binary.build_environment(lab))
        get_pidfile_path(lab).write_text(f"{pid}\n", encoding="ascii")
    wait_until(
        lambda: require_running(lab) and is_up(lab, addresses),
        description=f"the controller is listening on {addresses.host}",
        timeout=STALL_TIMEOUT_SECONDS,
        advice=lambda: f"Last lines of {get_log_path(lab)}:\n{read_log_tail(get_log_path(lab))}",
        period=POLL_INTERVAL_SECONDS,
    )


def require_running(lab: Lab) -> bool:
    """Return True if the controller is running. Otherwise raise StepError, because waiting longer is pointless."""
    if find_pid(lab) is None:
        raise StepError(
            "the controller exited during startup",
            f"Last lines of {get_log_path(lab)}:\n{read_log_tail(get_log_path(lab))}",
        )
    return True


def check_ports_free(address: IPv4Address, ports: Sequence[int] = (ENROLL_PORT, FLEET_PORT)) -> None:
    """Raise StepError if another program is listening on one of the controller's ports.

    The registry's port is not checked. The registry waits for it, and the controller works without the registry until
    then.
    """
    for port in ports:
        if is_listening(address, port):
            raise StepError(
                f"cannot start the controller: port {port} is already in use",
                f"Run `ss -ltnp sport = :{port}` to find the process that uses it, then stop that process",
            )


def ensure_controller(lab: Lab, addresses: LabAddresses) -> str:
    """Initialize and start the controller as needed, and return a status with its address."""
    claim_context(lab)
    is_starting = find_pid(lab) is not None and not is_listening(addresses.host, FLEET_PORT)
    if lab.controller_data.exists() and not is_starting:
        initialize_fleet(lab, addresses)  # completes an interrupted first start
    start_controller(lab, addresses)
    images = f", registry on port {REGISTRY_PORT}" if registry_binary.find_binary(lab) else ""
    return f"listening on {addresses.host}:{FLEET_PORT}{images}"


def stop_controller(lab: Lab) -> bool:
    """Stop the controller with SIGTERM, then SIGKILL after a timeout, and return whether it was running."""
    pid = find_pid(lab)
    if pid is None:
        return False
    os.kill(pid, signal.SIGTERM)
    try:
        wait_until(
            lambda: find_pid(lab) is None,
            description="the controller exits",
            timeout=STOP_TIMEOUT_SECONDS,
            advice=lambda: "",
        )
    except StepError:
        os.kill(pid, signal.SIGKILL)
    return True
