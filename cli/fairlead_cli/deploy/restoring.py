"""Restores all volumes of a project, together with the release that fits their data.

The services stop first, because a newer database or application would upgrade the restored files. The controller then
replaces all volumes in one operation, and keeps their previous contents for an undo. A release starts the services.
After an interruption, the services stay stopped, and the same command continues instead of restoring again.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import redirect_stdout
from dataclasses import dataclass, replace
from typing import Any

from fairlead.api.v1.volumes_pb2 import RestoreVolumeRequest, UndoVolumeRequest, Volume, VolumeChange, VolumeOperation
from fairlead_cli.deploy.copies import ProjectCopies, get_volume_name, list_restore_points
from fairlead_cli.deploy.decisions.marks import (
    is_from_lost_node,
    is_restored,
    list_missing_jobs,
    predict_restore,
    read_mark,
)
from fairlead_cli.deploy.decisions.releases import CLAIM, Observation
from fairlead_cli.deploy.decisions.restore_points import ID_LENGTH, Selection, choose_volumes, get_point_id
from fairlead_cli.deploy.decisions.rollback import describe_unknown_data, draft_restore
from fairlead_cli.deploy.history import History
from fairlead_cli.deploy.jobs import clear_earlier_jobs
from fairlead_cli.deploy.lock import lock_project
from fairlead_cli.deploy.marking import Marker
from fairlead_cli.deploy.pausing import resume_services, stop_services
from fairlead_cli.deploy.planning import observe
from fairlead_cli.deploy.registry import ProjectRegistry
from fairlead_cli.deploy.releasing import Draft, ReleaseOptions, Releaser
from fairlead_cli.deploy.rollout import observe_settled
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.translation.volumes import build_claim
from fairlead_cli.deploy.waiting import Waiter, WorkloadFailure
from fairlead_cli.framework.output import OutputFormat, choose_writer, print_document
from fairlead_cli.framework.prompts import require_consent
from fairlead_cli.render.console import print_err
from fairlead_wire.display.formatting import format_duration, format_iso_time, format_local_time, format_time_ago
from fairlead_wire.errors import FairleadError, Missing, Refused
from fairlead_wire.protocol.projects import CopyPurpose
from fairlead_wire.reasons import Reason

_Request = RestoreVolumeRequest | UndoVolumeRequest


@dataclass
class ProjectRestore:
    """One run of `fairlead app restore`. Without a `selection`, it undoes the last restore.

    The namespace is locked, except in a dry run.
    """

    session: Session
    namespace: Namespace
    selection: Selection | None
    keeps_release: bool
    options: ReleaseOptions

    def __post_init__(self) -> None:
        self._copies = ProjectCopies(self.session, self.namespace.name)
        self._history = History(self.namespace)
        self._registry = ProjectRegistry(self.session, self.namespace.name)
        self._write = choose_writer(self.options.output)
        # The safety copy and the restored copy are the states from before any migration that the restore runs.
        self._release_options = replace(self.options, yes=True, makes_copies=False)
        self._point_id = ""

    def _format_command(self, point_id: str) -> str:
        """Return the command that restores a copy, or that undoes a restore if the ID is empty."""
        selection = point_id or "--undo"
        options = " --keep-release" if self.keeps_release and point_id else ""
        target = f"-p {self.namespace.name} --cluster {self.session.access.cluster}"
        return f"fairlead app restore {selection}{options} {target}"

    def run(self) -> None:
        """Preview the restore, prompt, and perform it. Raises `FairleadError`."""
        volumes = self._list_settled_volumes()
        request = self._build_request(volumes)
        observed = observe(self.namespace)
        done = self._find_unfinished_restore(request, volumes, observed)
        change = VolumeChange(operations=done)
        if not done:
            request.validate_only = True
            change = self._copies.send(request)
            observed = self._predict(observed, volumes, change.operations)
        fields = self._show_preview(change, volumes, observed, is_done=bool(done))
        if self.options.is_dry_run:
            self._write("This was a dry run. Nothing was changed.")
            print_document(self.options.output, {**fields, "state": "planned"})
            return
        if not self.options.yes:
            require_consent("Continue?")
        if not done:
            self._copy_present_data(change.operations)
            request.validate_only = False
            request.preview_token = change.token
            self._replace_volumes(request)
        self._start_services(fields)

    def _list_settled_volumes(self) -> list[Volume]:
        """Wait for an interrupted restore, and for the upload of a release's copy, which the user may want."""
        volumes = self._copies.list_volumes()
        running = [item for volume in volumes for item in volume.operations if item.running]
        if awaited := [item for item in running if item.captured or item.action != "backup"]:
            self._copies.follow(awaited)
            return self._copies.list_volumes()
        return volumes

    def _build_request(self, volumes: Sequence[Volume]) -> _Request:
        project = self.namespace.name
        if self.selection:
            existing = [get_volume_name(item.claim) for item in volumes if not item.missing_claim]
            started = (
                item.created_at for item in self._history.releases if item.number == self.selection.before_release
            )
            chosen = choose_volumes(
                list_restore_points(volumes), replace(self.selection, started_at=next(started, 0.0)), existing
            )
            self._point_id = get_point_id(chosen)
            return RestoreVolumeRequest(backup_ids={f"{project}/{item.volume}": item.id for item in chosen})
        changes = [item for item in _list_last_changes(volumes) if item.keeps_previous]
        if not changes:
            raise Missing(
                f"Project {project} has no restore to undo.",
                "Run `fairlead app backup --list`, and restore one of those copies.",
                reason=Reason.NO_RESTORE,
            )
        return UndoVolumeRequest(claim=max(changes, key=lambda item: item.create_time.ToNanoseconds()).claim)

    def _find_unfinished_restore(
        self, request: _Request, volumes: Sequence[Volume], observed: Observation
    ) -> list[VolumeOperation]:
        """Return the operations of an earlier run of this command that has not started the services."""
        changes = _list_last_changes(volumes) if _has_unfinished_restore(self._history, observed) else []
        if isinstance(request, UndoVolumeRequest):
            return [item for item in changes if item.action == "undo" and item.claim == request.claim]
        same = [item for item in changes if item.backup.id == request.backup_ids.get(item.claim)]
        if len(same) == len(request.backup_ids):
            return same
        restores = [item.backup for item in changes if item.action == "restore"]
        if restores and self.selection and self.selection.time:  # An age selects a later copy with each run.
            unfinished = max(restores, key=lambda item: item.create_time.seconds).instant[:ID_LENGTH]
            raise Refused(
                "An earlier restore is unfinished, and this time selects another copy. Nothing was changed.",
                f"To finish it, run `{self._format_command(unfinished)}`. The other copy is {self._point_id}.",
                reason=Reason.OPERATION_IN_PROGRESS,
            )
        return []

    def _predict(
        self, observed: Observation, volumes: Sequence[Volume], operations: Sequence[VolumeOperation]
    ) -> Observation:
        marks = {get_volume_name(item.claim): item.data_mark for item in operations}
        sizes = {get_volume_name(item.claim): item.capacity for item in volumes}
        claims = (
            observed.live.get((CLAIM, name)) or build_claim(self.namespace.name, name, sizes.get(name, ""))
            for name in marks
        )
        return predict_restore(observed, claims, marks)

    def _show_preview(
        self, change: VolumeChange, volumes: Sequence[Volume], observed: Observation, is_done: bool
    ) -> dict[str, Any]:
        """Print the changes of the volumes and of the services, and return their fields for JSON."""
        project = self.namespace.name
        observed = self._note_lost_images(observed)
        risks = [*_describe_gaps(change.operations, volumes if self.selection else ()), *change.warnings]
        risks += describe_unknown_data(self._history, observed, self.keeps_release)
        lines = ["An earlier run has restored the volumes."] if is_done else _describe_volumes(change.operations)
        heading = f"Restore of {project} in cluster {self.session.access.cluster}:\n"
        self._write("\n".join((heading, *lines, *(f"Warning: {risk}" for risk in risks), "")))
        restored = [
            {"name": get_volume_name(item.claim), "copy_time": format_iso_time(item.backup.create_time)}
            for item in change.operations
        ]
        fields = {
            "project": project,
            "cluster": self.session.access.cluster,
            "volumes": restored,
            "volume_warnings": risks,
        }
        draft = self._draft_release(observed)
        if draft is None:
            return fields
        self._registry.require_images([item.reference for item in draft.release.images.values()])
        return Releaser(self.session, self.namespace, self._history, self._release_options, fields).preview(
            draft, observed
        )

    def _note_lost_images(self, observed: Observation) -> Observation:
        marks = filter(None, map(read_mark, observed.select(CLAIM)))
        return replace(
            observed, lost_images=self._registry.list_missing(image for mark in marks for _, image in mark.stores)
        )

    def _draft_release(self, observed: Observation) -> Draft | None:
        drafted = draft_restore(self._history, observed, self.keeps_release)
        return Draft(replace(drafted[0], is_restore=True), drafted[1]) if drafted else None

    def _copy_present_data(self, operations: Sequence[VolumeOperation]) -> None:
        """Keep the data reachable after further restores, because an undo reverts only the last one.

        Such a copy could replace the selected one, if that has the same purpose.
        """
        purposes = {item.backup.purpose for item in operations}
        if CopyPurpose.BEFORE_REPLACEMENT in purposes or not any(item.keeps_previous for item in operations):
            return
        print_err("Creating a copy of the present data.")
        try:
            self._copies.wait(self._copies.start(CopyPurpose.BEFORE_REPLACEMENT))
        except FairleadError as error:
            print_err(f"Warning: The copy failed, so only `--undo` can return to the present data. {error}")

    def _replace_volumes(self, request: _Request) -> None:
        namespace = self.namespace
        clear_earlier_jobs(namespace, None, self.options.timeout)
        workloads = [item for kind in ("Deployment", "CronJob") for item in namespace.list_objects(kind)]
        try:
            stop_services(namespace, workloads)
            Waiter(namespace, self.options.timeout).wait_for_no_pods()
            change = self._copies.send(request)
            if change.cancels:
                raise Refused("Another operation on the volumes was running, and was canceled instead.")
        except (Refused, Missing, WorkloadFailure) as error:
            resume_services(namespace, workloads)
            cause = f"{error.cause}." if isinstance(error, WorkloadFailure) else str(error)
            raise FairleadError(f"No data was changed. {cause}", reason=Reason.RELEASE_FAILED) from None
        except BaseException:
            self._report_interruption()
            raise
        try:
            results = self._copies.follow(change.operations)
        except BaseException:
            self._report_interruption()
            raise
        if failed := next((item for item in results if item.error), None):
            resume_services(namespace, workloads)
            raise FairleadError(
                f"The restore failed, so the services start with their previous data. {failed.error}",
                "Correct that, or restore another copy.",
                reason=Reason.RELEASE_FAILED,
            )

    def _report_interruption(self) -> None:
        command = self._format_command(self._point_id)
        print_err(f"\nThe services are stopped, and the restore may continue. To finish it, run `{command}`.")

    def _start_services(self, fields: dict[str, Any]) -> None:
        undo = self._format_command("")
        observed = self._note_lost_images(observe(self.namespace))
        draft = self._draft_release(observed)
        if draft is None:
            self._write("The volumes are restored. Run `fairlead deploy` to start the services.")
            print_document(self.options.output, {**fields, "state": "restored"})
            return
        try:
            Releaser(self.session, self.namespace, self._history, self._release_options, fields).release(
                draft, observed, is_previewed=True
            )
        except FairleadError as error:
            error.next_step = f"The volumes are restored. To return to the replaced data, run `{undo}`."
            raise
        self._write(f"To return to the replaced data within a week, run `{undo}`.")


