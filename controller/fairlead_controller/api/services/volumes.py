"""The gRPC service that lists, backs up, restores and moves volumes.

Unsupported claims have their own list, because scripts pass the entries of `volumes` to `fairlead volume backup`.

A tenant's member works on an inventory that has only the tenant's part, so other claims appear not to exist. Each
method that members can call runs in `_open_tenant`, which also rewrites its errors.

Listings cover the whole cluster. Members therefore share them, or take turns if they need their own for a plan.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Protocol
from weakref import WeakValueDictionary

import structlog

from fairlead.api.v1 import volumes_pb2, volumes_pb2_grpc
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions.volume_deletion import delete_volume_backups
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.mutations import commit_change, record_event
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import CLUSTERS, parse_resource_name
from fairlead_controller.api.views.volume_messages import (
    VolumeMessages,
    build_unsupported_message,
    describe_unsupported_to_member,
    format_repository_url,
    hide_fleet,
)
from fairlead_controller.api.views.volume_usage import add_usage
from fairlead_controller.model.backups.volumes import VolumeAction, VolumeInventory, VolumeOperation
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.operations.copy_placement import get_copy_schedule, has_disabled_copies, wants_copies
from fairlead_controller.plan.operations.volume_groups import find_partner_operation, list_group
from fairlead_controller.plan.operations.volumes import UNSTOPPABLE_PHASES
from fairlead_controller.volumes.cluster.coverage import describe_unsupported, find_schedule_gap
from fairlead_controller.volumes.cluster.tenant_errors import ClaimRefused, rewrite_error
from fairlead_controller.volumes.execution.driver import TOPIC
from fairlead_controller.volumes.planning.confirmation import (
    choose_undone,
    find_confirmed_with_partner,
    list_confirmed_together,
)
from fairlead_controller.volumes.planning.missing_volumes import (
    describe_shrunk_volumes,
    describe_unused_backups,
    plan_missing,
)
from fairlead_controller.volumes.planning.preview_warnings import list_warnings
from fairlead_controller.volumes.planning.requests import Group, VolumePlanner
from fairlead_controller.volumes.planning.tenant_limits import RELEASE_PURPOSES, check_backup_fits, check_backup_quota
from fairlead_controller.volumes.planning.tenant_scope import TenantVolumes
from fairlead_controller.volumes.repositories.catalog import RECORD_NAME, derive_password
from fairlead_wire.errors import Denied, FairleadError, Invalid, Missing, Refused
from fairlead_wire.protocol.projects import CopyPurpose
from fairlead_wire.reasons import Reason
from fairlead_wire.util.cancellation import run_shielded

PROGRESS_SECONDS = 1.0
_LABEL = "[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_CLAIM = re.compile(rf"(?=[^/]{{1,63}}/.{{1,253}}\Z){_LABEL}/{_LABEL}(\.{_LABEL})*")
_LIST_HINT = "Run `fairlead volume ls` to list volumes."
_log = structlog.get_logger(__name__)


class _ChangeRequest(Protocol):
    validate_only: bool
    preview_token: str


class VolumeService(volumes_pb2_grpc.VolumeServiceServicer):
    """Previews, starts and reports the operations of the `VolumeManager`."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps, self._manager = deps, deps.volumes
        self._planning_locks: WeakValueDictionary[object, asyncio.Lock] = WeakValueDictionary()

    async def ListVolumes(
        self, request: volumes_pb2.ListVolumesRequest, context: Any
    ) -> volumes_pb2.ListVolumesResponse:
        """List the claims that have a volume, backups or operations."""
        cluster = _parse_cluster(request.cluster)
        selected = _parse_claim(request.claim) if request.claim else ""
        async with self._open_tenant(cluster) as tenant:
            is_cached = request.cached and tenant is None
            if not (is_cached or request.page_token):
                refresh = partial(self._manager.refresh, cluster)
                await (self._deps.member_runs.run(("volumes", cluster), refresh) if tenant else refresh())
            inventory = await self._get_inventory(cluster, tenant)
            messages = await self._open_messages()
        claims = _list_known_claims(inventory)
        stored_cluster = await self._deps.store.read(lambda stored: stored.clusters.get(cluster))
        warnings = _list_listing_errors(inventory, stored_cluster, has_s3=messages.bucket is not None)
        unsupported = list(inventory.unsupported)
        if selected:
            unsupported = [item for item in unsupported if item.claim == selected]
            if selected not in claims:
                describe = describe_unsupported_to_member if tenant else describe_unsupported
                causes = describe(unsupported) or [f"Volume {selected} not found in cluster {cluster}."]
                raise Missing(" ".join((*causes, *warnings)), _LIST_HINT, reason=Reason.VOLUME_NOT_FOUND)
            claims = {selected}

        page, token = paginate(sorted(claims), str, "volumes", request.page_size, request.page_token)
        is_current = not (is_cached or inventory.cluster_error)
        gap = find_schedule_gap(stored_cluster, messages.bucket)
        response = volumes_pb2.ListVolumesResponse(
            volumes=[messages.build_volume(inventory, claim, is_current, gap) for claim in page],
            unsupported_volumes=() if request.page_token else map(build_unsupported_message, unsupported),
            next_page_token=token,
            warnings=warnings,
            has_s3_storage=messages.bucket is not None,
            cluster_listing_failed=bool(inventory.cluster_error),
        )
        add_usage(response, inventory, selected, is_first_page=not request.page_token)
        if tenant:
            hide_fleet(response)
        return response

    async def BackUpVolumes(
        self, request: volumes_pb2.BackUpVolumesRequest, context: Any
    ) -> volumes_pb2.BackUpVolumesResponse:
        """Start backups of the named volumes, or of all that are not excluded."""
        cluster, claims = _parse_cluster(request.cluster), sorted({_parse_claim(claim) for claim in request.claims})
        _check_backup_request(request)
        purpose = _parse_purpose(request.purpose)
        async with self._open_tenant(cluster) as tenant:
            planner = await self._open_planner(cluster, tenant, needs_bucket=not request.copy)
            if not request.copy:
                await self._manager.require_catalog()
            skipped: dict[str, FairleadError] = {}
            if request.project:
                groups = await _plan_project_copy(planner, request, purpose)
            else:
                groups, skipped = await _plan_backups(planner, claims, request.copy)
            claims = claims or [item.claim for group in groups for item in group]
            if tenant and groups and purpose not in RELEASE_PURPOSES:
                quota = planner.access.state.cluster.spec.spec.tenants[tenant.name]
                check_backup_quota(planner.inventory, quota.storage)
            change = await self._start(request, planner, groups, skipped, tenant)
        if request.all_volumes:
            describe = describe_unsupported_to_member if tenant else describe_unsupported
            change.notes.extend(describe(planner.inventory.unsupported))
        if claims and not request.validate_only:
            subject = f"{len(claims)} volumes" if claims[1:] else f"volume {claims[0]}"
            await self._record_event("volume-backup-accepted", f"Started a {groups[0][0].noun} of {subject}.", cluster)
        return volumes_pb2.BackUpVolumesResponse(change=change)

    async def RestoreVolume(
        self, request: volumes_pb2.RestoreVolumeRequest, context: Any
    ) -> volumes_pb2.RestoreVolumeResponse:
        """Start restoring a backup into its own claim or another one, or the backups of a project."""
        if request.backup_ids:
            return volumes_pb2.RestoreVolumeResponse(change=await self._restore_project(request))
        claim, into = _parse_claim(request.claim), _parse_claim(request.target_claim or request.claim)
        cluster = _parse_cluster(request.cluster)
        if request.target_node and get_caller().tenant:
            raise Denied(
                "Permission denied: a tenant's member cannot choose a node.", "Omit --node.", reason=Reason.ROLE_TOO_LOW
            )
        async with self._open_tenant(cluster) as tenant:
            if tenant and into != claim:
                tenant.check_target(into)
            planner = await self._open_planner(cluster, tenant)
            inventory = planner.inventory
            done = find_partner_operation(inventory.operations, claim, VolumeAction.RESTORE, self._deps.clock.now())
            if done and into == claim and _is_same_restore(done, request):
                return volumes_pb2.RestoreVolumeResponse(change=await self._report_done(request, done))
            if not request.backup_id:
                await self._manager.get_final_copier(cluster).check_copied(planner, claim)
            group = await planner.plan_restore(
                claim, request.backup_id, into, request.target_node, request.only_this_claim
            )
            group = [replace(item, skips_damaged=request.skip_damaged) for item in group]
            if tenant:
                for operation in group:
                    check_backup_fits(operation, inventory)
            return volumes_pb2.RestoreVolumeResponse(change=await self._start(request, planner, [group], {}, tenant))

    async def _restore_project(self, request: volumes_pb2.RestoreVolumeRequest) -> volumes_pb2.VolumeChange:
        backup_ids = {_parse_claim(claim): backup_id for claim, backup_id in request.backup_ids.items()}
        has_options = any((request.claim, request.backup_id, request.target_claim, request.target_node))
        if has_options or len({claim.partition("/")[0] for claim in backup_ids}) > 1:
            raise Invalid("`backup_ids` must be in one namespace, and excludes the other selections.", _LIST_HINT)
        cluster = _parse_cluster(request.cluster)
        async with self._open_tenant(cluster) as tenant:
            planner = await self._open_planner(cluster, tenant, needs_bucket=False)
            group = await planner.plan_project_restore(backup_ids)
            for operation in group if tenant else ():
                check_backup_fits(operation, planner.inventory)
            return await self._start(request, planner, [group], {}, tenant)

    async def RestoreMissingVolumes(
        self, request: volumes_pb2.RestoreMissingVolumesRequest, context: Any
    ) -> volumes_pb2.RestoreMissingVolumesResponse:
        """Start restoring the volumes without a directory. A repeated call also returns the running operations."""
        empty_claims = {_parse_claim(claim) for claim in request.empty_claims}
        messages = await self._open_messages()
        planner = await self._manager.open_planner(_parse_cluster(request.cluster), needs_bucket=False)
        bucket_error = planner.inventory.bucket_error if planner.has_s3 else ""
        if bucket_error and (empty_claims or not request.ignore_s3):
            raise Refused(
                f"The S3 storage may have the newest backups, but cannot be listed. {bucket_error}",
                "To restore only from the copies on nodes, run `fairlead volume restore --missing --ignore-s3` without "
                "--empty.",
                reason=Reason.STORAGE_FAILED,
            )
        if bucket_error:  # The cached records are outdated, and their backups cannot be read.
            planner = replace(planner, inventory=planner.inventory.select_copies())
        groups, skipped = await plan_missing(planner, request.ignore_unreachable, empty_claims, request.accept_shrunk)
        running = [item for item in planner.inventory.operations if item.changes_volume]
        if running and not groups:  # A call whose response was lost has started what its preview showed.
            request.preview_token = ""
        change = await self._start(request, planner, groups, skipped)
        if request.accept_shrunk:
            change.warnings.extend(describe_shrunk_volumes(planner, groups))
        if bucket_error:
            change.warnings.append(f"The backups in S3 were not searched. {bucket_error}")
        change.operations.extend(map(messages.build_operation, running))
        change.notes.extend(describe_unused_backups(planner))
        if skipped or empty_claims:
            change.notes.extend(await self._describe_unsearched(planner, has_bucket=messages.bucket is not None))
        return volumes_pb2.RestoreMissingVolumesResponse(change=change)

    async def _describe_unsearched(self, planner: VolumePlanner, has_bucket: bool) -> list[str]:
        """Return a note about the places that can have backups which the planner does not know."""
        if not has_bucket:
            return [
                "The fleet has no S3 storage, so only the nodes were searched. If a bucket has backups, run "
                "`fairlead backup set-s3` first."
            ]
        catalog = await self._manager.require_catalog()
        return [
            f"The backups in {path} were not searched, because their record in the bucket is damaged or is encrypted "
            f"with another key. If the bucket has an earlier version of {path}/{RECORD_NAME}, restore that file first."
            for path in catalog.list_unreadable(planner.access.state.cluster.name)
        ]

    async def MoveVolume(self, request: volumes_pb2.MoveVolumeRequest, context: Any) -> volumes_pb2.MoveVolumeResponse:
        """Start moving a volume to another node."""
        claim = _parse_claim(request.claim)
        if not request.target_node:
            raise Invalid("A move requires a target node.", "Run `fairlead node ls` to list nodes.")
        planner = await self._manager.open_planner(_parse_cluster(request.cluster))
        done = find_partner_operation(planner.inventory.operations, claim, VolumeAction.MOVE, self._deps.clock.now())
        if done and done.node == request.target_node:
            return volumes_pb2.MoveVolumeResponse(change=await self._report_done(request, done))
        group = await planner.plan_move(claim, request.target_node)
        return volumes_pb2.MoveVolumeResponse(change=await self._start(request, planner, [group], {}))

    async def ConfirmVolume(
        self, request: volumes_pb2.ConfirmVolumeRequest, context: Any
    ) -> volumes_pb2.ConfirmVolumeResponse:
        """Start deleting the previous contents of a volume."""
        cluster, claim = _parse_cluster(request.cluster), _parse_claim(request.claim)
        async with self._open_tenant(cluster) as tenant:
            return volumes_pb2.ConfirmVolumeResponse(change=await self._confirm(request, cluster, claim, tenant))

    async def _confirm(
        self, request: _ChangeRequest, cluster: str, claim: str, tenant: TenantVolumes | None
    ) -> volumes_pb2.VolumeChange:
        existing = (await self._get_inventory(cluster, tenant)).operations
        if done := find_confirmed_with_partner(existing, claim):
            return await self._report_done(request, done)
        allowed = None
        if tenant:
            unconfirmed = list_confirmed_together(existing, claim)
            allowed = [item.id for item in unconfirmed if item.tenant == tenant.name]
            if not allowed:
                tenant.check_control(unconfirmed[0])
        else:  # only an admin can delete or use a copy that no member's operation has left
            await self._manager.find_copies(cluster, claim)
        operations = await self._manager.confirm(cluster, claim, get_caller().name, validate_only=True, ids=allowed)
        ids = [item.id for item in operations]
        change = _begin_change(request, ids)
        if not request.validate_only:
            operations = await self._manager.confirm(cluster, claim, get_caller().name, ids=ids)
        change.operations.extend(map((await self._open_messages()).build_operation, operations))
        return change

    async def UndoVolume(self, request: volumes_pb2.UndoVolumeRequest, context: Any) -> volumes_pb2.UndoVolumeResponse:
        """Cancel a running operation, or start swapping the previous contents back."""
        cluster, claim = _parse_cluster(request.cluster), _parse_claim(request.claim)
        async with self._open_tenant(cluster) as tenant:
            return volumes_pb2.UndoVolumeResponse(change=await self._undo(request, cluster, claim, tenant))

    async def _undo(
        self, request: _ChangeRequest, cluster: str, claim: str, tenant: TenantVolumes | None
    ) -> volumes_pb2.VolumeChange:
        operations = (await self._get_inventory(cluster, tenant)).operations
        if done := find_partner_operation(operations, claim, VolumeAction.UNDO, self._deps.clock.now()):
            return await self._report_done(request, done)
        undone = choose_undone(operations, claim, is_member=tenant is not None)
        if undone is None and tenant is None:
            await self._manager.find_copies(cluster, claim)
        if undone is None or not undone.is_running:
            planner = await self._open_planner(cluster, tenant, needs_bucket=False)
            group = await planner.plan_undo(claim)
            if tenant:
                by_id = {item.id: item for item in planner.inventory.operations}
                for operation in group:
                    tenant.check_control(by_id[operation.undoes])
            return await self._start(request, planner, [group], {}, tenant)
        if tenant:
            tenant.check_control(undone)
        if undone.phase in UNSTOPPABLE_PHASES:
            raise ClaimRefused(
                f"Cannot cancel {undone.subject} in phase {undone.phase}.",
                f"Wait for its end with `fairlead volume ls {claim} --cluster {cluster} --wait`.",
                reason=Reason.OPERATION_IN_PROGRESS,
            )
        change = _begin_change(request, [undone.id])
        canceled = [item for item in list_group(operations, undone) if item.is_running]
        if not request.validate_only:
            canceled = await self._manager.cancel(undone.id, get_caller().name, is_member=tenant is not None)
        change.cancels = True
        canceled.sort(key=lambda item: item.claim != claim)
        change.operations.extend(map((await self._open_messages()).build_operation, canceled))
        return change

    async def WatchVolumeOperations(
        self, request: volumes_pb2.WatchVolumeOperationsRequest, context: Any
    ) -> AsyncIterator[volumes_pb2.WatchVolumeOperationsResponse]:
        """Stream the state and progress of operations until none is running."""
        cluster, ids, last_sent = _parse_cluster(request.cluster), [*dict.fromkeys(request.ids)], None
        async with self._open_tenant(cluster) as tenant:
            messages, by_id = await self._open_messages(), dict[str, VolumeOperation]()
        while True:
            version = self._deps.feed.get_version(TOPIC)
            # A finished operation can expire while the others still run.
            by_id = {key: item for key, item in by_id.items() if key in ids and item.is_finished}
            by_id |= {item.id: item for item in (await self._get_inventory(cluster, tenant)).operations}
            ids = ids or [key for key, item in by_id.items() if item.is_running]
            if unknown := set(ids) - by_id.keys():
                raise Missing(
                    f"Volume operation {min(unknown)!r} not found.", _LIST_HINT, reason=Reason.OPERATION_NOT_FOUND
                )
            operations = [messages.build_operation(by_id[key]) for key in ids]
            if not any(item.running for item in operations):
                pods = await self._list_pods(cluster, [by_id[key] for key in ids]) if request.include_pods else []
                yield volumes_pb2.WatchVolumeOperationsResponse(operations=operations, pods=pods)
                return
            if operations != last_sent:
                yield volumes_pb2.WatchVolumeOperationsResponse(operations=operations)
            last_sent = operations
            with suppress(TimeoutError):  # progress within a phase is not published
                await asyncio.wait_for(self._deps.feed.wait_for_change(TOPIC, version), PROGRESS_SECONDS)

    async def _list_pods(self, cluster: str, operations: Sequence[VolumeOperation]) -> list[volumes_pb2.VolumePods]:
        async with self._open_tenant(cluster):
            readiness = await self._manager.read_readiness(cluster, operations)
        return [
            volumes_pb2.VolumePods(
                claim=claim,
                ready_pods=[name for name, is_ready in pods.items() if is_ready],
                unready_pods=[name for name, is_ready in pods.items() if not is_ready],
            )
            for claim, pods in readiness.items()
        ]

    async def ExportVolumePassword(
        self, request: volumes_pb2.ExportVolumePasswordRequest, context: Any
    ) -> volumes_pb2.ExportVolumePasswordResponse:
        """Return the password of a backup's repository. This needs only the bucket, not the cluster."""
        cluster, claim = _parse_cluster(request.cluster), _parse_claim(request.claim)
        catalog = await self._manager.require_catalog()
        await catalog.scan(cluster, self._deps.clock.now())
        for repository, backup in (await self._manager.get_inventory(cluster)).select_s3_backups().list_backups(claim):
            if backup.id.startswith(request.backup_id):
                await self._record_event(
                    "volume-password-exported", f"Exported the restic password of {claim}.", cluster
                )
                return volumes_pb2.ExportVolumePasswordResponse(
                    password=derive_password(catalog.bucket, repository.path),
                    repository=format_repository_url(catalog.bucket, repository.path),
                    backup_id=backup.id,
                )
        raise Missing(f"Volume {claim} has no matching backup.", _LIST_HINT, reason=Reason.VOLUME_BACKUP_NOT_FOUND)

    async def DeleteVolumeBackups(
        self, request: volumes_pb2.DeleteVolumeBackupsRequest, context: Any
    ) -> volumes_pb2.DeleteVolumeBackupsResponse:
        """Delete unused backups from the bucket."""
        claim = request.claim and _parse_claim(request.claim)
        return await delete_volume_backups(self._deps, _parse_cluster(request.cluster), claim, request)

    @asynccontextmanager
    async def _open_tenant(self, cluster: str) -> AsyncIterator[TenantVolumes | None]:
        """Provide the caller's tenant, and rewrite errors for its members. Other callers get None."""
        if (scope := get_caller().tenant) is None:
            yield None
            return
        try:
            open_tenant = partial(self._manager.open_tenant, cluster, scope.name)
            yield await self._deps.member_runs.run(("namespaces", cluster, scope.name), open_tenant)
        except FairleadError as error:
            rewritten = rewrite_error(error)
            if rewritten is not error:
                _log.info("refused a member's volume request", user=get_caller().name, error=error.message)
            raise rewritten from None

    async def _get_inventory(self, cluster: str, tenant: TenantVolumes | None) -> VolumeInventory:
        inventory = await self._manager.get_inventory(cluster)
        return tenant.select(inventory) if tenant else inventory

    async def _open_planner(
        self, cluster: str, tenant: TenantVolumes | None, needs_bucket: bool = True
    ) -> VolumePlanner:
        if tenant is None:
            return await self._manager.open_planner(cluster, needs_bucket)
        # The role is part of the key, so that the tenant's admins do not wait behind its developers.
        async with self._planning_locks.setdefault((cluster, tenant.name, get_caller().role), asyncio.Lock()):
            return tenant.limit_planner(await run_shielded(self._manager.open_planner(cluster, needs_bucket)))

    async def _start(
        self,
        request: _ChangeRequest,
        planner: VolumePlanner,
        groups: Sequence[Group],
        skipped: Mapping[str, FairleadError],
        tenant: TenantVolumes | None = None,
    ) -> volumes_pb2.VolumeChange:
        """Check and describe all planned operations, and then start them unless the request is a dry run."""
        operations = [item for group in groups for item in group]
        change, messages = _begin_change(request, map(_summarize_effects, operations)), await self._open_messages()
        excluded = {volume.claim for volume in planner.inventory.volumes if volume.is_excluded}
        for claim, error in skipped.items():
            change.skipped.add(claim=claim, message=str(error), excluded=claim in excluded)
        for group in groups:
            await self._manager.submit(group, planner.access.state, validate_only=True, tenant=tenant)
            change.warnings.extend([warning async for warning in list_warnings(planner, group)])
        for operation in operations:
            message = messages.build_operation(operation, is_started=not request.validate_only)
            if source := operation.source:
                users = await planner.access.list_users(source) + await planner.access.list_stranded_users(source)
                message.restarted_pods.extend(f"{source.namespace}/{user.name}" for user in users if user.is_controlled)
            change.operations.append(message)
        if request.validate_only:
            return change
        for group in groups:
            requested = [replace(item, principal=get_caller().name) for item in group]
            await self._manager.submit(requested, planner.access.state, tenant=tenant)
        return change

    async def _report_done(self, request: _ChangeRequest, operation: VolumeOperation) -> volumes_pb2.VolumeChange:
        """Respond with the operation that a request for another claim of the same pod has started."""
        change = _begin_change(request, [operation.id])
        change.operations.append((await self._open_messages()).build_operation(operation))
        change.notes.append(
            f"The request for another volume of its pod has already included {operation.claim}. Nothing is repeated."
        )
        return change

    async def _open_messages(self) -> VolumeMessages:
        bucket = await self._deps.get_bucket() if self._deps.get_bucket else None
        return VolumeMessages(bucket, self._manager.attempts, is_for_member=get_caller().tenant is not None)

    async def _record_event(self, kind: str, message: str, cluster: str) -> None:
        await commit_change(
            self._deps, lambda stored: record_event(stored, self._deps.clock.now(), kind, message, cluster)
        )


