"""Formats preflight findings as text: the check, the reason and the remedy."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence
from typing import TextIO, TypeAlias

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.render.console import colorize
from fairlead_wire.display.formatting import get_short_name

ERROR = nodes_pb2.SEVERITY_ERROR
WARNING = nodes_pb2.SEVERITY_WARNING
_SEVERITY_STYLES = {ERROR: ("error", "red"), WARNING: ("warning", "yellow")}
NO_NODES = "No nodes found. Run `fairlead node token create` to get a join command, then run that command on a server."

_FindingText: TypeAlias = "tuple[nodes_pb2.Severity.ValueType, str, str, str]"
"""The severity, check, reason and remedy of a finding."""


def has_errors(findings: Iterable[nodes_pb2.Finding]) -> bool:
    """Return whether any finding has the severity error."""
    return any(finding.severity == ERROR for finding in findings)


def format_node_checks(checks: Sequence[nodes_pb2.NodeCheck]) -> str:
    """Format the preflight result of each node as a summary line followed by its findings.

    A finding that several nodes share is listed once, at the end.
    """
    if not checks:
        return NO_NODES
    nodes_by_text: dict[_FindingText, list[str]] = {}
    for check in checks:
        for text in dict.fromkeys(map(_get_text, check.findings)):
            nodes_by_text.setdefault(text, []).append(get_short_name(check.node))
    shared = {text: nodes for text, nodes in nodes_by_text.items() if len(nodes) > 1}
    blocks = [list(_format_node_check(check, shared)) for check in checks]
    if shared:
        findings = [_build_finding(text, nodes) for text, nodes in shared.items()]
        blocks.append(["On several nodes:", *format_findings(findings, with_node=True)])
    return "\n\n".join("\n".join(block) for block in blocks)


def format_findings(
    findings: Sequence[nodes_pb2.Finding], indent: str = "  ", stream: TextIO | None = None, with_node: bool = False
) -> list[str]:
    """Format each finding as two aligned lines: severity, check and reason, then the remedy.

    `stream` decides whether colors are used. With `with_node`, the reason starts with the node's name, and equal
    findings of several nodes are listed once.
    """
    if with_node:
        findings = _merge_equal_findings(findings)
    width = max((len(finding.check) for finding in findings), default=0)
    return [line for finding in findings for line in _format_finding(finding, width, indent, stream, with_node)]


def format_finding_counts(findings: Iterable[nodes_pb2.Finding]) -> str:
    """Format the number of findings by severity, such as "1 error, 2 warnings".

    The result is empty without findings.
    """
    counts = Counter(finding.severity for finding in findings)
    labeled_counts = [
        (counts[severity], _SEVERITY_STYLES[severity][0]) for severity in (ERROR, WARNING) if counts[severity]
    ]
    return ", ".join(f"{count} {label}{'' if count == 1 else 's'}" for count, label in labeled_counts)


def _merge_equal_findings(findings: Iterable[nodes_pb2.Finding]) -> list[nodes_pb2.Finding]:
    """Return one finding for each group that differs only in the node."""
    nodes_by_text: dict[_FindingText, list[str]] = {}
    for finding in findings:
        nodes_by_text.setdefault(_get_text(finding), []).append(finding.node)
    return [_build_finding(text, nodes) for text, nodes in nodes_by_text.items()]


def _get_text(finding: nodes_pb2.Finding) -> _FindingText:
    return finding.severity, finding.check, finding.reason, finding.cure


def _build_finding(text: _FindingText, nodes: Iterable[str]) -> nodes_pb2.Finding:
    """Build a finding for display whose `node` lists all of these nodes."""
    severity, check, reason, remedy = text
    names = ", ".join(dict.fromkeys(filter(None, nodes)))
    return nodes_pb2.Finding(severity=severity, check=check, reason=reason, cure=remedy, node=names)


def _format_node_check(check: nodes_pb2.NodeCheck, shared: Container[_FindingText]) -> Iterator[str]:
    """Yield a summary line of one node's preflight result, followed by its findings that are not `shared`."""
    summary = format_finding_counts(check.findings)
    if has_errors(check.findings):
        color = "red"
    elif summary:
        color = "yellow"
    else:
        color = "green"
    yield (
        f"{colorize(get_short_name(check.node), 'bold')} as {check.role}: "
        f"{colorize(summary or 'all checks passed', color)}"
    )
    yield from format_findings([finding for finding in check.findings if _get_text(finding) not in shared])


def _format_finding(
    finding: nodes_pb2.Finding, width: int, indent: str, stream: TextIO | None, with_node: bool
) -> Iterator[str]:
    """Yield two aligned lines for a preflight finding: its severity, check and reason, then its remedy."""
    label, color = _SEVERITY_STYLES.get(finding.severity, ("finding", ""))
    reason = f"{finding.node}: {finding.reason}" if with_node and finding.node else finding.reason
    yield f"{indent}{colorize(label.ljust(7), color, stream)}  {finding.check.ljust(width)}  {reason}"
    yield f"{indent}{' ' * 7}  {' ' * width}  → {finding.cure}"
