"""`fairlead kubeconfig`: issues a user's kubeconfig. The private key is generated locally and never sent."""

from __future__ import annotations

import sys
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated

import typer

from fairlead_cli.commands.access.credential import GroupOption, ReadOnlyOption, TenantOption, UserOption
from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.operation import format_command
from fairlead_cli.framework.options import (
    ClusterName,
    create_command_app,
    format_examples,
    get_global_options,
    is_specified,
    run_with_client,
)
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_document, print_result
from fairlead_cli.framework.prompts import is_interactive, run_prompt
from fairlead_cli.kubeconfigs.credential_plugin import create_exec_kubeconfig
from fairlead_cli.kubeconfigs.emergency_kubeconfig import get_ca_bundle, read_file
from fairlead_cli.kubeconfigs.issuing import issue_static_kubeconfig, write_kubeconfig
from fairlead_cli.kubeconfigs.kubeconfig_file import (
    Kubeconfig,
    dump_kubeconfig,
    get_default_path,
    get_servers,
    merge_kubeconfigs,
    read_kubeconfig,
)
from fairlead_cli.kubeconfigs.kubernetes_access import AccessRequest
from fairlead_cli.kubeconfigs.routes import API_SERVER_PORT, describe_detour, route_kubeconfig
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.own_tenant import find_own_tenant
from fairlead_cli.local_state.recovery_files import get_kubeconfig_path, list_clusters
from fairlead_cli.render.console import print_err
from fairlead_wire.display.formatting import format_local_time
from fairlead_wire.errors import FairleadError, Invalid
from fairlead_wire.reasons import Reason
from fairlead_wire.util.text_files import read_text

READ_ONLY_NOTE = "Note: Read-only access includes pod logs, ConfigMaps and the environment variables in pod specs."
LOCAL_NOTE = "Note: This kubeconfig works only on this machine. With --static, it can be copied, but not revoked."
_LIST_VERBS = ("ls", "list")

app = create_command_app()


@dataclass(frozen=True)
class _Request:
    """The command's options. `use_plugin` is None without --exec and --static, and `out` is "-" for stdout."""

    access: AccessRequest
    out: str
    merge: bool
    use_plugin: bool | None
    ttl: str

    def validate(self) -> None:
        """Raise `Invalid` for options that contradict each other."""
        if self.merge and self.out != "-":
            raise Invalid(
                "Cannot use --out and --merge together.",
                "Use --out to write a separate file, or --merge to update your existing kubeconfig.",
            )
        if self.ttl and self.use_plugin is not False:
            raise Invalid(
                "Cannot use --ttl without --static, because the exec plugin renews its certificates automatically.",
                "Remove --ttl, or use --static for a kubeconfig that cannot be revoked.",
            )


