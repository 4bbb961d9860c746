"""`fairlead user sso`: set, show, unset, allow."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1 import sso_pb2 as pb
from fairlead_cli.commands.access.tokens import parse_duration
from fairlead_cli.commands.registries import STDIN, read_ca_file
from fairlead_cli.framework.options import create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.tables import format_fields, format_table
from fairlead_wire.errors import Invalid
from fairlead_wire.security.sso import USER_PREFIX
from fairlead_wire.util.text_files import read_stream_text, read_text

SET_TIMEOUT_SECONDS = 30.0
OFF_MESSAGE = "Single sign-on is off. Run `fairlead user sso set --help` to learn how to configure an OIDC provider."

app = create_group_app("sso", "Manage single sign-on (OIDC) and group roles.")


@app.command(
    "set",
    epilog=format_examples(
        "fairlead user sso set https://dex.example.com --client-id fairlead --group platform=admin",
        "fairlead user sso set https://id.example.com --client-id fl --client-secret-file - --group "
        "dev=operator:staging",
    ),
)
def set_provider(
    context: typer.Context,
    issuer: Annotated[str, typer.Argument(metavar="ISSUER", help="Issuer URL of the OIDC provider.")],
    client_id: Annotated[str, typer.Option("--client-id", metavar="ID", help="Client ID that the provider assigned.")],
    group: Annotated[
        list[str],
        typer.Option(
            "--group",
            metavar="GROUP=ROLE[:CLUSTERS]",
            help="Grant a role to a group, optionally only for comma-separated clusters. A tenant role needs its "
            "tenant, as in shop-devs=tenant-developer:main/shop. Can be repeated.",
        ),
    ],
    client_secret_file: Annotated[
        str,
        typer.Option(
            "--client-secret-file",
            metavar="FILE",
            help="Read the client secret from FILE, or from stdin with -. Default: no secret (a public client).",
        ),
    ] = "",
    keep_client_secret: Annotated[
        bool, typer.Option("--keep-client-secret", help="Keep the stored secret of the same issuer and client ID.")
    ] = False,
    ca_file: Annotated[
        str,
        typer.Option(
            "--ca-file",
            metavar="FILE",
            help="Verify the provider with the CA certificates in FILE (PEM or DER). Default: the public CAs.",
        ),
    ] = "",
    scope: Annotated[
        list[str] | None,
        typer.Option(
            "--scope",
            metavar="SCOPE",
            help="Scope to request in addition to openid. Can be repeated. Default: email, profile and groups, if the "
            "provider supports them.",
        ),
    ] = None,
    username_claim: Annotated[
        str, typer.Option("--username-claim", metavar="CLAIM", help="Top-level claim with the user name.")
    ] = "email",
    groups_claim: Annotated[
        str, typer.Option("--groups-claim", metavar="CLAIM", help="Top-level claim with the user's groups.")
    ] = "groups",
    session_ttl: Annotated[
        str, typer.Option("--session-ttl", metavar="TIME", help="Session lifetime, from 5m to 24h.")
    ] = "8h",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Configure the OIDC provider and the roles of its groups.

    The controller first checks the provider's discovery document and signing keys. The new settings then replace all
    previous ones. Users in none of the groups cannot log in.

    If the new settings may grant less than the previous ones, all single sign-on users must log in again.
    """
    settings = pb.SsoSettings(
        issuer=issuer,
        client_id=client_id,
        scopes=[name for text in scope or () for name in text.replace(",", " ").split()],
        username_claim=username_claim,
        groups_claim=groups_claim,
        mappings=map(parse_mapping, group),
        session_seconds=parse_duration(session_ttl),
        ca_certificates=read_ca_file(ca_file).decode(),
    )
    request = pb.SetSsoSettingsRequest(
        settings=settings, client_secret=_read_secret(client_secret_file), keep_client_secret=keep_client_secret
    )
    response = run_with_client(
        context, lambda client: client.call(client.sso.SetSsoSettings, request, SET_TIMEOUT_SECONDS)
    )
    print_result(output, to_plain(response), lambda: format_settings(response.settings))
    for note in response.notes:
        print_err(note)
    if response.logged_out_users:
        print_err(f"The new settings may grant less than before. Users logged out: {response.logged_out_users}.")


