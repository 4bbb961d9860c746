"""Stops, kills and starts the controller of a lab, which is a process on this machine."""

from __future__ import annotations

import os
import signal

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.lab import network, product_cli
from fairlead_cli.lab.controller import process
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.workloads import eventually


def stop_controller(lab: Lab) -> None:
    assert process.stop_controller(lab)


def start_controller(lab: Lab) -> None:
    """Start the current version of the controller, unless a controller is running."""
    process.start_controller(lab, network.require_addresses(lab))


def kill_controller(lab: Lab) -> None:
    """Kill the controller and wait for its ports to close, which happens after its main thread has exited."""
    pid = process.find_pid(lab)
    assert pid is not None
    os.kill(pid, signal.SIGKILL)
    host = network.require_addresses(lab).host
    ports = (process.ENROLL_PORT, process.FLEET_PORT)
    eventually(lambda: not any(process.is_listening(host, port) for port in ports), "the controller exits")


def run_controller_command(lab: Lab, *args: str) -> None:
    """Run a `fairlead-controller` command on the lab's data directory."""
    program = product_cli.find_executable("fairlead-controller")
    run_checked([program, *args, "--data", lab.controller_data], timeout=120, advice="See its output")
