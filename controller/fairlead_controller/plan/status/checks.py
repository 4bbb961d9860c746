"""The table of all status checks. Every view of concerns filters the result of `run_checks`.

A check is a pure function that yields concerns. Its row supplies their code and severity. The codes are released, so
never rename or reuse one. `make reference` publishes the first line of each function's docstring.

An error of a cluster or of one of its members makes that cluster degraded. A warning changes no state, exit code or
wait. The rows are in the order of display.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from fairlead_controller.model.cluster_state import ClusterPhase, NodeObservations
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import CONTROLLER_UNREACHABLE, Tier
from fairlead_controller.plan.memo import ClusterMemo
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_controller.plan.status import (
    application_concerns,
    backup_concerns,
    change_concerns,
    cni,
    component_concerns,
    connectivity_diagnosis,
    controllers,
    cordons,
    disk_concerns,
    dns_concerns,
    fleet_concerns,
    helm_concerns,
    host_network,
    image_access,
    image_builds,
    ingress_certificates,
    ingress_collisions,
    node_backup_concerns,
    node_concerns,
    node_firewall,
    notification_concerns,
    patch_concerns,
    pod_startup,
    quorum_loss,
    reboot_concerns,
    rolling_status,
    task_concerns,
    visitor_concerns,
    volume_concerns,
)
from fairlead_controller.plan.status.facts import ClusterFacts, FleetFacts, HealthFacts, MemberFacts, NodeFacts
from fairlead_controller.plan.status.keys import clocks, credentials, expiry
from fairlead_wire.protocol.assignment import Assignment

ErrorScope = TypeVar("ErrorScope", HealthFacts, MemberFacts, FleetFacts)
WarningScope = TypeVar("WarningScope", ClusterFacts, MemberFacts, NodeFacts, FleetFacts)


@dataclass(frozen=True)
class StatusCheck:
    """One kind of problem. `scope` is the class of facts that `find` takes.

    The check is skipped while anything in `unless` applies: the code of an earlier error, `_RESTORING` or `_DELETING`.
    A concern is notified after `delay` seconds. `notifications.decisions` groups and orders the concerns by `tier`.
    """

    code: str
    scope: type
    is_warning: bool
    find: Callable[[Any], Iterable[Concern]]
    unless: Collection[str]
    delay: float
    tier: Tier

    def run(self, facts: object, cluster: str) -> list[Concern]:
        """Return the check's concerns. Those that name no cluster belong to `cluster`."""
        return [
            replace(concern, code=self.code, warning=self.is_warning, cluster=concern.cluster or cluster)
            for concern in self.find(facts)
        ]


_MINUTE = 60.0
_HOUR = 3_600.0
_DELAYS = {
    Tier.SERVER: 90.0,
    Tier.CLUSTER: 2 * _MINUTE,
    Tier.SITE: _MINUTE,
    Tier.WORKLOAD: 5 * _MINUTE,
    Tier.WARNING: 30 * _MINUTE,
    Tier.ADVICE: 24 * _HOUR,
}
"""The delay of a row that sets none. With the time to detect it, a lost server or site is reported within 3 minutes."""


def _error(
    code: str,
    scope: type[ErrorScope],
    find: Callable[[ErrorScope], Iterable[Concern]],
    unless: Collection[str] = (),
    *,
    tier: Tier = Tier.CLUSTER,
    delay: float = 0,
) -> StatusCheck:
    return StatusCheck(code, scope, False, find, unless, delay or _DELAYS[tier], tier)


def _warning(
    code: str,
    scope: type[WarningScope],
    find: Callable[[WarningScope], Iterable[Concern]],
    unless: Collection[str] = (),
    *,
    tier: Tier = Tier.WARNING,
    delay: float = 0,
) -> StatusCheck:
    return StatusCheck(code, scope, True, find, unless, delay or _DELAYS[tier], tier)


