"""Previews, starts, resumes and approves the rotation of a CA or of the encryption key for Secrets."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

import typer

from fairlead.api.v1 import certificates_pb2, operations_pb2
from fairlead_cli.framework.operation import Operation, OperationRun, handle_interrupt
from fairlead_cli.framework.options import run_with_client
from fairlead_cli.framework.prompts import confirm_by_name, require_consent
from fairlead_cli.render.console import colorize, print_err
from fairlead_cli.render.keys.rotations import format_dependents, format_preview
from fairlead_cli.render.phases import format_rolling_summary
from fairlead_wire.display.rolling import AWAIT_DROP, describe_keys, get_rolling_state, is_awaiting_approval
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.reasons import Reason

DryRunOption = Annotated[
    bool, typer.Option("--dry-run", help="Show the phases, restarts and dependents without rotating.")
]
PauseOption = Annotated[
    bool, typer.Option("--pause-before-drop", help="Exit before the old keys are dropped, with the rotation paused.")
]
WaitOption = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the rotation completes or pauses.")]


@dataclass
class Rotation:
    """One run of a rotation command. `yes` is the value of a `YesOption`."""

    flow: OperationRun
    cluster: str
    keys: Sequence[str]
    yes: str
    pause_before_drop: bool
    preview: certificates_pb2.RotationPreview | None = None
    dependents: certificates_pb2.KeyDependents | None = None

    def run(self, dry_run: bool) -> None:
        """Start the rotation or attach to it, and follow it as far as the options allow."""
        if self.yes:
            confirm_by_name("cluster", self.cluster, self.yes, "rotated")
        response = self._send_request(validate_only=True)
        unfinished = response.operation if response.HasField("operation") else None
        if unfinished is None:
            self.preview = response.preview
            self.dependents = response.preview.dependents
            text = format_preview(response.preview)
        else:
            text = format_rolling_summary(unfinished)
        if dry_run:
            has_dependents = unfinished is not None and unfinished.rolling.can_undo
            sections = (text, has_dependents and self._load_dependents(), "This was a dry run. Nothing was changed.")
            self._print_result("\n\n".join(section for section in sections if section), unfinished)
            return
        print_err(f"{text}\n")
        self._confirm(unfinished)
        with handle_interrupt(self.flow.format_watch_command(self.cluster)):
            response = self._send_request(validate_only=False, resume_operation=unfinished.name if unfinished else "")
            operation = self.flow.follow(response.operation)
            if is_awaiting_approval(operation):
                operation = self._approve(operation)
        self._print_result(self._format_outcome(operation), operation)

    def _send_request(self, validate_only: bool, resume_operation: str = "") -> certificates_pb2.RotateKeysResponse:
        request = certificates_pb2.RotateKeysRequest(
            cluster=f"clusters/{self.cluster}",
            keys=self.keys,
            pause_before_drop=self.pause_before_drop or not self.yes,
            validate_only=validate_only,
            resume_operation=resume_operation,
        )
        response: certificates_pb2.RotateKeysResponse = self.flow.call(
            lambda client: client.certificates.RotateKeys, request
        )
        return response

    def _confirm(self, unfinished: Operation | None) -> None:
        """Prompt before a rotation starts or resumes. Raises `Invalid`, or `Refused` if it cannot pause as required."""
        question = f"Start the rotation in cluster {self.cluster}?"
        if unfinished is not None:
            pauses = any(phase.name == AWAIT_DROP and phase.state != "done" for phase in unfinished.phases)
            if self.pause_before_drop and not pauses:
                raise Refused(
                    "The rotation was started without a pause before the drop, or has already been approved.",
                    f"To pause it now, run `{self.flow.program} rollout pause {self.cluster}`.",
                    reason=Reason.OPERATION_IN_PROGRESS,
                )
            if get_rolling_state(unfinished) == "running" or is_awaiting_approval(unfinished):
                return
            ending = "" if pauses else " and complete it without a pause"
            question = f"Resume the rotation in cluster {self.cluster}{ending}?"
        if not self.yes:
            require_consent(question, f"--yes {self.cluster}")

    def _approve(self, operation: Operation) -> Operation:
        """Show the dependents. Unless the rotation must stay paused, approve it and follow it to its end."""
        print_err(f"\n{self._load_dependents()}\n")
        if self.pause_before_drop:
            return operation
        if not self.yes:
            print_err("Both the old and the new keys work now. To update the dependents first, leave the prompt open.")
        try:
            purpose = f"to drop the old {describe_keys(self.keys)} permanently"
            confirm_by_name("cluster", self.cluster, self.yes, "dropped", purpose)
        except Invalid as error:
            raise Invalid(f"{error.message} The rotation is paused.", self._describe_choices()) from None
        request = certificates_pb2.ApproveRotationRequest(name=operation.name)
        return self.flow.follow(
            run_with_client(
                self.flow.context, lambda client: client.call_again(client.certificates.ApproveRotation, request)
            ).operation
        )

    def _load_dependents(self) -> str:
        request = certificates_pb2.FindKeyDependentsRequest(cluster=f"clusters/{self.cluster}")
        dependents = self.flow.call(lambda client: client.certificates.FindKeyDependents, request).dependents
        self.dependents = dependents
        return format_dependents(dependents)

    def _describe_choices(self) -> str:
        rollout = f"{self.flow.program} rollout"
        cluster = self.cluster
        return f"To drop the old keys, run `{rollout} confirm {cluster}`. To keep them, run `{rollout} undo {cluster}`."

    def _format_outcome(self, operation: Operation) -> str:
        if is_awaiting_approval(operation):
            return f"The rotation is paused. Both the old and the new keys work.\n  → {self._describe_choices()}"
        if operation.state == operations_pb2.OPERATION_STATE_RUNNING:
            pauses = any(phase.name == AWAIT_DROP and phase.state == "pending" for phase in operation.phases)
            note = ", and pauses before it drops the old keys" if pauses else ""
            return f"The rotation is in progress{note}. To watch it, run `{self.flow.program} status --watch`."
        subject = f"the {describe_keys(self.keys)} of cluster {self.cluster}"
        if self.keys:
            return colorize(f"==> Rotated {subject}.", "green")
        headline = colorize(f"==> Reissued {subject}.", "green")
        return f"{headline}\n\nThe old certificates stay valid. If a key has leaked, also rotate its CA with --ca."

    def _print_result(self, text: str, operation: Operation | None) -> None:
        self.flow.print_result(text, preview=self.preview, dependents=self.dependents, operation=operation)