@app.command(epilog=format_examples("fairlead user sso show", "fairlead user sso show -o json"))
def show(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> None:
    """Show the settings and the login command for users.

    The client secret is encrypted at rest and is never shown.
    """
    request = pb.GetSsoSettingsRequest()
    response = run_with_client(context, lambda client: client.call(client.sso.GetSsoSettings, request))
    is_on = response.HasField("settings")
    print_result(output, to_plain(response), lambda: format_settings(response.settings) if is_on else OFF_MESSAGE)


@app.command(epilog=format_examples("fairlead user sso unset"))
def unset(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> None:
    """Remove the OIDC provider and log out its users.

    This turns single sign-on off and deletes the client secret. Invited users are not affected.
    """
    request = pb.DeleteSsoSettingsRequest()
    response = run_with_client(context, lambda client: client.call(client.sso.DeleteSsoSettings, request))
    message = f"Turned single sign-on off. Users logged out: {response.logged_out_users}."
    print_result(output, to_plain(response), lambda: message if response.deleted else "Single sign-on is already off.")
    for note in response.notes:
        print_err(note)


@app.command(epilog=format_examples("fairlead user sso allow sso:ben@example.com"))
def allow(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NAME", help="User name, from `fairlead user ls`.")],
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Allow a revoked user to log in again.

    After `fairlead user revoke`, a user cannot log in even if the provider still accepts the user. Revoked certificates
    and sessions stay invalid.
    """
    name = USER_PREFIX + name.removeprefix(USER_PREFIX)
    request = pb.AllowSsoUserRequest(name=f"people/{name}")
    response = run_with_client(context, lambda client: client.call(client.sso.AllowSsoUser, request))
    message = f"User {name} can log in again." if response.was_revoked else f"User {name} is not revoked."
    print_result(output, to_plain(response), lambda: message)


def parse_mapping(text: str) -> pb.SsoGroupMapping:
    """Parse GROUP=ROLE[:CLUSTER,...]. The group may contain `=` and `:`, as LDAP and GitHub names do."""
    group, _, access = text.rpartition("=")
    role, has_clusters, clusters = access.partition(":")
    if not group or not role or (has_clusters and not all(clusters.split(","))):
        raise Invalid(
            f"{text!r} is not a valid value for --group.",
            "Use GROUP=ROLE or GROUP=ROLE:CLUSTERS, such as platform=admin or dev=operator:staging,edge.",
        )
    return pb.SsoGroupMapping(group=group, role=role, clusters=clusters.split(",") if clusters else ())


def format_settings(settings: pb.SsoSettings) -> str:
    """Format the provider's settings, the table of groups, and the command that users run to log in."""
    fields = [
        ("Issuer", settings.issuer),
        ("Client ID", settings.client_id),
        ("Client secret", "stored" if settings.has_client_secret else "none (public client)"),
        ("CA", "custom" if settings.ca_certificates else "public CAs"),
        ("Scopes", " ".join(settings.scopes)),
        ("Username claim", settings.username_claim),
        ("Groups claim", settings.groups_claim),
        ("Session lifetime", f"{settings.session_seconds / 3600:.3g} h"),
        ("Redirect URIs", " ".join(settings.redirect_uris)),
    ]
    rows = [(item.group, item.role, ",".join(item.clusters) or "all clusters") for item in settings.mappings]
    # Shells expand the brackets of an IPv6 address.
    address = f"'{settings.login_address}'" if "[" in settings.login_address else settings.login_address
    command = f"Users log in with this command, which contains no secret:\n  fairlead login {address}"
    return "\n\n".join((format_fields(fields), format_table(("GROUP", "ROLE", "SCOPE"), rows), command))


def _read_secret(file: str) -> str:
    """Read the client secret from a file or stdin, so that it never appears in the command line."""
    if not file:
        return ""
    try:
        secret = (read_stream_text(sys.stdin.buffer, "stdin") if file == STDIN else read_text(Path(file))).strip()
    except OSError as error:
        # The argument is not repeated, because it may be the secret itself.
        raise Invalid(
            f"Cannot read the client secret file: {error.strerror}.",
            "Check the path, or use `--client-secret-file -` to read from stdin.",
        ) from None
    if not secret:
        raise Invalid("The client secret is empty.", "For a public client, omit --client-secret-file.")
    return secret
