"""Warns while the controller's database would be lost with its server."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead_controller.model.backups.node_backups import NodeBackupStatus
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.node import Node
from fairlead_controller.plan.status.facts import FleetFacts
from fairlead_controller.plan.status.fleet_concerns import BACKUP
from fairlead_wire.protocol.facts import Capability

GRACE_SECONDS = 90.0
"""After a restart, the agents need time to reconnect and to receive a backup."""


def check_second_copy(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if neither S3 nor another server has the controller's current backup."""
    if _is_overdue(facts) and not _has_second_copy(facts):
        cause, remedy = _explain_missing_backup(facts.node_backups, _list_other_nodes(facts))
        reason = "The controller's only current backup is on its own server, and would be lost with that server."
        yield Concern((), BACKUP, reason, cause, remedy, facts.node_backups.unprotected_since)


def check_node_copies(facts: FleetFacts) -> Iterator[Concern]:
    """Warn about a node that cannot store its copy of the controller's backup."""
    status = facts.node_backups
    for backup in status.backups if _is_overdue(facts) and _has_second_copy(facts) else ():
        if backup.failure:
            reason = f"The controller's backup to {backup.node} is failing."
            yield Concern((backup.node,), BACKUP, reason, cure=backup.failure, since=status.unprotected_since)


def _is_overdue(facts: FleetFacts) -> bool:
    """Return whether a copy of the backup is missing, although the nodes have had time to receive it."""
    since = facts.node_backups.unprotected_since
    if not since or not facts.nodes:
        return False
    others = _list_other_nodes(facts)
    return not others or facts.now - max(since, min(node.enrolled_at for node in others)) >= GRACE_SECONDS


def _has_second_copy(facts: FleetFacts) -> bool:
    is_in_s3 = facts.s3_backups.latest is not None and not facts.s3_backups.failure
    return is_in_s3 or (facts.node_backups.current_count > 0 and not facts.node_backups.failure)


def _list_other_nodes(facts: FleetFacts) -> list[Node]:
    return [node for node in facts.nodes if node.name != facts.node_backups.own_node and not node.revoked]


def _explain_missing_backup(status: NodeBackupStatus, others: Sequence[Node]) -> tuple[str, str]:
    """Return why no node has the current backup, and the remedy."""
    if not others:
        return "The fleet has no other server.", "Run `fairlead backup set-s3`, or `fairlead node add HOST`."
    if failure := status.failure or next((backup.failure for backup in status.backups), ""):
        return "", failure
    if all(Capability.COPIES not in node.facts.capabilities for node in others):
        return "The agents are too old to store a backup.", "Run `fairlead fleet agents upgrade`."
    return "No other node is connected.", "Reconnect a node, or run `fairlead backup set-s3`."
