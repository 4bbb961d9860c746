"""Runs the preflight checks on nodes that join a cluster automatically, because its spec already selects them.

`apply` and `node label` check a node first and refuse it, but no command waits for an automatic join. A new member is
therefore pending until its agent has responded to an inspection. Errors are recorded as an event, and remain a warning
in the cluster's status until a repeated check passes.

The checks race with the start of the node's components, so they treat the node as a member, whose own ports and files
are no conflict. A container that starts during an inspection still looks like another Kubernetes installation, so a
check must fail twice in a row before it is reported.

A node can also get the control plane role automatically, after `node remove` or `node forget`. The firewalls of all
control plane nodes are then checked in the same way, because their rules can cover only the previous roles.

The checks do not delay the join, because no user is present who could skip a check. All state is in memory: after a
restart, the existing members count as checked, so that a large fleet is not inspected again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from fairlead_controller.api import mutations
from fairlead_controller.api.actions.node_checks import build_member_targets
from fairlead_controller.api.actions.preflight import CONTROL_PLANE_PORTS, PreflightResult, run_preflight
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import Claim, Fleet, Node, NodeRole
from fairlead_controller.model.preflight import Finding
from fairlead_controller.store.port import Repositories
from fairlead_wire.protocol.inspection import FIREWALL_STEP

ROUND_SECONDS = 5.0
CONFIRM_SECONDS = 15.0
RECHECK_SECONDS = 60.0
_IGNORED_CHECKS = ("etcd-disk",)
"""A joining node writes its images and etcd's data, so its fsync latency is not representative."""


class JoinChecker:
    """Checks the new members of all clusters, and keeps `deps.join_findings` up to date."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self._claims: dict[str, Claim] | None = None
        self._firewall_only_ids: set[str] = set()
        self._due_at: dict[str, float] = {}
        self._failed_checks: dict[str, set[str]] = {}

    async def run(self) -> None:
        """Run rounds until canceled. Every join records events, so an idle fleet causes no rounds."""
        while True:
            version = self._deps.feed.get_version("events")
            await self.run_round()
            await asyncio.sleep(ROUND_SECONDS)
            if not self._due_at:
                await self._deps.feed.wait_for_change("events", version)

    async def run_round(self) -> None:
        """Check the connected members that are new, or whose failed checks are due again."""
        deps = self._deps
        claims = await deps.store.read(lambda repositories: repositories.claims.all())
        self._track_members({claim.node_id: claim for claim in claims})
        now = deps.clock.now()
        reachable = deps.sessions.get_reachable_ids()
        due_ids = {node_id for node_id, due_at in self._due_at.items() if due_at <= now and node_id in reachable}
        if not due_ids:
            return
        nodes = await deps.store.read(lambda repositories: repositories.nodes.all())
        clusters = await deps.store.read(lambda repositories: repositories.clusters.all())
        fleet = Fleet(nodes, claims)
        targets = [
            replace(target, only_ports=CONTROL_PLANE_PORTS) if target.node.id in self._firewall_only_ids else target
            for target in build_member_targets(fleet, clusters, due_ids)
        ]
        for result in await run_preflight(deps, targets, fleet):
            await self._record_result(result)

    def _track_members(self, claims: dict[str, Claim]) -> None:
        """Schedule the checks for new members and roles, and discard the former members. `claims` is by node ID."""
        previous_claims = claims if self._claims is None else self._claims
        self._claims = claims
        for claim in _list_claims_missing_from(previous_claims, claims):
            self._stop_checking(claim.node_id)
        for claim in _list_claims_missing_from(claims, previous_claims):
            if self._deps.join_findings.reviewed.pop(claim.node_id, "") != claim.cluster:
                self._due_at[claim.node_id] = 0.0
        self._schedule_firewall_checks(previous_claims, claims)

    def _schedule_firewall_checks(self, previous_claims: Mapping[str, Claim], claims: Mapping[str, Claim]) -> None:
        """Schedule a firewall check for all control plane nodes of each existing cluster that has gained one."""
        previous_members = {(claim.node_id, claim.cluster, claim.role) for claim in previous_claims.values()}
        control_plane = [claim for claim in claims.values() if claim.role is NodeRole.CONTROL_PLANE]
        changed_clusters = {
            claim.cluster
            for claim in control_plane
            if (claim.node_id, claim.cluster, claim.role) not in previous_members
        }
        existing_clusters = {claim.cluster for claim in previous_claims.values()}
        changed_clusters &= existing_clusters - self._deps.join_findings.unchecked_firewalls
        for claim in control_plane:
            if claim.cluster in changed_clusters and claim.node_id not in self._due_at:
                self._due_at[claim.node_id] = 0.0
                self._firewall_only_ids.add(claim.node_id)

    def _stop_checking(self, node_id: str) -> None:
        self._due_at.pop(node_id, None)
        self._failed_checks.pop(node_id, None)
        self._firewall_only_ids.discard(node_id)
        self._deps.join_findings.errors.pop(node_id, None)

    async def _record_result(self, result: PreflightResult) -> None:
        """Record the errors of a node, or stop checking it. An inconclusive result only schedules the next check."""
        node = result.target.node
        self._due_at[node.id] = self._deps.clock.now() + RECHECK_SECONDS
        if result.inspection is None or result.target.cluster is None:
            return
        errors = tuple(item for item in result.findings if item.is_error and item.check not in _IGNORED_CHECKS)
        is_firewall_unknown = any(gap.startswith(FIREWALL_STEP) for gap in result.inspection.inspection.gaps)
        is_inconclusive = result.target.only_ports and is_firewall_unknown
        if errors:
            await self._record_errors(node, result.target.cluster.name, errors)
        elif not is_inconclusive:
            self._stop_checking(node.id)

    async def _record_errors(self, node: Node, cluster: str, errors: Sequence[Finding]) -> None:
        """Report the checks that have failed twice in a row. If none has, repeat the checks soon."""
        known_errors = self._deps.join_findings.errors
        failed_before = self._failed_checks.pop(node.id, set())
        self._failed_checks[node.id] = {error.check for error in errors}
        confirmed = tuple(error for error in errors if error.check in failed_before)
        if not confirmed:
            self._due_at[node.id] = self._deps.clock.now() + CONFIRM_SECONDS
            known_errors.pop(node.id, None)
            return
        if node.id not in known_errors:
            message = _describe_errors(node.name, confirmed)
            event = Event("checks-failed", message, cluster, node.name)
            await mutations.commit_change(self._deps, partial(self._store_event, event))
        known_errors[node.id] = confirmed

    def _store_event(self, event: Event, repositories: Repositories) -> None:
        repositories.events.append(event, self._deps.clock.now())


def _list_claims_missing_from(claims: Mapping[str, Claim], others: Mapping[str, Claim]) -> list[Claim]:
    """Return the claims whose node is free or in another cluster according to `others`."""
    return [
        claim for node_id, claim in claims.items() if node_id not in others or others[node_id].cluster != claim.cluster
    ]


def _describe_errors(node: str, errors: Sequence[Finding]) -> str:
    details = " ".join(f"[{error.check}] {error.reason}" for error in errors)
    return f"{node} failed preflight checks after an automatic change of the cluster's nodes. {details}"
