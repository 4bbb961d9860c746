"""`fairlead web`: opens the dashboard with a one-time login link and manages its sessions."""

from __future__ import annotations

import asyncio
import time
from contextlib import closing, suppress
from typing import Annotated

import typer

from fairlead.api.v1 import web_pb2 as pb
from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.commands.access.users import UserRole
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.port_forward import ForwardingRpc, listen_locally
from fairlead_cli.framework.options import create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    print_list,
    print_result,
)
from fairlead_cli.render.console import print_err, print_out, write_out
from fairlead_cli.render.plain_values import format_enum_field, to_plain
from fairlead_cli.render.tables import format_table
from fairlead_cli.system.browser import has_display, is_trusted, open_secret_link
from fairlead_wire.display.formatting import format_time_ago, format_time_until, get_short_name
from fairlead_wire.errors import FairleadError, Invalid, Refused, Unreachable

BROWSER_START_SECONDS = 10.0
MAX_DAYS = 365
SHARED_MACHINE_WARNING = (
    "If other users share the browser's machine, use --remote instead. The browser also sends your session cookie to "
    "their web servers on 127.0.0.1."
)
CA_EXAMPLES = format_examples("fairlead web ca > fairlead-web.crt")

app = create_group_app("web", "Open the web dashboard and manage its sessions.")
app.info.no_args_is_help = False


@app.callback(
    invoke_without_command=True,
    epilog=format_examples(
        "fairlead web",
        "fairlead web --local --port 8074               # on a server, with ssh -L 8074:127.0.0.1:8074",
        "fairlead web --remote --role viewer --ttl 90d  # for a wall display",
    ),
)
def web(
    context: typer.Context,
    local: Annotated[
        bool | None,
        typer.Option(
            "--local/--remote",
            help="How to reach the dashboard: --local serves it on a port of this machine, and --remote uses the "
            "controller's web port. Default: --remote if this machine trusts the dashboard's TLS "
            "certificate, otherwise --local.",
        ),
    ] = None,
    port: Annotated[
        int, typer.Option(min=0, max=65_535, help="Local port for --local. Use 0 to select a free port.")
    ] = 0,
    role: Annotated[
        UserRole | None, typer.Option(help="Sign in with a less privileged role. Default: your own role.")
    ] = None,
    ttl: Annotated[
        str,
        typer.Option(
            metavar="TIME",
            help="Session lifetime in whole days, such as 90d, for the viewer role only. Default: 12 hours.",
        ),
    ] = "",
    days: Annotated[int, typer.Option(min=0, max=MAX_DAYS, hidden=True)] = 0,
    browser: Annotated[
        bool, typer.Option(help="Open the sign-in link in a browser in addition to printing it.")
    ] = True,
) -> None:
    if context.invoked_subcommand is not None:
        return
    request = pb.CreateWebSessionRequest(
        kind=pb.WEB_SESSION_KIND_LOCAL, role=role or "", days=parse_days(ttl) if ttl else days
    )

    async def work(client: Client) -> None:
        web_info = await client.call(client.web.GetWeb, pb.GetWebRequest())
        if local or (
            local is None and (port or not web_info.url or not await asyncio.to_thread(is_trusted, web_info.url))
        ):
            await _serve_locally(client, request, port, browser)
            return
        url = require_dashboard_url(web_info)
        request.kind = pb.WEB_SESSION_KIND_BROWSER
        await _show_login_link(url, await client.call(client.web.CreateWebSession, request), browser)

    run_with_client(context, work)


