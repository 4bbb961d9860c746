"""Makes every CLUSTER argument available as --cluster, and optional for commands that change nothing."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from fairlead_cli.framework.options import build_option, get_global_options, run_with_client
from fairlead_wire.errors import Invalid, Missing

READ_ONLY_COMMANDS = frozenset(
    (
        "certs dependents",
        "certs ls",
        "cluster export",
        "cluster show",
        "kubeconfig",
        "rollout history",
        "snapshot ls",
        "tunnel",
    )
)
"""The commands that default to the only cluster. A command that changes a cluster must never guess its target."""


def add_cluster_option(command: Any, path: str) -> None:
    """Add --cluster to a command that has a CLUSTER argument. `path` is the command's name, as in "node ls"."""
    arguments = (item for item in command.params if item.param_type_name == "argument")
    argument = next((item for item in arguments if "CLUSTER" in (item.metavar or "")), None)
    if argument is None:
        return
    command.params.insert(command.params.index(argument) + 1, build_option(_declare_option))
    make_plain_parser = command.make_parser

    def make_parser(ctx: Any) -> Any:
        parser = make_plain_parser(ctx)
        parse = parser.parse_args

        def parse_args(args: list[str]) -> Any:
            values, rest, order = parse(args)
            if (cluster := values.get("cluster_option")) is not None:
                positional = values.get(argument.name)
                if argument.nargs == 1 and positional not in (None, cluster) and not ctx.resilient_parsing:
                    ctx.fail(f"The argument {positional!r} and --cluster {cluster!r} name different clusters.")
                values[argument.name] = cluster if argument.nargs == 1 else (cluster, *(positional or ()))
            return values, rest, order

        parser.parse_args = parse_args
        return parser

    command.make_parser = make_parser
    if path in READ_ONLY_COMMANDS:
        _default_to_only_cluster(command, argument)


def find_only_cluster(context: typer.Context) -> str:
    """Return the name of the only cluster that the user can see. Raises `Missing` or `Invalid`."""
    from fairlead_cli import contexts
    from fairlead_cli.lookup import list_clusters  # gRPC is slow to import
    from fairlead_cli.membership import find_own_tenant

    if tenant := find_own_tenant(contexts.find(get_global_options(context).context)):
        return tenant.cluster
    names = [cluster.name.removeprefix("clusters/") for cluster in run_with_client(context, list_clusters)]
    if not names:
        raise Missing("No clusters found.", "Run `fairlead apply -f cluster.yaml` to create a cluster.")
    if names[1:]:
        raise Invalid(f"The fleet has several clusters: {', '.join(names)}.", "Select one with `--cluster CLUSTER`.")
    return names[0]


def _default_to_only_cluster(command: Any, argument: Any) -> None:
    argument.required = False
    argument.help += " Default: the only cluster."
    run_command = command.invoke

    def invoke(ctx: Any) -> Any:
        if ctx.params[argument.name] is None:  # an empty name is probably an unset shell variable
            ctx.params[argument.name] = find_only_cluster(ctx)
        return run_command(ctx)

    command.invoke = invoke


def _declare_option(
    cluster_option: Annotated[
        str, typer.Option("--cluster", metavar="CLUSTER", help="Same as the CLUSTER argument.", expose_value=False)
    ] = "",
) -> None:
    """Declare --cluster for `build_option`."""
