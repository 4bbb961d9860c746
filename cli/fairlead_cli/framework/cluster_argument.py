"""Makes every CLUSTER argument available as --cluster, and lets it default to the only cluster.

A command with --yes is destructive. It gets the default only if it then prompts with the cluster's name, that is, on a
terminal and without --yes. An unset variable in a script therefore never selects a cluster to change.
"""

from __future__ import annotations

from functools import partial
from typing import Annotated, Any

import typer

from fairlead_cli.framework.command_hooks import add_late_default, add_parse_hook
from fairlead_cli.framework.options import build_option, get_global_options, run_with_client
from fairlead_cli.framework.prompts import is_interactive
from fairlead_wire.errors import Invalid, Missing

DEFAULT_HELP = "Default: the only cluster."
PROMPTED_DEFAULT_HELP = "Default: the only cluster, but only on a terminal and without --yes."
_COMMANDS_WITHOUT_DEFAULT = frozenset(("credential",))
"""kubectl runs this command from a kubeconfig, which must keep working when a second cluster is created."""


def add_cluster_option(command: Any) -> None:
    """Add --cluster to a command that has a CLUSTER argument."""
    argument = next(filter(_is_cluster_argument, command.params), None)
    if argument is not None:
        command.params.insert(command.params.index(argument) + 1, build_option(_declare_option))
        add_parse_hook(command, partial(_copy_option, argument))


def add_cluster_default(command: Any) -> None:
    """Let a command that requires a CLUSTER argument or --cluster default to the only cluster."""
    required = (item for item in command.params if item.required)
    parameter = next((item for item in required if _is_cluster_argument(item) or "--cluster" in item.opts), None)
    if parameter is None or command.name in _COMMANDS_WITHOUT_DEFAULT:
        return
    is_destructive = any("--yes" in item.opts for item in command.params)
    parameter.help += f" {PROMPTED_DEFAULT_HELP if is_destructive else DEFAULT_HELP}"
    add_late_default(command, parameter, find_cluster_to_change if is_destructive else find_only_cluster)


def will_prompt(context: typer.Context) -> bool:
    """Return whether a user will see and answer the running command's confirmation prompt."""
    return is_interactive() and not context.params.get("yes")


def find_only_cluster(context: typer.Context) -> str:
    """Return the name of the only cluster that the user can see. Raises `Missing` or `Invalid`."""
    from fairlead_cli.connection.lookup import list_clusters  # gRPC is slow to import
    from fairlead_cli.local_state import contexts
    from fairlead_cli.local_state.own_tenant import find_own_tenant

    if tenant := find_own_tenant(contexts.find(get_global_options(context).context)):
        return tenant.cluster
    names = [cluster.name.removeprefix("clusters/") for cluster in run_with_client(context, list_clusters)]
    if not names:
        raise Missing("No clusters found.", "Run `fairlead apply -f cluster.yaml` to create a cluster.")
    if names[1:]:
        raise Invalid(f"The fleet has several clusters: {', '.join(names)}.", "Select one with `--cluster CLUSTER`.")
    return names[0]


def find_cluster_to_change(context: typer.Context) -> str:
    """Return the only cluster for a destructive command, provided that the command will prompt."""
    if not will_prompt(context):
        context.fail("Missing argument 'CLUSTER'. In a script and with --yes, select it with --cluster.")
    return find_only_cluster(context)


def _is_cluster_argument(parameter: Any) -> bool:
    return parameter.param_type_name == "argument" and "CLUSTER" in (parameter.metavar or "")


def _copy_option(argument: Any, ctx: Any, values: dict[str, Any]) -> None:
    """Store the value of --cluster as that of the CLUSTER argument."""
    cluster = values.get("cluster_option")
    if cluster is None:
        return
    positional = values.get(argument.name)
    if argument.nargs == 1 and positional not in (None, cluster) and not ctx.resilient_parsing:
        ctx.fail(f"The argument {positional!r} and --cluster {cluster!r} name different clusters.")
    values[argument.name] = cluster if argument.nargs == 1 else (cluster, *(positional or ()))


def _declare_option(
    cluster_option: Annotated[
        str, typer.Option("--cluster", metavar="CLUSTER", help="Same as the CLUSTER argument.", expose_value=False)
    ] = "",
) -> None:
    """Declare --cluster for `build_option`."""
