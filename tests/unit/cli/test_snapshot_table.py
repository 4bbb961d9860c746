"""The snapshot table shows only the copies that a restore can read."""

import pytest

from fairlead.api.v1.snapshots_pb2 import Snapshot, SnapshotCopy
from fairlead_cli.render.snapshots import format_snapshots_table


@pytest.mark.parametrize(
    ("unreachable", "cell"), [([], "node,replica"), (["nodes/a"], "replica"), (["nodes/a", "nodes/b"], "unreachable")]
)
def test_copies_on_unreachable_nodes_are_omitted(unreachable: list[str], cell: str) -> None:
    copies = [SnapshotCopy(location="node", node="nodes/a"), SnapshotCopy(location="replica", node="nodes/b")]
    assert cell in format_snapshots_table([Snapshot(copies=copies)], 0.0, unreachable_nodes=unreachable).split()
