"""`fairlead user`: invite, ls, revoke."""

from __future__ import annotations

import shlex
import time
from collections.abc import Iterator, Sequence
from enum import StrEnum
from typing import Annotated

import typer

from fairlead.api.v1 import people_pb2 as pb
from fairlead_cli.client import Client
from fairlead_cli.commands.access.kubeconfig_table import format_remaining_kubeconfigs
from fairlead_cli.commands.access.outside_address import add_own_route
from fairlead_cli.commands.access.tokens import parse_duration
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
    print_list,
    print_result,
)
from fairlead_cli.framework.prompts import confirm_on_terminal
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_local_time, format_time_ago, format_time_until, get_short_name
from fairlead_wire.errors import FairleadError, Missing


class UserRole(StrEnum):
    """The roles that a user can have."""

    VIEWER = "viewer"
    OPERATOR = "operator"
    ADMIN = "admin"


Name = Annotated[str, typer.Argument(metavar="NAME", help="User name, as shown in events and the audit log.")]

app = create_group_app("user", "Manage users and their roles (RBAC).")


@app.command(
    epilog=format_examples(
        "fairlead user invite maria --role admin",
        "fairlead user invite ben@example.com --role operator --cluster staging --cluster edge",
    )
)
def invite(
    context: typer.Context,
    name: Name,
    role: Annotated[UserRole, typer.Option(help="Role to grant to the user.")] = UserRole.VIEWER,
    cluster: Annotated[
        list[str] | None,
        typer.Option(
            "--cluster",
            metavar="CLUSTER",
            help="Limit the role to this cluster. Can be repeated. Default: all clusters.",
        ),
    ] = None,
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
    request = pb.InvitePersonRequest(
        name=f"people/{name}", role=role, clusters=cluster, ttl_seconds=parse_duration(ttl)
    )

    async def create_invitation(client: Client) -> pb.InvitePersonResponse:
        response: pb.InvitePersonResponse = await client.call(client.people.InvitePerson, request)
        response.invitation = add_own_route(response.invitation, client.context)
        return response

    response = run_with_client(context, create_invitation)
    for remark in response.notes:
        print_err(remark)
    if output is OutputFormat.TABLE:
        grant = f"the {role} role for {_describe_scope(response.person)}"
        until = format_local_time(response.expire_time)
        print_err(
            f"This invitation grants {name} {grant}. The user must paste it into `fairlead login` before {until}:"
        )
    print_result(output, to_plain(response), lambda: response.invitation)


@app.command("ls", epilog=format_examples("fairlead user ls", "fairlead user ls -o json"))
def ls(context: typer.Context, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List users, including invited and revoked users."""
    users = _list_users(context)
    names = (get_short_name(user.name) for user in users)
    print_list(output, [to_plain(user) for user in users], names, lambda _: _format_users_table(users, time.time()))


@app.command(epilog=format_examples("fairlead user revoke ben@example.com"))
def revoke(
    context: typer.Context,
    name: Name,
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
    """
    _warn_about_invitees(context, name)
    if dry_run:
        users = [user for user in _list_users(context) if user.name == f"people/{name}"]
        if not (users or unseen):
            raise Missing(f"User {name} not found.", "Run `fairlead user ls` to list users.")
        data = {"person": to_plain(users[0]) if users else None}
        table = _format_users_table(users, time.time())
        exit_with_preview(output, data, f"This will revoke all credentials and join tokens of user {name}.", table)
    confirm_on_terminal(f"Revoke all credentials of user {name}?", yes)
    request = pb.RevokePersonRequest(name=f"people/{name}", unseen=unseen)
    response = run_with_client(context, lambda client: client.call(client.people.RevokePerson, request))
    canceled_note = f" Active API calls canceled: {response.ended_calls}." if response.ended_calls else ""
    print_result(output, to_plain(response), lambda: f"Revoked user {name}.{canceled_note}")
    for remark in _list_revocation_notes(response, name, get_global_options(context).program):
        print_err(remark)


def _warn_about_invitees(context: typer.Context, name: str) -> None:
    """Name the active users whom a user invited. A failed listing must not prevent the revocation."""
    try:
        users = _list_users(context)
    except FairleadError as error:
        print_err(f"Warning: Could not list the users whom {name} invited. {error.message}")
        print_err(f"Those users keep their access. Run `{get_global_options(context).program} user ls` to review them.")
        return
    invitees = [get_short_name(user.name) for user in users if user.inviter == name and user.state == "active"]
    if others := [invitee for invitee in invitees if invitee != name]:
        print_err(f"Warning: These users, whom {name} invited, keep their access: {', '.join(others)}.")


def _list_users(context: typer.Context) -> list[pb.Person]:
    return run_with_client(
        context, lambda client: client.pages(client.people.ListPeople, pb.ListPeopleRequest(), "people")
    )


def _list_revocation_notes(response: pb.RevokePersonResponse, name: str, program: str) -> Iterator[str]:
    """Yield what a revocation changed in addition to the user's API access, and which access remains."""
    can_be_admin = response.person.role not in (UserRole.VIEWER, UserRole.OPERATOR)
    audit_command = f"`{program} audit ls --user {shlex.quote(name)}`"
    if not response.credential_ttl_seconds:  # an older controller
        if can_be_admin:
            yield f"Kubeconfigs and join tokens that this user created remain valid. Run {audit_command} to find them."
        return
    if response.revoked_tokens:
        yield f"Revoked join tokens: {', '.join(map(get_short_name, response.revoked_tokens))}."
    yield f"Short-lived Kubernetes credentials of {name} expire within {response.credential_ttl_seconds // 60} minutes."
    if response.valid_kubeconfigs:
        yield format_remaining_kubeconfigs(response.valid_kubeconfigs, name, program)
    if can_be_admin:
        yield (
            "Kubeconfigs from older Fairlead versions, and credentials that the user created inside a cluster, also "
            "remain valid. See docs/guides/access.md#users-and-rbac."
        )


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
            user.state,
            format_time_ago(user.last_seen_time, now),
            format_time_until(user.expire_time, now),
            user.inviter,
        )
        for user in users
    ]
    return format_table(("NAME", "ROLE", "SCOPE", "STATE", "LAST SEEN", "EXPIRES", "INVITED BY"), rows)
