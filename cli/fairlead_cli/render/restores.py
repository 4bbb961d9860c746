"""Formats the preview and the result of a restore or a recovery."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead.api.v1 import operations_pb2, restores_pb2
from fairlead_cli.render.console import colorize
from fairlead_wire.display.formatting import (
    format_duration,
    format_local_time,
    format_time_ago,
    get_short_name,
    to_epoch_seconds,
)

MAX_LISTED_OBJECTS = 5


def format_preview(preview: restores_pb2.RestorePreview, now: float) -> str:
    """Format the effects that a restore or a recovery would have."""
    cluster, snapshot = get_short_name(preview.cluster), get_short_name(preview.snapshot)
    sections = [
        [
            f"This will restore cluster {cluster} from snapshot {snapshot}."
            if snapshot
            else f"This will recover cluster {cluster} from quorum loss."
        ],
        [f"  {label:<14}{value}" for label, value in _list_facts(preview, now)],
        list(_format_changes(preview.changes)) if snapshot else [],
        ["Phases:", *_format_phases(preview.phases)],
        ["Effects:", *(f"  - {effect}" for effect in preview.effects)],
    ]
    return "\n\n".join("\n".join(lines) for lines in sections if lines)


def format_completion(
    operation: operations_pb2.Operation, program: str, preview: restores_pb2.RestorePreview | None = None
) -> str:
    """Format the final message of a successful restore or recovery, with its lost nodes and the next steps."""
    cluster, details = get_short_name(operation.cluster), operation.restore
    elapsed = format_duration(to_epoch_seconds(operation.end_time) - to_epoch_seconds(operation.create_time))
    is_recovery = operation.kind == operations_pb2.OPERATION_KIND_RECOVER
    source = f" from snapshot {get_short_name(details.snapshot)}" if details.snapshot and not is_recovery else ""
    verb = "Recovered" if is_recovery else "Restored"
    sections = [colorize(f"==> {verb} cluster {cluster}{source} in {elapsed}.", "green")]
    if preview is not None and preview.spec_revision:
        sections.append(
            f"The control plane runs Kubernetes {preview.to_version}.\n"
            f"The kubelets and kube-proxy follow in a rolling update. To watch it, run `{program} status --watch`."
        )
    sections += details.findings
    if details.lost_nodes:
        sections.append(
            f"These unreachable nodes have left the cluster: {', '.join(details.lost_nodes)}.\n"
            "A node that reconnects is cleaned up and becomes a free node. If a server is permanently lost, run\n"
            f"`{program} node forget NODE`, and add a new server with `{program} node token create`."
        )
    if details.awaits_confirmation:
        lines = [
            "Check the cluster, then run:",
            f"  {program} backup snapshot confirm {cluster}  # keep this state and delete the previous etcd data",
        ]
        if details.undo_snapshot and not is_recovery:
            undo_snapshot = get_short_name(details.undo_snapshot)
            lines.append(
                f"  {program} backup snapshot undo {cluster}     # or return to the previous state ({undo_snapshot})"
            )
        sections.append("\n".join(lines))
    return "\n\n".join(sections)


def _list_facts(preview: restores_pb2.RestorePreview, now: float) -> Iterator[tuple[str, str]]:
    """Yield the labeled values at the top of a preview."""
    if preview.snapshot:
        yield "Created:", f"{format_local_time(preview.snapshot_time)} ({format_time_ago(preview.snapshot_time, now)})"
        verified = format_time_ago(preview.verify_time, now)
        yield "Verified:", f"{verified}, {preview.verified_objects:,} objects" if verified else "never"
    if preview.from_version != preview.to_version:
        yield "Kubernetes:", f"returns from {preview.from_version} to {preview.to_version}"
        yield "Spec:", f"stays, with the Kubernetes version of revision {preview.spec_revision}"
    yield "etcd members:", ", ".join(preview.members) or "none available yet"
    if preview.lost_nodes:
        yield "Lost nodes:", ", ".join(preview.lost_nodes)


def _format_changes(changes: restores_pb2.RestoreChanges) -> Iterator[str]:
    """Yield the lines that list the objects that a restore deletes, reverts and recreates."""
    if changes.unavailable_reason:
        yield f"The snapshot could not be compared with the cluster. {changes.unavailable_reason}"
        yield "Every change to Kubernetes objects since the snapshot was created will be lost."
        return
    if not (changes.deleted or changes.reverted or changes.recreated):
        yield "No Kubernetes object has changed since the snapshot was created."
    for heading, groups in (
        ("Objects that will be deleted, because they were created after the snapshot:", changes.deleted),
        ("Objects that will lose their changes since the snapshot:", changes.reverted),
        ("Objects that will be recreated:", changes.recreated),
    ):
        if groups:
            yield heading
            yield from map(_format_group, groups)


def _format_group(group: restores_pb2.ChangedObjects) -> str:
    names = group.names[:MAX_LISTED_OBJECTS]
    omitted = f" and {group.count - len(names):,} more" if group.count > len(names) else ""
    return f"  {group.resource} ({group.count:,}): {', '.join(names)}{omitted}"


def _format_phases(phases: Sequence[operations_pb2.OperationPhase]) -> Iterator[str]:
    """Yield a numbered line for each phase, and mark the point of no return."""
    no_return = next((phase.name for phase in phases if not phase.can_roll_back), "")
    for number, phase in enumerate(phases, 1):
        yield f"  {number:>2}. {phase.title}{' (point of no return)' if phase.name == no_return else ''}"
