"""`fairlead fleet controller`: runs the commands of `fairlead-controller` on its server over SSH.

The group parses the SSH options, before or after the subcommand. Each subcommand passes its own options to the server.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer

from fairlead_cli.commands.install import (
    SOURCE_HELP,
    BundleOption,
    PasswordOption,
    PreviewFlag,
    ReleaseOption,
    SkipCheckOption,
    SshConfigOption,
    open_bundle,
    open_servers,
    require_selected_fleet,
    run_plan,
)
from fairlead_cli.framework.command_group import AliasGroup
from fairlead_cli.framework.operation import format_command, list_arguments
from fairlead_cli.framework.options import YesFlag, create_group_app, format_examples
from fairlead_cli.framework.output import OutputFormat, OutputOption
from fairlead_wire.errors import Invalid

if TYPE_CHECKING:
    from fairlead_cli.install.facts import Server
    from fairlead_cli.install.images import ImageSupply

_RESTORE_PARAMETERS = ("bundle", "source", "kubernetes", "skip_checks")

KeyFileOption = Annotated[
    str, typer.Option("--key-file", metavar="FILE", help="File with the encryption key. Default: the saved key.")
]
PassphraseFileOption = Annotated[
    str,
    typer.Option(
        "--passphrase-file", metavar="FILE", help="File on the server with the passphrase of the encryption key."
    ),
]
CredentialFlag = Annotated[bool, typer.Option("--systemd-credential", hidden=True)]


class ControllerGroup(AliasGroup):
    """A group whose options are valid in any position, and appear in the help of its subcommands."""

    allow_interspersed_args = True
    ignore_unknown_options = True

    def __init__(self, **attributes: Any) -> None:
        super().__init__(**attributes)
        for name, command in self.commands.items():
            for option in map(copy, self.params):
                option.expose_value = False
                if name == "restore" or option.name not in _RESTORE_PARAMETERS:
                    command.params.append(option)

    def parse_args(self, ctx: Any, args: list[str]) -> Any:
        """Parse the group's options, but leave --help to a subcommand."""
        names = [word for word in args if word in self.commands]
        if names and {"-h", "--help"} & set(args):
            args = ["help", names[0]]
        return super().parse_args(ctx, args)


@dataclass(frozen=True)
class _GroupOptions:
    """The options that all subcommands share. `command` repeats them."""

    command: str
    host: str
    bundle: str | None
    source: Literal["upstream", "source"] | None
    kubernetes: str
    skip_checks: Sequence[str]
    ssh_config: Path | None
    password_file: Path | None
    dry_run: bool
    yes: bool
    output: OutputFormat


app = create_group_app(
    "controller",
    "Back up, restore or administer the controller over SSH.\n\n"
    "Files are on this machine, unless they are in /var/lib/fairlead-controller.",
)


