"""`fairlead deploy`: builds and releases a Compose project."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.deploy.compose import ComposeOptions, open_compose
from fairlead_cli.deploy.deployment import Deployment, parse_host_options, translate_offline
from fairlead_cli.deploy.images import ImageOptions
from fairlead_cli.deploy.preview import format_notes
from fairlead_cli.deploy.releasing import ReleaseOptions, to_plain_values
from fairlead_cli.deploy.session import open_session
from fairlead_cli.deploy.translation.translate import Translation, choose_namespace
from fairlead_cli.framework.options import YesFlag, create_command_app, format_examples, get_global_options
from fairlead_cli.framework.output import OutputFormat, OutputOption, format_stream_item
from fairlead_cli.local_state import contexts
from fairlead_cli.render.console import print_err, print_out
from fairlead_wire.errors import Missing

DEFAULT_TIMEOUT = "5m"
ProjectOption = Annotated[
    str,
    typer.Option(
        "--project",
        "-p",
        metavar="PROJECT",
        help="Name of the project, which is its namespace. Default: the Compose project in this directory.",
    ),
]
ClusterOption = Annotated[
    str, typer.Option("--cluster", metavar="CLUSTER", help="Name of the cluster. Default: the only cluster.")
]
TimeoutOption = Annotated[
    str, typer.Option("--timeout", metavar="TIME", help="Time to wait for each step, such as 90s or 20m.")
]
NoCopyFlag = Annotated[
    bool, typer.Option("--no-copy", help="Do not copy the volumes first. The changes to data then cannot be undone.")
]

app = create_command_app()


@app.command(
    epilog=format_examples(
        "fairlead deploy --host shop.example.com=web:8000   # the first release",
        "fairlead deploy                                    # every later release",
        "fairlead deploy -f compose.yaml -f compose.production.yaml   # later releases use these files too",
        "fairlead deploy -p shop-pr-7 --host pr-7.example.com=web:8000   # a preview environment",
        "fairlead deploy --dry-run -o yaml > ../manifests.yaml",
    )
)
def deploy(
    context: typer.Context,
    hosts: Annotated[
        list[str] | None,
        typer.Option(
            "--host",
            metavar="HOSTNAME=SERVICE:PORT",
            help="Publish a service's port at a hostname, also in later releases. Can be repeated.",
        ),
    ] = None,
    removed_hosts: Annotated[
        list[str] | None,
        typer.Option("--remove-host", metavar="HOSTNAME", help="Stop publishing a hostname from an earlier --host."),
    ] = None,
    project_name: ProjectOption = "",
    files: Annotated[
        list[str] | None,
        typer.Option(
            "--file",
            "-f",
            metavar="PATH",
            help="Compose file. Can be repeated. Default: those of the last release, or only compose.yaml.",
        ),
    ] = None,
    env_files: Annotated[
        list[str] | None,
        typer.Option(
            "--env-file",
            metavar="PATH",
            help="File with variables for the Compose files. Default: that of the last release, or .env.",
        ),
    ] = None,
    profiles: Annotated[
        list[str] | None,
        typer.Option(
            "--profile",
            metavar="PROFILE",
            help="Compose profile to enable, or '' for none. Default: those of the last release.",
        ),
    ] = None,
    build: Annotated[
        bool | None,
        typer.Option(
            "--build/--no-build", show_default=False, help="Build the images first. Default: yes, except in a dry run."
        ),
    ] = None,
    pull: Annotated[bool, typer.Option("--pull", help="Also update the images of stores, such as databases.")] = False,
    no_copy: NoCopyFlag = False,
    cluster: ClusterOption = "",
    timeout: TimeoutOption = DEFAULT_TIMEOUT,
    dry_run: Annotated[
        bool,
        typer.Option(
            "--dry-run", help="Show the changes without applying them. With -o yaml, print Kubernetes manifests."
        ),
    ] = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Build and release a Compose project.

    The command reads the compose.yaml or the Dockerfile in this directory, builds and pushes the images, and shows the
    steps. It runs migrations, replaces the services in dependency order, and requests each site. If a service or a
    site fails, the previous release is restored, and the exit code is 1. Volumes are never deleted, and are
    copied before a migration or a new database image.

    Removing a service or emptying a variable requires confirmation, or --yes in a script. On a terminal, the command
    also prompts before an outage. To finish an interrupted release, run it again.
    """
    options = ReleaseOptions(parse_duration(timeout), yes, dry_run, output, makes_copies=not no_copy)
    host_changes = parse_host_options(hosts or (), removed_hosts or ())
    builds = not dry_run if build is None else build
    image_options = ImageOptions(builds, pulls_missing=builds or pull or not dry_run, pulls_all=pull)
    prints_manifests = dry_run and output is OutputFormat.YAML
    with open_compose(ComposeOptions(project_name, files or (), env_files or (), profiles or ())) as compose:
        if prints_manifests and not _has_context(context):
            _print_manifests(*translate_offline(compose, host_changes, image_options))
            return
        deployment = Deployment(
            open_session(context, cluster), compose, bool(project_name), host_changes, image_options
        )
        if prints_manifests:
            draft = deployment.prepare()
            _print_manifests(deployment.name, Translation(draft.release.stages, draft.notes))
        else:
            deployment.run(options)


def _has_context(context: typer.Context) -> bool:
    selected = get_global_options(context).context
    try:
        contexts.find(selected)
    except Missing:
        return bool(selected)
    return True


def _print_manifests(project: str, translation: Translation) -> None:
    for stage in translation.stages:
        for document in stage:
            print_out(format_stream_item(OutputFormat.YAML, to_plain_values(document)))
    if translation.notes:
        print_err(format_notes(translation.notes))
    print_err(f"The manifests contain your variables and files, and require the namespace {choose_namespace(project)}.")
