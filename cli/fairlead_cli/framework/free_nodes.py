"""Points out the free nodes that the author of a spec probably meant to include, for `plan` and `apply`."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

import typer

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.framework.options import get_global_options, run_with_client
from fairlead_cli.render.console import print_err
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError

if TYPE_CHECKING:
    from fairlead_controller.offline.specs import ClusterConfig

_MAX_NAMES = 5


def report_free_nodes(context: typer.Context, cluster: str, spec_yaml: str, joining: Collection[str]) -> None:
    """Print the free nodes that a valid spec does not select, with the fix. `joining` has the selected nodes."""
    try:
        nodes = run_with_client(context, list_nodes)
        unused = [node for node in nodes if not (node.cluster or node.leaving or node.lost)]
        free = {name: node for node in unused if (name := get_short_name(node.name)) not in joining}
        if not free:
            return
        from fairlead_controller.offline.specs import parse_spec_text  # slow to import

        spec = parse_spec_text(spec_yaml).spec
    except FairleadError:  # a hint must not fail a command that has succeeded
        return
    groups: dict[str, list[str]] = {}
    for name, node in free.items():
        if advice := _advise(node, cluster, spec, get_global_options(context).program):
            groups.setdefault(advice, []).append(name)
    for advice, names in groups.items():
        more = f" and {len(names) - _MAX_NAMES} more" if names[_MAX_NAMES:] else ""
        print_err(f"\nFree nodes that cluster {cluster} does not use: {', '.join(names[:_MAX_NAMES])}{more}. {advice}")


def _advise(node: nodes_pb2.Node, cluster: str, spec: ClusterConfig, program: str) -> str:
    """Return why a spec omits a free node and how to add it, or "" if the omission looks deliberate."""
    workers = spec.workers
    match = workers.match if workers else {}
    if node.wanted_cluster == cluster:
        if workers is None:
            return "The spec has no workers.\n  → Add `workers: {}` to the spec and apply it."
        labels = " ".join(f"{key}={value}" for key, value in match.items() if node.labels.get(key) != value)
        if not labels:
            return ""
        return f"Their labels do not match `workers.match`.\n  → Run `{program} node label NODE {labels}`."
    if node.wanted_cluster or match or spec.pools:
        return ""
    # A pool only adds nodes. A new `workers.match` would remove the current workers that do not have the label.
    return (
        f"Their join token was created without `--cluster {cluster}`.\n"
        f"  → Run `{program} node label NODE cluster={cluster}` for each node. Then add "
        f"`pools: {{extra: {{match: {{cluster: {cluster}}}}}}}` to the spec and apply it."
    )
