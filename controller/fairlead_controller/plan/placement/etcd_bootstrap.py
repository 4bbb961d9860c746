"""Builds the peer URLs and `--initial-cluster` settings of new etcd members.

Each member's settings are computed once, so a membership change restarts no other member.
"""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.node import EtcdBootstrap
from fairlead_controller.plan import ports


def format_peer_url(address: str) -> str:
    """Return the etcd peer URL of the node with this IP address."""
    return ports.format_url(address, ports.ETCD_PEER)


def build_bootstrap(peers: Mapping[str, str], joined: bool = False) -> EtcdBootstrap:
    """Build the bootstrap settings of a new etcd member. `peers` maps all member names, including its own, to URLs."""
    return EtcdBootstrap(",".join(f"{name}={url}" for name, url in sorted(peers.items())), joined)
