"""Performs the phases of an operation on one volume. Each can be interrupted anywhere and repeated."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, replace
from functools import partial

from fairlead_controller.model.backups.volumes import (
    PREVIOUS_PREFIX,
    Volume,
    VolumeAction,
    VolumeOperation,
    VolumePhase,
)
from fairlead_controller.plan.operations.copy_placement import get_copy_settings
from fairlead_controller.plan.operations.restore.volumes import Object, get_volume_node
from fairlead_controller.plan.operations.volumes import get_volume_settings, has_new_holes
from fairlead_controller.volumes.cluster.cluster_access import VOLUMES_PATH, ClusterAccess, get_claim_path
from fairlead_controller.volumes.cluster.concurrency import run_together
from fairlead_controller.volumes.cluster.objects import (
    RESET_ANNOTATION,
    VolumeUser,
    build_claim,
    build_volume,
    check_pods_return,
    parse_users,
    parse_volumes,
)
from fairlead_controller.volumes.repositories.repository import DISCARD_TIMEOUT_SECONDS, ResticRepository
from fairlead_wire.errors import FairleadError, Missing, Refused, Unreachable
from fairlead_wire.kubernetes.object_fields import get_field
from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow
from fairlead_wire.protocol.projects import (
    INCOMPLETE_ANNOTATION,
    LOST_NODE_ANNOTATION,
    MARK_ANNOTATION,
    RESTORED_ANNOTATION,
    CopyPurpose,
    is_restored_by_user,
)
from fairlead_wire.protocol.volumes import get_copy_path
from fairlead_wire.reasons import Reason

POLL_SECONDS = 0.5
DIGEST_TIMEOUT_SECONDS = 3600.0
STOP_TIMEOUT_SECONDS, BIND_TIMEOUT_SECONDS = 600.0, 60.0


@dataclass(frozen=True)
class PhaseRunner:
    """Runs an operation's current phase. `open_repository` waits for exclusive use of the operation's repository."""

    access: ClusterAccess
    operation: VolumeOperation
    open_repository: Callable[[], AbstractAsyncContextManager[ResticRepository]]
    is_overdue: bool = False
    """Whether the phase has been retried for so long that it skips optional cleanup."""
    partners: tuple[str, ...] = ()
    """The other claims of the operation's group."""
    report_capture: Callable[[], None] = lambda: None

    async def run(self) -> VolumeOperation:
        """Run the phase, and return the operation with its results. Raises `FairleadError`."""
        handlers: Mapping[VolumePhase, Callable[[VolumeOperation], Awaitable[VolumeOperation | None]]] = {
            VolumePhase.VERIFY: self._verify,
            VolumePhase.STAGE: self._stage,
            VolumePhase.STOP_PODS: self._stop_pods,
            VolumePhase.COPY_CHANGES: self._copy_changes,
            VolumePhase.BIND: self._bind,
            VolumePhase.INSTALL: self._install,
            VolumePhase.ROLL_BACK: self._roll_back,
            VolumePhase.DISCARD: self._discard,
        }
        return await handlers[self.operation.phase](self.operation) or self.operation

    async def _verify(self, operation: VolumeOperation) -> VolumeOperation:
        settings = (get_copy_settings if operation.holder else get_volume_settings)(self.access.state.cluster)
        async with self.open_repository() as repository:
            record = await repository.verify(operation.node, operation.target, settings)
        backup = next((item for item in record.backups if operation.backup and item.id == operation.backup.id), None)
        if backup is None:
            raise Refused("The new backup is not in the bucket.", "Check the bucket's lifecycle rules.")
        return replace(operation, backup=backup)

    async def _create_empty(self, operation: VolumeOperation) -> VolumeOperation:
        node = operation.node
        result = await self.access.run_step(node, operation.target, copy=operation.incoming_copy, create_empty=True)
        if not result.exists:
            raise Refused(
                f"The agent on {node} is too old to create an empty volume.",
                "Run `fairlead fleet agents upgrade`.",
                reason=Reason.AGENT_TOO_OLD,
            )
        return operation

    async def _stage(self, operation: VolumeOperation) -> VolumeOperation:
        if operation.starts_empty:
            return await self._create_empty(operation)
        async with self.open_repository() as repository:
            if (backup := operation.backup) is None:
                assert operation.source is not None
                record = await repository.prepare(operation.source_node, operation.source)
                backup = await repository.copy_live(
                    operation.source_node, operation.source, next(iter(record.backups), None)
                )
            lost_files = await repository.restore(
                operation.node, operation.target, operation.incoming_copy, backup, skips_damaged=operation.skips_damaged
            )
            repository.keep_snapshot(backup.id)
        return replace(operation, backup=backup, verified_backup_id=backup.id, lost_files=lost_files)

    async def _stop_pods(self, operation: VolumeOperation) -> VolumeOperation:
        access, source, node = self.access, operation.source, operation.source_node
        if source is None:
            await self._clear_target(operation)
            return operation
        # Staging can take hours, in which a user may have changed the reclaim policy.
        manifest, has_previous = await self._read_manifest(source), False
        if operation.has_previous and node in access.members:
            # A return to another copy can replace outdated contents, which a rollback must not turn into the newest.
            is_return = operation.action in (VolumeAction.UNDO, VolumeAction.REBIND)
            generation = 0 if is_return else operation.generation
            has_previous = await self._rename(node, source, "", operation.previous_copy, generation)
        elif await access.has_directory(node, source):
            raise Refused(f"The directory {source.path} has returned on {node}.", "Check its contents, and try again.")
        await self._clear_target(operation)
        users = await access.list_users(source)
        if has_previous:
            check_pods_return(source, users)
        stopping = await self._delete_pods(users)
        # No kubelet confirms that these have stopped, and the garbage collector would take another minute.
        await self._delete_pods(await access.list_stranded_users(source), gracePeriodSeconds=0)

        async def have_stopped() -> bool:
            return stopping.isdisjoint(user.uid for user in await access.list_users(source))

        await _wait_until(self.access, have_stopped, STOP_TIMEOUT_SECONDS, "the volume's pods to stop")
        return replace(
            operation,
            has_previous=has_previous,
            source=replace(source, manifest=manifest),
            target=replace(operation.target, manifest=manifest),
        )

    async def _clear_target(self, operation: VolumeOperation) -> None:
        """Set aside an outdated directory on the new node. Pods would start on it as soon as the claim is bound."""
        is_new_node = operation.source is None or operation.node != operation.source_node
        if is_new_node and operation.action is not VolumeAction.REBIND:
            await self._set_aside(operation.node, operation.target)

    async def _set_aside(self, node: str, volume: Volume) -> bool:
        """Keep a directory that is in the way, if there is one. The next survey offers it to the user."""
        return await self._rename(node, volume, "", PREVIOUS_PREFIX + self.access.deps.clock.random_bytes(6).hex())

    async def _rename(self, node: str, volume: Volume, copy: str, new_name: str, generation: int = 0) -> bool:
        return (await self.access.run_step(node, volume, copy=copy, rename_to=new_name, generation=generation)).exists

    async def _put_in_place(self, node: str, volume: Volume, copy: str, generation: int) -> bool:
        """Make a copy the volume's directory, and return whether that directory exists now."""
        if node not in self.access.members:
            return False
        await self._clear_path_for(node, volume, copy)  # Docker can recreate a missing directory
        return await self._rename(node, volume, copy, "", generation)

    async def _clear_path_for(self, node: str, volume: Volume, copy: str) -> None:
        if await self.access.has_directory(node, volume, copy) and await self._set_aside(node, volume):
            await self._delete_pods(await self.access.list_users(volume))

    async def uninstall(self) -> None:
        """Set aside new contents that a failed install has left in the place of the previous contents."""
        operation = self.operation
        if operation.source and operation.failed_phase is VolumePhase.INSTALL:
            await self._clear_path_for(operation.source_node, operation.source, operation.previous_copy)

    async def _read_manifest(self, volume: Volume) -> str:
        """Return a volume's current manifest. Raises `Refused` if its claim is gone, or would be without its pods."""
        claim = await self.access.request("GET", get_claim_path(volume.claim))
        live = await self.access.request("GET", f"{VOLUMES_PATH}/{volume.name}")
        if claim and live and "deletionTimestamp" not in claim["metadata"]:
            for current in parse_volumes([live], [claim]):
                return current.manifest
        raise _build_claim_error(volume.claim)

    async def _copy_changes(self, operation: VolumeOperation) -> VolumeOperation:
        assert operation.source is not None
        assert operation.backup is not None
        async with self.open_repository() as repository:
            backup = await repository.back_up_copy(
                operation.source_node,
                operation.source,
                operation.previous_copy,
                operation.backup,
                group=operation.group,
                partners=self.partners,
                generation=operation.generation,
                mark=operation.source.mark,
                purpose=CopyPurpose.AFTER_CHANGE,
            )
            await repository.delete_snapshot(operation.backup.id)
            restore = partial(repository.restore, operation.node, operation.target, operation.incoming_copy, backup)
            await restore(may_reuse=not has_new_holes(operation.backup, backup))
            if not await self._matches_source(operation):
                await restore(may_reuse=False)
                if not await self._matches_source(operation):
                    raise Refused(
                        f"The copy on {operation.node} differs from the volume in its files or their metadata.",
                        "Check that the node's file system supports hard links, extended attributes and ACLs.",
                    )
        return replace(operation, backup=backup, verified_backup_id=backup.id)

    async def _matches_source(self, operation: VolumeOperation) -> bool:
        """Compare the two directories of a move. restic compares only data, and ignores some metadata errors."""
        if not self.access.supports_copies(*operation.nodes):
            return True
        directories = ((operation.source_node, operation.previous_copy), (operation.node, operation.incoming_copy))
        original, moved = await run_together(
            self.access.run_step(node, operation.target, DIGEST_TIMEOUT_SECONDS, copy=copy, compute_digest=True)
            for node, copy in directories
        )
        return original.output == moved.output

    async def _bind(self, operation: VolumeOperation) -> None:
        access = self.access
        target = operation.target
        path = get_claim_path(operation.claim)
        claim = await access.request("GET", path)
        volume_name = get_field(claim, "spec", "volumeName")
        is_new_volume = operation.source is None
        awaits_new_volume = is_new_volume and volume_name is None
        if not claim and is_new_volume:
            await self._place_volume(target, build_claim(target))
            await access.request("POST", path.rpartition("/")[0], build_claim(target))
        elif claim and (volume_name == target.name or awaits_new_volume):
            await self._place_volume(target, claim)
        else:  # The claim was deleted, or bound to another volume, since the operation started.
            raise _build_claim_error(operation.claim)

        async def is_bound() -> bool:
            live = await access.request("GET", path)
            return (get_field(live, "status", "phase"), get_field(live, "spec", "volumeName")) == ("Bound", target.name)

        await _wait_until(self.access, is_bound, BIND_TIMEOUT_SECONDS, "Kubernetes to bind the claim")
        await self._restart_waiting_pods(operation.target)

    async def check_installable(self) -> None:
        """Raise `Missing`, which rolls back, unless the new contents exist and are verified."""
        operation = self.operation
        await self._ensure_copy_is_verified(operation)
        for copy in (operation.incoming_copy, ""):
            if await self.access.has_directory(operation.node, operation.target, copy):
                return
        raise _build_lost_copy_error(operation.node)

    async def _install(self, operation: VolumeOperation) -> None:
        node = operation.node
        if not await self._put_in_place(
            node, operation.target, operation.incoming_copy, operation.installed_generation
        ):
            raise _build_lost_copy_error(node)
        await self._point_claim_to(operation.target)  # a restore of etcd can have reverted the binding
        if operation.target.project and operation.action in (VolumeAction.RESTORE, VolumeAction.UNDO):
            marks = {MARK_ANNOTATION: operation.mark, RESTORED_ANNOTATION: operation.id, LOST_NODE_ANNOTATION: None}
            is_restore = operation.action is VolumeAction.RESTORE
            is_node_lost = operation.source_node not in self.access.members
            if is_restore and operation.expires:  # The user has chosen this copy.
                marks[INCOMPLETE_ANNOTATION] = None
            elif is_restore and is_node_lost and not is_restored_by_user(dict(operation.target.annotations)):
                marks[LOST_NODE_ANNOTATION] = operation.source_node
            await self.access.request("PATCH", get_claim_path(operation.claim), {"metadata": {"annotations": marks}})
        if operation.starts_empty:
            patch = {"metadata": {"annotations": {RESET_ANNOTATION: operation.id}}}
            await self.access.request("PATCH", f"{VOLUMES_PATH}/{operation.target.name}", patch)

    async def _ensure_copy_is_verified(self, operation: VolumeOperation) -> None:
        """Restore a copy again if version 0.3.0 staged it. Raises `Missing`, which rolls back, if that fails."""
        backup = operation.backup
        if backup is None or backup.id == operation.verified_backup_id:
            return
        if not await self.access.has_directory(operation.node, operation.target, operation.incoming_copy):
            return  # already installed, or lost
        try:
            async with self.open_repository() as repository:
                await repository.restore(
                    operation.node, operation.target, operation.incoming_copy, backup, may_reuse=False
                )
        except Unreachable:
            raise
        except FairleadError as error:
            raise Missing(f"Cannot verify the new contents of the volume. {error.message}", error.next_step) from None

    async def _roll_back(self, operation: VolumeOperation) -> VolumeOperation:
        access, source, node = self.access, operation.source, operation.source_node
        if source and operation.failed_phase is not VolumePhase.STAGE:
            has_returned = await self._put_in_place(
                node, source, operation.previous_copy, operation.returned_generation
            )
            await self._point_claim_to(source)
            if operation.has_previous and not has_returned:  # the staged copy may now be the only one
                operation = _report_copy(operation, node, operation.previous_copy)
                return _report_copy(operation, operation.node, operation.incoming_copy)
        elif operation.failed_phase is VolumePhase.BIND:
            path = f"{VOLUMES_PATH}/{operation.target.name}"
            claim = await access.request("GET", get_claim_path(operation.claim))
            if get_field(claim, "spec", "volumeName") != operation.target.name:
                await access.request("DELETE", path)
        if operation.node in access.members and not operation.undoes:
            try:
                await access.run_step(
                    operation.node,
                    operation.target,
                    DISCARD_TIMEOUT_SECONDS,
                    copy=operation.incoming_copy,
                    discard=True,
                )
            except FairleadError as error:
                if isinstance(error, Unreachable) and not self.is_overdue:
                    raise
                return _report_copy(operation, operation.node, operation.incoming_copy)
        return operation

    async def _discard(self, operation: VolumeOperation) -> None:
        if operation.source and operation.source_node in self.access.members:
            await self.access.run_step(
                operation.source_node,
                operation.source,
                DISCARD_TIMEOUT_SECONDS,
                copy=operation.previous_copy,
                discard=True,
            )

    async def _point_claim_to(self, volume: Volume) -> None:
        """Bring the PersistentVolume and the pods to a volume's node, unless the claim has been replaced."""
        claim = await self.access.request("GET", get_claim_path(volume.claim))
        if get_field(claim, "spec", "volumeName") == volume.name:
            await self._place_volume(volume, claim)
            await self._restart_waiting_pods(volume)

    async def _place_volume(self, volume: Volume, claim: Object) -> None:
        """Create a PersistentVolume, or replace one on another node. Its node is immutable, but its claim can stay."""
        request, path = self.access.request, f"{VOLUMES_PATH}/{volume.name}"
        if live := await request("GET", path):
            if get_volume_node(live) == volume.node and "deletionTimestamp" not in live["metadata"]:
                return
            # An admission policy that rejects the replacement would also reject the rollback, and leave the claim Lost.
            trial = build_volume(replace(volume, name=f"{volume.name}-trial"), claim)
            await request("POST", f"{VOLUMES_PATH}?dryRun=All", trial)
            # The provisioner deletes only the directory of a released volume, and this one is bound until it is gone.
            await request("DELETE", path)
            await request("PATCH", path, {"metadata": {"finalizers": None}})
        await request("POST", VOLUMES_PATH, build_volume(volume, claim))

    async def _restart_waiting_pods(self, volume: Volume) -> None:
        """Delete the pods that wait for a volume on the wrong node. Even a node that has left can return with one."""
        users = parse_users(await self.access.list_objects("pods", volume.namespace), volume.claim)
        await self._delete_pods(user for user in users if volume.node not in ("", user.node))

    async def _delete_pods(self, users: Iterable[VolumeUser], **options: int) -> set[str]:
        """Delete the pods that a controller recreates, and return their UIDs."""
        controlled = [user for user in users if user.is_controlled]
        for user in controlled:
            path = f"/api/v1/namespaces/{self.operation.target.namespace}/pods/{user.name}"
            await self.access.request("DELETE", path, {"preconditions": {"uid": user.uid}, **options})
        return {user.uid for user in controlled}


def _build_lost_copy_error(node: str) -> Missing:
    return Missing(f"The new contents of the volume are no longer available on {node}.", "Run the command again.")


def _build_claim_error(claim: str) -> Refused:
    return Refused(f"Claim {claim} was deleted or bound to another volume.", "Check it with `kubectl get pvc -A`.")


def _report_copy(operation: VolumeOperation, node: str, copy: str) -> VolumeOperation:
    path = get_copy_path(operation.target.path, copy)
    return replace(operation, error=f"{operation.error} Data may remain in {node}:{path}.")


async def _wait_until(
    access: ClusterAccess, condition: Callable[[], Awaitable[bool]], seconds: float, subject: str
) -> None:
    try:
        async with timeout_unless_slow(seconds, access.has_slow_node):
            while not await condition():  # noqa: ASYNC110 - the agents offer no watch
                await asyncio.sleep(POLL_SECONDS)
    except TimeoutError:
        raise Refused(f"Timed out after {seconds:.0f} s waiting for {subject}.", "Run `kubectl get events`.") from None
