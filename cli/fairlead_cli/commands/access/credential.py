"""`fairlead credential`: the credential plugin that kubectl runs."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead_cli.framework.options import ClusterName, create_command_app, format_examples, get_global_options
from fairlead_cli.kubeconfigs.credential_plugin import load_credential
from fairlead_cli.kubeconfigs.kubernetes_access import AccessRequest
from fairlead_cli.render.console import write_out

ReadOnlyOption = Annotated[
    bool, typer.Option("--read-only", help="Restrict access to reading. Secrets cannot be read.")
]
GroupOption = Annotated[
    list[str] | None,
    typer.Option(
        "--group",
        metavar="GROUP",
        help="Restrict access to the permissions of this Kubernetes RBAC group. Can be repeated. Admins only.",
    ),
]
TenantOption = Annotated[
    str, typer.Option("--tenant", metavar="NAME", help="Restrict access to this tenant's namespace.")
]
UserOption = Annotated[
    str,
    typer.Option(
        "--user",
        metavar="NAME",
        help="With --tenant, --read-only or --group, the user to issue the certificate for. With --tenant, the user "
        "must be an admin of the tenant. Default: your user name.",
    ),
]

app = create_command_app()


@app.command(epilog=format_examples("fairlead credential main", "fairlead credential main --read-only --context prod"))
def credential(
    context: typer.Context,
    name: ClusterName,
    read_only: ReadOnlyOption = False,
    group: GroupOption = None,
    tenant: TenantOption = "",
    user: UserOption = "",
) -> None:
    """Print a short-lived credential for kubectl (exec plugin).

    kubectl runs this command automatically if its kubeconfig is from `fairlead kubeconfig CLUSTER --merge`. The output
    is an ExecCredential in JSON with a private key and a client certificate that is valid for at most 10 minutes.
    """
    access = AccessRequest(name, read_only, tuple(group or ()), tenant, user)
    write_out(load_credential(get_global_options(context).context, access))
