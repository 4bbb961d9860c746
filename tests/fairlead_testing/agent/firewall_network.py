"""Network namespaces around one node, for sending real packets through the rules that its agent writes. Needs root."""

from __future__ import annotations

import asyncio
import select
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass

from fairlead_agent.firewall.node_firewall import NodeFirewallReconciler
from fairlead_agent.host.commands import run_checked
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.pod_network.namespace import NetworkNamespace, create_namespace
from fairlead_wire.protocol.assignment import Assignment

DEADLINE_SECONDS = 20
_SENTINEL_PORT = 9


@dataclass
class Host:
    """A network namespace that forwards packets. Its IPv6 addresses are usable at once."""

    namespace: NetworkNamespace

    @property
    def prefix(self) -> tuple[str, ...]:
        return ("nsenter", f"--net={self.namespace.path}")

    async def run(self, script: str) -> str:
        return await run_checked((*self.prefix, "sh", "-ec", script))

    async def link(self, name: str, other: Host, other_name: str = "eth0") -> None:
        """Connect two hosts with a veth pair."""
        await self.run(f"ip link add {name} type veth peer name {other_name} netns {other.namespace.path}")
        await self.run(f"ip link set {name} up")
        await other.run(f"ip link set {other_name} up")

    async def open_socket(self, protocol: str, address: str, port: int = 0) -> socket.socket:
        """Return a non-blocking socket that is bound in this namespace."""
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
        sock = await self.namespace.run(lambda: socket.socket(family, kind | socket.SOCK_NONBLOCK))
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind((address, port))
        return sock

    def build_reconciler(self, assignment: Assignment) -> NodeFirewallReconciler:
        return NodeFirewallReconciler(lambda: PersistentState(assignment), lambda name, message: None, self.prefix)


@asynccontextmanager
async def create_host() -> AsyncIterator[Host]:
    """Create a host that exists until the block ends."""
    namespace = await create_namespace()
    try:
        host = Host(namespace)
        await host.run(
            "ip link set lo up; cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding;"
            "echo 0 >ipv6/conf/default/accept_dad; echo 0 >ipv4/conf/all/rp_filter; echo 0 >ipv4/conf/default/rp_filter"
        )
        yield host
    finally:
        namespace.close()


async def is_delivered(
    client: Host, source: str, server: Host, target: str, protocol: str, port: int, listener: tuple[str, int] = ("", 0)
) -> bool:
    """Return whether a datagram or a connection reaches the server. `listener` is its socket's address after DNAT.

    A later connection to an unfiltered port takes the same path, so its arrival proves that the wait is over.
    """
    loop = asyncio.get_running_loop()
    address, listening_port = listener if listener[1] else (target, port)
    with ExitStack() as stack:
        receiver = stack.enter_context(await server.open_socket(protocol, address, listening_port))
        sentinel = stack.enter_context(await server.open_socket("tcp", address, _SENTINEL_PORT))
        sentinel.listen()

        async def connect_to_sentinel() -> None:
            follower = stack.enter_context(await client.open_socket("tcp", source))
            await asyncio.wait_for(loop.sock_connect(follower, (address, _SENTINEL_PORT)), DEADLINE_SECONDS)

        await connect_to_sentinel()  # resolves the neighbors' hardware addresses
        sender = stack.enter_context(await client.open_socket(protocol, source))
        if protocol == "tcp":
            receiver.listen()
        sender.connect_ex((target, port))
        if protocol == "udp":
            sender.send(b"x")
        await connect_to_sentinel()
        return bool(select.select([receiver], [], [], 0)[0])
