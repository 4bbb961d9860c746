"""`fairlead update`: moves a cluster's programs to their newest patches."""

from __future__ import annotations

from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.commands.install import PasswordOption, SkipCheckOption, SourceOption, SshConfigOption, open_bundle
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import get_cluster
from fairlead_cli.framework.bundle_check import find_image_origin
from fairlead_cli.framework.cluster_argument import find_only_cluster
from fairlead_cli.framework.operation import Operation, OperationRun, format_command
from fairlead_cli.framework.options import (
    DryRunFlag,
    YesFlag,
    create_command_app,
    format_examples,
    get_global_options,
    is_specified,
    run_with_client,
)
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.image_origin import build_image_origin
from fairlead_cli.render.console import colorize, print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.errors import Invalid, Refused

if TYPE_CHECKING:
    from fairlead_cli.update.survey import Survey

EXIT_HAS_UPDATES = 2
EXAMPLES = format_examples(
    "fairlead update --check             # only list the updates",
    "fairlead update",
    "fairlead update --only runc",
    "fairlead update --kubernetes 1.37   # upgrade to the next minor version",
    "fairlead update --bundle bundle.tar # without internet access",
    "fairlead update --daily-check       # get a notification about new patches",
)

app = create_command_app()


@app.command(epilog=EXAMPLES)
def update(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="CLUSTER", help="Default: the only cluster.", show_default=False)] = "",
    *,
    check: Annotated[bool, typer.Option("--check", help="List the updates without changing anything.")] = False,
    only: Annotated[
        list[str] | None,
        typer.Option("--only", metavar="NAME", help="Update only this program, or `debian`. Can be repeated."),
    ] = None,
    kubernetes: Annotated[
        str,
        typer.Option("--kubernetes", metavar="VERSION", help="Update only Kubernetes, to this minor version or patch."),
    ] = "",
    rebuild: Annotated[
        bool, typer.Option("--rebuild", help="Rebuild all Debian-based images, even without a security update.")
    ] = False,
    file: Annotated[
        str, typer.Option("--file", "-f", metavar="FILE", help="Spec in which to set the new Kubernetes version.")
    ] = "cluster.yaml",
    bundle: Annotated[
        str | None, typer.Option("--bundle", metavar="FILE|URL", help="Update to the versions in this bundle.")
    ] = None,
    host: Annotated[
        str | None,
        typer.Option(
            "--host", metavar="[USER@]HOST", help="The controller's server. Default: that of `fairlead install`."
        ),
    ] = None,
    source: SourceOption = None,
    ssh_config: SshConfigOption = None,
    password_file: PasswordOption = None,
    daily_check: Annotated[
        bool | None,
        typer.Option(
            "--daily-check/--no-daily-check",
            help="Only set whether the controller looks for new patches every day, and reports them in `status`.",
            show_default=False,
        ),
    ] = None,
    skip_checks: SkipCheckOption = None,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Update a cluster's programs to their newest patches.

    Finds newer patches of Kubernetes, etcd, containerd, runc, CoreDNS, flannel, Helm, restic and the add-ons, and
    Debian's security updates for their images. Shows the plan and prompts. Then builds the images on the controller's
    server, and rolls them out. If a patch fails, the controller returns the cluster to its previous versions, even
    after Ctrl-C or a lost connection. To revert a completed update, run `fairlead rollout undo`.

    Only --kubernetes changes a minor version.

    Exit codes of --check: 0 if there are no updates, 2 if there are updates, 1 on error or after an incomplete check.
    """
    from fairlead_cli.install.access import FleetAccess
    from fairlead_cli.update.daily_check import set_daily_check
    from fairlead_cli.update.report import format_advice, format_survey
    from fairlead_cli.update.rollout import UpdateRollout
    from fairlead_cli.update.survey import UpdateOptions, survey_cluster

    if daily_check is not None:
        if any((name, check, only, kubernetes, rebuild, bundle, dry_run)):
            raise Invalid("--daily-check is a setting of the fleet, and starts no update.", "Use separate runs.")
        set_daily_check(context, daily_check)
        return
    _validate_selection(kubernetes, only, rebuild, bundle)
    cluster = _load_cluster(context, name)
    run = OperationRun(context, output=output)
    opened = open_bundle(bundle, "", source)
    origin = find_image_origin(context).override(build_image_origin(host, ssh_config, password_file, source, bundle))
    document = opened.opened.document if opened and opened.opened else None
    options = UpdateOptions(origin, run.program, kubernetes, [item.lower() for item in only or ()], rebuild, document)
    survey = run_with_client(context, partial(survey_cluster, cluster, options))
    if check or not survey.has_updates:
        print_result(output, _to_document(survey), lambda: format_survey(survey) + format_advice(survey))
        raise typer.Exit(EXIT_HAS_UPDATES if survey.has_updates else int(bool(survey.failures)))
    print_err(format_survey(survey))
    fleet = contexts.find(get_global_options(context).context)
    access = FleetAccess(format_command(context), skip_checks or (), survey.cluster, fleet, source_option="--from")
    operation = UpdateRollout(run, access, cluster, survey, options, Path(file)).roll_out(yes, dry_run)
    print_result(
        output, _to_document(survey, operation), lambda: _format_outcome(run, survey, operation) + format_advice(survey)
    )


def _validate_selection(kubernetes: str, only: list[str] | None, rebuild: bool, bundle: str | None) -> None:
    """Raise `Invalid` for options that select contradictory updates."""
    if (kubernetes and (only or rebuild)) or (bundle and rebuild):
        raise Invalid("--kubernetes cannot be used with --only, and --rebuild with neither it nor --bundle.")


def _load_cluster(context: typer.Context, name: str) -> clusters_pb2.Cluster:
    """Return the named cluster, or the only cluster if the argument is omitted."""
    if not name and is_specified(context, "name"):  # probably an unset shell variable
        raise Invalid("The cluster name is empty.", "Specify a name, or omit CLUSTER to update the only cluster.")
    return run_with_client(context, partial(_find_cluster, name=name or find_only_cluster(context)))


async def _find_cluster(client: Client, name: str) -> clusters_pb2.Cluster:
    cluster = await get_cluster(client, name)
    if not cluster.images:
        raise Refused(
            "The controller is too old for `fairlead update`, or does not support the cluster's Kubernetes version.",
            "Run `fairlead install HOST --upgrade`, where HOST is the controller's server.",
        )
    return cluster


def _to_document(survey: Survey, operation: Operation | None = None) -> dict[str, object]:
    return {
        "cluster": survey.cluster,
        "versions": dict(survey.versions),
        "changes": [asdict(change) for change in survey.changes],
        "rebuilds": {name: list(packages) for name, packages in survey.rebuilds.items()},
        "failures": dict(survey.failures),
        "advice": [asdict(item) for item in survey.advice],
        "operation": None if operation is None else to_plain(operation),
    }


def _format_outcome(run: OperationRun, survey: Survey, operation: Operation | None) -> str:
    if operation is None:
        return f"Cluster {survey.cluster} was not changed."
    headline = colorize(f"==> Updated cluster {survey.cluster} (revision {operation.revision}).", "green")
    return run.describe(operation, headline)
