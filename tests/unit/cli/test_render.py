"""Golden texts for the CLI's output."""

from __future__ import annotations

import re

import pytest
from google.protobuf.timestamp_pb2 import Timestamp
from hypothesis import given
from hypothesis import strategies as st

from fairlead.api.v1 import clusters_pb2, nodes_pb2, operations_pb2
from fairlead_cli.render.console import colorize
from fairlead_cli.render.errors import format_error
from fairlead_cli.render.nodes import format_tokens_table
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.plans import format_plan
from fairlead_cli.render.progress import (
    OperationLineDisplay,
    OperationStatusDisplay,
    OperationTableDisplay,
    collapse_finished_steps,
)
from fairlead_cli.render.tables import format_fields, format_table
from fairlead_wire.display.formatting import (
    format_duration,
    format_enum_value,
    format_iso_time,
    format_size,
    format_time_until,
)
from fairlead_wire.errors import Invalid, Problem

CLAIM, PLACE, REPLACE, REMOVE, CONFIGURE = (
    clusters_pb2.MOVE_ACTION_CLAIM,
    clusters_pb2.MOVE_ACTION_PLACE,
    clusters_pb2.MOVE_ACTION_REPLACE,
    clusters_pb2.MOVE_ACTION_REMOVE,
    clusters_pb2.MOVE_ACTION_CONFIGURE,
)

PLAN_TEXT = """\
Plan for cluster lab (currently at revision 3)

Outage: The API server will be unavailable for a few seconds. Pods keep running.

  lab-1
    ~ kube-apiserver  (outage)
        ~ image registry.k8s.io/kube-apiserver:v1.37.2 → registry.k8s.io/kube-apiserver:v1.37.3
        + argument --audit-log-maxage=30
    - flannel
    ~ files, certificates and objects
        + file /etc/a

  lab-2
    + node joins the cluster
    + etcd  image registry.k8s.io/etcd:3.7.3
        waiting for kube-apiserver on lab-1 to be healthy

1 to join, 1 to add, 1 to configure, 1 to replace, 1 to remove.

To apply exactly this plan, run:

  fairlead apply -f 'my cluster.yaml' --pin 3-1f9ac2e0"""


def make_move(
    action: clusters_pb2.MoveAction.ValueType, node: str, component: str = "", *details: str
) -> clusters_pb2.Move:
    return clusters_pb2.Move(action=action, node=node, component=component, details=details)


def test_plan_matches_golden_text() -> None:
    image = "~ image registry.k8s.io/kube-apiserver:v1.37.2 → registry.k8s.io/kube-apiserver:v1.37.3"
    apiserver = make_move(REPLACE, "lab-1", "kube-apiserver", image, "+ argument --audit-log-maxage=30")
    apiserver.outage = True
    etcd = make_move(PLACE, "lab-2", "etcd", "+ image registry.k8s.io/etcd:3.7.3")
    etcd.waits_for = "waiting for kube-apiserver on lab-1 to be healthy"
    moves = [
        apiserver,
        make_move(CLAIM, "lab-2"),
        etcd,
        make_move(REMOVE, "lab-1", "flannel"),
        make_move(CONFIGURE, "lab-1", "", "+ file /etc/a"),
    ]
    plan = clusters_pb2.PlanClusterResponse(cluster="clusters/lab", base_revision=3, moves=moves, pin="3-1f9ac2e0")
    assert format_plan(plan, "my cluster.yaml", by_node=True) == PLAN_TEXT


def test_plan_summary_lists_equal_work_once() -> None:
    nodes = ("web-1", "web-2")
    moves = [
        *(make_move(PLACE, node, component, "+ image a") for node in nodes for component in ("etcd", "kubelet")),
        *(make_move(CONFIGURE, node, "", "~ object quota", f"- remove {node}") for node in nodes),
    ]
    text = format_plan(clusters_pb2.PlanClusterResponse(cluster="clusters/main", moves=moves), "cluster.yaml")
    assert text.splitlines()[3:8] == [
        "    + etcd, kubelet: web-1, web-2",
        "    ~ files, certificates and objects: web-1, web-2",
        "        ~ object quota",
        "        - remove web-1",
        "        - remove web-2",
    ]


