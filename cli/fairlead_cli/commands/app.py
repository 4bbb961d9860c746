"""`fairlead app`: operates the projects that `fairlead deploy` has released."""

from __future__ import annotations

import re
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1.volumes_pb2 import Volume
from fairlead_cli.commands import app_data
from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.commands.app_projects import open_project
from fairlead_cli.commands.deploy import DEFAULT_TIMEOUT, ClusterOption, NoCopyFlag, ProjectOption, TimeoutOption
from fairlead_cli.deploy.copies import list_restore_points, read_volumes
from fairlead_cli.deploy.decisions.releases import CLAIM, ProjectRelease
from fairlead_cli.deploy.decisions.rollback import draft_rollback
from fairlead_cli.deploy.deployment import ensure_namespace
from fairlead_cli.deploy.history import History
from fairlead_cli.deploy.kubectl import open_exec_command, require_kubectl
from fairlead_cli.deploy.lock import lock_project
from fairlead_cli.deploy.logs import follow_logs, read_logs
from fairlead_cli.deploy.projects import ProjectSummary, list_projects, remove_project, remove_volumes
from fairlead_cli.deploy.registry import ProjectRegistry
from fairlead_cli.deploy.releasing import Draft, ReleaseOptions, Releaser
from fairlead_cli.deploy.rollout import observe_settled
from fairlead_cli.deploy.session import Namespace, Session, open_session
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label, get_name, to_object_name
from fairlead_cli.deploy.volume_copy import VolumeCopy, require_known_volume
from fairlead_cli.deploy.volume_removal import check_unused, describe_recovery, describe_rollbacks, list_restorable
from fairlead_cli.framework.options import DryRunFlag, YesFlag, YesOption, create_group_app, format_examples
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    exit_with_preview,
    format_stream_item,
    print_list,
    print_result,
)
from fairlead_cli.framework.prompts import confirm_by_name, confirm_on_terminal
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_duration, format_size
from fairlead_wire.errors import FairleadError, Invalid, Missing
from fairlead_wire.kubernetes.object_fields import get_field, is_pod_ready

app = create_group_app("app", "Inspect, roll back, restore and remove projects.")


@app.command(epilog=format_examples("fairlead app ls", "fairlead app ls -o json"))
def ls(context: typer.Context, cluster: ClusterOption = "", output: ListOutputOption = ListFormat.TABLE) -> None:
    """List the projects with their services, hostnames and volumes.

    OLDEST COPY shows how far back `fairlead app restore` can take all of a project's volumes.
    """
    session = open_session(context, cluster, only_reads=True)
    projects = list_projects(session)
    if session.has_controller and any(project.volumes for project in projects):
        with suppress(FairleadError):  # The projects run without the controller.
            _add_oldest_copies(projects, read_volumes(session, is_cached=True))
    names = (project.name for project in projects)
    print_list(output, list(map(asdict, projects)), names, lambda _: _format_projects(projects))


def _add_oldest_copies(projects: Sequence[ProjectSummary], volumes: Sequence[Volume]) -> None:
    for project in projects:
        own = (item for item in volumes if item.project == project.name and not item.missing_claim)
        oldest = {item.volume: item.valid_since for point in list_restore_points(own) for item in point}
        if oldest:
            project.oldest_copy_time = f"{datetime.fromtimestamp(max(oldest.values()), UTC):%Y-%m-%dT%H:%M:%SZ}"


def _format_age(timestamp: str | None) -> str:
    return (
        f"{format_duration(max(time.time() - datetime.fromisoformat(timestamp).timestamp(), 0))} ago"
        if timestamp
        else ""
    )


def _format_projects(projects: Sequence[ProjectSummary]) -> str:
    if not projects:
        return "No projects found. Run `fairlead deploy` in a directory with a compose.yaml."
    rows = [
        (
            project.name,
            str(project.release or ""),
            ", ".join(f"{name} (not ready)" if name in project.unready_services else name for name in project.services),
            ", ".join(project.hostnames),
            ", ".join(project.volumes),
            _format_age(project.oldest_copy_time),
        )
        for project in projects
    ]
    return format_table(("PROJECT", "RELEASE", "SERVICES", "HOSTNAMES", "VOLUMES", "OLDEST COPY"), rows)


