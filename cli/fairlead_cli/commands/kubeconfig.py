"""`fairlead kubeconfig`: a kubeconfig for people. The key is made here and never leaves this machine."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer
from google.protobuf.timestamp_pb2 import Timestamp

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.client import Client
from fairlead_cli.commands.options import ClusterName, examples, run, single
from fairlead_cli.commands.tokens import duration
from fairlead_cli.kubeconfig_file import Document, default_path, document, merged, read, yaml_text
from fairlead_cli.render.console import note, say
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.identity import key_pem, new_key, request_der
from fairlead_wire.whole_files import write_private
from fairlead_wire.words import clock_time

app = single()


@app.command(
    epilog=examples(
        "fairlead kubeconfig lab --out lab.kubeconfig",
        "KUBECONFIG=lab.kubeconfig kubectl get nodes",
        "fairlead kubeconfig lab --merge       into ~/.kube/config, and make it the current context",
        "fairlead kubeconfig lab --tenant shop --user alice --ttl 8h --out alice.kubeconfig",
        "kubectl config use-context fairlead-lab@lab-2     ask another control plane, if one is dead",
    )
)
def kubeconfig(
    context: typer.Context,
    name: ClusterName,
    out: Annotated[str, typer.Option("--out", metavar="FILE", help="Write to FILE, mode 0600; - prints it.")] = "-",
    merge: Annotated[
        bool, typer.Option("--merge", help="Add it to $KUBECONFIG or ~/.kube/config and make it current.")
    ] = False,
    tenant: Annotated[str, typer.Option("--tenant", metavar="NAME", help="Only for this tenant's namespace.")] = "",
    user: Annotated[str, typer.Option("--user", metavar="NAME", help="Which of the tenant's admins it is for.")] = "",
    ttl: Annotated[
        str, typer.Option("--ttl", metavar="TIME", help="How long it is good: 8h, 30d. A year; a tenant's a day.")
    ] = "",
) -> None:
    """Get a kubeconfig for a cluster.

    The private key is made on this machine; only a signing request is sent.

    A cluster of several control planes without `endpoint` or `controlPlane.address` in its spec has no address that
    outlives each of them. Its kubeconfig asks one that is well, and has a context for each other one.
    """
    if merge and out != "-":
        raise Invalid("--out and --merge exclude each other.", "Give one of them.")
    seconds = duration(ttl) if ttl else 0
    made, ends = run(context, lambda client: issue(client, name, tenant, user, seconds))
    if merge:
        path = default_path()
        write(path, merged(read(path), made))
        note(f"Context {made['current-context']} is in {path} and current; it ends {clock_time(ends)}.")
    elif out == "-":
        say(yaml_text(made).rstrip())
    else:
        write(Path(out), made)
        what = "pods" if tenant else "nodes"
        note(f"Wrote {out}; it ends {clock_time(ends)}. Try: KUBECONFIG={out} kubectl get {what}")
    if len(made["contexts"]) > 1:
        note(other_ways(name, made))


async def issue(
    client: Client, name: str, tenant: str = "", user: str = "", seconds: int = 0
) -> tuple[Document, Timestamp]:
    """A kubeconfig for a cluster, with a key that is made here, and when it ends."""
    key = new_key()
    request = clusters_pb2.IssueKubeconfigRequest(
        name=f"clusters/{name}", csr=request_der(key), tenant=tenant, user=user, ttl_seconds=seconds
    )
    answer = await client.call(client.clusters.IssueKubeconfig, request)
    if (tenant or user or seconds) and not answer.ttl_seconds:
        raise Refused(
            "This controller knows neither tenants nor --ttl; it would give all rights for a year.",
            "Upgrade the controller (docs/upgrades.md).",
        )
    several = answer.control_planes if len(answer.control_planes) > 1 else ()
    made = document(
        f"{name}/{tenant}/{user}" if tenant else name,
        answer.server,
        answer.authority.encode(),
        answer.certificate.encode(),
        key_pem(key),
        {way.node: way.server for way in several},
        tenant,
    )
    return made, answer.expire_time


def other_ways(cluster: str, made: Document) -> str:
    """What to do when the control plane dies that a kubeconfig asks."""
    _, now, other, *_ = [str(context["name"]) for context in made["contexts"]]
    node = now.rpartition("@")[2]
    return (
        f"kubectl asks the control plane {node} alone. If it dies, `kubectl config use-context {other}` goes on with "
        f"another one; so does this command again. With `controlPlane.address` in the spec of {cluster} "
        "there is an address that outlives each of them."
    )


def write(path: Path, made: Document) -> None:
    """Writes a kubeconfig that only its owner may read. Raises Invalid where that can't be done."""
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        write_private(path.resolve(), yaml_text(made).encode())  # a link to it stays one
    except OSError as error:
        raise Invalid(f"{path} can't be written: {error.strerror}.", "Choose another file with --out.") from None
