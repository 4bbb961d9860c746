"""`fairlead install`, `uninstall` and `node add`: the commands that reach servers through SSH."""

from __future__ import annotations

import json
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from fairlead_cli.framework.operation import format_command
from fairlead_cli.framework.options import YesFlag, create_command_app, format_examples, get_global_options
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.framework.prompts import require_consent
from fairlead_cli.local_state import contexts
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import Invalid
from fairlead_wire.util.text_files import read_text

if TYPE_CHECKING:  # `fairlead node ls` imports this module, and must stay fast
    from fairlead_cli.install.bundle_source import BundleSource
    from fairlead_cli.install.facts import Server
    from fairlead_cli.install.plans import Plan

install_app = create_command_app()
uninstall_app = create_command_app()

HostsArgument = Annotated[
    list[str] | None,
    typer.Argument(metavar="[[USER@]HOST]...", help="SSH destinations. Default: this server.", show_default=False),
]
SshConfigOption = Annotated[
    Path | None,
    typer.Option(
        "--ssh-config",
        metavar="FILE",
        envvar="FAIRLEAD_SSH_CONFIG",
        help="Configuration file for `ssh`. Default: ~/.ssh/config.",
    ),
]
PasswordOption = Annotated[
    Path | None,
    typer.Option(
        "--sudo-password-file", metavar="FILE", help="File with the sudo password. Default: prompt if necessary."
    ),
]
BundleOption = Annotated[
    str | None,
    typer.Option(
        "--bundle",
        metavar="FILE|URL",
        help="Image bundle: a file, or https://HOST/FILE#sha256=CHECKSUM. Default: the release's bundle. Without one, "
        "as in a clone, the controller's server builds the images.",
    ),
]
SOURCE_HELP = (
    "Build the images on the controller's server, from upstream's images and programs or from source code. "
    "Default: `upstream` if there is no bundle."
)
SourceOption = Annotated[Literal["upstream", "source"] | None, typer.Option("--from", help=SOURCE_HELP)]
ReleaseOption = Annotated[
    str,
    typer.Option(
        "--kubernetes",
        metavar="VERSION",
        help="Kubernetes version. Default: that of the spec or the bundle, or else v1.37.2.",
    ),
]
PolicyOption = Annotated[
    Path | None,
    typer.Option(
        "--node-policy",
        metavar="FILE",
        help='Node policy for new nodes that have none, such as {"docker": "full", "reboot": true}. '
        'Default: {"reboot": true}.',
    ),
]
SkipCheckOption = Annotated[
    list[str] | None,
    typer.Option("--skip-check", metavar="NAME", help="Ignore errors from this preflight check. Can be repeated."),
]
PreviewFlag = Annotated[bool, typer.Option("--dry-run", help="Check the servers and show the changes, but make none.")]

NODE_RECONNECT_EXAMPLES = format_examples("fairlead node reconnect admin@web-2 admin@web-3")
NODE_ADD_EXAMPLES = format_examples(
    "fairlead node add admin@web-4 admin@web-5", "fairlead node add gpu-1 --cluster main --label gpu=a100"
)