def _parse_cluster(text: str) -> str:
    return parse_resource_name(CLUSTERS, text, "cluster")


def _parse_claim(text: str) -> str:
    """Return a valid NAMESPACE/NAME. It becomes part of Kubernetes API paths, directories and object names in S3."""
    tenant = get_caller().tenant
    if tenant and "/" not in text:
        text = f"{tenant.name}/{text}"
    if not _CLAIM.fullmatch(text):
        raise Invalid(
            f"Invalid PersistentVolumeClaim {text[:320]!r}.",
            "Use the format NAMESPACE/NAME with valid Kubernetes names, such as default/data.",
            reason=Reason.RESOURCE_NAME_INVALID,
        )
    return text


def _check_backup_request(request: volumes_pb2.BackUpVolumesRequest) -> None:
    if [bool(request.claims), request.all_volumes, bool(request.project)].count(True) != 1:
        raise Invalid("Specify either the claims to back up or --all.", _LIST_HINT)
    if (request.project and not request.copy) or ((request.purpose or request.release) and not request.project):
        raise Invalid("`project` requires `copy`, and `purpose` and `release` require `project`.", _LIST_HINT)
    if request.copy and not request.project and get_caller().tenant:
        raise Denied(
            "Permission denied: a tenant's member can copy only a whole project.",
            "Run `fairlead app backup`, or omit --copy.",
            reason=Reason.ROLE_TOO_LOW,
        )