# The codes that other modules select.
QUORUM_LOST = "etcd-quorum-lost"
OPERATION_STOPPED = "operation-stopped"
DOCKER_UNREACHABLE = "docker-unreachable"
CHANGE_FAILED = "change-failed"
DOWNGRADE_BLOCKED = "downgrade-blocked"
IMAGE_PULL_FAILED = "image-pull-failed"
ROLLOUT_PAUSED = "rollout-paused"
FREE_NODE_UNREACHABLE = "free-node-unreachable"
NODE_UNREACHABLE = "node-unreachable"
NODE_CORDONED = "node-cordoned"
NOTIFICATION_FAILING = "notification-failing"

_RESTORING = "(restoring)"
_DELETING = "(deleting)"
_RESTORE = (_RESTORING,)
"""A restore stops the control plane on purpose, and its current phase reports what it waits for."""
_OUTAGE = (_RESTORING, QUORUM_LOST)
"""Without etcd, a problem with pods or objects is only a consequence."""
_MORE_SPECIFIC = (
    *_OUTAGE,
    "component-failed",
    DOCKER_UNREACHABLE,
    "component-unhealthy",
    "file-failed",
    "object-failed",
    "helm-release-not-ready",
    "addon-unhealthy",
)
_SUSPENDED = (_RESTORING, _DELETING)
"""No backup is created in these states."""

BACKUP_CHECKS = (
    _warning(
        "snapshots-not-scheduled", ClusterFacts, backup_concerns.check_schedule_exists, _SUSPENDED, tier=Tier.ADVICE
    ),
    _warning("snapshot-overdue", ClusterFacts, backup_concerns.check_snapshot_age, _SUSPENDED),
    _warning("snapshot-step-failing", ClusterFacts, backup_concerns.check_snapshot_steps, _SUSPENDED),
    _warning("snapshot-damaged", ClusterFacts, backup_concerns.check_verification_result, _SUSPENDED),
    _warning("snapshot-unverified", ClusterFacts, backup_concerns.check_verification_delay, _SUSPENDED),
    _warning("snapshot-not-copied", ClusterFacts, backup_concerns.check_off_node_copy, _SUSPENDED, tier=Tier.ADVICE),
    _warning("snapshot-on-one-server", ClusterFacts, backup_concerns.check_second_server, _SUSPENDED, tier=Tier.ADVICE),
    _warning(
        "snapshots-never-expire", ClusterFacts, backup_concerns.check_permanent_snapshots, _SUSPENDED, tier=Tier.ADVICE
    ),
    _warning(
        "restore-needs-review", ClusterFacts, backup_concerns.check_restore_findings, _SUSPENDED, tier=Tier.ADVICE
    ),
    _warning(
        "restore-unconfirmed", ClusterFacts, backup_concerns.check_restore_confirmed, _SUSPENDED, tier=Tier.ADVICE
    ),
    _warning("volume-storage-failing", ClusterFacts, volume_concerns.check_storage, _SUSPENDED),
    _warning("volume-listing-failing", ClusterFacts, volume_concerns.check_listing, _SUSPENDED),
    _warning("volume-not-backed-up", ClusterFacts, volume_concerns.check_backups, _SUSPENDED),
    _warning("volume-not-copied", ClusterFacts, volume_concerns.check_copies, _SUSPENDED),
    _warning("volume-cleanup-failing", ClusterFacts, volume_concerns.check_cleanup, _SUSPENDED),
    _warning("volume-missing", ClusterFacts, volume_concerns.check_locations, _SUSPENDED),
    _warning(
        "volume-operation-unfinished", ClusterFacts, volume_concerns.check_operations, _SUSPENDED, delay=2 * _HOUR
    ),
)
"""The part of the table that a cluster's `BackupSummary` also shows."""

