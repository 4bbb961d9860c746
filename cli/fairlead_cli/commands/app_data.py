"""`fairlead app backup` and `fairlead app restore`: copy and restore all volumes of a project."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from datetime import UTC, datetime
from typing import Annotated

import typer

from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.commands.app_projects import open_project
from fairlead_cli.commands.deploy import DEFAULT_TIMEOUT, ClusterOption, ProjectOption, TimeoutOption
from fairlead_cli.deploy.copies import ProjectCopies, get_volume_name, list_restore_points
from fairlead_cli.deploy.decisions.releases import CLAIM
from fairlead_cli.deploy.decisions.restore_points import ID_LENGTH, RestorePoint, Selection, get_point_id
from fairlead_cli.deploy.deployment import ensure_namespace
from fairlead_cli.deploy.lock import lock_project
from fairlead_cli.deploy.releasing import ReleaseOptions
from fairlead_cli.deploy.restoring import ProjectRestore
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_cli.framework.operation import handle_interrupt
from fairlead_cli.framework.options import DryRunFlag, YesFlag, format_examples
from fairlead_cli.framework.output import (
    OutputFormat,
    OutputOption,
    print_result,
)
from fairlead_cli.render.console import print_err
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_duration
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.protocol.projects import CopyPurpose
from fairlead_wire.reasons import Reason

BACKUP_EXAMPLES = format_examples("fairlead app backup", "fairlead app backup --list -p shop")
RESTORE_EXAMPLES = format_examples(
    "fairlead app restore --before-release 12   # after a failed migration",
    "fairlead app restore --at 3d",
    'fairlead app restore --at "2027-01-09 14:30" --keep-release',
    "fairlead app restore 4f2a91c0 -p shop --dry-run",
    "fairlead app restore --undo",
)
_REASONS: dict[str, str] = {
    "": "backup in S3",
    CopyPurpose.BEFORE_RELEASE: "before release {release}",
    CopyPurpose.BEFORE_REPLACEMENT: "before a restore or `app copy`",
    CopyPurpose.AFTER_CHANGE: "after a change",
}


def backup(
    context: typer.Context,
    lists: Annotated[bool, typer.Option("--list", help="List the existing copies instead of creating one.")] = False,
    project: ProjectOption = "",
    cluster: ClusterOption = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Copy all volumes of a project at one instant, or list its copies.

    The services that write to a volume are frozen briefly. The copy is on another server if there is one, and is not
    off-site. The last five manual copies stay in addition to the hourly and daily copies.
    """
    session, namespace = open_project(context, project, cluster, only_reads=lists)
    copies = ProjectCopies(session, namespace.name)
    if lists:
        points = list_restore_points(copies.list_volumes())
        print_result(output, list(map(_describe_point, points)), lambda: _format_points(namespace.name, points))
        return
    operations = copies.start(CopyPurpose.MANUAL)
    if not operations:
        raise Missing(
            f"Project {namespace.name} has no volume that gets copies.",
            "Run `fairlead app ls` to list the projects and their volumes.",
            reason=Reason.VOLUME_NOT_FOUND,
        )
    with handle_interrupt("fairlead volume ls --wait"):
        results = copies.wait(operations)
    copied = sorted(get_volume_name(item.claim) for item in results)
    skipped = sorted(set(map(get_name, namespace.list_objects(CLAIM, ""))) - set(copied))
    if skipped:
        print_err(f"Warning: These volumes get no copies: {', '.join(skipped)}.")
    point_id = max(results, key=lambda item: item.backup.create_time.ToNanoseconds()).backup.instant[:ID_LENGTH]
    result = {"project": namespace.name, "id": point_id, "volumes": copied, "skipped_volumes": skipped}
    command = f"fairlead app restore {point_id} -p {namespace.name}"
    print_result(output, result, lambda: f"Copied {', '.join(copied)}. To return to this copy, run `{command}`.")


