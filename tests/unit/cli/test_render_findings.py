"""Preflight findings that several nodes share are printed once."""

from __future__ import annotations

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.render.errors import format_error
from fairlead_cli.render.findings import WARNING, format_findings, format_node_checks
from fairlead_wire.errors import Problem, Refused
from fairlead_wire.reasons import Reason

REASONS = {"web-1": "Shared.", "web-2": "Unique.", "web-3": "Shared."}
FINDINGS = [
    nodes_pb2.Finding(check="disk", severity=WARNING, node=node, reason=reason, cure="Fix it.")
    for node, reason in REASONS.items()
]


def test_equal_findings_are_listed_once() -> None:
    assert format_findings(FINDINGS, with_node=True)[::2] == [
        "  warning  disk  web-1, web-3: Shared.",
        "  warning  disk  web-2: Unique.",
    ]


def test_node_checks_list_a_shared_finding_once() -> None:
    text = format_node_checks([nodes_pb2.NodeCheck(node=f"nodes/{item.node}", findings=[item]) for item in FINDINGS])
    assert [text.count(term) for term in ("Shared.", "web-1, web-3: Shared.", "Unique.")] == [1, 1, 1]


def test_equal_failed_checks_are_listed_once() -> None:
    error = Refused("Failed.", "", [Problem(*item) for item in REASONS.items()], Reason.CHECKS_FAILED)
    assert format_error(error).splitlines()[1:] == ["  web-1, web-3: Shared.", "  web-2: Unique."]
