"""`fairlead images proxy`: show, set, unset."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead.api.v1 import registries_pb2
from fairlead_cli.commands.registries import read_password
from fairlead_cli.framework.options import create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.errors import Invalid
from fairlead_wire.images.proxy import RESTART_COMMAND

NO_PROXY_MESSAGE = "The fleet has no HTTP proxy. Run `fairlead images proxy set --help` to learn how to set one."
RESTART_NOTE = (
    "Pods on containerd get the change within a minute.\n"
    "Docker, which pulls all other images, gets the change when it restarts. Fairlead does not restart Docker.\n"
    "Run `fairlead node check` to list the nodes that need a restart, then run this command on one node at a time:\n"
    f"  {RESTART_COMMAND}\n"
    "If Docker's live-restore is disabled, the restart stops all containers on the node."
)

app = create_group_app("proxy", "Manage the HTTP proxy for image pulls.")


@app.command("show", epilog=format_examples("fairlead images proxy show", "fairlead images proxy show -o json"))
def show(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> None:
    """Show the fleet's HTTP proxy.

    The password is encrypted at rest and is never shown. Run `fairlead node check` to see whether each node uses the
    proxy.
    """
    request = registries_pb2.GetProxyRequest()
    response = run_with_client(context, lambda client: client.call(client.registries.GetProxy, request))
    print_result(output, to_plain(response.proxy), lambda: format_proxy(response.proxy))


@app.command(
    "set",
    epilog=format_examples(
        "fairlead images proxy set http://proxy.example.com:3128",
        "fairlead images proxy set http://proxy.example.com:3128 --no-proxy .corp.example.com",
        "fairlead images proxy set http://proxy.example.com:3128 --username fleet --password-file secret",
    ),
)
def set_proxy(
    context: typer.Context,
    url: Annotated[str, typer.Argument(metavar="URL", help="Proxy for HTTP and HTTPS, without credentials.")],
    no_proxy: Annotated[
        list[str] | None,
        typer.Option(
            "--no-proxy",
            metavar="HOST",
            help="Hostname or domain that bypasses the proxy. Can be repeated or comma-separated.",
        ),
    ] = None,
    username: Annotated[str, typer.Option("--username", "-u", metavar="NAME", help="User name for the proxy.")] = "",
    password_file: Annotated[
        str,
        typer.Option(
            "--password-file",
            metavar="FILE",
            help="Read the password from FILE, or from stdin with -. Default: keep the current password.",
        ),
    ] = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Set the HTTP proxy for image pulls on all nodes.

    The new settings replace the previous ones. Agents write them to a systemd drop-in for Docker, which reads them at
    its next restart. Pods on containerd need no restart. The controller and all URLs with an IPv4 address always bypass
    the proxy.

    The proxy does not apply to the traffic of pods. For the API server, set `spec.proxy` in the cluster spec.
    """
    if "@" in url:
        raise Invalid(
            "The proxy URL must not contain credentials.", "Pass them with --username and --password-file instead."
        )
    entries = [entry.strip() for value in no_proxy or () for entry in value.split(",") if entry.strip()]
    request = registries_pb2.SetProxyRequest(
        proxy=registries_pb2.Proxy(url=url, username=username, no_proxy=entries), password=read_password(password_file)
    )
    response = run_with_client(context, lambda client: client.call(client.registries.SetProxy, request))
    print_result(output, to_plain(response.proxy), lambda: format_proxy(response.proxy))
    print_err(RESTART_NOTE)


@app.command("unset", epilog=format_examples("fairlead images proxy unset"))
def unset(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> None:
    """Remove the HTTP proxy from all nodes.

    Docker keeps using the proxy until its next restart. Pods on containerd need no restart.
    """
    request = registries_pb2.DeleteProxyRequest()
    response = run_with_client(context, lambda client: client.call(client.registries.DeleteProxy, request))
    print_result(
        output, to_plain(response), lambda: "Removed the HTTP proxy." if response.deleted else NO_PROXY_MESSAGE
    )
    if response.deleted:
        print_err(RESTART_NOTE)


def format_proxy(proxy: registries_pb2.Proxy) -> str:
    """Format a proxy's settings with one line per field."""
    if not proxy.url:
        return NO_PROXY_MESSAGE
    fields = {"URL:": proxy.url, "Username:": proxy.username, "NO_PROXY:": ",".join(proxy.effective_no_proxy)}
    return "\n".join(f"{label:<11}{value}" for label, value in fields.items() if value)