def _describe_point(point: RestorePoint) -> dict[str, object]:
    return {
        "id": get_point_id(point),
        "create_time": f"{datetime.fromtimestamp(point[0].created_at, UTC):%Y-%m-%dT%H:%M:%SZ}",
        "purpose": point[0].purpose or "s3",
        "release": point[0].release or None,
        "volumes": [item.volume for item in point],
    }


def _format_points(project: str, points: Sequence[RestorePoint]) -> str:
    if not points:
        return f"Project {project} has no copies. Run `fairlead app backup` to create one."
    now = time.time()
    rows = [
        (
            get_point_id(point),
            f"{datetime.fromtimestamp(point[0].created_at).astimezone():%Y-%m-%d %H:%M:%S}",
            format_duration(max(now - point[0].created_at, 0)),
            _REASONS.get(point[0].purpose, point[0].purpose).format(release=point[0].release),
            ", ".join(item.volume for item in point),
        )
        for point in points
    ]
    table = format_table(("ID", "TIME", "AGE", "REASON", "VOLUMES"), rows)
    if any(item.is_on_same_server for item in points[0]):
        return f"{table}\n\nThe newest copies are on the server of their volumes, and do not survive its loss."
    return table


def restore(
    context: typer.Context,
    point_id: Annotated[
        str,
        typer.Argument(metavar="[ID]", show_default=False, help="Copy to restore, from `fairlead app backup --list`."),
    ] = "",
    at: Annotated[
        str,
        typer.Option(
            "--at",
            metavar="TIME",
            help='Use the last copy before an age such as 3d, or a local time such as "2027-01-09 14:30".',
        ),
    ] = "",
    before_release: Annotated[
        int,
        typer.Option(
            "--before-release",
            metavar="RELEASE",
            min=0,
            show_default=False,
            help="Use the copy from just before this release's migration or database upgrade.",
        ),
    ] = 0,
    undo: Annotated[
        bool, typer.Option("--undo", help="Return to the data that the last restore has replaced.")
    ] = False,
    keeps_release: Annotated[
        bool, typer.Option("--keep-release", help="Keep the current release, and run its missing migrations.")
    ] = False,
    project: ProjectOption = "",
    cluster: ClusterOption = "",
    timeout: TimeoutOption = DEFAULT_TIMEOUT,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Restore all volumes of a project, with the release that fits their data.

    The services stop during the restore. If the history no longer has the release that wrote the data, the current
    release runs its migrations instead. The replaced data stays for a week, for --undo. To finish an interrupted
    restore, run it again.
    """
    if sum(map(bool, (point_id, at, before_release, undo))) != 1:
        raise Invalid(
            "Specify exactly one of ID, --at, --before-release and --undo.",
            "Run `fairlead app backup --list` to list the copies.",
        )
    selection = None if undo else Selection(point_id, _parse_time(at) if at else 0.0, before_release)
    options = ReleaseOptions(parse_duration(timeout), yes, dry_run, output)
    session, namespace = open_project(context, project, cluster)
    if not ProjectCopies(session, namespace.name).list_volumes():
        raise Missing(
            f"Project {namespace.name} has neither volumes nor copies.",
            "Run `fairlead app ls` to list the projects.",
            reason=Reason.VOLUME_NOT_FOUND,
        )
    if not dry_run:
        ensure_namespace(session, namespace)
    with nullcontext(namespace) if dry_run else lock_project(namespace, session.user) as locked:
        ProjectRestore(session, locked, selection, keeps_release, options).run()


def _parse_time(text: str) -> float:
    """Return the Unix time for an age or a date. Raises `Invalid`."""
    with suppress(ValueError, OverflowError):
        return datetime.fromisoformat(text.strip()).timestamp()
    with suppress(Invalid):
        return time.time() - parse_duration(text.removesuffix("ago"))
    raise Invalid(f"{text!r} is neither an age nor a time.", 'Use a value such as 3d or "2027-01-09 14:30".')