@app.command(epilog=format_examples("fairlead app logs", "fairlead app logs web -f", "fairlead app logs -p shop db"))
def logs(
    context: typer.Context,
    services: Annotated[
        list[str] | None, typer.Argument(metavar="[SERVICE]...", help="Services to show. Default: all.")
    ] = None,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep printing new lines, also of new pods.")] = False,
    tail: Annotated[
        int, typer.Option("--tail", "-n", metavar="LINES", min=0, max=1_000_000, help="Lines from each container.")
    ] = 100,
    timestamps: Annotated[bool, typer.Option("--timestamps", "-t", help="Show the time of each line.")] = False,
    project: ProjectOption = "",
    cluster: ClusterOption = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show the logs of all replicas of a project's services."""
    _, namespace = open_project(context, project, cluster, only_reads=True)
    names = _check_services(namespace, services or ())
    for line in (follow_logs if follow else read_logs)(namespace, names, tail):
        text = f"{line.pod} | {f'{line.time} ' if timestamps else ''}{line.message}"
        print_out(text if output is OutputFormat.TABLE else format_stream_item(output, asdict(line)))
        sys.stdout.flush()


@app.command(
    "exec",
    context_settings={"allow_interspersed_args": False},
    epilog=format_examples("fairlead app exec web sh", "fairlead app exec -p shop db psql -U postgres < dump.sql"),
)
def execute(
    context: typer.Context,
    service: Annotated[str, typer.Argument(metavar="SERVICE", help="Name of the service.")],
    command: Annotated[list[str], typer.Argument(metavar="COMMAND...", help="Command and its arguments.")],
    project: ProjectOption = "",
    cluster: ClusterOption = "",
) -> None:
    """Run a command in one of a service's containers.

    The exit code is that of the command. Options for Fairlead must precede the service. This command requires kubectl.
    """
    session, namespace = open_project(context, project, cluster)
    [name] = _check_services(namespace, [service])
    pods = [
        pod
        for pod in namespace.list_objects("Pod", f"{SERVICE_LABEL}={name}")
        if get_field(pod, "status", "phase") == "Running" and "deletionTimestamp" not in pod["metadata"]
    ]
    if not pods:
        raise Missing(f"Service {service} has no running container.", f"Run `fairlead app logs {name}` for the cause.")
    terminal = ["--tty"] if sys.stdin.isatty() and sys.stdout.isatty() else []
    arguments = command[1:] if command[0] == "--" else command
    with open_exec_command(session, namespace.name, get_name(max(pods, key=is_pod_ready)), name) as start:
        raise typer.Exit(subprocess.call([*start, "--stdin", *terminal, "--", *arguments]))


@app.command(epilog=format_examples("fairlead app history", "fairlead app history -p shop -o json"))
def history(
    context: typer.Context,
    project: ProjectOption = "",
    cluster: ClusterOption = "",
    output: ListOutputOption = ListFormat.TABLE,
) -> None:
    """List a project's latest releases."""
    _, namespace = open_project(context, project, cluster)
    stored = _read_history(namespace)
    entries = [_describe_release(release, release is stored.current) for release in stored.releases]
    rows = [
        (
            str(release.number),
            "current" if release is stored.current else release.state.value,
            f"{format_duration(max(0.0, time.time() - release.created_at))} ago",
            release.user,
            release.description,
        )
        for release in stored.releases
    ]
    table = format_table(("RELEASE", "STATE", "STARTED", "USER", "CHANGES"), rows)
    print_list(output, entries, (row[0] for row in rows), lambda _: table)


def _describe_release(release: ProjectRelease, is_current: bool) -> dict[str, object]:
    return {
        "release": release.number,
        "state": release.state.value,
        "current": is_current,
        "create_time": datetime.fromtimestamp(release.created_at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        "user": release.user,
        "description": release.description,
        "images": {service: image.reference for service, image in release.images.items()},
    }


@app.command(epilog=format_examples("fairlead app rollback", "fairlead app rollback 12 -p shop"))
def rollback(
    context: typer.Context,
    number: Annotated[
        int,
        typer.Argument(
            metavar="[RELEASE]",
            show_default=False,
            help="Number of the release, from `fairlead app history`. Default: the previous working release.",
        ),
    ] = 0,
    project: ProjectOption = "",
    cluster: ClusterOption = "",
    timeout: TimeoutOption = DEFAULT_TIMEOUT,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Return to an earlier release, with its images, variables and files.

    A rollback changes no data, and neither runs nor undoes a migration. A store, such as a database, keeps its newer
    image. The command needs no source code and no Docker.
    """
    options = ReleaseOptions(parse_duration(timeout), yes, dry_run, output)
    session, namespace = open_project(context, project, cluster)
    _read_history(namespace)  # A missing project has no namespace for the lock.
    with nullcontext(namespace) if dry_run else lock_project(namespace, session.user) as locked:
        stored = _read_history(locked)
        observed = observe_settled(locked, stored)
        draft, notes = draft_rollback(stored, number, observed)
        if session.has_controller:
            references = [image.reference for image in draft.images.values()]
            ProjectRegistry(session, namespace.name).require_images(references)
        Releaser(session, locked, stored, options).release(Draft(draft, notes), observed)


app.command(epilog=app_data.BACKUP_EXAMPLES)(app_data.backup)
app.command(epilog=app_data.RESTORE_EXAMPLES)(app_data.restore)


@app.command(
    epilog=format_examples(
        "fairlead app copy ./uploads dir-uploads   # the volume of the mount ./uploads",
        "fairlead app copy ../db-data db -p shop --owner 999:999 --replace",
    )
)
def copy(
    context: typer.Context,
    source: Annotated[Path, typer.Argument(metavar="DIRECTORY", help="Directory on this machine.")],
    volume: Annotated[str, typer.Argument(metavar="VOLUME", help="Name of the volume, from `fairlead app ls`.")],
    owner: Annotated[
        str, typer.Option("--owner", metavar="UID:GID", help="Owner of the copied files. Default: as on this machine.")
    ] = "",
    replaces: Annotated[
        bool, typer.Option("--replace", help="Replace the volume's contents. A copy stays for a week.")
    ] = False,
    no_copy: NoCopyFlag = False,
    creates: Annotated[
        bool, typer.Option("--create", help="Create a missing volume. Default: only before the first release.")
    ] = False,
    project: ProjectOption = "",
    cluster: ClusterOption = "",
    timeout: TimeoutOption = DEFAULT_TIMEOUT,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Copy a local directory into a project's volume.

    First stop the programs that write to the directory. The services that use the volume restart after the upload.
    You can also copy before the first release. This command requires kubectl.
    """
    ids = re.fullmatch(r"([0-9]{1,9}):([0-9]{1,9})", owner)
    if owner and not ids:
        raise Invalid(f"{owner!r} is not a valid owner.", "Use numeric IDs, such as `--owner 1000:1000`.")
    if not source.is_dir():
        raise Invalid(f"{source} is not a directory.", "Specify the directory whose contents belong in the volume.")
    seconds = parse_duration(timeout)
    require_kubectl()
    session, namespace = open_project(context, project, cluster)
    claim = to_object_name(volume)
    if not creates:
        require_known_volume(namespace, claim)
    if dry_run:
        exists = namespace.get(CLAIM, claim) is not None
        action = "replace the contents of" if replaces else "fill the empty"
        summary = f"This will {action if exists else 'create the'} volume {namespace.name}/{claim} with {source}."
        exit_with_preview(output, {"project": namespace.name, "volume": claim, "exists": exists}, summary)
    if replaces:
        confirm_on_terminal(f"Replace the contents of volume {namespace.name}/{claim}?", yes)
    ensure_namespace(session, namespace)
    with lock_project(namespace, session.user) as locked:
        new_owner = (int(ids[1]), int(ids[2])) if ids else None
        size = VolumeCopy(session, locked, source, claim, new_owner, replaces, seconds, not no_copy).run()
    result = {"project": namespace.name, "volume": claim, "size_bytes": size}
    print_result(output, result, lambda: f"Copied {format_size(size) or '0 bytes'} to volume {namespace.name}/{claim}.")


@app.command(
    epilog=format_examples(
        "fairlead app rm shop",
        "fairlead app rm shop-pr-7 --volumes --yes",
        "fairlead app rm shop --volume old-db   # delete only this volume",
    )
)
def rm(
    context: typer.Context,
    project: Annotated[str, typer.Argument(metavar="PROJECT", help="Name of the project.")],
    with_volumes: Annotated[bool, typer.Option("--volumes", help="Also delete the volumes with their data.")] = False,
    only_volumes: Annotated[
        list[str] | None,
        typer.Option("--volume", metavar="NAME", help="Delete only this unused volume. Can be repeated."),
    ] = None,
    cluster: ClusterOption = "",
    dry_run: DryRunFlag = False,
    yes: YesOption = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Remove a project's services, hostnames, releases and images.

    The volumes stay unless you add --volumes, and the next release uses them again. The namespace also stays.
    With --volume, the project keeps running. The copies of a deleted volume stay for 7 days, as disk space permits.
    """
    if with_volumes and only_volumes:
        raise Invalid(
            "--volumes removes the project with all volumes, but --volume deletes only one volume.",
            "Use only one of these options.",
        )
    session, namespace = open_project(context, project or "-", cluster)
    summary = next((item for item in list_projects(session) if item.name == namespace.name), None)
    if summary is None:
        raise _build_missing_error(namespace)
    if only_volumes:
        _remove_unused_volumes(session, summary, sorted(set(map(to_object_name, only_volumes))), dry_run, yes, output)
        return
    deleted = summary.volumes if with_volumes else []
    kept = [] if with_volumes else summary.volumes
    result, recovery = _describe_removal(session, summary, summary.services, deleted)
    parts = {"services": summary.services, "hostnames": summary.hostnames, "volumes with all their data": deleted}
    lines = [f"This will remove project {summary.name} and its history."]
    lines += (f"  It deletes these {noun}: {', '.join(names)}" for noun, names in parts.items() if names)
    lines += recovery
    if dry_run:
        exit_with_preview(output, result, *lines)
    print_err("\n".join(lines))
    confirm_by_name("project", summary.name, yes, "removed")
    with lock_project(namespace, session.user) as locked:
        remove_project(locked, deleted)
        try:
            ProjectRegistry(session, namespace.name).delete_unused(())
        except FairleadError as error:
            print_err(f"Warning: The project's images were kept. {error}")
    remark = f" Kept the volumes {', '.join(kept)}. To delete them, repeat the command with --volumes." if kept else ""
    print_result(output, result, lambda: "\n".join((f"Removed project {summary.name}.{remark}", *recovery)))


def _remove_unused_volumes(
    session: Session, summary: ProjectSummary, volumes: Sequence[str], dry_run: bool, yes: str, output: OutputFormat
) -> None:
    namespace = session.open_namespace(summary.name)
    check_unused(namespace, volumes)
    result, recovery = _describe_removal(session, summary, [], volumes)
    subject = f"these volumes of project {summary.name} with all their data: {', '.join(volumes)}"
    lines = [f"This will delete {subject}", *describe_rollbacks(namespace, volumes), *recovery]
    if dry_run:
        exit_with_preview(output, result, *lines)
    print_err("\n".join(lines))
    confirm_by_name("project", summary.name, yes, "deleted")
    with lock_project(namespace, session.user) as locked:
        check_unused(locked, volumes)  # A release can have started during the prompt.
        remove_volumes(locked, volumes)
    print_result(output, result, lambda: "\n".join((f"Deleted {subject}", *recovery)))


def _describe_removal(
    session: Session, summary: ProjectSummary, services: Sequence[str], volumes: Sequence[str]
) -> tuple[dict[str, object], list[str]]:
    """Return the JSON output of a removal, and the lines on restoring its volumes."""
    restorable = list_restorable(session, summary.name, volumes)
    result: dict[str, object] = {
        "project": summary.name,
        "services": services,
        "deleted_volumes": volumes,
        "kept_volumes": [name for name in summary.volumes if name not in volumes],
        "restorable_volumes": restorable,
    }
    return result, list(describe_recovery(session.access.cluster, summary.name, volumes, restorable))


def _read_history(namespace: Namespace) -> History:
    stored = History(namespace)
    if not stored.releases:
        raise _build_missing_error(namespace)
    return stored


def _build_missing_error(namespace: Namespace) -> Missing:
    return Missing(f"Project {namespace.name} is not deployed.", "Run `fairlead app ls` to list the projects.")


def _check_services(namespace: Namespace, services: Sequence[str]) -> list[str]:
    """Return the Kubernetes names of these services. Raises `Missing`."""
    workloads = (item for kind in ("Deployment", "Job", "CronJob") for item in namespace.list_objects(kind))
    known = sorted({get_label(item, SERVICE_LABEL) for item in workloads})
    if not known:
        raise _build_missing_error(namespace)
    for service in services:
        if to_object_name(service) not in known:
            raise Missing(f"Project {namespace.name} has no service {service}.", f"Choose one of {', '.join(known)}.")
    return list(map(to_object_name, services))
