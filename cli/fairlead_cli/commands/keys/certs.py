"""`fairlead cluster certs`: lists and rotates the certificates and certificate authorities (CAs) of a cluster."""

from __future__ import annotations

import time
from enum import StrEnum
from functools import partial
from typing import Annotated

import typer

from fairlead.api.v1 import certificates_pb2
from fairlead_cli.commands.keys.rotation import DryRunOption, PauseOption, Rotation, WaitOption
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.operation import REQUEST_TIMEOUT_SECONDS, OperationRun
from fairlead_cli.framework.options import ClusterName, YesOption, create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.kubeconfigs import emergency_kubeconfig
from fairlead_cli.render.keys.certificates import format_certificates
from fairlead_cli.render.keys.rotations import format_dependents
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.errors import Invalid

PAGE_SIZE = 1000
LS_EXAMPLES = format_examples(
    "fairlead cluster certs ls",
    "fairlead cluster certs ls -o json | jq '.credentials[] | select(.renewed_by == \"none\")'",
    "fairlead cluster certs ls -o json | jq '.certificates[] | select(.state != \"valid\")'",
)
ROTATE_EXAMPLES = format_examples(
    "fairlead cluster certs rotate main                         # reissue the nodes' certificates",
    "fairlead cluster certs rotate main --ca cluster --dry-run  # show restarts and dependents",
    "fairlead cluster certs rotate main --ca etcd --ca front-proxy --yes main",
    "fairlead cluster certs rotate main --ca all --yes main --pause-before-drop",
)

app = create_group_app("certs", "List and rotate certificates and CAs.")


class CaChoice(StrEnum):
    """The values of --ca."""

    CLUSTER = "cluster"
    ETCD = "etcd"
    FRONT_PROXY = "front-proxy"
    SERVICE_ACCOUNT = "service-account"
    ALL = "all"


@app.command("ls", epilog=LS_EXAMPLES)
def list_certificates(context: typer.Context, name: ClusterName, output: OutputOption = OutputFormat.TABLE) -> None:
    """List certificates, CAs and tokens with their expiry.

    Shows the cluster's certificate authorities (CAs) and keys, and the certificates on each node. Agents renew their
    certificates at half of the lifetime. CAs are replaced only by `fairlead cluster certs rotate --ca`.

    The last table has the contexts, kubeconfigs, tokens and other certificates, with the program that renews each. A
    client renews only while it is in use. Only fleet admins see the whole table.
    """
    listing = run_with_client(context, partial(_fetch_certificates, cluster=name))
    document = {field: [*map(to_plain, getattr(listing, field))] for field in ("keys", "certificates", "credentials")}
    print_result(output, document, lambda: format_certificates(listing, time.time()))


@app.command(epilog=ROTATE_EXAMPLES)
def rotate(
    context: typer.Context,
    name: ClusterName,
    authorities: Annotated[
        list[CaChoice] | None,
        typer.Option(
            "--ca",
            metavar="NAME",
            help="CA or key to replace: cluster, etcd, front-proxy, service-account or all. Can be repeated.",
        ),
    ] = None,
    yes: YesOption = "",
    dry_run: DryRunOption = False,
    pause_before_drop: PauseOption = False,
    wait: WaitOption = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Reissue certificates, or replace CAs and keys.

    Without --ca, reissues the certificates of all nodes. The old certificates stay valid until they expire.

    With --ca, the cluster first trusts both the old and the new CA, then uses the new CA, and finally drops the old CA.
    Before the drop, the command shows what still depends on the old CA, and prompts for the cluster name. Until then,
    `fairlead rollout undo` returns to the old CA. Replacing the cluster CA invalidates all earlier kubeconfigs.

    Ctrl-C stops watching the progress but does not cancel the rotation. Run the same command to continue.
    """
    selected = dict.fromkeys(authorities or ())
    keys = [str(key) for key in CaChoice if key is not CaChoice.ALL and (key in selected or CaChoice.ALL in selected)]
    if pause_before_drop and not keys:
        raise Invalid("--pause-before-drop requires --ca.", "Add `--ca NAME`, or remove `--pause-before-drop`.")
    Rotation(OperationRun(context, wait, output), name, keys, yes, pause_before_drop).run(dry_run)
    if CaChoice.CLUSTER in keys and not dry_run:
        run_with_client(context, emergency_kubeconfig.refresh_all)


@app.command(epilog=format_examples("fairlead cluster certs dependents", "fairlead cluster certs dependents -o json"))
def dependents(context: typer.Context, name: ClusterName, output: OutputOption = OutputFormat.TABLE) -> None:
    """Show what still depends on the old CA or key.

    Lists the kubeconfigs, nodes, pods, service account token Secrets and snapshots that depend on the CAs and keys that
    the cluster's unfinished rotation drops. Before a rotation, use `fairlead cluster certs rotate --dry-run`.
    """
    request = certificates_pb2.FindKeyDependentsRequest(cluster=f"clusters/{name}")
    response = run_with_client(
        context, lambda client: client.call(client.certificates.FindKeyDependents, request, REQUEST_TIMEOUT_SECONDS)
    )
    print_result(output, to_plain(response.dependents), lambda: format_dependents(response.dependents, limit=None))


async def _fetch_certificates(client: Client, cluster: str) -> certificates_pb2.ListCertificatesResponse:
    """Return all pages as one response, with the keys and credentials of the last page."""
    request = certificates_pb2.ListCertificatesRequest(cluster=f"clusters/{cluster}", page_size=PAGE_SIZE)
    certificates: list[certificates_pb2.NodeCertificate] = []
    while True:
        page = await client.call(client.certificates.ListCertificates, request)
        certificates += page.certificates
        if not page.next_page_token:
            return certificates_pb2.ListCertificatesResponse(
                keys=page.keys, certificates=certificates, credentials=page.credentials
            )
        request.page_token = page.next_page_token
