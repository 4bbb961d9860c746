"""Runs the table of status checks on a planner's state."""

from fairlead_controller.model.backups.snapshot import BackupStatus
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Fleet
from fairlead_controller.plan.status.checks import BACKUP_CHECKS, CHECKS, run_checks
from fairlead_controller.plan.status.facts import ClusterFacts, FleetFacts, HealthFacts


def list_concerns(state, operation, last_seen=None, snapshots=()):
    """Return a cluster's errors."""
    return run_checks(HealthFacts(state, operation, BackupStatus(snapshots=tuple(snapshots)), last_seen or {}))


def list_cluster_warnings(state, *codes, now=0.0, **facts):
    return run_checks(ClusterFacts(state, now=now, **facts), select_checks(codes))


def list_fleet_concerns(*codes, now=0.0, **facts):
    return run_checks(FleetFacts(now=now, **facts), select_checks(codes))


def list_backup_concerns(cluster, backups, now, **facts):
    return run_checks(ClusterFacts(ClusterState(cluster, Fleet()), backups=backups, now=now, **facts), BACKUP_CHECKS)


def select_checks(codes):
    checks = [check for check in CHECKS if check.code in codes]
    assert len(checks) == len(codes), codes
    return checks


def list_volume_concerns(cluster, volumes, now):
    concerns = list_backup_concerns(cluster, BackupStatus(), now, volumes=volumes)
    return tuple(concern for concern in concerns if concern.code.startswith("volume-"))
