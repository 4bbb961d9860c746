"""Formats the changes that a plan makes to Helm releases."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.render.console import colorize
from fairlead_cli.render.moves import colorize_by_sign

_SIGNS = {"install": "+", "uninstall": "-"}
_MAX_LINES = 12


def format_helm_release_plans(plans: Sequence[clusters_pb2.ReleasePlan]) -> list[str]:
    """Return the section of a plan with each release's command, objects and hooks, or no lines if none changes."""
    lines = [line for plan in plans for line in _format_release(plan)]
    return ["", colorize("Helm releases:", "bold"), *lines] if lines else []


def list_uninstalled_helm_releases(plans: Sequence[clusters_pb2.ReleasePlan]) -> list[str]:
    """Return a sentence for each release that a plan uninstalls."""
    return [f"Release {plan.release} is uninstalled." for plan in plans if plan.action == "uninstall"]


def _format_release(plan: clusters_pb2.ReleasePlan) -> Iterator[str]:
    sign = _SIGNS.get(plan.action, "~")
    yield f"    {colorize_by_sign(f'{sign} {plan.release}')}  {_describe_action(plan)}"
    # Deletions are never hidden.
    hidden = [index for index, line in enumerate(plan.changes) if not line.startswith("-")][_MAX_LINES:]
    visible = (line for index, line in enumerate(plan.changes) if index not in hidden)
    yield from (f"        {colorize_by_sign(line)}" for line in visible)
    if hidden:
        yield f"        … and {len(hidden)} more (use -o json to show all)"
    yield from (f"        hook {hook}" for hook in plan.hooks)


def _describe_action(plan: clusters_pb2.ReleasePlan) -> str:
    if plan.action == "none":
        if plan.is_adoption:
            return "adopt the existing release, which needs no upgrade"
        return "needs no Helm command" if plan.chart else "stop managing the release"
    if plan.action == "rollback":
        return f"roll back to Helm revision {plan.target_revision}" if plan.target_revision else "roll back"
    charts = " → ".join(dict.fromkeys(filter(None, (plan.installed_chart, plan.chart))))
    return f"{'adopt the existing release and ' if plan.is_adoption else ''}{plan.action} {charts}".rstrip()