@install_app.command(
    epilog=format_examples(
        "fairlead install admin@web-1 admin@web-2 admin@web-3",
        "fairlead install                              # on this server",
        "fairlead install web-1 --acme ops@example.com # with HTTPS certificates",
        "fairlead install web-1 --bundle fairlead.tar  # without a build on the server",
        "fairlead install web-1 --upgrade              # upgrade the controller and all agents",
    )
)
def install(
    context: typer.Context,
    hosts: HostsArgument = None,
    *,
    bundle: BundleOption = None,
    source: SourceOption = None,
    kubernetes: ReleaseOption = "",
    cluster: Annotated[
        str, typer.Option("--cluster", metavar="NAME", help="Name of the cluster. Default: the spec's, or `main`.")
    ] = "",
    file: Annotated[
        str,
        typer.Option(
            "--file",
            "-f",
            metavar="FILE",
            help="Cluster spec. It is generated if it does not exist. Only --acme changes an existing file.",
        ),
    ] = "cluster.yaml",
    address: Annotated[
        str,
        typer.Option(
            "--address",
            metavar="HOST",
            help="Address at which the servers reach the first server, which selects the nodes' network. Default: its "
            "address in a private network that all servers share, or else its IP address for SSH.",
        ),
    ] = "",
    acme: Annotated[
        str,
        typer.Option(
            "--acme",
            metavar="EMAIL",
            help="Get HTTPS certificates for Ingresses from Let's Encrypt, and accept its terms of service. Also works "
            "for an existing cluster.",
        ),
    ] = "",
    web_port: Annotated[
        int | None,
        typer.Option(
            metavar="PORT",
            min=1024,
            max=65_535,
            help="HTTPS port for the dashboard and /metrics, such as 7074. Restarts an existing controller.",
        ),
    ] = None,
    upgrade: Annotated[
        bool,
        typer.Option(
            "--upgrade",
            help="Upgrade the controller and the agents to this version. List the controller's server.",
        ),
    ] = False,
    images_only: Annotated[
        bool,
        typer.Option(
            "--images-only",
            help="Only add the spec's missing images to the fleet's registry. List the controller's server.",
        ),
    ] = False,
    node_policy: PolicyOption = None,
    skip_checks: SkipCheckOption = None,
    ssh_config: SshConfigOption = None,
    password_file: PasswordOption = None,
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Install Fairlead and Kubernetes on servers over SSH.

    Checks the servers, looks for a private network, shows the addresses, open ports and changes, and prompts once.
    Then installs Docker where it is missing, starts the controller on the first server, creates a cluster, and sets up
    kubectl. With three or more servers, the first three are control plane nodes.

    After an error or Ctrl-C, run the same command to resume. Exits with code 2 if it skips nodes or steps.
    """
    from fairlead_cli.install.access import FleetAccess
    from fairlead_cli.install.image_needs import plan_missing_images
    from fairlead_cli.install.images import choose_images
    from fairlead_cli.install.installation import Installation, put_controller_first
    from fairlead_cli.install.nodes import JoinOptions
    from fairlead_cli.install.spec import read_name_and_kubernetes_release
    from fairlead_cli.install.upgrade import plan_upgrade
    from fairlead_cli.local_state.image_origin import build_image_origin, store_image_origin

    _validate_install_options(upgrade=upgrade, images_only=images_only, acme=acme, web_port=web_port)
    release = kubernetes
    is_upgrade_release_chosen = upgrade and bool(bundle or kubernetes)
    if not is_upgrade_release_chosen:
        cluster, release = read_name_and_kubernetes_release(Path(file), cluster, kubernetes)
    access = FleetAccess(format_command(context), skip_checks or (), cluster, source_option="--from")
    join = JoinOptions({}, _read_policy(node_policy))
    with open_servers(hosts or (), ssh_config, password_file) as listed:
        require_selected_fleet(context, listed)
        servers = put_controller_first(listed)
        if acme and any(server.facts.has_components for server in servers):
            release = kubernetes  # the cluster keeps its version, even if the file has another
        images = choose_images(servers[0], open_bundle(bundle, release, source), release, source)
        if upgrade:
            plan = plan_upgrade(images, access)
        elif images_only:
            plan = plan_missing_images(images, access, Path(file))
        else:
            plan = Installation(servers, images, access, Path(file), address, join, web_port, acme).build_plan()
        origin = build_image_origin(servers[0].host.target, ssh_config, password_file, source, bundle)
        run_plan(
            format_command(context),
            plan,
            dry_run,
            yes,
            output,
            lambda: store_image_origin(access.context, origin, upgrade),
        )


def _validate_install_options(*, upgrade: bool, images_only: bool, acme: str, web_port: int | None) -> None:
    from fairlead_cli.install.https import validate_email

    if images_only and (upgrade or web_port):
        raise Invalid("--images-only cannot be used with --upgrade or --web-port.", "Use separate runs.")
    if acme and (upgrade or images_only):
        raise Invalid("--acme cannot be used with --upgrade or --images-only.", "Use separate runs.")
    if acme:
        validate_email(acme)
    if upgrade and web_port:
        raise Invalid(
            "--upgrade keeps the controller's options, including its web port.", "Set --web-port in a separate run."
        )


def add_nodes(
    context: typer.Context,
    hosts: Annotated[list[str], typer.Argument(metavar="[USER@]HOST...", help="SSH destinations.")],
    *,
    cluster: Annotated[
        str, typer.Option("--cluster", metavar="CLUSTER", help="Cluster to join. Default: the only cluster.")
    ] = "",
    labels: Annotated[
        list[str] | None,
        typer.Option("--label", metavar="KEY=VALUE", help="Fleet label of the new nodes. Can be repeated."),
    ] = None,
    addresses: Annotated[
        list[str] | None,
        typer.Option(
            "--address",
            metavar="IP",
            help="Node address for the server that has this IPv4 address. Can be repeated. Default: the address from "
            "which a server reaches the cluster.",
        ),
    ] = None,
    node_policy: PolicyOption = None,
    skip_checks: SkipCheckOption = None,
    ssh_config: SshConfigOption = None,
    password_file: PasswordOption = None,
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Add servers to a cluster over SSH.

    Installs Docker where it is missing, starts the agents, and waits until the nodes are healthy. For servers without
    SSH, use `fairlead node token create`.
    """
    from fairlead_cli.install.access import FleetAccess
    from fairlead_cli.install.nodes import JoinOptions, plan_node_add

    if invalid := [label for label in labels or () if "=" not in label]:
        raise Invalid(f"Invalid label {invalid[0]!r}.", "Use KEY=VALUE, such as disk=ssd.")
    join = JoinOptions(dict(label.split("=", 1) for label in labels or ()), _read_policy(node_policy))
    access = FleetAccess(
        format_command(context), skip_checks or (), cluster, contexts.find(get_global_options(context).context)
    )
    with open_servers(hosts, ssh_config, password_file) as servers:
        plan = plan_node_add(servers, access, join, addresses or ())
        run_plan(format_command(context), plan, dry_run, yes, output)


def reconnect_nodes(
    context: typer.Context,
    hosts: Annotated[list[str], typer.Argument(metavar="[USER@]HOST...", help="SSH destinations.")],
    *,
    ssh_config: SshConfigOption = None,
    password_file: PasswordOption = None,
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Give disconnected agents the controller's new address over SSH.

    Use this command after you restore the controller on another server. Components and pods keep running. Exits with
    code 2 if a node is not in the controller's database.
    """
    from fairlead_cli.install.access import FleetAccess
    from fairlead_cli.install.nodes import plan_reconnect

    access = FleetAccess(format_command(context), context=contexts.find(get_global_options(context).context))
    with open_servers(hosts, ssh_config, password_file) as servers:
        run_plan(format_command(context), plan_reconnect(servers, access), dry_run, yes, output)


@uninstall_app.command(
    epilog=format_examples(
        "fairlead fleet uninstall web-1 web-2 web-3",
        "fairlead fleet uninstall web-1 web-2 web-3 --destroy-data",
        "fairlead fleet uninstall web-3          # after `fairlead node remove` or `fairlead node forget`",
        "fairlead fleet uninstall web-3 --force  # after the permanent loss of its fleet",
    )
)
def uninstall(
    context: typer.Context,
    hosts: HostsArgument = None,
    *,
    local: Annotated[
        bool, typer.Option("--local", help="Confirm that --destroy-data --yes applies to this server.")
    ] = False,
    destroy_data: Annotated[
        bool,
        typer.Option(
            "--destroy-data", help="Also delete local volumes, etcd data, snapshots and the controller's data."
        ),
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force", help="Remove Kubernetes from a server even if no controller confirms that it has left its fleet."
        ),
    ] = False,
    ssh_config: SshConfigOption = None,
    password_file: PasswordOption = None,
    dry_run: PreviewFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Remove Fairlead and its clusters from servers.

    If one of the servers runs the controller, the command deletes all clusters of that fleet, and you must list all of
    its servers. The command also resets a server after `fairlead node forget`. Docker and your own
    containers keep running.
    """
    from fairlead_cli.install.access import FleetAccess
    from fairlead_cli.install.installation import put_controller_first
    from fairlead_cli.install.removal import plan_removal

    if local and hosts:
        raise Invalid("--local cannot be used with hosts.", "Omit one of them.")
    if destroy_data and yes and not (hosts or local):  # an unset shell variable must not select this server
        raise Invalid(
            "No servers are listed. Nothing was changed.", "List the servers, or add --local for this server."
        )
    with open_servers(hosts or (), ssh_config, password_file) as servers:
        require_selected_fleet(context, servers)
        plan = plan_removal(put_controller_first(servers), FleetAccess(format_command(context)), destroy_data, force)
        run_plan(format_command(context), plan, dry_run, yes, output)


def open_bundle(value: str | None, release: str, source: str | None) -> BundleSource | None:
    """Open --bundle. A URL is downloaded before the prompt, because the plan depends on the bundle's content."""
    from fairlead_cli.commands.bundle import show_progress_on_stderr
    from fairlead_cli.images.progress import StepReporter
    from fairlead_cli.install.bundle_source import open_bundle_option

    if value is None:
        return None
    if source:
        raise Invalid(f"The images cannot come from both {source} and --bundle.", "Omit one of the options.")
    with show_progress_on_stderr() as report:
        step = StepReporter("bundle", report, time.monotonic)
        bundle = open_bundle_option(value, release, step)
        if step.has_reported:
            step.finish("downloaded")
    return bundle


@contextmanager
def open_servers(targets: Sequence[str], config: Path | None, password_file: Path | None) -> Iterator[list[Server]]:
    """Connect to SSH destinations, or else to this server, and yield the servers with their facts."""
    from fairlead_cli.install.facts import inspect_servers
    from fairlead_cli.install.hosts import connect_hosts

    if repeated := [target for target, count in Counter(targets).items() if count > 1]:
        raise Invalid(f"{repeated[0]} is listed more than once.", "List each server once.")
    print_err(f"Checking {', '.join(targets) or 'this server'}…")
    with connect_hosts(targets, config, password_file) as hosts:
        yield inspect_servers(hosts)


def require_selected_fleet(context: typer.Context, servers: Sequence[Server]) -> None:
    """Raise `Refused` if --context names another fleet. The servers, not the context, are the command's target."""
    from fairlead_cli.install import checks

    if name := get_global_options(context).context:
        checks.require_no_failures(checks.check_fleet(servers, contexts.find(name).fleet_id))


def _read_policy(path: Path | None) -> str:
    if path is None:
        return ""
    with suppress(ValueError, RecursionError):
        if isinstance(policy := json.loads(read_text(path)), dict):
            return json.dumps(policy, indent=2)
    raise Invalid(f"{path} is not a JSON object.", "See docs/reference/configuration.md#node-policy.")


def run_plan(
    retry_command: str,
    plan: Plan,
    dry_run: bool,
    yes: bool,
    output: OutputFormat,
    finish: Callable[[], None] | None = None,
) -> None:
    """Show a plan's changes, prompt once, run its steps and `finish`, and print the result."""
    from fairlead_cli.bringup.progress import build_summary_table, outcomes_to_plain, run_with_display
    from fairlead_cli.render.rich_console import EscapingConsole

    if dry_run:
        print_result(output, {"changes": plan.changes, **plan.overview}, plan.format_changes)
        return
    if plan.changes:
        print_err(f"\n{plan.format_changes()}\n")
        if not yes:
            require_consent("Make these changes?")
    elif plan.warnings:
        print_err("\n".join(plan.warnings))
    console = EscapingConsole(stderr=True)
    outcomes, seconds = run_with_display(console, plan.steps, retry_command)
    if finish:
        finish()
    if console.is_terminal:
        console.print(build_summary_table(outcomes, seconds))
    document = {
        "changes": plan.changes,
        **plan.overview,
        "steps": outcomes_to_plain(outcomes),
        **plan.result,
        "notes": plan.notes,
    }
    print_result(output, document, lambda: "\n".join(f"\n{note}" for note in plan.notes))
    raise typer.Exit(plan.exit_code)
