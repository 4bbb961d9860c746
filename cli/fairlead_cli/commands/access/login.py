"""`fairlead login`: creates a context with an invitation or single sign-on. The private key is never sent."""

from __future__ import annotations

import asyncio
import re
import sys
import time
from typing import Annotated

import grpc
import typer

from fairlead.api.v1 import people_pb2, people_pb2_grpc
from fairlead.client.endpoints import apply_announcement, read_announcement
from fairlead.client.lifetime import lifetime
from fairlead_cli.commands.access.context import summarize_context
from fairlead_cli.commands.access.outside_address import choose_endpoint, explain_blocked_login
from fairlead_cli.commands.access.sso_login import LoginOptions, log_in_again, log_in_at_address
from fairlead_cli.commands.access.users import UserRole
from fairlead_cli.connection.client import CALL_SECONDS
from fairlead_cli.framework.options import create_command_app, format_examples, get_global_options
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.framework.prompts import run_prompt
from fairlead_cli.kubeconfigs.admin_recovery import save_after_login
from fairlead_cli.local_state import contexts
from fairlead_cli.system.browser import has_display
from fairlead_wire.errors import Exists, Invalid, Missing, Refused, Unreachable
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key
from fairlead_wire.security.join_token import JoinToken, parse_token
from fairlead_wire.security.sso import DEFAULT_REDIRECT_PORT, ENDPOINTS_PATTERN, LoginAddress, find_login_address
from fairlead_wire.security.tls_bootstrap import find_controller, parse_fleet_id
from fairlead_wire.util.text_files import decode_text, normalize_invisible

MAX_INPUT_BYTES = 64 * 1024
_INVITATION_PATTERN = re.compile(rf"(FLT1-[a-z2-7]{{52}}-[a-z2-7]{{26}})@({ENDPOINTS_PATTERN})")
_OVERWRITE_HINT = "Choose another name with --name, or overwrite the context with --force."

app = create_command_app()