def _parse_purpose(text: str) -> CopyPurpose:
    allowed = [item for item in CopyPurpose if item is not CopyPurpose.SCHEDULED]
    if text and text not in allowed:
        raise Invalid(f"Invalid purpose {text[:40]!r}.", f"Use one of {', '.join(allowed)}.")
    return CopyPurpose(text or CopyPurpose.MANUAL)


async def _plan_project_copy(
    planner: VolumePlanner, request: volumes_pb2.BackUpVolumesRequest, purpose: CopyPurpose
) -> list[Group]:
    """Return the copies of all of a project's volumes that get any. Raises `FairleadError` if one cannot be copied."""
    cluster = planner.access.state.cluster
    volumes = (item for item in planner.inventory.volumes if item.project == request.project)
    wanted = [item.claim for item in volumes if wants_copies(cluster, item) and not has_disabled_copies(cluster)]
    groups, refusals = await planner.plan_copies(wanted, purpose)
    for error in refusals.values():
        raise error
    return [[replace(item, release=request.release) for item in group] for group in groups]


async def _plan_backups(
    planner: VolumePlanner, claims: Sequence[str], is_copy: bool
) -> tuple[list[Group], dict[str, FairleadError]]:
    """Return the backups or copies of the named claims, or else of all volumes, and why each other one is left out."""
    skipped = {} if claims else await _find_skipped(planner)
    volumes = [volume for volume in planner.inventory.volumes if volume.claim not in skipped]
    if not is_copy:
        return await planner.plan_backups(claims or [volume.claim for volume in volumes]), skipped
    wanted = [volume.claim for volume in volumes if wants_copies(planner.access.state.cluster, volume)]
    groups, refusals = await planner.plan_copies(claims or wanted)
    for claim in filter(refusals.__contains__, claims):
        raise refusals[claim]
    return groups, skipped | refusals


