"""Selects the nodes that a command targets: by --node, --cluster or --all, or else the fleet's only node."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import list_nodes
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Invalid, Missing

NodeNames = Annotated[
    list[str] | None, typer.Option("--node", metavar="NODE", help="Select this node. Can be repeated.")
]
ClusterName = Annotated[str, typer.Option("--cluster", metavar="CLUSTER", help="Select all nodes in this cluster.")]
AllNodes = Annotated[bool, typer.Option("--all", help="Select all nodes in the fleet.")]


@dataclass(frozen=True)
class NodeSelector:
    """The nodes that a command targets: named nodes, a cluster's nodes, or all nodes.

    At most one field is set. If none is set, the selector means the fleet's only node.
    """

    names: tuple[str, ...] = ()
    cluster: str = ""
    all: bool = False


def build_selector(names: Sequence[str] | None, cluster: str, all_nodes: bool) -> NodeSelector:
    """Build a node selector from the --node, --cluster and --all options.

    Raises Invalid if more than one of them is used.
    """
    selector = NodeSelector(tuple(dict.fromkeys(names or ())), cluster, all_nodes)
    if bool(selector.names) + bool(cluster) + all_nodes > 1:
        raise Invalid("--node, --cluster and --all are mutually exclusive.", "Use only one of these options.")
    return selector


def resolve_all_flag(names: Sequence[str] | None, cluster: str, all_flag: bool) -> tuple[bool, NodeSelector]:
    """Decide whether `--all` means all nodes or, as in `docker ps` and `docker images`, all objects.

    Together with --node or --cluster, the flag has Docker's meaning. Returns whether it does, and the node selector.
    Raises Invalid like `build_selector`.
    """
    all_objects = all_flag and bool(names or cluster)
    return all_objects, build_selector(names, cluster, all_flag and not all_objects)


async def resolve_nodes(client: Client, selector: NodeSelector) -> tuple[str, ...]:
    """Return the names of the nodes that match the selector.

    Raises Missing or Invalid. A single named node is not looked up: the command's own call reports it if it does not
    exist.
    """
    if len(selector.names) == 1:
        return selector.names
    return select_nodes(selector, await list_nodes(client, selector.cluster))


async def resolve_single_node(client: Client, selector: NodeSelector) -> str:
    """Return the selected node for a command that runs on only one node.

    Raises Invalid if several nodes are selected.
    """
    names = await resolve_nodes(client, selector)
    if len(names) > 1:
        raise Invalid(
            f"This command runs on a single node, but {len(names)} nodes are selected.",
            "Select one node with --node NAME.",
        )
    return names[0]


def select_nodes(selector: NodeSelector, nodes: Sequence[nodes_pb2.Node]) -> tuple[str, ...]:
    """Return the names of the `nodes` that match the selector.

    Named nodes keep the order of the command line. Otherwise the names are sorted. No I/O.
    """
    existing = sorted(get_short_name(node.name) for node in nodes)
    unknown = [name for name in selector.names if name not in existing]
    if unknown:
        names = ", ".join(map(repr, unknown))
        raise Missing(f"Node {names} not found.", "Run `fairlead node ls` to list nodes.")
    if selector.names:
        return selector.names
    if not existing:
        subject = f"Cluster {selector.cluster} has" if selector.cluster else "The fleet has"
        raise Missing(f"{subject} no nodes.", "Run `fairlead node ls` to list nodes.")
    if len(existing) > 1 and not (selector.all or selector.cluster):
        raise Invalid(
            f"No node selected, and the fleet has {len(existing)} nodes.",
            "Add --node NAME, --cluster NAME or --all. Run `fairlead node ls` to list nodes.",
        )
    return tuple(existing)


def to_node_resource(name: str) -> str:
    """Return a node's API resource name, `nodes/NAME`."""
    return f"nodes/{name}"
