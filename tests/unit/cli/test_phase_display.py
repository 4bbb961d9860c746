"""The live table of an upgrade's phases."""

import pytest

from fairlead.api.v1 import operations_pb2
from fairlead_cli.render.phases import PhaseTableDisplay


def build_upgrade(error=""):
    phases = [{"title": state, "state": state} for state in ("done", "running", "pending")]
    state = operations_pb2.OPERATION_STATE_FAILED if error else operations_pb2.OPERATION_STATE_RUNNING
    return operations_pb2.Operation(state=state, phases=phases, rolling={"kind": "upgrade", "error": error})


@pytest.mark.parametrize(
    ("last", "marks"),
    [
        (operations_pb2.Operation(state=operations_pb2.OPERATION_STATE_SUCCEEDED), "✓✓✓"),
        (operations_pb2.Operation(state=operations_pb2.OPERATION_STATE_SUPERSEDED), "✓"),
        (build_upgrade("etcd failed"), "✓✗"),
    ],
)
def test_final_table_shows_how_the_upgrade_ended(capsys, last, marks):
    with PhaseTableDisplay() as display:
        display.show(build_upgrade())
        display.show(last)
    assert "".join(character for character in capsys.readouterr().out if character in "✓✗") == marks
