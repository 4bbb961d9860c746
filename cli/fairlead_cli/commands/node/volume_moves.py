"""The part of `fairlead node replace` that moves the old node's local volumes to its replacement."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from fairlead.api.v1 import nodes_pb2, volumes_pb2
from fairlead_cli.commands.node.impact import list_local_claims
from fairlead_cli.commands.volume_changes import check_change
from fairlead_cli.commands.volume_pods import wait_for_pods
from fairlead_cli.framework.operation import OperationRun, format_command
from fairlead_cli.framework.volume_operations import follow_operations, send_request
from fairlead_cli.render.console import print_err
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError
from fairlead_wire.reasons import Reason


@dataclass
class VolumeMoves:
    """The moves from one node. `claims` includes the volumes that move together with a requested one."""

    run: OperationRun
    node: nodes_pb2.Node
    claims: set[str] = field(default_factory=set)
    _requests: list[volumes_pb2.MoveVolumeRequest] = field(default_factory=list)

    def prepare(self, preview: nodes_pb2.ReplaceNodeResponse) -> list[str]:
        """Check each move, and return the consequences. Raises `FairleadError` if one is impossible."""
        if self.node.state != nodes_pb2.NODE_STATE_REACHABLE:
            return []
        target = get_short_name(preview.successor)
        lines = []
        for claim in list_local_claims(preview.impact):
            if claim in self.claims:
                continue
            request = volumes_pb2.MoveVolumeRequest(
                cluster=self.node.cluster, claim=claim, target_node=target, validate_only=True
            )
            try:
                change = send_request(self.run, request).change
            except FairleadError as error:
                if error.reason == Reason.NODE_NOT_FOUND:  # The successor joins the cluster only afterward.
                    error.next_step = "Select a worker with --with, or first run `fairlead volume move`."
                error.next_step = f"{error.next_step} To leave the volumes, add --no-move-volumes.".lstrip()
                raise
            request.validate_only = False
            self._requests.append(request)
            self.claims.update((claim, *(item.claim for item in change.operations)))
            for item in change.operations:
                pods = ", ".join(item.restarted_pods) or "none"
                lines.append(f"Volume {item.claim} moves to {target} first. Pods that restart: {pods}.")
            lines += (*change.warnings, *change.notes)
        return list(dict.fromkeys(lines))

    def move(self) -> None:
        """Move the volumes one at a time, and wait for their pods. Raises `FairleadError` if a move fails."""
        for request in self._requests:
            self._follow(send_request(self.run, request).change.operations)

    def follow_running(self) -> None:
        """Wait for the moves that an interrupted command has started."""
        volumes = self._list_volumes(self.node.cluster)
        self._follow([item for volume in volumes for item in volume.operations if _is_moving(item)])

    def confirm(self, cluster: str) -> None:
        """Confirm the moves once the node has left. They cannot be undone then, and nothing is deleted."""
        try:
            for volume in self._list_volumes(cluster):
                waiting = [item for item in volume.operations if item.phase == "await-confirmation"]
                if {(item.action, item.previous_node) for item in waiting} == {
                    ("move", get_short_name(self.node.name))
                }:
                    request = volumes_pb2.ConfirmVolumeRequest(cluster=cluster, claim=volume.claim)
                    send_request(self.run, request)
        except FairleadError as error:  # The node is replaced, so the command has not failed.
            print_err(f"Warning: Cannot confirm the moved volumes. {error.message} See `fairlead volume ls`.")

    def _follow(self, started: Sequence[volumes_pb2.VolumeOperation]) -> None:
        cluster = get_short_name(self.node.cluster)
        change = volumes_pb2.VolumeChange(operations=follow_operations(self.run, cluster, started))
        check_change(change, f"Fix the cause, then run `{format_command(self.run.context)}` again.")
        for item in change.operations:
            self.run.write(f"==> Moved volume {item.claim} to {item.node}.")
        wait_for_pods(self.run, cluster, started)

    def _list_volumes(self, cluster: str) -> Sequence[volumes_pb2.Volume]:
        request = volumes_pb2.ListVolumesRequest(cluster=cluster)
        volumes: list[volumes_pb2.Volume] = []
        while True:
            page = send_request(self.run, request)
            volumes += page.volumes
            request.page_token = page.next_page_token
            if not request.page_token:
                return volumes


def _is_moving(operation: volumes_pb2.VolumeOperation) -> bool:
    return operation.running and operation.action == "move"


def omit_claims(impact: nodes_pb2.NodeImpact, claims: Collection[str]) -> nodes_pb2.NodeImpact:
    """Return the impact that remains after the volumes of some PVCs have moved."""

    def is_resolved(warning: str) -> bool:
        listed = re.search(r"PersistentVolumeClaim ((?:[\w.-]+/[\w.-]*\w(?:, )?)+)", warning)
        return listed is not None and all(claim in claims for claim in listed[1].split(", "))

    return nodes_pb2.NodeImpact(
        volumes=[item for item in impact.volumes if item.claim not in claims or item.phase != "Bound"],
        snapshots=impact.snapshots,
        unknown=impact.unknown,
        warnings=[warning for warning in impact.warnings if not is_resolved(warning)],
    )