AVAILABILITY_CHECKS = (
    _warning("database-on-network-filesystem", FleetFacts, controllers.check_filesystem, tier=Tier.ADVICE),
    _warning("database-tls-unverified", FleetFacts, controllers.check_server_verification, tier=Tier.ADVICE),
    _warning("database-writes-lost", FleetFacts, controllers.check_lost_writes),
    _warning("database-not-replicated", FleetFacts, controllers.check_replication, tier=Tier.ADVICE),
    _warning("controller-no-standby", FleetFacts, controllers.check_standby, tier=Tier.ADVICE),
    _warning("controller-missing", FleetFacts, controllers.check_missing_controllers, tier=Tier.CLUSTER),
    _warning("controller-version-skew", FleetFacts, controllers.check_versions, delay=2 * _HOUR),
    _warning("controller-name-duplicate", FleetFacts, controllers.check_names),
    _warning("controller-storage-unshared", FleetFacts, controllers.check_shared_storage, tier=Tier.ADVICE),
)
"""The part of the table that the fleet's `HighAvailability` also shows."""

CHECKS = (
    _error("restore-failed", HealthFacts, change_concerns.check_restore),
    _error(QUORUM_LOST, HealthFacts, quorum_loss.check_quorum, _RESTORE),
    _error("etcd-split-brain", HealthFacts, quorum_loss.check_split_brain, _RESTORE),
    _error(OPERATION_STOPPED, HealthFacts, rolling_status.check_stop, _RESTORE),
    _error("placement-failed", HealthFacts, node_concerns.check_placement, _RESTORE),
    _error(NODE_UNREACHABLE, HealthFacts, node_concerns.check_reachable, tier=Tier.SERVER),
    _error("node-on-hold", HealthFacts, node_concerns.check_holds, tier=Tier.WARNING),
    _error("node-address-lost", HealthFacts, node_concerns.check_addresses),
    _error("component-failed", MemberFacts, component_concerns.check_failed_components),
    _error(DOCKER_UNREACHABLE, MemberFacts, component_concerns.check_docker, _RESTORE),
    _error("component-unhealthy", MemberFacts, component_concerns.check_unhealthy_components, _RESTORE),
    _error("file-failed", MemberFacts, component_concerns.check_files),
    _error("object-failed", MemberFacts, component_concerns.check_objects, _RESTORE),
    _error("etcd-full", HealthFacts, connectivity_diagnosis.check_etcd_writes, _RESTORE),
    _error("dns-configuration-rejected", HealthFacts, connectivity_diagnosis.check_dns_configuration, _RESTORE),
    _error("pod-connectivity-failed", HealthFacts, connectivity_diagnosis.check_pod_connectivity, _RESTORE),
    _error("external-dns-failed", HealthFacts, connectivity_diagnosis.check_external_dns, _RESTORE),
    _error("kubelet-unreachable", HealthFacts, connectivity_diagnosis.check_kubelet_access, _RESTORE),
    _error("cni-missing", HealthFacts, cni.check_cni_present, _OUTAGE),
    _error("cni-failed", HealthFacts, cni.check_sandboxes, _OUTAGE),
    _error("admission-blocked", HealthFacts, pod_startup.check_admission, _OUTAGE),
    _error("scheduling-blocked", HealthFacts, pod_startup.check_scheduling, _OUTAGE),
    _error("node-condition", MemberFacts, pod_startup.check_node_conditions, _OUTAGE),
    # The agent has already waited before it deleted the node's pods.
    _error("node-excluded", MemberFacts, pod_startup.check_exclusion, _OUTAGE, delay=30),
    _error("cni-configuration-invalid", MemberFacts, cni.check_cni_config, _OUTAGE),
    _error("pod-firewall-failed", MemberFacts, host_network.check_pod_firewall, _OUTAGE),
    _error("pod-network-damaged", MemberFacts, host_network.check_repairs, _OUTAGE),
    _error("ingress-port-blocked", MemberFacts, host_network.check_ingress_ports, _OUTAGE),
    _error("helm-release-not-ready", HealthFacts, helm_concerns.check_helm_releases, _OUTAGE),
    _error("addon-unhealthy", HealthFacts, component_concerns.check_addons, _OUTAGE),
    _error(CHANGE_FAILED, HealthFacts, change_concerns.check_latest_change, _MORE_SPECIFIC),
    _error(DOWNGRADE_BLOCKED, HealthFacts, change_concerns.check_downgrade, (*_MORE_SPECIFIC, CHANGE_FAILED)),
    _error(
        IMAGE_PULL_FAILED,
        HealthFacts,
        change_concerns.check_image_pulls,
        (*_MORE_SPECIFIC, CHANGE_FAILED, DOWNGRADE_BLOCKED),
    ),
    _error("database-restored", FleetFacts, fleet_concerns.check_database_restore, tier=Tier.WARNING),
    _warning(
        application_concerns.SITE_DOWN, ClusterFacts, application_concerns.check_down_sites, _SUSPENDED, tier=Tier.SITE
    ),
    _warning(
        visitor_concerns.SITE_ERRORS, ClusterFacts, visitor_concerns.check_site_errors, _SUSPENDED, tier=Tier.SITE
    ),
    _warning(
        application_concerns.SITE_DEGRADED,
        ClusterFacts,
        application_concerns.check_degraded_sites,
        _SUSPENDED,
        delay=10 * _MINUTE,
    ),
    _warning(
        application_concerns.WORKLOAD_NOT_READY,
        ClusterFacts,
        application_concerns.check_workloads,
        _SUSPENDED,
        tier=Tier.WORKLOAD,
    ),
    _warning(
        visitor_concerns.CRON_JOB_FAILED, ClusterFacts, visitor_concerns.check_cron_jobs, _SUSPENDED, tier=Tier.WORKLOAD
    ),
    _warning(
        visitor_concerns.SITE_ON_ONE_NODE,
        ClusterFacts,
        visitor_concerns.check_replica_spread,
        _SUSPENDED,
        tier=Tier.ADVICE,
    ),
    _warning("dns-address-removed", ClusterFacts, dns_concerns.check_failed_servers, _SUSPENDED, delay=2 * _MINUTE),
    _warning("dns-failover-failing", ClusterFacts, dns_concerns.check_failover, _SUSPENDED, delay=2 * _MINUTE),
    _warning("load-balancer-pending", ClusterFacts, application_concerns.check_load_balancers, _SUSPENDED),
    _warning("applications-unknown", ClusterFacts, application_concerns.check_summary, _SUSPENDED),
    _warning(ROLLOUT_PAUSED, ClusterFacts, rolling_status.check_pause, delay=24 * _HOUR),
    _warning("update-failed", ClusterFacts, change_concerns.check_update, (_DELETING,), delay=_MINUTE),
    _warning(NODE_CORDONED, ClusterFacts, cordons.check_cordons, delay=24 * _HOUR),
    _warning(
        "single-control-plane",
        ClusterFacts,
        application_concerns.check_control_plane_size,
        _SUSPENDED,
        tier=Tier.ADVICE,
    ),
    _warning("reboot-window-incomplete", ClusterFacts, reboot_concerns.check_window, _SUSPENDED),
    _warning("node-health-unknown", ClusterFacts, node_concerns.check_reporting),
    _warning("node-preflight-failed", ClusterFacts, node_concerns.check_join_findings),
    _warning("component-hung", MemberFacts, component_concerns.check_liveness, delay=2 * _HOUR),
    _warning("node-firewall-missing", ClusterFacts, node_firewall.check_firewall_present, tier=Tier.ADVICE),
    _warning("node-firewall-failed", ClusterFacts, node_firewall.check_firewall_rules),
    _warning("boot-firewall-failed", ClusterFacts, node_firewall.check_boot_firewall),
    _warning("ingress-certificate-failed", ClusterFacts, ingress_certificates.check_certificates),
    _warning("ingress-collision", ClusterFacts, ingress_collisions.check_collisions),
    _warning("images-not-applied", ClusterFacts, image_builds.check_new_builds, (_DELETING,), tier=Tier.ADVICE),
    _warning("images-missing", ClusterFacts, image_builds.check_missing_builds, (_DELETING,)),
    _warning("images-old", ClusterFacts, patch_concerns.check_image_age, (_DELETING,), tier=Tier.ADVICE),
    _warning("kubernetes-end-of-life", ClusterFacts, patch_concerns.check_end_of_life, (_DELETING,), tier=Tier.ADVICE),
    _warning(
        "patches-available",
        ClusterFacts,
        patch_concerns.check_newer_patches,
        (_DELETING,),
        tier=Tier.ADVICE,
        delay=_HOUR,
    ),
    _warning("patch-check-failing", FleetFacts, patch_concerns.check_daily_lookups),
    _warning("ca-expiring", ClusterFacts, expiry.check_cas),
    _warning("certificate-expiring", ClusterFacts, expiry.check_certificates),
    _warning("clock-skew", ClusterFacts, clocks.check_clocks),
    *BACKUP_CHECKS,
    _warning("node-disk-low", NodeFacts, disk_concerns.check_disks, delay=10 * _MINUTE),
    _warning("volume-over-capacity", NodeFacts, disk_concerns.check_volume_sizes, delay=24 * _HOUR),
    _warning("node-rebooting-repeatedly", NodeFacts, visitor_concerns.check_boots, delay=_MINUTE),
    _warning("agent-task-failing", NodeFacts, task_concerns.check_agent_tasks),
    _warning("controller-task-failing", FleetFacts, task_concerns.check_controller_tasks),
    _warning("node-lost", FleetFacts, node_concerns.check_lost_nodes),
    _warning("forgotten-node-running", FleetFacts, node_concerns.check_forgotten_nodes, delay=10 * _MINUTE),
    _warning("credential-expiring", FleetFacts, credentials.check_credentials),
    _warning("controller-disk-low", FleetFacts, fleet_concerns.check_controller_disk, delay=10 * _MINUTE),
    _warning("controller-backup-stopped", FleetFacts, fleet_concerns.check_daily_backups),
    _warning("controller-backup-conflict", FleetFacts, fleet_concerns.check_other_writer),
    _warning("controller-s3-backup-failing", FleetFacts, fleet_concerns.check_s3_backups),
    _warning("controller-backup-on-one-server", FleetFacts, node_backup_concerns.check_second_copy, tier=Tier.ADVICE),
    _warning("controller-node-backup-failing", FleetFacts, node_backup_concerns.check_node_copies),
    _warning("images-lost", FleetFacts, image_builds.check_lost_images),
    _warning("image-on-one-server", FleetFacts, image_builds.check_pushed_copies, tier=Tier.ADVICE),
    _warning("takeover-image-missing", FleetFacts, image_builds.check_controller_images),
    _warning("registry-unrestricted", FleetFacts, image_access.check_registry),
    _warning("seed-unrestricted", FleetFacts, image_access.check_seeds),
    *AVAILABILITY_CHECKS,
    _warning(FREE_NODE_UNREACHABLE, FleetFacts, node_concerns.check_free_nodes, delay=node_concerns.FORGETTING_SECONDS),
    _warning("approval-pending", FleetFacts, fleet_concerns.check_waiting_servers),
    _warning(NOTIFICATION_FAILING, FleetFacts, notification_concerns.check_destinations),
    _warning("controller-alarm-missing", FleetFacts, notification_concerns.check_holders),
)
_CHECKS_BY_CODE = {check.code: check for check in CHECKS}
CODES_SKIPPED_BY_RESTORE = frozenset(check.code for check in CHECKS if _RESTORING in check.unless)
APPLICATION_CODES = frozenset(
    {
        application_concerns.SITE_DOWN,
        application_concerns.SITE_DEGRADED,
        application_concerns.WORKLOAD_NOT_READY,
        "load-balancer-pending",
        visitor_concerns.SITE_ERRORS,
        visitor_concerns.CRON_JOB_FAILED,
        visitor_concerns.SITE_ON_ONE_NODE,
    }
)
"""The checks that find nothing until an agent has sent a report of the cluster's applications."""


