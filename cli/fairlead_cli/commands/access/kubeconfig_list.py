"""`fairlead cluster kubeconfigs`: lists the static kubeconfigs that were issued."""

from __future__ import annotations

import time
from typing import Annotated

import typer

from fairlead.api.v1 import kubeconfigs_pb2 as pb
from fairlead_cli.commands.access.kubeconfig_table import format_kubeconfigs_table, format_rotation_hint
from fairlead_cli.framework.options import create_command_app, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import ListFormat, ListOutputOption, print_list
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain

app = create_command_app()


@app.command(
    epilog=format_examples(
        "fairlead cluster kubeconfigs",
        "fairlead cluster kubeconfigs main --user ben",
        "fairlead cluster kubeconfigs main -o json",
    )
)
def kubeconfigs(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="CLUSTER", help="Name of a cluster. Default: all clusters.")] = "",
    user: Annotated[
        str, typer.Option("--user", metavar="NAME", help="List only those issued for or requested by this user.")
    ] = "",
    output: ListOutputOption = ListFormat.TABLE,
) -> None:
    """List the static kubeconfigs that have not expired.

    A static kubeconfig works until it expires or the cluster CA is rotated, even after its user is revoked. Kubeconfigs
    that use the exec plugin, and those that an older Fairlead version issued, are not listed.
    """
    request = pb.ListKubeconfigsRequest(cluster=f"clusters/{name}" if name else "", user=user, page_size=1000)
    entries = run_with_client(
        context, lambda client: client.pages(client.kubeconfigs.ListKubeconfigs, request, "kubeconfigs")
    )
    if not entries and output in (ListFormat.TABLE, ListFormat.WIDE):
        print_err("No static kubeconfigs found.")
        return
    serials = (entry.serial for entry in entries)
    data = [to_plain(entry) for entry in entries]
    print_list(output, data, serials, lambda wide: format_kubeconfigs_table(entries, time.time(), wide))
    if exposed := [entry for entry in entries if entry.user_revoked and entry.state == "valid"]:
        hint = format_rotation_hint(exposed, get_global_options(context).program)
        print_err(f"\nRevoked users can still have valid kubeconfigs. {hint}")
