"""`fairlead node provision`: generates user data that makes servers join the fleet at first boot."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2, registries_pb2
from fairlead_cli.commands.access.tokens import (
    ApproveOption,
    ClusterOption,
    CountOption,
    LabelsOption,
    TtlOption,
    get_image_advice,
    request_join_token,
)
from fairlead_cli.framework.options import create_command_app, format_examples, run_with_client
from fairlead_cli.render.console import print_err, write_out
from fairlead_cli.render.provisioning import ProvisioningFormat, render_first_boot_config
from fairlead_wire.display.formatting import format_duration, format_local_time, get_short_name, to_epoch_seconds
from fairlead_wire.errors import FairleadError, Invalid, Unreachable
from fairlead_wire.images.proxy import ProxySettings
from fairlead_wire.util.atomic_files import write_private

app = create_command_app()


@app.command(
    epilog=format_examples(
        "fairlead node provision cloud-init --cluster main --count 12 --out main.yaml",
        "openstack server create --user-data main.yaml --max 12 …",
        "fairlead node provision ignition --cluster main --label zone=a --out flatcar.json",
        "fairlead node provision script --cluster main | ssh root@SERVER sh",
    )
)
def provision(
    context: typer.Context,
    form: Annotated[
        ProvisioningFormat,
        typer.Argument(metavar="FORMAT", help="Output format: cloud-init, ignition or script."),
    ],
    cluster: ClusterOption = "",
    label: LabelsOption = None,
    ttl: TtlOption = "1h",
    count: CountOption = 1,
    approve: ApproveOption = False,
    out: Annotated[
        str, typer.Option("--out", metavar="FILE", help="Write the user data to FILE (mode 0600), or to stdout with -.")
    ] = "-",
) -> None:
    """Generate user data that joins servers at first boot.

    Choose the format for your operating system. `cloud-init` is for Debian 13 and Ubuntu 22.04 or later, and also
    installs Docker. `ignition` is for Flatcar Container Linux. `script` is a shell script to run as root on any other
    system that has Docker. The server waits until it has a network, Docker and a hostname, then joins the fleet once.
    If the fleet has an HTTP proxy without a password, the user data also configures the proxy for apt and Docker.

    The user data contains a join token. Until the token expires, anyone who can read the user data can add a node. This
    includes users of your cloud provider account. Often, every process and pod on the server can also read the user
    data from the instance metadata service.
    """
    proxy = read_first_boot_proxy(context)
    response = request_join_token(context, cluster, label or [], ttl, count, approve)
    text = render_first_boot_config(form, response.command, proxy)
    if out == "-":
        write_out(text)
    else:
        write_user_data(Path(out), text)
        print_err(f"Wrote {out}. {describe_token_limits(response, time.time())}")
    if not approve:
        print_err(
            "Warning: Anyone who can read this user data can add a server, which then receives pods and their Secrets. "
            "Pods can often read user data from the metadata service. To review each server first, add --approve."
        )
    if missing := get_image_advice(response):
        print_err(f"Servers cannot join until they have the agent image. {missing}")


def read_first_boot_proxy(context: typer.Context) -> ProxySettings | None:
    """Return the fleet's HTTP proxy if user data can contain it. A password never goes into user data."""
    request = registries_pb2.GetProxyRequest()
    try:
        proxy = run_with_client(context, lambda client: client.call(client.registries.GetProxy, request)).proxy
    except Unreachable:
        raise
    except FairleadError:  # The controller is too old, or the user's role is limited to some clusters.
        return None
    if proxy.has_password:
        print_err(
            "The user data omits the fleet's HTTP proxy, because the proxy requires a password. After a server joins, "
            "restart its Docker as `fairlead node check` shows."
        )
    return (
        ProxySettings(proxy.url, no_proxy=tuple(proxy.effective_no_proxy))
        if proxy.url and not proxy.has_password
        else None
    )


def describe_token_limits(response: nodes_pb2.CreateTokenResponse, now: float) -> str:
    """Describe how many servers may use the token, when it expires, and how to revoke it."""
    count = response.token.count or 1
    expiry = response.token.expire_time
    servers = "One server" if count == 1 else f"{count} servers"
    action = "request to join" if response.token.approve else "join"
    return (
        f"{servers} can {action} with the token in this user data until {format_local_time(expiry)} (in "
        f"{format_duration(to_epoch_seconds(expiry) - now)}). To revoke the token, run `fairlead node token revoke "
        f"{get_short_name(response.token.name)}`."
    )


def write_user_data(path: Path, text: str) -> None:
    """Write a server's first-boot configuration to a file that only its owner can read.

    Raises `Invalid` if that fails.
    """
    try:
        write_private(path.resolve(), text.encode())
    except OSError as error:
        raise Invalid(f"Cannot write {path}: {error.strerror}.", "Choose another file with --out.") from None
