"""Starts and stops the controllers of a lab that has several: a leader and its standbys, which share PostgreSQL."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead_cli.bringup.processes import CommandResult, StepError, try_command
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.lab import install, product_cli
from fairlead_cli.lab.controller import postgres, process
from fairlead_cli.lab.controller.member import Member, MemberState, stop_member
from fairlead_cli.lab.names import MAX_CONTROLLERS, Lab
from fairlead_cli.lab.network import LabAddresses, add_bridge_address
from fairlead_cli.local_state import contexts

ELECTION_TIMEOUT_SECONDS = 120.0


def list_members(lab: Lab, addresses: LabAddresses) -> list[Member]:
    """Return the lab's controllers."""
    return [Member(lab, addresses, position) for position in range(lab.controllers)]


def find_leader(members: Sequence[Member]) -> Member | None:
    """Return the controller that reports itself as the leader, or None."""
    return next((member for member in members if member.fetch_state() is MemberState.LEADER), None)


def wait_for_leader(members: Sequence[Member]) -> Member:
    """Wait until one of these controllers is the leader, and return it."""
    return wait_until(
        lambda: find_leader(members),
        description=f"{' or '.join(member.name for member in members)} is the leader",
        timeout=ELECTION_TIMEOUT_SECONDS,
        advice=members[0].format_log_tail,
    )


def check_controllers(lab: Lab, addresses: LabAddresses) -> str | None:
    """Return a status if all controllers are up, one is the leader, and the context lists them, otherwise None."""
    members = list_members(lab, addresses)
    if not (_has_all_endpoints(members) and all(member.has_address() and member.is_up() for member in members)):
        return None
    leader = find_leader(members)
    return _format_status(leader) if leader else None


def assign_addresses(lab: Lab, addresses: LabAddresses, image: str) -> None:
    """Add the controllers' IP addresses to the lab's bridge."""
    for member in list_members(lab, addresses):
        if not member.has_address():
            add_bridge_address(lab, image, f"{member.address}/32")


def ensure_controllers(lab: Lab, addresses: LabAddresses, report: ReportStatus) -> str:
    """Create the fleet and start the controllers as needed, and return a status. PostgreSQL must be running."""
    members = list_members(lab, addresses)
    process.claim_context(lab)
    prepare_files(members)
    if not lab.context.exists():
        report("creating the fleet")
        _initialize_fleet(members[0])
    for member in members:
        report(f"starting {member.name}")
        member.start()
    report("waiting for a leader")
    leader = wait_for_leader(members)

    def learn_endpoints() -> bool:
        install.list_nodes(lab)  # every response lists the controllers, and the client saves them in the context
        return _has_all_endpoints(members)

    wait_until(
        learn_endpoints,
        description=f"context `{lab.name}` has the addresses of all controllers",
        timeout=ELECTION_TIMEOUT_SECONDS,
        advice=leader.format_log_tail,
    )
    return _format_status(leader)


def prepare_files(members: Sequence[Member]) -> None:
    """Create the shared directory, and each controller's data directory and database URL file."""
    for member in members:
        member.lab.shared_directory.mkdir(exist_ok=True, mode=0o700)
        member.data.mkdir(exist_ok=True, mode=0o700)
        postgres.write_url_file(member.lab, member.database_address, member.url_file)


def stop_controllers(lab: Lab) -> int:
    """Stop all controllers of a lab, and return how many were running."""
    return sum(stop_member(lab.get_controller_data(position)) for position in reversed(range(MAX_CONTROLLERS)))


def _has_all_endpoints(members: Sequence[Member]) -> bool:
    """Return whether the lab's context exists and can fail over to each controller."""
    path = members[0].lab.context
    endpoints = contexts.load(path).endpoints if path.exists() else ()
    return all(f"{member.address}:{process.FLEET_PORT}" in endpoints for member in members)


def _initialize_fleet(first: Member) -> None:
    """Create the fleet and the admin context. If an interrupted run created the fleet, only write the context."""
    lab = first.lab
    lab.context.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    if lab.key_file.exists() and _run_controller_command(first, "admin-cert", "--name", "admin").ok:
        return
    ports = ["--enrol-port", str(process.ENROLL_PORT), "--fleet-port", str(process.FLEET_PORT)]
    result = _run_controller_command(first, "init", "--address", str(first.address), *ports)
    if not result.ok:
        raise StepError(
            f"`fairlead-controller init` failed: {result.last_message.rstrip('.')}",
            f"Run `{lab.format_command('up')}` to retry",
        )


def _run_controller_command(member: Member, *arguments: str) -> CommandResult:
    program = product_cli.find_executable("fairlead-controller")
    command = [str(program), *arguments, *member.database_options, "--context-file", str(member.lab.context)]
    return try_command(command, timeout=STALL_TIMEOUT_SECONDS)


def _format_status(leader: Member) -> str:
    standbys = leader.lab.controllers - 1
    return f"{leader.name} leads on {leader.address}, {standbys} standby{'s' if standbys > 1 else ''}"