def get_tier(code: str) -> Tier:
    """Return how a concern is notified. A stored alert can have a code that this release does not know."""
    if code == CONTROLLER_UNREACHABLE:
        return Tier.SERVER
    return _CHECKS_BY_CODE[code].tier if code in _CHECKS_BY_CODE else Tier.WARNING


def get_delay(code: str) -> float:
    """Return the seconds for which a concern must last before it is notified."""
    return _CHECKS_BY_CODE[code].delay


def run_checks(
    facts: HealthFacts | NodeFacts | FleetFacts, checks: Sequence[StatusCheck] | None = None
) -> tuple[Concern, ...]:
    """Return the concerns of the checks that take these facts, out of all checks by default.

    The members' errors are included for `HealthFacts`, and their warnings for `ClusterFacts`.
    """
    checks = CHECKS if checks is None else checks
    if isinstance(facts, HealthFacts):
        return _run_cluster_checks(facts, checks)
    cluster = facts.cluster_name if isinstance(facts, NodeFacts) else ""
    return tuple(concern for check in checks if check.scope is type(facts) for concern in check.run(facts, cluster))


def _run_cluster_checks(facts: HealthFacts, checks: Sequence[StatusCheck]) -> tuple[Concern, ...]:
    wants_warnings = isinstance(facts, ClusterFacts)
    selected = [
        item for item in checks if item.scope in (type(facts), MemberFacts) and item.is_warning == wants_warnings
    ]
    by_members = _run_member_checks(facts) if any(check.scope is MemberFacts for check in selected) else {}
    active = {_RESTORING: is_running(facts.cluster), _DELETING: facts.cluster.phase is ClusterPhase.DELETING}
    concerns: list[Concern] = []
    for check in selected:
        if not any(map(active.get, check.unless)):
            is_per_member = check.scope is MemberFacts
            results = by_members.get(check.code, []) if is_per_member else check.run(facts, facts.cluster.name)
            active[check.code] = bool(results)
            concerns += results
    if lost := next((concern for concern in concerns if concern.code == QUORUM_LOST), None):
        # Only the members' results can be consequences. etcd's own alarms still count.
        return tuple(item for item in concerns if item.code not in by_members or not quorum_loss.is_cause(lost, item))
    return tuple(concerns)


def _run_member_checks(facts: HealthFacts) -> Mapping[str, list[Concern]]:
    """Return the concerns of the cluster's reachable nodes by code. Only the nodes that have changed are checked."""
    state = facts.state
    cluster = facts.cluster.name
    is_changing = facts.is_changing
    requests = (
        (node.id, (cluster, node.name, state.assignments.get(node.id), state.get_observations(node.id), is_changing))
        for node in facts.nodes
        if node.id in state.fleet.reachable
    )
    by_code: dict[str, list[Concern]] = {}
    for concerns in _MEMBER_MEMO.get_many(cluster, requests).values():
        for concern in concerns:
            by_code.setdefault(concern.code, []).append(concern)
    return by_code


def _check_member(
    cluster: str, name: str, assignment: Assignment | None, observed: NodeObservations, is_changing: bool
) -> tuple[Concern, ...]:
    facts = MemberFacts(name, assignment or Assignment(), observed, is_changing)
    return tuple(concern for check in CHECKS if check.scope is MemberFacts for concern in check.run(facts, cluster))


_MEMBER_MEMO = ClusterMemo(_check_member)
