"""`fairlead user`: invite, create, ls, revoke."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1 import people_pb2 as pb
from fairlead_cli.commands.access.grants import (
    ClustersOption,
    RoleChoice,
    TenantOption,
    choose_grant,
    choose_project_scope,
    qualify_name,
)
from fairlead_cli.commands.access.kubeconfig_table import format_remaining_kubeconfigs
from fairlead_cli.commands.access.outside_address import add_own_route
from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import (
    DryRunFlag,
    YesFlag,
    create_group_app,
    format_examples,
    get_global_options,
    run_with_client,
)
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    exit_with_preview,
    print_document,
    print_list,
    print_result,
)
from fairlead_cli.framework.prompts import confirm_on_terminal
from fairlead_cli.local_state import contexts
from fairlead_cli.render.console import print_err, write_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_local_time, format_time_ago, format_time_until, get_short_name
from fairlead_wire.errors import FairleadError, Invalid, Missing
from fairlead_wire.security.identity import PrivateKey, TenantScope, build_csr, encode_key_pem, generate_key
from fairlead_wire.util.atomic_files import write_private
from fairlead_wire.util.hosts import split_address


class UserRole(StrEnum):
    """The roles that a user can have."""

    VIEWER = "viewer"
    PLANNER = "planner"
    OPERATOR = "operator"
    ADMIN = "admin"
    TENANT_READ_ONLY = "tenant-read-only"
    TENANT_DEVELOPER = "tenant-developer"
    TENANT_ADMIN = "tenant-admin"


Name = Annotated[str, typer.Argument(metavar="NAME", help="User name, as shown in events and the audit log.")]
_ROLE_HELP = "Role to grant: viewer, planner, operator or admin. In a tenant: read-only, developer or admin."
_DEFAULT_FLEET_PORT = 7071

app = create_group_app("user", "Manage users, roles (RBAC), single sign-on and contexts.")


@app.command(
    epilog=format_examples(
        "fairlead user invite maria --role admin",
        "fairlead user invite ben@example.com --role operator --cluster staging --cluster edge",
        "fairlead user invite alice --tenant shop --role admin",
    )
)
def invite(
    context: typer.Context,
    name: Name,
    role: Annotated[
        RoleChoice | None, typer.Option(metavar="ROLE", help=f"{_ROLE_HELP} Default: viewer, or developer in a tenant.")
    ] = None,
    cluster: ClustersOption = None,
    tenant: TenantOption = None,
    ttl: Annotated[
        str, typer.Option("--ttl", metavar="TIME", help="Invitation lifetime, such as 30m, 1h or 2d. Maximum: 7d.")
    ] = "1d",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Invite a user and grant a role.

    Prints a single-use invitation for `fairlead login`. Treat it like a password.

    To let a user log in from a second machine, invite the user again. To change a user's role, revoke the user, then
    invite them with the new role.
    """
    granted_role, scope = choose_grant(context, role, cluster or (), tenant)
    request = pb.InvitePersonRequest(
        name=f"people/{name}", role=granted_role, clusters=scope, ttl_seconds=parse_duration(ttl)
    )

    async def create_invitation(client: Client) -> tuple[pb.InvitePersonResponse, str]:
        response: pb.InvitePersonResponse = await client.call(client.people.InvitePerson, request)
        response.invitation = add_own_route(response.invitation, client.context)
        return response, _describe_ports(response.invitation, client.context)

    response, ports_note = run_with_client(context, create_invitation)
    for remark in response.notes:
        print_err(remark)
    if output is OutputFormat.TABLE:
        name = get_short_name(response.person.name)
        grant = f"the {granted_role} role for {_describe_scope(response.person)}"
        until = format_local_time(response.expire_time)
        print_err(ports_note)
        print_err(
            f"This invitation grants {name} {grant}. The user must paste it into `fairlead login` before {until}:"
        )
    print_result(output, to_plain(response), lambda: response.invitation)


def _describe_ports(invitation: str, own: contexts.Context) -> str:
    """Return the ports that an invited user must reach. The inviter's machine may have firewall rules of its own."""
    host, login_port = split_address(invitation.rpartition("@")[2].split(",")[0])
    fleet_ports = (port for name, port in map(split_address, (own.endpoint, *own.endpoints)) if name == host)
    return (
        f"Firewalls, such as ufw, must allow the user to reach TCP ports {login_port} and "
        f"{next(fleet_ports, _DEFAULT_FLEET_PORT)} of the controller, and port 6443 for kubectl."
    )


