"""`fairlead fleet rotate-ca`: starts, follows, pauses, undoes and finishes a rotation of the fleet CA."""

from __future__ import annotations

import asyncio
import uuid
from dataclasses import dataclass
from typing import Annotated, Any

import typer

from fairlead.api.v1 import fleet_ca_pb2 as pb
from fairlead_cli.commands.fleet_ca.report import format_plan, format_progress_line, format_status
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.operation import handle_interrupt
from fairlead_cli.framework.options import get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, exit_with_preview, print_result
from fairlead_cli.framework.prompts import ask, require_consent
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.fleet_ca import get_dropped_noun, is_dropped, is_rotating
from fairlead_wire.errors import Invalid, Refused

POLL_SECONDS = 0.5
UNFINISHED = 2
EXAMPLES = (
    "fairlead fleet rotate-ca --dry-run",
    "fairlead fleet rotate-ca",
    "fairlead fleet rotate-ca --status",
    "fairlead fleet rotate-ca --resume --yes",
    "fairlead fleet rotate-ca --undo",
)


def rotate_ca(
    context: typer.Context,
    *,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show the phases and the dependents without changing anything.")
    ] = False,
    status: Annotated[bool, typer.Option("--status", help="Show the latest rotation and its dependents.")] = False,
    pause: Annotated[bool, typer.Option("--pause", help="Pause the rotation. Both CAs stay trusted.")] = False,
    resume: Annotated[bool, typer.Option("--resume", help="Continue a paused or waiting rotation.")] = False,
    undo: Annotated[bool, typer.Option("--undo", help="Return to the old CA, then drop the new CA.")] = False,
    no_drop: Annotated[
        bool, typer.Option("--pause-before-drop", "--no-drop", help="Stop before the drop, with both CAs trusted.")
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="Interrupt running operations, and drop the CA although its dependents lose access."
        ),
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not prompt before the start and the drop.")] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Rotate the fleet's certificate authority (CA).

    The fleet CA signs the certificates of the controller, agents, users and the fleet registry. The rotation adds a new
    CA, replaces all certificates, and then drops the old CA. No Kubernetes component restarts. You can pause or undo
    the rotation until the drop.

    Offline nodes, old agents, contexts that were not used since the start, and unused join tokens and invitations block
    the drop. The command then lists them and exits with code 2. Continue later with --resume.
    """
    is_continued = resume or undo
    modes = {"--dry-run": dry_run and not is_continued, "--status": status, "--pause": pause}
    _check_options({**modes, "--resume": resume, "--undo": undo})
    _check_options({**modes, "--pause-before-drop": no_drop, "--force": force})
    run = _RotationRun(context, output, yes, force, no_drop)
    if dry_run and is_continued:
        run.preview_continuation(undo)
    elif dry_run:
        plan = run.send("RotateFleetCa", pb.RotateFleetCaRequest(validate_only=True))
        print_result(output, to_plain(plan), lambda: format_plan(plan))
    elif status:
        run.print_status(run.fetch())
    elif pause:
        paused = run.send("PauseFleetCaRotation", pb.PauseFleetCaRotationRequest())
        run.print_status(paused, f"Run `{run.command} --resume` to continue, or `{run.command} --undo`.")
    elif resume:
        run.finish(run.send("ResumeFleetCaRotation", pb.ResumeFleetCaRotationRequest(force=force)))
    elif undo:
        run.finish(run.send("UndoFleetCaRotation", pb.UndoFleetCaRotationRequest(force=force)))
    else:
        run.finish(run.start())


def show_rotation(context: typer.Context, wait: bool, output: OutputFormat) -> None:
    """Print the latest rotation. With `wait`, first follow it until it needs an admin or completes."""
    run = _RotationRun(context, output, yes=False, force=False, no_drop=True)
    run.print_status(run.follow(run.fetch()) if wait else run.fetch())


def _check_options(options: dict[str, bool]) -> None:
    """Raise `Invalid` if more than one of these options is set."""
    if len(selected := [name for name, is_set in options.items() if is_set]) > 1:
        raise Invalid(f"Cannot combine {' and '.join(selected)}.", "Use only one of these options.")


@dataclass(frozen=True)
class _RotationRun:
    """One run of the command. Each step connects again, because the rotation changes the context file."""

    context: typer.Context
    output: OutputFormat
    yes: bool
    force: bool
    no_drop: bool

    @property
    def command(self) -> str:
        return f"{get_global_options(self.context).program} fleet rotate-ca"

    def send(self, method: str, request: Any) -> pb.FleetCa:
        """Call an idempotent method of `FleetCaService`, and return the state in its response."""
        response = run_with_client(
            self.context, lambda client: client.call_again(getattr(client.fleet_ca, method), request)
        )
        ca: pb.FleetCa = response.ca
        return ca

    def fetch(self) -> pb.FleetCa:
        """Return the state after this context has been refreshed, which the first call triggers."""
        self.send("GetFleetCa", pb.GetFleetCaRequest())
        return self.send("GetFleetCa", pb.GetFleetCaRequest())

    def start(self) -> pb.FleetCa:
        """Start a rotation. Raises `Invalid` unless the user confirms its plan."""
        if not self.yes:
            preview = pb.RotateFleetCaRequest(validate_only=True, force=self.force)
            print_err(format_plan(self.send("RotateFleetCa", preview)))
            require_consent("Start the rotation?")
        return self.send("RotateFleetCa", pb.RotateFleetCaRequest(request_id=str(uuid.uuid4()), force=self.force))

    def preview_continuation(self, undo: bool) -> None:
        """Print the state of the rotation and the effect of --resume or --undo, and exit. Raises `Refused`."""
        ca = self.fetch()
        if not is_rotating(ca) or (undo and is_dropped(ca.rotation)):
            verb = "undone" if undo else "resumed"
            raise Refused(f"No fleet CA rotation can be {verb}.", f"Run `{self.command} --status`.")
        step = "return to the old CA" if undo else "continue the rotation"
        noun = "new CA" if undo else get_dropped_noun(ca.rotation)
        drop = f"drop the {noun} permanently, {'even if' if self.force else 'unless'} it has dependents"
        effect = f"This will {step} and {'keep both CAs trusted' if self.no_drop else drop}."
        exit_with_preview(self.output, to_plain(ca), format_status(ca), "", effect)

    def finish(self, ca: pb.FleetCa) -> None:
        """Follow the rotation, drop the CA if that is allowed, print the result, and exit with its code."""
        with handle_interrupt(f"{self.command} --resume" + " --pause-before-drop" * self.no_drop):
            ca = self.follow(ca)
            if self._should_drop(ca):
                request = pb.DropFleetCaRequest(ca_id=ca.rotation.dropped_ca_id, force=self.force)
                ca = self.follow(self.send("DropFleetCa", request))
        if not is_rotating(ca):
            hint = (
                "Older controller backups, context files, provisioning files and single sign-on login commands have "
                "the dropped CA. Replace your copies."
            )
            self.print_status(ca, "" if ca.rotation.undo else hint)
            return
        forced = ", or add --force to lock the dependents out" if ca.dependents else ""
        noun = get_dropped_noun(ca.rotation)
        self.print_status(ca, f"The {noun} is still trusted. Run `{self.command} --resume` to drop it{forced}.")
        raise typer.Exit(0 if self.no_drop and not ca.rotation.paused else UNFINISHED)

    def print_status(self, ca: pb.FleetCa, hint: str = "") -> None:
        print_result(self.output, to_plain(ca), lambda: "\n\n".join(filter(None, (format_status(ca), hint))))

    def _should_drop(self, ca: pb.FleetCa) -> bool:
        if self.no_drop or ca.rotation.paused or is_dropped(ca.rotation) or (ca.dependents and not self.force):
            return False
        if self.yes:
            return True
        print_err(format_status(ca))
        losses = " The dependents above lose access." if ca.dependents else ""
        return bool(ask(f"Drop the {get_dropped_noun(ca.rotation)}? This cannot be undone.{losses}"))

    def follow(self, ca: pb.FleetCa) -> pb.FleetCa:
        run_with_client(self.context, lambda client: self._wait_for_phases(client, ca))
        return self.fetch()

    async def _wait_for_phases(self, client: Client, ca: pb.FleetCa) -> None:
        """Print each phase until the rotation needs an admin or completes. The controller limits each phase."""
        shown = ""
        while is_rotating(ca) and not ca.rotation.paused and ca.rotation.phase != pb.FLEET_CA_PHASE_AWAIT_DROP:
            if self.output is OutputFormat.TABLE and shown != (shown := format_progress_line(ca.rotation)):
                print_out(shown)
            await asyncio.sleep(POLL_SECONDS)
            ca = (await client.call_again(client.fleet_ca.GetFleetCa, pb.GetFleetCaRequest())).ca
