"""The top-level `fairlead` command: its subcommand table, error handling and exit codes.

Exit codes: 0 for success (for `plan`: no changes), 2 if `plan` shows changes, 1 for any error, 130 for Ctrl-C.
"""

from __future__ import annotations

import os
import sys
import traceback
from collections.abc import Sequence
from typing import Annotated, Any, NoReturn

import typer

from fairlead_cli.connection import request_id
from fairlead_cli.framework.aliases import find_hint, normalize_arguments
from fairlead_cli.framework.command_group import resolve_with_hint, rewrite_help_command
from fairlead_cli.framework.lazy import COMPLETION_ENV, LazyCommand, collect_short_forms, create_lazy_group
from fairlead_cli.framework.options import GlobalOptions
from fairlead_cli.render.errors import print_error, print_usage_error
from fairlead_cli.render.escaping import escaping_output
from fairlead_cli.render.suggestions import format_usage_error
from fairlead_wire.errors import FairleadError, Refused
from fairlead_wire.util.pasted_secrets import hiding_pasted_secrets, reject_private_key

SECTIONS = {
    "Everyday commands": {
        "install": LazyCommand(
            "fairlead_cli.commands.install:install_app", "Install Fairlead and Kubernetes on servers over SSH."
        ),
        "deploy": LazyCommand("fairlead_cli.commands.deploy:app", "Build and release a Compose project."),
        "app": LazyCommand("fairlead_cli.commands.app:app", "Inspect, roll back, restore and remove projects."),
        "status": LazyCommand("fairlead_cli.commands.status:app", "Show the health of sites, clusters and nodes."),
        "why": LazyCommand("fairlead_cli.commands.why:app", "Diagnose problems and suggest fixes."),
        "plan": LazyCommand("fairlead_cli.commands.plan:app", "Preview the changes that a spec would make (dry run)."),
        "apply": LazyCommand("fairlead_cli.commands.apply:app", "Create or update a cluster from a spec."),
        "update": LazyCommand(
            "fairlead_cli.commands.update:app", "Update a cluster's programs to their newest patches."
        ),
        "kubeconfig": LazyCommand(
            "fairlead_cli.commands.access.kubeconfig:app", "Get a kubeconfig to access a cluster with kubectl."
        ),
        "web": LazyCommand("fairlead_cli.commands.web:app", "Open the web dashboard and manage its sessions."),
        "notify": LazyCommand(
            "fairlead_cli.commands.notify:app", "Send alerts to email, Slack, Telegram, ntfy or a webhook."
        ),
        "dns": LazyCommand("fairlead_cli.commands.dns:app", "Remove failed servers from DNS records automatically."),
        "login": LazyCommand(
            "fairlead_cli.commands.access.login:app", "Log in with an invitation or single sign-on (OIDC)."
        ),
        "backup": LazyCommand("fairlead_cli.commands.backups:app", "Show, create and configure all backups."),
        "restore": LazyCommand(
            "fairlead_cli.commands.recovery:app", "Restore what was lost: files, objects or a server."
        ),
        "volume": LazyCommand(
            "fairlead_cli.commands.volumes:app", "Back up, restore and move persistent volumes (PVCs)."
        ),
    },
    "Management commands": {
        "node": LazyCommand(
            "fairlead_cli.commands.node.app:app",
            "Manage nodes and join tokens.",
            nested={
                "token": LazyCommand("fairlead_cli.commands.access.tokens:app", "Manage join tokens."),
                "provision": LazyCommand(
                    "fairlead_cli.commands.provision:app", "Generate user data that joins servers at first boot."
                ),
            },
        ),
        "cluster": LazyCommand(
            "fairlead_cli.commands.clusters:app",
            "Manage clusters and their certificates, and list events.",
            nested={
                "certs": LazyCommand("fairlead_cli.commands.keys.certs:app", "List and rotate certificates and CAs."),
                "secrets": LazyCommand(
                    "fairlead_cli.commands.keys.secrets:app", "Rotate the encryption key for Secrets."
                ),
                "tunnel": LazyCommand(
                    "fairlead_cli.commands.tunnel:app", "Forward a local port to a cluster's API server."
                ),
                "rehearse": LazyCommand(
                    "fairlead_cli.commands.rehearse:app", "Test an upgrade or new flags on an etcd snapshot."
                ),
                "events": LazyCommand(
                    "fairlead_cli.commands.events:app", "List events and their causes, oldest first."
                ),
                "kubeconfigs": LazyCommand(
                    "fairlead_cli.commands.access.kubeconfig_list:app",
                    "List the static kubeconfigs that have not expired.",
                ),
            },
        ),
        "rollout": LazyCommand("fairlead_cli.commands.rollout:app", "Watch, pause, approve and undo operations."),
        "images": LazyCommand(
            "fairlead_cli.commands.images.app:app",
            "Manage images, registries and air-gapped bundles.",
            nested={
                "bundle": LazyCommand(
                    "fairlead_cli.commands.bundle:app", "Manage image bundles for air-gapped installation."
                ),
                "registry": LazyCommand(
                    "fairlead_cli.commands.registries:app", "Manage registry mirrors, credentials and private CAs."
                ),
                "proxy": LazyCommand("fairlead_cli.commands.proxy:app", "Manage the HTTP proxy for image pulls."),
            },
        ),
        "user": LazyCommand(
            "fairlead_cli.commands.access.users:app",
            "Manage users, roles (RBAC), single sign-on and contexts.",
            nested={
                "sso": LazyCommand(
                    "fairlead_cli.commands.access.sso:app", "Manage single sign-on (OIDC) and group roles."
                ),
                "context": LazyCommand(
                    "fairlead_cli.commands.access.context:app", "Manage contexts (saved controller connections)."
                ),
                "audit": LazyCommand(
                    "fairlead_cli.commands.access.audit:app", "View, export and verify the audit log."
                ),
            },
        ),
        "tenant": LazyCommand("fairlead_cli.commands.tenants:app", "Show the quotas and usage of tenants."),
        "fleet": LazyCommand(
            "fairlead_cli.commands.fleet:app",
            "Manage the controller and agents, or uninstall Fairlead.",
            nested={
                "controller": LazyCommand(
                    "fairlead_cli.commands.controller:app", "Back up, restore or administer the controller over SSH."
                ),
                "agents": LazyCommand("fairlead_cli.commands.agents:app", "Upgrade the agents on the fleet's nodes."),
                "metrics": LazyCommand("fairlead_cli.commands.metrics:app", "Access Prometheus metrics."),
                "top": LazyCommand("fairlead_cli.commands.top:app", "Monitor the fleet in a live terminal UI."),
                "support": LazyCommand(
                    "fairlead_cli.commands.support:app", "Collect diagnostics into a support bundle."
                ),
                "files": LazyCommand(
                    "fairlead_cli.commands.files:app", "List or print the files that ship with Fairlead."
                ),
                "uninstall": LazyCommand(
                    "fairlead_cli.commands.install:uninstall_app", "Remove Fairlead and its clusters from servers."
                ),
            },
        ),
        "docker": LazyCommand("fairlead_cli.docker.app:app", "Run Docker commands on nodes."),
        "lab": LazyCommand("fairlead_cli.commands.lab:app", "Run a local test cluster in Docker containers."),
    },
}
"""The command list of `fairlead --help`, which must fit 40 lines. Prefer `nested` to a new line."""
_UNLISTED_COMMANDS = {
    "version": LazyCommand("fairlead_cli.commands.version:app", "Show the client and controller versions."),
    "completion": LazyCommand("fairlead_cli.commands.completion:app", "Generate a shell completion script."),
    "credential": LazyCommand(
        "fairlead_cli.commands.access.credential:app",
        "Print a short-lived credential for kubectl (exec plugin).",
        hidden=True,
    ),
    # The short form of `backup snapshot`.
    "snapshot": LazyCommand(
        "fairlead_cli.commands.snapshots:app", "Back up and restore etcd with snapshots.", hidden=True
    ),
}
_LISTED_COMMANDS = {name: command for commands in SECTIONS.values() for name, command in commands.items()}
COMMANDS = _LISTED_COMMANDS | _UNLISTED_COMMANDS | collect_short_forms(_LISTED_COMMANDS)
_VISIBLE_SPELLINGS = {"snapshot": "backup snapshot"} | {
    name: f"{group} {name}" for group, command in _LISTED_COMMANDS.items() for name in command.nested
}
_HELP_FOOTER = (
    "Start with `fairlead install web-1 web-2 web-3`, or try `fairlead lab up`.",
    "Other commands: `fairlead version`, `fairlead completion`.",
)