@app.command(
    epilog=format_examples(
        "fairlead user create ci --project shop --domain shop.example.com --out ci.json",
        "fairlead user create ci-plan --role planner --cluster main --out ci-plan.json",
        "fairlead user create ci --role developer --tenant shop --out - | gh secret set FAIRLEAD_CREDENTIAL",
    )
)
def create(
    context: typer.Context,
    name: Name,
    *,
    project: Annotated[
        str | None,
        typer.Option("--project", "-p", metavar="PROJECT", help="Allow only deployments of this project (namespace)."),
    ] = None,
    domain: Annotated[
        list[str] | None,
        typer.Option(
            "--domain",
            metavar="HOSTNAME",
            help="With --project, a hostname that the project can publish, with its subdomains. Can be repeated.",
        ),
    ] = None,
    role: Annotated[
        RoleChoice | None, typer.Option(metavar="ROLE", help=f"{_ROLE_HELP} Required without --project.")
    ] = None,
    out: Annotated[
        str, typer.Option("--out", metavar="FILE", help="File to write the credential to, or - for stdout.")
    ],
    cluster: ClustersOption = None,
    tenant: TenantOption = None,
    ttl: Annotated[
        str, typer.Option("--ttl", metavar="TIME", help="Credential lifetime, such as 12h or 30d. Maximum: 365d.")
    ] = "90d",
    file: Annotated[
        str, typer.Option("--file", "-f", metavar="FILE", help="With --project, the spec to which a tenant is added.")
    ] = "cluster.yaml",
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create or rotate a credential for CI (service account).

    The credential is a context with a fixed lifetime. It contains a private key, which is generated on this machine.
    Put its content in the variable FAIRLEAD_CREDENTIAL, or pass its file in --context.

    With --project, the credential is a developer of the tenant with that name. If the project is not a tenant yet, the
    command shows the plan, prompts, and adds a tenant with an ample quota to the cluster and to the spec file.

    To rotate a credential, run the same command again. The earlier credential stays valid until it expires. A
    credential cannot invite users or create credentials, and is revoked together with the user who created it.
    """
    project_scope = None
    if project is not None:
        project_scope = choose_project_scope(context, project, role, cluster or (), tenant)
        tenant = str(project_scope)
    elif role is None:
        context.fail("Missing option '--role' or '--project'.")
    elif domain:
        raise Invalid("--domain requires --project.", "Add --project PROJECT, or remove --domain.")
    granted_role, scope = choose_grant(context, role, cluster or (), tenant)
    key = generate_key()
    request = pb.CreateCredentialRequest(
        name=f"people/{name}", role=granted_role, clusters=scope, ttl_seconds=parse_duration(ttl), csr=build_csr(key)
    )
    own = contexts.find(get_global_options(context).context)
    if out != "-":
        _check_credential_file(Path(out), own)
    if project_scope is not None:
        _ensure_project_tenant(context, project_scope, domain or (), Path(file), yes, dry_run)
    if dry_run:
        preview = {"name": name, "role": granted_role, "scope": list(scope)}
        grant = f"the {granted_role} role for {', '.join(scope) or 'all clusters'}"
        exit_with_preview(output, preview, f"Would request credential {name} with {grant}.")
    _issue_credential(context, request, key, out, output)


def _ensure_project_tenant(
    context: typer.Context, scope: TenantScope, domains: Sequence[str], spec_file: Path, yes: bool, dry_run: bool
) -> None:
    from fairlead_cli.commands.access.project import ProjectTenant  # slow to import
    from fairlead_cli.framework.operation import OperationRun

    run = OperationRun(context, output=OutputFormat.JSON)  # Progress goes to stderr, because stdout can be the secret.
    hostnames = sorted({domain.lower().removeprefix("*.").removesuffix(".") for domain in domains})
    ProjectTenant(run, scope, hostnames, spec_file).ensure(yes, dry_run)


def _issue_credential(
    context: typer.Context, request: pb.CreateCredentialRequest, key: PrivateKey, out: str, output: OutputFormat
) -> None:
    """Request a credential's certificate, and write the credential to a file, or to stdout for "-"."""

    async def create_credential(client: Client) -> tuple[pb.CreateCredentialResponse, contexts.Context]:
        response = await client.call(client.people.CreateCredential, request)
        return response, client.context  # The response has updated the controller's addresses.

    response, own = run_with_client(context, create_credential)
    name = get_short_name(response.person.name)
    credential = replace(
        own,
        name=name,
        authority=response.ca_bundle,
        certificate=response.certificate,
        key=encode_key_pem(key).decode(),
        endpoints=tuple(dict.fromkeys((*response.endpoints, *own.endpoints))),
    )
    text = f"{contexts.encode(credential)}\n"  # CI systems mask a secret reliably only if it is one line.
    if out == "-":
        write_out(text)
    else:
        try:
            write_private(Path(out).resolve(), text.encode())
        except OSError as error:
            raise Invalid(f"Cannot write {out}: {error.strerror}.", "Run the command with another --out.") from None
        fields = to_plain(response)
        print_document(output, {"file": out, **{field: fields[field] for field in ("person", "expire_time", "notes")}})
    for remark in response.notes:
        print_err(remark)
    print_err(
        f"Created credential {name} with the {request.role} role for {_describe_scope(response.person)}. "
        f"It expires at {format_local_time(response.expire_time)}."
    )
    if out != "-":
        print_err(f"Store the content of {out} as the CI secret FAIRLEAD_CREDENTIAL, then delete the file.")


def _check_credential_file(path: Path, own: contexts.Context) -> None:
    """Raise `Invalid` if writing a credential would replace anything but an earlier credential or an empty file."""
    try:
        if not path.exists() or (path.is_file() and not path.stat().st_size):
            return
        if path.is_file() and contexts.load(path).key != own.key:
            return
    except (OSError, Invalid):
        pass
    raise Invalid(
        f"{path} exists, and is not an earlier credential.", "Choose another file with --out, or use --out -."
    )


@app.command("ls", epilog=format_examples("fairlead user ls", "fairlead user ls -o json"))
def ls(context: typer.Context, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List users and credentials, including invited and revoked users.

    A tenant's admin sees only the members of that tenant.
    """
    users = _list_users(context)
    names = (get_short_name(user.name) for user in users)
    print_list(output, [to_plain(user) for user in users], names, lambda _: _format_users_table(users, time.time()))
    for user in users:
        if user.expires_soon:
            print_err(
                f"Warning: Credential {get_short_name(user.name)} expires at {format_local_time(user.expire_time)}. "
                "To rotate it, repeat its `fairlead user create` command."
            )


@app.command(epilog=format_examples("fairlead user revoke ben@example.com", "fairlead user revoke alice --tenant shop"))
def revoke(
    context: typer.Context,
    name: Name,
    tenant: Annotated[
        str | None, typer.Option("--tenant", metavar="TENANT", help="Tenant of the user. Default: your own, if any.")
    ] = None,
    cluster: Annotated[
        str, typer.Option("--cluster", metavar="CLUSTER", help="Cluster of --tenant. Default: the only cluster.")
    ] = "",
    keep_credentials: Annotated[
        bool,
        typer.Option(
            "--keep-credentials",
            help="Keep the credentials that the user created valid. The user may still have a copy of them.",
        ),
    ] = False,
    unseen: Annotated[
        bool,
        typer.Option(
            "--unseen",
            help="Revoke the user even if `fairlead user ls` does not list them. A user is not listed if their "
            "certificate is from an older Fairlead version and has not been used since the upgrade.",
        ),
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
) -> None:
    """Revoke a user's access immediately.

    Revokes the user's certificates, dashboard sessions, invitations and join tokens, and cancels their active API
    calls. Access through the kubectl exec plugin ends within 10 minutes. The command lists the user's static
    kubeconfigs, which remain valid.

    The credentials that the user created are revoked too, because the user had their private keys.
    """
    name = qualify_name(context, name, cluster, tenant)
    credentials = _report_dependents(context, name, keep_credentials)
    if dry_run:
        users = [user for user in _list_users(context) if user.name == f"people/{name}"]
        if not (users or unseen):
            raise Missing(f"User {name} not found.", "Run `fairlead user ls` to list users.")
        data = {"person": to_plain(users[0]) if users else None, "revoked_credentials": credentials}
        table = _format_users_table(users, time.time())
        exit_with_preview(output, data, f"This will revoke all credentials and join tokens of user {name}.", table)
    confirm_on_terminal(f"Revoke all credentials of user {name}?", yes)
    request = pb.RevokePersonRequest(name=f"people/{name}", unseen=unseen, keep_credentials=keep_credentials)
    response = run_with_client(context, lambda client: client.call(client.people.RevokePerson, request))
    canceled_note = f" Active API calls canceled: {response.ended_calls}." if response.ended_calls else ""
    print_result(output, to_plain(response), lambda: f"Revoked user {name}.{canceled_note}")
    for remark in (*response.notes, *_list_revocation_notes(response, name, get_global_options(context).program)):
        print_err(remark)


def _report_dependents(context: typer.Context, name: str, keep_credentials: bool) -> list[str]:
    """Name a user's invitees and credentials, and return the resource names of the credentials to revoke.

    A failed listing must not prevent the revocation.
    """
    try:
        users = _list_users(context)
    except FairleadError as error:
        print_err(f"Warning: Could not list the users whom {name} invited. {error.message}")
        print_err(f"Those users keep their access. Run `{get_global_options(context).program} user ls` to review them.")
        if not keep_credentials:
            print_err(f"Any credentials that {name} created will be revoked too.")
        return []
    _report_invitees(users, name)
    return _report_credentials(users, name, keep_credentials)


def _report_invitees(users: list[pb.Person], name: str) -> None:
    """Warn about the active users whom a user invited."""
    invited = (user for user in users if user.inviter == name and not user.is_credential)
    invitees = [get_short_name(user.name) for user in invited if user.state == "active"]
    if others := [invitee for invitee in invitees if invitee != name]:
        print_err(f"Warning: These users, whom {name} invited, keep their access: {', '.join(others)}.")


def _report_credentials(users: list[pb.Person], name: str, keep_credentials: bool) -> list[str]:
    """Name the credentials that a user created, and return the resource names of those to revoke."""
    credentials = [user.name for user in users if name in user.creators]
    listed = ", ".join(map(get_short_name, credentials))
    if credentials and keep_credentials:
        print_err(f"Warning: These credentials stay valid, and {name} may have a copy of them: {listed}.")
        return []
    if credentials:
        print_err(f"These credentials, which {name} created, will be revoked too: {listed}.")
        print_err("Jobs that use them will fail. To keep them, add --keep-credentials.")
    return credentials


def _list_users(context: typer.Context) -> list[pb.Person]:
    return run_with_client(
        context, lambda client: client.pages(client.people.ListPeople, pb.ListPeopleRequest(), "people")
    )


def _list_revocation_notes(response: pb.RevokePersonResponse, name: str, program: str) -> Iterator[str]:
    """Yield what a revocation changed in addition to the user's API access, and which access remains."""
    can_be_admin = response.person.role in (UserRole.ADMIN, "")  # An unseen user's role is unknown.
    audit_command = f"`{program} user audit ls --user {shlex.quote(name)}`"
    if not response.credential_ttl_seconds:  # an older controller
        if can_be_admin:
            yield f"Kubeconfigs and join tokens that this user created remain valid. Run {audit_command} to find them."
        return
    if response.revoked_credentials:
        names = ", ".join(map(get_short_name, response.revoked_credentials))
        yield f"Revoked credentials: {names}. To replace them, run `{program} user create`."
    if response.revoked_tokens:
        yield f"Revoked join tokens: {', '.join(map(get_short_name, response.revoked_tokens))}."
    yield f"Short-lived Kubernetes credentials of {name} expire within {response.credential_ttl_seconds // 60} minutes."
    if response.valid_kubeconfigs:
        yield format_remaining_kubeconfigs(response.valid_kubeconfigs, name, program)
    if can_be_admin and not response.person.clusters:
        yield f"If {name} has the encryption key, {name} can still decrypt any backup of the fleet that they obtain."
    if can_be_admin:
        yield (
            "Kubeconfigs from older Fairlead versions, and credentials that the user created inside a cluster, also "
            "remain valid. See docs/reference/access.md#revoke-a-user."
        )
    elif response.person.role in (UserRole.TENANT_DEVELOPER, UserRole.TENANT_ADMIN):
        yield "Secrets and service account tokens that the user copied from the tenant remain valid."


def _describe_scope(user: pb.Person) -> str:
    """Return the clusters that a user's role applies to, or "all clusters"."""
    return ",".join(user.clusters) or "all clusters"


def _format_users_table(users: Sequence[pb.Person], now: float) -> str:
    """Format the table of users with their role, scope, state and expiry."""
    rows = [
        (
            get_short_name(user.name),
            user.role,
            _describe_scope(user),
            "active (credential)" if user.is_credential else user.state,
            format_time_ago(user.last_seen_time, now),
            format_time_until(user.expire_time, now),
            user.inviter,
        )
        for user in users
    ]
    return format_table(("NAME", "ROLE", "SCOPE", "STATE", "LAST SEEN", "EXPIRES", "INVITED BY"), rows)