def test_long_lists_in_a_plan_are_cut() -> None:
    files = [f"+ file /etc/{number}" for number in range(20)]
    plan = clusters_pb2.PlanClusterResponse(cluster="clusters/lab", moves=[make_move(CONFIGURE, "lab-1", "", *files)])
    assert re.search(r"/etc/11\n +… and 8 more .*-o json", format_plan(plan, "f"))


def test_empty_plan_reports_no_changes() -> None:
    plan = clusters_pb2.PlanClusterResponse(cluster="clusters/lab", base_revision=2, pin="2-00000000")
    assert format_plan(plan, "c.yaml") == "No changes. Cluster lab matches c.yaml (revision 2)."


def test_error_lists_problems_and_next_step() -> None:
    error = Invalid(
        "c.yaml has 2 problems.", "Fix them.", [Problem("c.yaml:3 spec.a", "is x; write y"), Problem("", "z")]
    )
    assert format_error(error) == "Error: c.yaml has 2 problems.\n  c.yaml:3 spec.a: is x; write y\n  z\n  → Fix them."


def test_tables_and_pairs_are_aligned() -> None:
    assert format_table(("NAME", "STATE"), [("lab-1", "reachable"), ("a", "")]) == (
        "NAME   STATE\nlab-1  reachable\na      -"
    )
    assert format_fields([("Node", "lab-1"), ("Cluster", ""), ("State", "ready")]) == "Node:   lab-1\nState:  ready"


def test_color_requires_terminal_and_respects_no_color(monkeypatch: pytest.MonkeyPatch) -> None:
    assert colorize("ready", "green") == "ready"
    monkeypatch.setattr("sys.stdout.isatty", lambda: True, raising=False)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    assert colorize("ready", "green") == "\x1b[32mready\x1b[0m"
    monkeypatch.setenv("NO_COLOR", "1")
    assert colorize("ready", "green") == "ready"


@pytest.mark.parametrize(
    ("duration", "text"),
    [(0, "0.0 s"), (8.44, "8.4 s"), (12.9, "12 s"), (60, "1 min"), (3599, "59 min"), (7200, "2 h"), (90_000, "1 d")],
)
def test_durations_are_formatted(duration: float, text: str) -> None:
    assert format_duration(duration) == text


@given(st.floats(0, 1e10))
def test_every_duration_has_a_text(duration: float) -> None:
    assert format_duration(duration).split()[1] in ("s", "min", "h", "d")


def test_times_and_sizes_are_formatted() -> None:
    assert format_time_until(Timestamp(seconds=1000), 700) == "in 5 min"
    assert format_time_until(Timestamp(seconds=1000), 1005) == "expired 5.0 s ago"
    assert format_iso_time(Timestamp(seconds=1_800_000_000, nanos=250_000_000)) == "2027-01-15T08:00:00.250Z"
    assert (format_iso_time(Timestamp()), format_size(0), format_size(512 * 2**20), format_size(3 * 2**30)) == (
        None,
        "",
        "512 MiB",
        "3.0 GiB",
    )
    assert (format_size(1), format_size(1536), format_size(20_480)) == ("1 KiB", "2 KiB", "20 KiB")


def test_json_output_has_every_field_and_plain_enum_names() -> None:
    document = to_plain(nodes_pb2.Node(name="nodes/a", state=nodes_pb2.NODE_STATE_REACHABLE, labels={"disk": "ssd"}))
    assert document["state"] == "reachable"
    assert document["labels"] == {"disk": "ssd"}
    assert document["create_time"] is None
    assert document.keys() == {field.name for field in nodes_pb2.Node.DESCRIPTOR.fields}
    assert format_enum_value("MOVE_ACTION_PLACE", "MoveAction") == "place"


