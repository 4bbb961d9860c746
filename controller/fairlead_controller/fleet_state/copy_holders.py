"""Finds the node that shares the controller's server, and the other nodes that store copies of its data."""

from __future__ import annotations

import errno
import socket
from collections.abc import Collection
from dataclasses import dataclass
from functools import lru_cache
from ipaddress import ip_address

from fairlead_controller.model.node import Node
from fairlead_controller.plan.placement.copy_holders import rank_holders
from fairlead_controller.store.port import Repositories
from fairlead_wire.protocol.copies import HOLDER_COUNT


@dataclass(frozen=True)
class CopyPlacement:
    """The nodes that can store copies.

    `own` is the node on the controller's server, if any. `ranked` has the other nodes whose agents can store copies,
    best first. `holders` are the first connected ones.
    """

    own: Node | None
    ranked: tuple[Node, ...]
    holders: tuple[Node, ...]


def read_copy_placement(repositories: Repositories, connected: Collection[str]) -> CopyPlacement:
    """Return the current holders. `connected` has the IDs of the connected nodes."""
    own = find_own_node(repositories)
    others = [node for node in repositories.nodes.all() if own is None or node.address != own.address]
    ranked = rank_holders(others, repositories.claims.all())
    holders = [node for node in ranked if node.id in connected][:HOLDER_COUNT]
    return CopyPlacement(own, tuple(ranked), tuple(holders))


def find_own_node(repositories: Repositories) -> Node | None:
    """Return the node that runs on the controller's server, or None."""
    fleet = repositories.fleets.get()
    # A controller without the host's network does not see the node's address, but is reached at that address.
    only_host = fleet.endpoints[0].host if fleet and len(fleet.endpoints) == 1 else None
    matches = (
        node
        for node in repositories.nodes.all()
        if not node.revoked and (node.address == only_host or is_own_address(node.address))
    )
    return max(matches, key=lambda node: node.enrolled_at, default=None)


@lru_cache(maxsize=8192)
def is_own_address(address: str) -> bool:
    """Return whether an IP address belongs to this server, according to the routing table. No packet is sent.

    Raises `OSError` if the process is short of descriptors or memory. The cache would otherwise keep a wrong result.
    """
    try:
        family = socket.AF_INET6 if ip_address(address).version == 6 else socket.AF_INET
        with socket.socket(family, socket.SOCK_DGRAM) as route:
            route.connect((address, 1))
            return bool(route.getsockname()[0] == address)
    except ValueError:
        return False
    except OSError as error:
        if error.errno in (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM):
            raise
        return False
