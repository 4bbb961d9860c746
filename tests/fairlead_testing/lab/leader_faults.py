"""Makes the leader of a lab with several controllers fail: killed, frozen, or partitioned by firewall rules."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

from fairlead_cli.lab import network
from fairlead_cli.lab.controller import group, postgres, process
from fairlead_cli.lab.controller.member import Member, MemberState
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.workloads import eventually

LeaderFault = Callable[[Member], AbstractContextManager[None]]
PARTITION_TIMEOUT_SECONDS = 300
"""The kernel ends a partition after this time, even if the test process was killed."""


@contextmanager
def kill(member: Member) -> Iterator[None]:
    """Kill a controller, which stays down during the block."""
    member.kill()
    yield


@contextmanager
def freeze(member: Member) -> Iterator[None]:
    """Stop a controller's process for the duration of the block. Its connections stay open."""
    member.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        member.send_signal(signal.SIGCONT)


@contextmanager
def partition(member: Member) -> Iterator[None]:
    """Drop a controller's traffic with PostgreSQL, agents and clients for the duration of the block.

    The rules match only this controller's own addresses and ports. Its health port stays reachable.
    """
    table = f"ip fairlead-test-{member.lab.name}"
    sockets = [
        f"{member.address} . {port}" for port in (process.ENROLL_PORT, process.FLEET_PORT, process.REGISTRY_PORT)
    ]
    sockets.append(f"{member.database_address} . {postgres.PORT}")
    # Packets are dropped after they were sent, so that the sender sees no error.
    rules = f"""
        table {table}
        delete table {table}
        table {table} {{
          set sockets {{
            type ipv4_addr . inet_service; timeout {PARTITION_TIMEOUT_SECONDS}s; elements = {{ {", ".join(sockets)} }}
          }}
          chain arriving {{
            type filter hook input priority -500; ip daddr . tcp dport @sockets drop; ip saddr . tcp sport @sockets drop
          }}
          chain leaving {{
            type filter hook postrouting priority -500; oifname "{member.lab.bridge}" ip saddr . tcp sport @sockets drop
          }}
        }}
    """
    try:
        subprocess.run(["nft", "-f", "-"], input=rules, text=True, timeout=30, check=True)
        yield
    finally:
        subprocess.run(["nft", f"add table {table}; delete table {table}"], timeout=30, check=True)


FAULTS: tuple[LeaderFault, ...] = (kill, freeze, partition)


@contextmanager
def replace_leader(lab: Lab, fault: LeaderFault) -> Iterator[Member]:
    """Make the leader fail for the duration of the block, and yield the new leader.

    Afterward, wait until the former leader is a standby in a new process.
    """
    members = group.list_members(lab, network.require_addresses(lab))
    former = group.wait_for_leader(members)
    pid = former.find_pid()
    try:
        with fault(former):
            yield group.wait_for_leader([member for member in members if member != former])
    finally:
        former.start()
    eventually(
        lambda: former.find_pid() != pid and former.fetch_state() is MemberState.STANDBY,
        f"{former.name} has restarted as a standby",
    )