@app.callback(cls=ControllerGroup)
def select_server(
    context: typer.Context,
    *,
    host: Annotated[
        str, typer.Option("--host", metavar="[USER@]HOST", help="SSH destination of the server. Default: this server.")
    ] = "",
    bundle: BundleOption = None,
    source: Annotated[Literal["upstream", "source"] | None, typer.Option("--images-from", help=SOURCE_HELP)] = None,
    kubernetes: ReleaseOption = "",
    skip_checks: SkipCheckOption = None,
    ssh_config: SshConfigOption = None,
    password_file: PasswordOption = None,
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Store the options that all subcommands share."""
    context.obj = _GroupOptions(
        format_command(context),
        host,
        bundle,
        source,
        kubernetes,
        skip_checks or (),
        ssh_config,
        password_file,
        dry_run,
        yes,
        output,
    )


@app.command(
    epilog=format_examples(
        "fairlead fleet controller --host web-2 restore  # after the loss of the controller's server",
        "fairlead fleet controller --host web-1 restore --from fleet.db",
        "fairlead fleet controller --host new-1 restore --from fleet.db --key-file seal.key",
    )
)
def restore(
    context: typer.Context,
    *,
    origin: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="FILE|URL",
            help="Backup file, s3://BUCKET/PREFIX or the URL of one backup. Default: the newest backup on the nodes.",
        ),
    ] = None,
    address: Annotated[
        str,
        typer.Option(
            "--address",
            "--advertise",
            metavar="HOST",
            help="Address at which nodes and users reach the controller. Default: the node's, or with --from the "
            "previous address.",
        ),
    ] = "",
    key_file: KeyFileOption = "",
    passphrase_file: PassphraseFileOption = "",
    systemd_credential: CredentialFlag = False,
    s3_endpoint: Annotated[
        str, typer.Option(metavar="URL", help="URL of an S3-compatible server. Default: Amazon S3.")
    ] = "",
    s3_credentials_file: Annotated[
        str, typer.Option(metavar="FILE", help="File with the access key, in the format of ~/.aws/credentials.")
    ] = "",
    s3_profile: Annotated[
        str, typer.Option(metavar="NAME", help="Profile in the credentials file. Default: `default`, or the only one.")
    ] = "",
    s3_region: Annotated[str, typer.Option(metavar="NAME", help="Region of the bucket. Default: us-east-1.")] = "",
    s3_addressing_style: Annotated[
        str,
        typer.Option(metavar="STYLE", help="Bucket addressing: `path` or `virtual`. Default: `path` with an endpoint."),
    ] = "",
    s3_use_proxy: Annotated[
        bool, typer.Option("--s3-use-proxy", help="Connect to S3 through the controller's https_proxy or http_proxy.")
    ] = False,
    s3_ca_file: Annotated[
        str, typer.Option(metavar="FILE", help="CA certificates of the S3 server. Default: the public CAs.")
    ] = "",
) -> None:
    """Take over from a lost controller, or restore a backup.

    Without --from, a surviving node takes over with the newest backup on the nodes. The command starts the controller,
    waits for the agents, refills the registry, and updates your contexts and kubeconfigs. It refuses while the old
    controller is serving. After an error or Ctrl-C, run it again. Exits with code 2 if a review is required.

    With --from, the command replaces the controller's database, or installs the controller on a new server. Then review
    `fairlead fleet show`, and run `fairlead fleet confirm`.
    """
    if origin == "":  # an unset shell variable must not start a takeover
        raise Invalid("--from is empty.", "Specify a backup, or omit the option to use the nodes' backup.")
    if origin is None and any(word.startswith("--s3-") for word in list_arguments(context)):
        raise Invalid("The --s3-… options require a backup in S3.", "Add `--from s3://BUCKET/PREFIX`.")
    _run_on_server(context, is_takeover=origin is None)


@app.command(epilog=format_examples("fairlead fleet controller --host web-1 backup --out fleet.db"))
def backup(
    context: typer.Context,
    out: Annotated[
        str, typer.Option("--out", metavar="FILE", help="Backup file to write. Default: a new file on the server.")
    ] = "",
) -> None:
    """Back up the controller's database to a file.

    The controller keeps running. The backup does not contain the encryption key.
    """
    _run_on_server(context)


@app.command(
    "admin-cert",
    epilog=format_examples("fairlead fleet controller --host web-1 admin-cert --name ci --context-file ci.json"),
)
def issue_context(
    context: typer.Context,
    *,
    name: Annotated[str, typer.Option("--name", metavar="NAME", help="User name, as shown in the audit log.")],
    context_file: Annotated[
        str, typer.Option(metavar="FILE", help="File to write the context (address and credentials) to.")
    ],
    role: Annotated[Literal["admin", "operator", "planner", "viewer"], typer.Option(help="Role to grant.")] = "admin",
    saved_name: Annotated[
        str, typer.Option("--context-name", metavar="NAME", help="Name of the context. Default: the name of the file.")
    ] = "",
    ttl: Annotated[
        str,
        typer.Option(
            metavar="TIME", help="Fixed lifetime in days, such as 90d. Default: 1 year, renewed while in use."
        ),
    ] = "",
    days: Annotated[int | None, typer.Option(hidden=True)] = None,
    key_file: KeyFileOption = "",
    passphrase_file: PassphraseFileOption = "",
    systemd_credential: CredentialFlag = False,
) -> None:
    """Create a context for a user or program, or recover admin access."""
    _run_on_server(context)


@app.command(
    "set-address", epilog=format_examples("fairlead fleet controller --host web-1 set-address fleet.example.com")
)
def set_address(
    context: typer.Context,
    address: Annotated[
        str,
        typer.Argument(metavar="HOST", help="Hostname or IP address at which nodes and users reach the controller."),
    ],
    *,
    key_file: KeyFileOption = "",
    passphrase_file: PassphraseFileOption = "",
    systemd_credential: CredentialFlag = False,
) -> None:
    """Change the controller's address, and restart the controller.

    While the old address works, use `fairlead fleet set-endpoints` instead, which also updates the agents.
    """
    _run_on_server(context)


@app.command(epilog=format_examples("fairlead fleet controller --host web-1 version"))
def version(context: typer.Context) -> None:
    """Show the version of the installed controller, even if it is stopped."""
    _run_on_server(context)


def _run_on_server(context: typer.Context, is_takeover: bool = False) -> None:
    from fairlead_cli.install.access import FleetAccess
    from fairlead_cli.install.administration import parse_command, plan_command
    from fairlead_cli.install.takeover.steps import TakeoverPlanner
    from fairlead_cli.local_state.image_origin import build_image_origin, store_image_origin

    options: _GroupOptions = context.obj
    words = [context.command.name or "", *list_arguments(context)]
    command = parse_command(words)
    access = FleetAccess(f"{options.command} {shlex.join(words)}", options.skip_checks, source_option="--images-from")
    with open_servers([options.host] if options.host else [], options.ssh_config, options.password_file) as [server]:
        require_selected_fleet(context, [server])
        images = _choose_images(server, options)
        plan = (
            TakeoverPlanner(images, access, words[1:]).build_plan()
            if is_takeover
            else plan_command(command, images, access)
        )
        image_origin = build_image_origin(
            server.host.target, options.ssh_config, options.password_file, options.source, options.bundle
        )
        run_plan(
            access.retry_command,
            plan,
            options.dry_run,
            options.yes,
            options.output,
            lambda: store_image_origin(access.context, image_origin),
        )


def _choose_images(server: Server, options: _GroupOptions) -> ImageSupply:
    from fairlead_cli.install.images import choose_images
    from fairlead_cli.install.spec import read_name_and_kubernetes_release

    kubernetes = options.kubernetes
    needs_images = server.facts.has_build or server.facts.is_import_unfinished or not server.facts.controller_state
    if needs_images and not (options.bundle or kubernetes):
        with suppress(Invalid, OSError):  # an unrelated file must not block a recovery
            _, release = read_name_and_kubernetes_release(Path("cluster.yaml"), "", "")
            kubernetes = release and choose_images(server, None, release).release
    return choose_images(server, open_bundle(options.bundle, kubernetes, options.source), kubernetes, options.source)