def fit_project(session: Session, project: str, timeout: float, makes_copies: bool) -> None:
    """Run the migrations that a project's restored volumes lack, and end a release that a lost server has interrupted.

    Only volumes that have just been restored need no copy before those migrations, because they have no newer writes.
    """
    namespace = session.open_namespace(project)
    if not any(map(is_from_lost_node, namespace.list_objects(CLAIM))):
        return
    with lock_project(namespace, session.user) as locked:
        history = History(locked)
        observed = observe_settled(locked, history)
        current = history.current
        if current and not history.is_interrupted and not list_missing_jobs(history, current, observed):
            Marker(locked, history, observed).mark_current(current)
        elif drafted := draft_restore(history, observed, keeps_release=True):
            options = ReleaseOptions(timeout, True, False, OutputFormat.TABLE, makes_copies)
            with redirect_stdout(sys.stderr):  # The caller prints the result.
                Releaser(session, locked, history, options).release(Draft(*drafted), observed)


def _has_unfinished_restore(history: History, observed: Observation) -> bool:
    replicas = [item["spec"]["replicas"] for item in observed.select("Deployment")]
    is_waiting = bool(replicas) and not any(replicas) and any(map(is_restored, observed.select(CLAIM)))
    return is_waiting or (history.is_interrupted and history.releases[-1].is_restore)


