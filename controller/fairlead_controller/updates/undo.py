"""Undoes a failed update, as an audited call by `PRINCIPAL`. `decisions.update_undo` has the decisions.

The reconciler does not end an update's operation when it finds a failure, and calls `undo_failed_update` instead. One
transaction then ends that operation and accepts the undo, or stores why the undo is refused. Nothing is stored before
that transaction, so after a restart, a failover or a restore, the reconciler finds the failure again in the agents'
reports. A watcher never sees a failed update without the decision.

A user's change can supersede the update at any time, so the transaction checks that the operation is still running.
The tags are deleted first, because that step can be repeated.

The undo skips the preflight checks, because it returns to the same spec on the same nodes. It also does not require the
previous builds in the fleet's registry, which may be refilling after a takeover. The nodes usually still have them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from fairlead.api.v1 import rollbacks_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.access import CallContext
from fairlead_controller.api.actions.accept_changes import AcceptedChange, ChangeAcceptor, notify_accepted
from fairlead_controller.api.actions.helm_review import review_helm_releases
from fairlead_controller.api.actions.planning import Plan, compute_plan
from fairlead_controller.api.actions.rollback.targets import RollbackTarget, read_target
from fairlead_controller.api.actions.used_images import UnknownImageUse, search_images
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, format_resource_name
from fairlead_controller.concurrency.offload import run_planner
from fairlead_controller.images.image_names import list_names, list_names_by_tag
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_controller.model.operation import AutomaticUndo, Operation, OperationState, Step
from fairlead_controller.reconcile.operations import make_operation_end_event
from fairlead_controller.reconcile.pinned_images import list_pinned_images
from fairlead_controller.store.port import Repositories
from fairlead_controller.updates.decisions import update_undo
from fairlead_wire.display.log_excerpts import shorten_excerpt
from fairlead_wire.errors import FairleadError, Invalid, Missing, Refused
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Principal, Role

CALL_TIMEOUT_SECONDS = 600.0
PRINCIPAL = Principal("system:update-undo", Role.ADMIN)
"""The caller in events, operations and the audit log. No user can have this name."""
_SEARCH_SECONDS = 5.0
_METHOD = "/fairlead.api.v1.RollbackService/UndoRollout"


async def undo_failed_update(deps: ApiDependencies, update: Operation, steps: Sequence[Step]) -> None:
    """End an update with its `error`, and start its undo if that is safe. Raises for a failure that can be retried."""
    assert update.undo is not None
    await asyncio.create_task(_UpdateUndo(deps, update, update.undo, steps).run())  # The call needs its own context.


class _UpdateUndo:
    def __init__(self, deps: ApiDependencies, update: Operation, undo: AutomaticUndo, steps: Sequence[Step]) -> None:
        self._deps = deps
        self._update = update
        self._undo = undo
        self._steps = steps

    async def run(self) -> None:
        deps = self._deps
        expires_at = deps.clock.now() + CALL_TIMEOUT_SECONDS
        call = CallContext(PRINCIPAL, _METHOD, "", deps.clock.random_bytes(6).hex(), expires_at)
        try:
            async with deps.authorizer.authorize_call(call, self._build_request, has_certificate=False):
                await self._start_undo()
        except (Invalid, Missing, Refused) as error:
            await mutations.commit_change(deps, partial(self._store_refusal, error.message))
        deps.feed.publish(f"operation/{self._update.id}")

    async def _build_request(self) -> rollbacks_pb2.UndoRolloutRequest:
        cluster = format_resource_name(CLUSTERS, self._update.cluster)
        return rollbacks_pb2.UndoRolloutRequest(cluster=cluster, revision=self._undo.revision)

    async def _start_undo(self) -> None:
        deps = self._deps
        target, tags = await deps.store.read(self._read_target_and_tags)
        # With the revision, the plan is refused after another change, and repeats no hook of a failed Helm release.
        plan = await compute_plan(deps, replace(target.source, revision=self._update.revision), target.cluster)
        await run_planner(plan.state, update_undo.check_needs_no_consent, plan.state)
        await review_helm_releases(deps, plan, is_accepting=True)
        reasons = await self._find_reasons_to_keep(tags)
        for tag in tags:
            if tag in reasons:
                message = (
                    f"Kept image {tag} of a failed update, because {reasons[tag]}. New clusters and changes to other "
                    f"clusters can select the failed build until you run `fairlead images rm {tag}`."
                )
                await self._record_tag_event("image-not-removed", message)
            else:
                await self._delete_tag(tag)
        await mutations.commit_change(deps, partial(self._store_undo, plan), partial(notify_accepted, deps))

    def _read_target_and_tags(self, repositories: Repositories) -> tuple[RollbackTarget, list[str]]:
        self._require_running(repositories)
        name = self._update.cluster
        target = read_target(repositories, name, self._undo.revision, self._deps.get_option_schema)
        others = {cluster.name: cluster for cluster in repositories.clusters.all()}
        updated = others.pop(name)
        fleet = repositories.fleets.get()
        generation = fleet.generation if fleet else 0
        update_undo.check_update_is_cause(self._undo, target.cluster, updated, self._steps, generation)
        return target, update_undo.list_tags_to_delete(
            self._undo, target.cluster, updated, self._steps, others.values()
        )

    async def _find_reasons_to_keep(self, tags: Sequence[str]) -> dict[str, str]:
        """Return the tags whose deletion may break a workload, each with the reason.

        The update may have broken its own cluster's API servers, so only the other clusters must respond.
        """
        pinned = await self._deps.store.read(list_pinned_images)
        inventory = self._deps.images.expected
        kept_names = list_names({name: images for name, images in inventory.builds.items() if name in pinned})
        names = list_names_by_tag(inventory, inventory.tags.keys() & tags)
        try:
            search = await search_images(self._deps, set().union(*names.values()) - kept_names, _SEARCH_SECONDS)
        except UnknownImageUse as unknown:
            return dict.fromkeys(names, unknown.details)
        if failed := search.failures.keys() - {self._update.cluster}:
            return dict.fromkeys(names, search.failures[min(failed)].details)
        return {
            tag: f"it is used by {user}" for tag in names for name, user in search.users.items() if name in names[tag]
        }

    async def _delete_tag(self, tag: str) -> None:
        """Delete a tag, and record the outcome. An error of the registry must not keep the failed update running."""
        try:
            await self._deps.images.delete(ImageDeletion(tag))
        except Missing:  # An earlier attempt may have deleted the tag.
            return
        except FairleadError as error:
            kind = "image-not-removed"
            message = f"Cannot remove image {tag} of a failed update. {error.message} Run `fairlead images rm {tag}`."
        else:
            kind = "image-removed"
            message = f"Removed image {tag} of a failed update from the fleet's registry."
        await self._record_tag_event(kind, message)

    async def _record_tag_event(self, kind: str, message: str) -> None:
        record = partial(mutations.record_event, at=self._deps.clock.now(), kind=kind, message=message)
        with suppress(Refused):  # A database that is full for a moment is not a reason to refuse the undo.
            await mutations.commit_change(self._deps, record)

    def _store_undo(self, plan: Plan, repositories: Repositories) -> AcceptedChange:
        self._require_running(repositories)
        failed = self._end_update(repositories, self._undo)
        accepted = ChangeAcceptor(self._deps.clock).accept_revision(repositories, plan)
        repositories.operations.put(replace(failed, undo=replace(self._undo, operation_id=accepted.operation.id)))
        message = (
            f"Rolling back cluster {failed.cluster} to revision {self._undo.revision}, which is stored again as "
            f"revision {accepted.operation.revision}, because its update failed: {shorten_excerpt(failed.error)}"
        )
        self._record_event(repositories, "rollout-undone", message)
        return accepted

    def _store_refusal(self, refusal: str, repositories: Repositories) -> None:
        if self._is_running(repositories):
            failed = self._end_update(repositories, replace(self._undo, refusal=refusal))
            message = f"The failed update of cluster {failed.cluster} is not undone. {refusal}"
            self._record_event(repositories, "undo-refused", message)

    def _end_update(self, repositories: Repositories, undo: AutomaticUndo) -> Operation:
        failed = replace(self._update, state=OperationState.FAILED, ended_at=self._deps.clock.now(), undo=undo)
        repositories.operations.put(failed)
        repositories.events.append(make_operation_end_event(failed), failed.ended_at)
        return failed

    def _record_event(self, repositories: Repositories, kind: str, message: str) -> None:
        event = Event(kind, message, self._update.cluster, cause_id=self._update.cause_id, principal=PRINCIPAL.name)
        repositories.events.append(event, self._deps.clock.now())

    def _is_running(self, repositories: Repositories) -> bool:
        """Return whether the update still runs. A node's replacement stores a revision before it is superseded."""
        cluster = repositories.clusters.get(self._update.cluster)
        running = {operation.id for operation in repositories.operations.list_running(self._update.cluster)}
        return self._update.id in running and cluster is not None and cluster.revision == self._update.revision

    def _require_running(self, repositories: Repositories) -> None:
        if not self._is_running(repositories):
            raise Refused("A newer change has superseded the update.", reason=Reason.CLUSTER_CHANGED)