@app.command("ls", epilog=format_examples("fairlead web ls"))
def ls(context: typer.Context, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List dashboard sessions and metrics tokens.

    Fleet admins see the sessions of all users. Other users see only their own.
    """
    sessions = run_with_client(
        context, lambda client: client.pages(client.web.ListWebSessions, pb.ListWebSessionsRequest(), "sessions")
    )
    now = time.time()
    headers = ("ID", "USER", "ROLE", "KIND", "CREATED", "EXPIRES")
    rows = [
        (
            get_short_name(session.name),
            session.principal,
            session.role,
            format_enum_field(session, "kind"),
            format_time_ago(session.create_time, now),
            format_time_until(session.expire_time, now),
        )
        for session in sessions
    ]
    print_list(
        output,
        [*map(to_plain, sessions)],
        (row[0] for row in rows),
        lambda _: format_table(headers, rows) if rows else "No active sessions.",
    )


@app.command(epilog=format_examples("fairlead web revoke 3f2a91c07d"))
def revoke(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="ID", help="Session ID, from `fairlead web ls`.")],
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Revoke a dashboard session or metrics token.

    Browser tabs that use the session are signed out.
    """
    request = pb.RevokeWebSessionRequest(name=f"sessions/{name}")
    run_with_client(context, lambda client: client.call(client.web.RevokeWebSession, request))
    print_result(output, {"name": request.name}, lambda: f"Revoked session {name}.")


@app.command("authority", epilog=CA_EXAMPLES, hidden=True)
@app.command("ca", epilog=CA_EXAMPLES)
def print_ca(context: typer.Context) -> None:
    """Print the dashboard's CA certificate.

    Import this certificate authority (CA) into a browser to trust the dashboard's TLS certificate. The CA can sign
    certificates only for the dashboard's host and its subdomains.
    """
    web_info = run_with_client(context, lambda client: client.call(client.web.GetWeb, pb.GetWebRequest()))
    url = require_dashboard_url(web_info)
    if not web_info.authority:
        raise Refused(
            f"The dashboard at {url} uses a custom TLS certificate, so Fairlead has no CA certificate for it.",
            "Trust the CA that signed the custom certificate.",
        )
    write_out(web_info.authority)


def parse_days(ttl: str) -> int:
    """Convert the lifetime of a session to whole days, which the API requires. Raises `Invalid`."""
    days, remainder = divmod(parse_duration(ttl), 86_400)
    if remainder or days > MAX_DAYS:
        raise Invalid(f"--ttl must be a whole number of days, from 1d to {MAX_DAYS}d.", "Use a value such as 90d.")
    return days


def require_dashboard_url(web_info: pb.GetWebResponse) -> str:
    """Return the URL of the controller's dashboard port. Raises `Refused` if that port is not enabled."""
    if not web_info.url:
        raise Refused(
            "The controller's web port, which serves the dashboard and metrics, is not enabled.",
            "Run `fairlead install HOST --web-port 7074`, or add that option to `fairlead-controller serve`.",
        )
    return web_info.url


async def _serve_locally(client: Client, request: pb.CreateWebSessionRequest, port: int, browser: bool) -> None:
    """Forward a local port to the dashboard until the command is interrupted, then revoke the session."""
    failed = asyncio.Event()
    relay = ForwardingRpc(client.web.OpenWebRelay, pb.OpenWebRelayRequest, on_error=lambda error: failed.set())
    with closing(await listen_locally(client, relay, "127.0.0.1", port, "--port 0")) as server:
        response = await client.call(client.web.CreateWebSession, request)
        try:
            print_err("The dashboard is available while this command runs. Press Ctrl-C to stop.")
            print_err(SHARED_MACHINE_WARNING)
            await _show_login_link(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", response, browser)
            while await failed.wait():
                failed.clear()
                with suppress(Unreachable):  # the page shows outages, but revocation is reported here
                    await client.call(client.web.GetWeb, pb.GetWebRequest())
        finally:
            # Otherwise the next process on this port would receive a valid session cookie.
            with suppress(FairleadError):
                await client.call(
                    client.web.RevokeWebSession, pb.RevokeWebSessionRequest(name=response.session.name), 2.0
                )


async def _show_login_link(url: str, response: pb.CreateWebSessionResponse, browser: bool) -> None:
    """Print the one-time login link and, if requested and possible, open it in a browser."""
    print_err(
        f"Open this single-use link within 1 minute to sign in as {response.session.principal} (role "
        f"{response.session.role}):"
    )
    print_out(link := f"{url}/login#{response.secret}")
    if browser and has_display():
        with open_secret_link(link):
            await asyncio.sleep(BROWSER_START_SECONDS)