def _list_last_changes(volumes: Sequence[Volume]) -> list[VolumeOperation]:
    """Return the last successful restore or undo of each volume."""
    changes = (item for volume in volumes for item in volume.operations if item.action in ("restore", "undo"))
    return list({item.claim: item for item in changes if not item.error}.values())


def _describe_volumes(operations: Sequence[VolumeOperation]) -> list[str]:
    lines = []
    for item in operations:
        created = item.backup.create_time
        source = f"its copy from {format_local_time(created)} ({format_time_ago(created, time.time())})"
        source = source if item.action == "restore" else "its data from before the last restore"
        lines.append(f"  Volume {get_volume_name(item.claim)} returns to {source}.")
    kept = (
        " The replaced data stays on its server for a week." if any(item.keeps_previous for item in operations) else ""
    )
    return [*lines, f"\nAll services stop during the restore, and the writes since then are removed.{kept}"]


def _describe_gaps(operations: Sequence[VolumeOperation], volumes: Sequence[Volume]) -> Iterator[str]:
    if len({item.backup.instant for item in operations}) > 1:
        times = [item.backup.create_time.seconds for item in operations]
        gap = format_duration(max(times) - min(times))
        yield f"The copies are not from one instant, but up to {gap} apart. Files and database rows may not match."
    restored = {item.claim for item in operations}
    for volume in (item for item in volumes if item.claim not in restored and not item.missing_claim):
        yield f"Volume {get_volume_name(volume.claim)} has no copy from that time, and keeps its present data."