def make_operation(*steps: tuple[str, str, str]) -> operations_pb2.Operation:
    step_messages = [
        operations_pb2.Step(node="lab-1", component=name, state=state, message=message)
        for name, state, message in steps
    ]
    return operations_pb2.Operation(create_time=Timestamp(seconds=100), steps=step_messages)


def test_plain_progress_prints_each_change_once() -> None:
    lines: list[str] = []
    with OperationLineDisplay(lambda: 103.25, lines.append) as display:
        display.show(make_operation(("etcd", "starting", ""), ("kubelet", "waiting", "waiting for etcd on lab-1")))
        display.show(make_operation(("etcd", "starting", ""), ("kubelet", "waiting", "waiting for something else")))
        display.show(make_operation(("etcd", "failed", "exited with 1"), ("kubelet", "starting", "")))
    assert lines == [
        "  3.2 s  lab-1  etcd  starting",
        "  3.2 s  lab-1  kubelet  waiting for etcd on lab-1",
        "  3.2 s  lab-1  etcd  failed: exited with 1",
        "  3.2 s  lab-1  kubelet  starting",
    ]


def test_status_text_has_no_time_or_padding() -> None:
    lines: list[str] = []
    step = operations_pb2.Step(component="ingress", state="starting")
    OperationStatusDisplay(lambda: 1.9, lines.append).show(operations_pb2.Operation(steps=[step]))
    assert lines == ["ingress starting"]


def test_progress_on_a_terminal_ends_with_the_last_state(capsys: pytest.CaptureFixture[str]) -> None:
    with OperationTableDisplay(lambda: 103.0) as display:
        display.show(make_operation(("etcd", "starting", "")))
        display.show(make_operation(("etcd", "healthy", ""), ("kubelet", "failed", "exited with 1")))
    last = capsys.readouterr().out.rstrip().splitlines()[-2:]
    assert [" ".join(line.split()) for line in last] == [
        "✓ lab-1 etcd healthy",
        "✗ lab-1 kubelet failed exited with 1",
    ]


def test_long_progress_list_folds_finished_nodes() -> None:
    states = {"a": ("healthy", "completed"), "b": ("healthy", "starting"), "c": ("failed", "waiting")}
    steps = [
        operations_pb2.Step(node=node, component=f"part-{number}", state=state)
        for node, node_states in states.items()
        for number, state in enumerate(node_states)
    ]
    assert [(step.node, step.component, step.state) for step in collapse_finished_steps(steps)] == [
        ("a", "all 2 steps", "healthy"),
        ("b", "part-1", "starting"),
        ("c", "part-0", "failed"),
        ("c", "part-1", "waiting"),
    ]


@pytest.mark.parametrize(
    ("token", "left", "by"),
    [
        (nodes_pb2.Token(count=1), "1 of 1", "-"),
        (nodes_pb2.Token(count=12, joined=1, node="nodes/a"), "11 of 12", "a"),
        (nodes_pb2.Token(count=12, joined=12, node="nodes/a"), "0 of 12", "a and 11 more"),
        # The last node that joined was forgotten.
        (nodes_pb2.Token(count=12, joined=3), "9 of 12", "3 servers"),
        (nodes_pb2.Token(), "1 of 1", "-"),  # An older controller sends no count.
        (nodes_pb2.Token(node="nodes/a", use_time=Timestamp(seconds=5)), "0 of 1", "a"),
        (nodes_pb2.Token(use_time=Timestamp(seconds=5)), "0 of 1", "used"),
    ],
)
def test_token_table_shows_usage_and_remaining_joins(token: nodes_pb2.Token, left: str, by: str) -> None:
    _, row = format_tokens_table([token], 10.0).splitlines()
    assert re.search(rf" {left} +{by} +-$", row), row