async def _find_skipped(planner: VolumePlanner) -> dict[str, FairleadError]:
    """Return the claims that a backup of all volumes leaves out, with the reason for each."""
    skipped: dict[str, FairleadError] = {}
    busy = {item.claim for item in planner.inventory.operations if item.changes_volume}
    for volume in planner.inventory.volumes:
        if volume.is_excluded:
            skipped[volume.claim] = Refused("Name the PVC to back it up anyway.")
        elif not busy.isdisjoint(member.claim for member in await planner.list_group(volume)):
            skipped[volume.claim] = Refused("The volume is being restored or moved.", "Back it up afterward.")
    return skipped


def _list_known_claims(inventory: VolumeInventory) -> set[str]:
    return {
        *(volume.claim for volume in inventory.volumes),
        *(operation.claim for operation in inventory.operations),
        *(record.volume.claim for record in inventory.repositories if record.backups),
    }


def _is_same_restore(operation: VolumeOperation, request: volumes_pb2.RestoreVolumeRequest) -> bool:
    has_backup = operation.backup is not None and operation.backup.id.startswith(request.backup_id)
    has_node = request.target_node in ("", operation.node)
    return has_backup and has_node and not operation.is_finished and not request.only_this_claim


def _summarize_effects(item: VolumeOperation) -> object:
    """Return the parts of a planned operation that a user consents to."""
    replaced = (item.source.name, item.source_node, item.has_previous) if item.source else None
    return item.action.value, item.claim, item.node, item.backup and item.backup.id, item.undoes, replaced


def _list_listing_errors(inventory: VolumeInventory, cluster: Cluster | None, has_s3: bool) -> list[str]:
    """Return the errors of the last listings. A cluster with copies does not need S3."""
    needs_s3 = has_s3 or not (cluster and get_copy_schedule(cluster))
    return [error for error in (inventory.cluster_error, inventory.bucket_error if needs_s3 else "") if error]


def _begin_change(request: _ChangeRequest, effects: Iterable[object]) -> volumes_pb2.VolumeChange:
    """Return a message with the token of these effects. Raises `Refused` if they differ from the preview."""
    token = hashlib.sha256(repr([*effects]).encode()).hexdigest()[:16]
    if request.preview_token not in ("", token):
        raise Refused(
            "The volumes, their backups or their nodes have changed since the preview. Nothing was changed.",
            "Run the command again and review the new preview.",
            reason=Reason.PLAN_CHANGED,
        )
    return volumes_pb2.VolumeChange(token=token)
