"""Warns while the controller's database would be lost with its server."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead_controller.model.backups.node_backups import NodeBackupStatus
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.disk_usage import ControllerBackupStatus
from fairlead_controller.model.node import Node
from fairlead_controller.plan.status.fleet_concerns import BACKUP
from fairlead_wire.protocol.facts import Capability

GRACE_SECONDS = 90.0
"""After a restart, the agents need time to reconnect and to receive a backup."""


def list_node_backup_concerns(
    status: NodeBackupStatus, s3: ControllerBackupStatus, nodes: Sequence[Node], now: float
) -> Iterator[Concern]:
    """Yield a warning if no other server has the current backup, or else one for each holder that cannot store it."""
    since = status.unprotected_since
    others = [node for node in nodes if node.name != status.own_node and not node.revoked]
    if not since or not nodes:
        return
    if others and now - max(since, min(node.enrolled_at for node in others)) < GRACE_SECONDS:
        return
    is_in_s3 = s3.latest is not None and not s3.failure
    is_on_node = status.current_count > 0 and not status.failure
    if not is_in_s3 and not is_on_node:
        cause, remedy = _explain_missing_backup(status, others)
        reason = "The controller's only current backup is on its own server, and would be lost with that server."
        yield Concern((), BACKUP, reason, cause, remedy, since, warning=True)
        return
    for backup in status.backups:
        if backup.failure:
            reason = f"The controller's backup to {backup.node} is failing."
            yield Concern((backup.node,), BACKUP, reason, cure=backup.failure, since=since, warning=True)


def _explain_missing_backup(status: NodeBackupStatus, others: Sequence[Node]) -> tuple[str, str]:
    """Return why no node has the current backup, and the remedy."""
    if not others:
        return "The fleet has no other server.", "Run `fairlead backup set-s3`, or `fairlead node add HOST`."
    if failure := status.failure or next((backup.failure for backup in status.backups), ""):
        return "", failure
    if all(Capability.COPIES not in node.facts.capabilities for node in others):
        return "The agents are too old to store a backup.", "Run `fairlead agents upgrade`."
    return "No other node is connected.", "Reconnect a node, or run `fairlead backup set-s3`."