@app.command(
    epilog=format_examples(
        "fairlead kubeconfig --merge                      # merge into ~/.kube/config and switch to it",
        "fairlead kubeconfig --out main.kubeconfig",
        "KUBECONFIG=main.kubeconfig kubectl get nodes",
        "fairlead kubeconfig main --read-only --merge",
        "fairlead kubeconfig --static --out emergency.kubeconfig",
        "fairlead kubeconfig --static --group deployers --user ci --ttl 30d --out ci.kubeconfig",
        "fairlead kubeconfig --static --tenant shop --user alice --ttl 8h --out alice.kubeconfig",
        "kubectl config use-context fairlead-main@web-2   # switch to another control plane node",
    )
)
def kubeconfig(
    context: typer.Context,
    name: ClusterName,
    out: Annotated[
        str,
        typer.Option("--out", metavar="FILE", help="Write the kubeconfig to FILE (mode 0600), or to stdout with -."),
    ] = "-",
    merge: Annotated[
        bool, typer.Option("--merge", help="Merge into $KUBECONFIG or ~/.kube/config and switch to the new context.")
    ] = False,
    use_plugin: Annotated[
        bool | None,
        typer.Option(
            "--exec/--static",
            show_default=False,
            help="Use short-lived certificates from the exec plugin, or embed a certificate that cannot be revoked. "
            "Default: --exec.",
        ),
    ] = None,
    read_only: ReadOnlyOption = False,
    group: GroupOption = None,
    tenant: TenantOption = "",
    user: UserOption = "",
    ttl: Annotated[
        str,
        typer.Option(
            "--ttl",
            metavar="TIME",
            help="Lifetime of a static kubeconfig, such as 8h or 30d. Default: 1 year, or 1 day with --tenant, "
            "--read-only or --group.",
        ),
    ] = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Get a kubeconfig to access a cluster with kubectl.

    An exec kubeconfig gets short-lived certificates from the controller, so its access ends when your user is revoked.
    It works only on this machine. A static kubeconfig can be copied and works without the controller, but it cannot be
    revoked. Only admins can get a static kubeconfig. A tenant's member gets an exec kubeconfig for that tenant.

    Without options, the command offers --merge on a terminal. In a script or a pipe, it prints an exec kubeconfig.

    The private key is generated on this machine. Only a certificate signing request (CSR) is sent to the controller.

    For automatic failover between control plane nodes, set `endpoint` or a virtual IP (`controlPlane.address`) in the
    cluster spec. Otherwise, the kubeconfig points to one healthy control plane node and has an extra context for each
    of the others. If a node's own address does not respond, the kubeconfig gets a public address that does.
    """
    request = _Request(AccessRequest(name, read_only, tuple(group or ()), tenant, user), out, merge, use_plugin, ttl)
    request.validate()
    if _can_offer_merge(context, request, output):
        _offer_merge(context, name)
        request = replace(request, merge=True)
    if own := find_own_tenant(contexts.find(get_global_options(context).context)):
        request = replace(request, access=replace(request.access, tenant=tenant or own.name))
    seconds = parse_duration(ttl) if ttl else 0

    async def create_with_routes(client: Client) -> tuple[Kubeconfig, str]:
        if use_plugin is False:
            config, description = await _create_static_kubeconfig(client, request.access, seconds)
        else:
            config = await create_exec_kubeconfig(client, request.access)
            description = "exec plugin, short-lived certificates"
        await _choose_routes(client, name, config)
        return config, description

    try:
        config, description = run_with_client(context, create_with_routes)
    except FairleadError as error:
        if error.reason == Reason.CLUSTER_NOT_FOUND and name in _LIST_VERBS:
            error.next_step = "Run `fairlead cluster kubeconfigs` to list static kubeconfigs."
        raise
    _deliver_kubeconfig(request, config, description, output)
    if use_plugin is None and not (request.merge or own):
        print_err(LOCAL_NOTE)
    if read_only:
        print_err(READ_ONLY_NOTE)
    if len(config["contexts"]) > 1:
        print_err(describe_failover(name, config))


def _can_offer_merge(context: typer.Context, request: _Request, output: OutputFormat) -> bool:
    """Return whether a user at a terminal requests their own kubeconfig, without choosing its kind or destination."""
    access = request.access
    has_chosen = request.merge or request.use_plugin is not None or is_specified(context, "out")
    is_for_others = access.user or access.groups or access.tenant
    prints_to_user = output is OutputFormat.TABLE and is_interactive() and sys.stdout.isatty()
    return prints_to_user and not (has_chosen or is_for_others) and access.cluster not in _LIST_VERBS


def _offer_merge(context: typer.Context, cluster: str) -> None:
    """Prompt to merge an exec kubeconfig instead of printing it. Raises `Invalid` if the user declines."""
    question = f"Add cluster {cluster} to {get_default_path()} with revocable credentials, and switch to it?"
    if not run_prompt(lambda: typer.confirm(question, default=True, err=True), False):
        command = format_command(context)
        raise Invalid(
            "No kubeconfig was issued.",
            f"Run `{command} --out FILE` for a separate file. `{command} --static` prints a kubeconfig that "
            "works on other machines, but cannot be revoked.",
        )


async def _choose_routes(client: Client, cluster: str, config: Kubeconfig) -> None:
    """Replace the addresses that do not work from this machine, and warn if none works."""
    emergency = None
    merged = {}
    if cluster in list_clusters(client.context):
        emergency = read_file(get_kubeconfig_path(client.context, cluster))
    with suppress(Invalid):
        merged = read_kubeconfig(get_default_path())
    default = get_servers(config)[config["current-context"]]
    own = default["server"]
    ca_file = default.get("certificate-authority")
    ca_bundle = read_text(Path(ca_file)) if ca_file else get_ca_bundle(config)
    if not await route_kubeconfig(client, cluster, config, ca_bundle, emergency.config if emergency else {}, merged):
        print_err(
            f"Warning: No API server of cluster {cluster} responds to this machine. Allow TCP port {API_SERVER_PORT}, "
            "and run the command again. Or use `fairlead cluster tunnel`."
        )
    elif default["server"] != own and len(config["contexts"]) == 1:
        print_err(describe_detour(own, default["server"]))


async def _create_static_kubeconfig(client: Client, access: AccessRequest, seconds: int) -> tuple[Kubeconfig, str]:
    """Return a static kubeconfig and its description. A user who is not an admin is pointed to the exec plugin."""
    try:
        config, expiry = await issue_static_kubeconfig(client, access, seconds)
    except FairleadError as error:
        if error.reason == Reason.ROLE_TOO_LOW:
            error.next_step = (
                "Only admins can get a static kubeconfig. For short-lived access, use --exec with --read-only "
                "(operators) or --tenant (tenant admins)."
            )
        raise
    print_err(
        "Warning: A static kubeconfig cannot be revoked, so store it like a password. To invalidate it before it "
        f"expires, you must rotate the CA with `fairlead cluster certs rotate {access.cluster} --ca cluster`."
    )
    return config, f"static, expires at {format_local_time(expiry)}"


def _deliver_kubeconfig(request: _Request, config: Kubeconfig, description: str, output: OutputFormat) -> None:
    """Merge, print or write a kubeconfig, and report where it is."""
    current = config["current-context"]
    out = request.out
    if request.merge:
        path = get_default_path()
        write_kubeconfig(path, merge_kubeconfigs(read_kubeconfig(path), config))
        print_err(f"Merged context {current} ({description}) into {path} and switched to it.")
        print_document(output, {"file": str(path), "context": current})
    elif out == "-":
        print_result(output, config, lambda: dump_kubeconfig(config).rstrip())
    else:
        write_kubeconfig(Path(out), config)
        resource = "pods" if request.access.tenant else "nodes"
        check = "auth can-i --list" if request.access.groups else f"get {resource}"
        print_err(f"Wrote {out} ({description}). Try: KUBECONFIG={out} kubectl {check}")
        print_document(output, {"file": out, "context": current})


def describe_failover(cluster: str, config: Kubeconfig) -> str:
    """Explain how to switch to another control plane node if the one in the kubeconfig fails."""
    _, current, other, *_ = [str(context["name"]) for context in config["contexts"]]
    node = current.rpartition("@")[2]
    return (
        f"This kubeconfig connects only to control plane node {node}. If that node fails, run `kubectl config "
        f"use-context {other}` or get a new kubeconfig. For automatic failover, set a virtual IP "
        f"(`controlPlane.address`) in the spec of cluster {cluster}."
    )