@app.command(
    epilog=format_examples(
        "fairlead login",
        "fairlead login --name work < invitation.txt",
        "fairlead login FLS1-...@controller.example.com:7070",
        "fairlead login --device",
    )
)
def login(
    context: typer.Context,
    address: Annotated[
        str, typer.Argument(metavar="ADDRESS", help="Login address for single sign-on, from `fairlead user sso show`.")
    ] = "",
    name: Annotated[
        str,
        typer.Option(
            "--name", metavar="NAME", help="Name of the new context. Default: the controller's hostname or IP address."
        ),
    ] = "",
    force: Annotated[bool, typer.Option("--force", help="Overwrite an existing context with the same name.")] = False,
    invitation: Annotated[
        bool, typer.Option("--invitation", help="Prompt for an invitation even if the context uses single sign-on.")
    ] = False,
    device: Annotated[
        bool | None,
        typer.Option(
            "--device/--browser",
            help="Confirm a code on another device (device flow), or use a browser on this machine. Default: the "
            "browser if this machine has a display.",
            show_default=False,
        ),
    ] = None,
    port: Annotated[
        int,
        typer.Option("--port", metavar="PORT", min=0, max=65_535, help="Loopback port for the browser's redirect."),
    ] = DEFAULT_REDIRECT_PORT,
    role: Annotated[
        UserRole | None, typer.Option(help="Role of the single sign-on session. Default: your highest role.")
    ] = None,
    tenant: Annotated[
        str,
        typer.Option(
            "--tenant",
            metavar="TENANT",
            help="Tenant of the single sign-on session. Default: the tenant of your highest role, if any.",
        ),
    ] = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Log in with an invitation or single sign-on (OIDC).

    The command saves the connection as a context and makes it the current context.

    With an invitation from `fairlead user invite`, paste it at the prompt or pipe it to stdin. Your client certificate
    is valid for 30 days and is renewed automatically when you use it. A fleet admin also receives the encryption key
    and a read-only kubeconfig for `fairlead restore --lost`. A revocation cannot withdraw them.

    With single sign-on, pass the login address the first time. When your session expires, run `fairlead login` without
    arguments to log in to the same context again.

    To log in to an image registry, use `fairlead images registry set`.
    """
    has_sso_options = bool(address or role or tenant) or device is not None or port != DEFAULT_REDIRECT_PORT
    if invitation and has_sso_options:
        raise Invalid("--invitation cannot be combined with single sign-on options.", "Remove either of them.")
    previous = None if invitation else _find_sso_context(name or get_global_options(context).context)
    if device is None:
        device = not has_display()
    options = LoginOptions(device, port, role or "", tenant)
    text = address if has_sso_options else _read_unless_renewing(previous)
    new_context = None if invitation else _try_sso_login(text, previous, name, force, options)
    if new_context is None:
        if has_sso_options:
            raise _build_address_error(address)
        new_context = _log_in_with_invitation(text, name, force)
    contexts.save(new_context)
    contexts.use(new_context.name)
    save_after_login(new_context)
    _print_login(new_context, output)


def _read_unless_renewing(previous: contexts.Context | None) -> str:
    """A piped invitation is used in any context. At a terminal, an SSO context needs no input."""
    return "" if previous and sys.stdin.isatty() else _read_input()


def _try_sso_login(
    text: str, previous: contexts.Context | None, name: str, force: bool, options: LoginOptions
) -> contexts.Context | None:
    """Log in at the address in `text`, or without text to the `previous` SSO context. Return None for other text."""
    if previous and not text.strip():
        return asyncio.run(log_in_again(previous, options))
    if address := find_login_address(normalize_invisible(text)):
        return _log_in_at_address(address, name, force, options)
    return None


def _print_login(new_context: contexts.Context, output: OutputFormat) -> None:
    """Print the user, role and expiry of a new login."""
    summary = summarize_context(new_context, new_context.name)
    expiry = _describe_expiry(new_context) if new_context.sso_endpoint else ""
    text = f"Logged in as {summary['principal']} (role {summary['role']}, context {new_context.name}).{expiry}"
    print_result(output, summary, lambda: f"{text} Next, run `fairlead status` or `fairlead web`.")


def _describe_expiry(context: contexts.Context) -> str:
    return time.strftime(" The session expires at %Y-%m-%d %H:%M.", time.localtime(lifetime(context.certificate).ends))


def _find_sso_context(name: str) -> contexts.Context | None:
    """Return the named or current context if it is saved and was created with single sign-on, or else None."""
    try:
        context = contexts.find(name)
    except (Missing, Invalid):
        return None
    return context if context.sso_endpoint and contexts.get_reference(context) == context.name else None


def _read_input() -> str:
    """Read an invitation or a login address from a prompt or standard input."""
    if sys.stdin.isatty():
        return run_prompt(
            lambda: str(typer.prompt("Paste the invitation (input is hidden)", hide_input=True, err=True)), ""
        )
    return decode_text(sys.stdin.buffer.read(MAX_INPUT_BYTES), "the invitation")


def _derive_context_name(endpoint: str) -> str:
    return re.sub(r"[^\w.]+", "-", endpoint.partition(",")[0].rpartition(":")[0]).strip("-")[:63]


def _log_in_at_address(address: LoginAddress, name: str, force: bool, options: LoginOptions) -> contexts.Context:
    """Log in with single sign-on. Without `force`, only an SSO context of the same controller is overwritten."""
    name = name or _derive_context_name(address.endpoint)
    existing = _find_sso_context(name)
    if (
        contexts.context_path(name).exists()
        and not force
        and not (existing and existing.sso_endpoint in address.endpoint.split(","))
    ):
        raise Exists(f"Context {name} already exists.", _OVERWRITE_HINT)
    return asyncio.run(log_in_at_address(name, address, options))


def _build_address_error(argument: str) -> Invalid:
    """Build the error for a missing or invalid login address, without repeating the argument."""
    if "FLT1-" in argument:
        return Invalid(
            "An invitation is a secret, so it cannot be passed as an argument.",
            "Run `fairlead login --invitation` and paste it at the prompt.",
        )
    return Invalid(
        "The login address is incomplete." if argument else "The context does not use single sign-on.",
        "Pass the address that `fairlead user sso show` prints, from `FLS1` through the port number.",
    )


def _log_in_with_invitation(text: str, name: str, force: bool) -> contexts.Context:
    """Redeem the invitation in a text. Raises `Invalid` if the text has none.

    The invitation may be surrounded by other text or wrapped by a mail client.
    """
    match = _INVITATION_PATTERN.search(normalize_invisible(text)) or _INVITATION_PATTERN.search(
        "".join(normalize_invisible(text).split())
    )
    if match is None:
        raise Invalid("The invitation is incomplete.", "Paste it again, from `FLT1` through the port number.")
    token = parse_token(match[1])
    endpoint = match[2]
    name = name or _derive_context_name(endpoint)
    if contexts.context_path(name).exists() and not force:
        raise Exists(f"Context {name} already exists. The invitation was not used and is still valid.", _OVERWRITE_HINT)
    return asyncio.run(_accept_invitation(name, token, endpoint))


async def _accept_invitation(name: str, token: JoinToken, endpoint: str) -> contexts.Context:
    """Verify the controller, redeem the invitation for a certificate, and return the new context."""
    try:
        address, ca_pem = await find_controller(endpoint.split(","), token.ca_digest)
    except Unreachable as error:
        raise explain_blocked_login(error, endpoint) from None
    except Refused:
        message = (
            f"The server at {endpoint} is not the controller that issued this invitation. The invitation was not "
            "sent to that server."
        )
        raise Refused(message, "Ask the admin who invited you for the controller's address.") from None
    key = generate_key()
    fleet_id = parse_fleet_id(ca_pem)
    request = people_pb2.AcceptInvitationRequest(secret=token.secret, csr=build_csr(key))
    async with open_channel(address, Credentials(fleet_id, ca_pem)) as channel:
        try:
            call = people_pb2_grpc.InvitationServiceStub(channel).AcceptInvitation(request, timeout=CALL_SECONDS)
            response = await call
            announcement = read_announcement(await call.trailing_metadata())
        except grpc.RpcError as error:
            raise from_rpc_error(error) from None
    fleet_endpoint = choose_endpoint(response.fleet_endpoint, address, announcement.enrollment if announcement else ())
    context = contexts.Context(
        name, fleet_endpoint, fleet_id, ca_pem.decode(), response.certificate, encode_key_pem(key).decode()
    )
    return apply_announcement(context, announcement) if announcement else context