class RootGroup(create_lazy_group(COMMANDS)):  # type: ignore[misc]
    """The top-level command group, which also accepts kubectl, kind and docker commands or names their equivalent."""

    def get_heading(self, name: str) -> str:
        """Return the section that contains a command, or an empty string."""
        return next((heading for heading, commands in SECTIONS.items() if name in commands), "")

    def format_epilog(self, ctx: Any, formatter: Any) -> None:
        """Write the last lines of the help without indentation or wrapping."""
        formatter.write_paragraph()
        formatter.write("\n".join(_HELP_FOOTER))

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Resolve a subcommand after translating aliases, and point Docker commands to `fairlead docker`."""
        arguments = normalize_arguments(rewrite_help_command(ctx, args), COMMANDS)
        if arguments[0] not in COMMANDS and not find_hint(arguments):
            from fairlead_cli.docker.app import COMMANDS as DOCKER_COMMANDS

            if arguments[0] in DOCKER_COMMANDS:
                next_step = f"Run `fairlead docker {arguments[0]}` for containers on nodes, or use kubectl for pods."
                raise Refused(f"`fairlead {arguments[0]}` does not exist.", next_step)
        return resolve_with_hint(super().resolve_command, ctx, arguments)


app = typer.Typer(
    name="fairlead",
    cls=RootGroup,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    add_completion=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(requested: bool) -> None:
    """Print the version and exit if --version was given."""
    if requested:
        from importlib.metadata import version

        typer.echo(f"fairlead {version('fairlead')}")
        raise typer.Exit


@app.callback(invoke_without_command=True)
def root(
    context: typer.Context,
    name: Annotated[
        str,
        typer.Option(
            "--context",
            envvar="FAIRLEAD_CONTEXT",
            metavar="CONTEXT",
            help="Context name or file.",
        ),
    ] = "",
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the version and exit.")
    ] = False,
) -> None:
    """Install and manage Kubernetes clusters on Linux servers that run Docker."""
    context.obj = GlobalOptions(name)
    if context.invoked_subcommand is None:
        typer.echo(context.get_help())


def main(arguments: Sequence[str]) -> int:
    """Run one CLI invocation and return its exit code."""
    with hiding_pasted_secrets(arguments), escaping_output():
        return _run_command(arguments)


def _run_command(arguments: Sequence[str]) -> int:
    request_id.reset()
    command: Any = typer.main.get_command(app)
    try:
        if "docker" not in arguments:  # Those arguments can be meant for a container.
            reject_private_key(arguments)
        result = command.main(args=list(arguments), prog_name="fairlead", standalone_mode=False)
    except typer.TyperException as error:
        return _report_usage_error(error)
    except FairleadError as error:
        print_error(error)
        return 1
    except (KeyboardInterrupt, typer.Abort):
        return 130
    except (BrokenPipeError, SystemExit) as error:
        # Typer turns a broken pipe inside a command into SystemExit
        if isinstance(error, SystemExit) and not isinstance(error.__context__, BrokenPipeError):
            raise
        # the reader is gone: avoid a second error at exit
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except OSError as error:
        location = f"{error.filename}: " if error.filename else ""
        print_error(
            FairleadError(
                f"{location}{error.strerror or error}.", "Check the path, its permissions and the free disk space."
            )
        )
        return 1
    except Exception as error:
        return _report_internal_error(error)
    return result if isinstance(result, int) else 0


def run() -> NoReturn:
    """Run the CLI or a shell completion request, then exit the process."""
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # the CLI reports failures with its own messages
    # gRPC's fork handlers are for children that keep using gRPC. Ours only execute a program such as `ssh`, and the
    # handlers can crash or hang them. Python runs the handlers on macOS, where it starts programs with fork().
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    _exit_process(_run_completion() if COMPLETION_ENV in os.environ else main(sys.argv[1:]))


@escaping_output()
def _run_completion() -> int:
    """Handle a shell completion request and return its exit code."""
    from fairlead_cli.completion.shell import print_completions

    return print_completions(typer.main.get_command(app), COMPLETION_ENV)


def _exit_process(code: int) -> NoReturn:
    """Flush the output and exit without interpreter shutdown.

    The shutdown is unnecessary and slow, and it waits for gRPC's poller without a timeout (grpcio,
    completion_queue.pyx.pxi: `shutdown`).
    """
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:  # the reader is gone, or the disk is full
            code = code or 1
    os._exit(code)


def _report_usage_error(error: Any) -> int:
    """Print a usage error from typer and return the exit code.

    A command group called without a subcommand prints its help.
    """
    context = getattr(error, "ctx", None)
    if type(error).__name__ == "NoArgsIsHelpError":
        typer.echo(error.format_message())
        return 0
    print_usage_error(format_usage_error(error, _VISIBLE_SPELLINGS), context.command_path if context else "fairlead")
    return 1


def _report_internal_error(error: Exception) -> int:
    """Print an unexpected exception as a one-line error and return the exit code.

    The traceback is printed only if FAIRLEAD_DEBUG is set.
    """
    if os.environ.get("FAIRLEAD_DEBUG"):
        traceback.print_exception(error)
    print_error(
        FairleadError(
            f"Internal error: {type(error).__name__}: {error}.",
            "This is a bug. Run the command again with FAIRLEAD_DEBUG=1 and report the traceback.",
        )
    )
    return 1
