"""Formats a cluster's revision history, and the plan for returning to an earlier revision."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead.api.v1 import clusters_pb2, rollbacks_pb2
from fairlead_cli.render.console import colorize
from fairlead_cli.render.helm_plans import list_uninstalled_helm_releases
from fairlead_cli.render.plans import format_plan_changes
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_local_time, get_short_name

MAX_LISTED_CHANGES = 3
_LOSS_IMPACTS = (
    "data-deleted",
    "object-deleted",
    "tenant-deleted",
    "data-stranded",
    "crd-fields-lost",
    "values-replaced",
    "protection-removed",
)


def format_history(revisions: Sequence[clusters_pb2.Revision]) -> str:
    """Format revisions as a table, oldest first."""
    rows = [
        (
            str(revision.number),
            format_local_time(revision.create_time),
            revision.principal,
            revision.kubernetes_version,
            revision.result,
            _summarize_changes(revision),
        )
        for revision in reversed(revisions)
    ]
    return format_table(("REVISION", "TIME", "USER", "KUBERNETES", "RESULT", "CHANGES"), rows)


def format_revision(revision: clusters_pb2.Revision) -> str:
    """Format a revision as a spec that can be applied, with its details in comments."""
    user = f" by {revision.principal}" if revision.principal else ""
    comments = [f"Revision {revision.number}, accepted {format_local_time(revision.create_time)}{user}"]
    if revision.result:
        comments.append(f"Result: {revision.result}")
    if revision.changes:
        comments.append(f"Changes: {', '.join(revision.changes)}")
    if revision.files:
        comments.append(f"Files (not shown): {', '.join(revision.files)}")
    return "\n".join((*(f"# {comment}" for comment in comments), revision.spec_yaml.rstrip("\n")))


def format_rollback(preview: rollbacks_pb2.RollbackPreview) -> str:
    """Format the plan for returning to an earlier revision."""
    plan = preview.plan
    name = get_short_name(preview.plan.cluster)
    if not preview.changes:
        return f"Revision {plan.base_revision} of cluster {name} already equals revision {preview.target_revision}."
    lines = [
        f"Roll back cluster {colorize(name, 'bold')} from revision {plan.base_revision} to revision "
        f"{preview.target_revision}",
    ]
    if not plan.spec_changes:  # an older controller
        lines.append(f"Changes: {', '.join(preview.changes)}")
    if preview.from_version != preview.to_version:
        note = " (cancels the upgrade)" if preview.cancels_upgrade else ""
        lines.append(f"Kubernetes: {preview.from_version} → {preview.to_version}{note}")
    return "\n".join((*lines, *format_plan_changes(plan)))


def list_data_losses(plan: clusters_pb2.PlanClusterResponse) -> list[str]:
    """Return a sentence for the data that a plan deletes or strands, and each protection, release and node it removes.

    A check that could not be run is included, because it may hide a loss.
    """
    return [
        *(f"{deletion.name} {deletion.description}" for deletion in plan.data_deletions),
        *(impact.message for impact in plan.impacts if impact.kind in (*_LOSS_IMPACTS, "unknown")),
        *list_uninstalled_helm_releases(plan.releases),
        *(f"{move.node} leaves the cluster." for move in plan.moves if move.action == clusters_pb2.MOVE_ACTION_RELEASE),
    ]


def _summarize_changes(revision: clusters_pb2.Revision) -> str:
    if revision.number == 1:
        return "created"
    omitted = len(revision.changes) - MAX_LISTED_CHANGES
    return ", ".join(revision.changes[:MAX_LISTED_CHANGES]) + (f" and {omitted} more" if omitted > 0 else "")
