"""`fairlead user context`: ls, show, use, rm. Needs no controller."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Annotated, Any

import typer

from fairlead.client.endpoints import list_candidates
from fairlead_cli.framework.options import DryRunFlag, YesFlag, create_group_app, format_examples, get_global_options
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    exit_with_preview,
    format_document,
    print_list,
    print_result,
)
from fairlead_cli.framework.prompts import confirm_on_terminal
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.contexts import Context
from fairlead_cli.render.console import print_out
from fairlead_cli.render.tables import format_fields, format_table
from fairlead_wire.display.formatting import format_duration
from fairlead_wire.errors import Invalid, Missing

app = create_group_app("context", "Manage contexts (saved controller connections).")


@app.command("ls", epilog=format_examples("fairlead user context ls", "fairlead user context ls -o json"))
def ls(context: typer.Context, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List contexts.

    The current context is marked with *.
    """
    current = get_global_options(context).context or contexts.current_name()
    summaries = [_summarize_context_file(name, current) for name in contexts.names()]
    print_list(output, summaries, contexts.names(), lambda _: _format_contexts_table(summaries))


@app.command(epilog=format_examples("fairlead user context show", "fairlead user context show lab"))
def show(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="[CONTEXT]", help="Context name. Default: the current context.")] = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show the details of a context.

    The private key is not shown.
    """
    selected = contexts.find(name or get_global_options(context).context)
    summary = summarize_context(selected, contexts.current_name())
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, summary))
        return
    labels = ("Context", "Endpoint", "User", "Role", "Certificate expires")
    rows = list(zip(labels, _format_context_row(summary), strict=True))
    print_out(format_fields([*rows, ("Fleet", selected.fleet_id), ("File", selected.file)]))


@app.command(epilog=format_examples("fairlead user context use lab"))
def use(
    name: Annotated[str, typer.Argument(metavar="CONTEXT", help="Context name, from `fairlead user context ls`.")],
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Switch to another context."""
    contexts.use(name)
    print_result(output, {"name": name}, lambda: f"Switched to context {name}.")


@app.command(epilog=format_examples("fairlead user context rm spare"))
def rm(
    name: Annotated[str, typer.Argument(metavar="CONTEXT", help="Context name, from `fairlead user context ls`.")],
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a context from this machine.

    Also deletes the context's private key. Nothing changes on the controller, and the certificate is not revoked.
    """
    if dry_run:
        if not (path := contexts.context_path(name)).exists():
            raise Missing(f"Context {name!r} not found.", "Run `fairlead user context ls` to list contexts.")
        exit_with_preview(output, {"name": name}, f"This will delete context {name} and its private key: {path}")
    confirm_on_terminal(f"Delete context {name} and its private key?", yes)
    contexts.remove(name)
    print_result(output, {"name": name}, lambda: f"Deleted context {name} from this machine.")


def _format_contexts_table(summaries: Sequence[dict[str, Any]]) -> str:
    """Format the table of saved controller connections (contexts), or a hint if there is none."""
    if not summaries:
        return (
            "No contexts found. Run `fairlead login` to connect to a controller, or create one with "
            "`fairlead install` or `fairlead lab up`."
        )
    headers = ("", "NAME", "ENDPOINT", "USER", "ROLE", "CERTIFICATE EXPIRES")
    return format_table(
        headers, [("*" if summary["current"] else " ", *_format_context_row(summary)) for summary in summaries]
    )


def _summarize_context_file(name: str, current: str) -> dict[str, Any]:
    """Load a saved controller connection (a context) and return the fields that are safe to display.

    An invalid file gives an empty summary, so that it does not hide the others.
    """
    try:
        return summarize_context(contexts.load(contexts.context_path(name)), current)
    except Invalid:
        return summarize_context(Context(name, "", "", "", "", ""), current)


def summarize_context(context: Context, current: str) -> dict[str, Any]:
    """Return the fields of a context that are safe to display, including the identity in its certificate."""
    from cryptography import x509

    from fairlead_wire.security.identity import parse_principal

    try:
        certificate = x509.load_pem_x509_certificate(context.certificate.encode())
    except ValueError:
        principal = None
        expiry = None
    else:
        principal = parse_principal(certificate)
        expiry = certificate.not_valid_after_utc
    return {
        "name": context.name,
        "current": context.name == current,
        "endpoint": context.endpoint,
        "endpoints": list(list_candidates(context)) if context.endpoint else [],
        "fleet_id": context.fleet_id,
        "principal": principal.name if principal else None,
        "role": str(principal.role) if principal else None,
        "expires": expiry.isoformat().replace("+00:00", "Z") if expiry else None,
        "seconds_left": int(expiry.timestamp() - time.time()) if expiry else None,
    }


def _format_context_row(summary: dict[str, Any]) -> tuple[str, ...]:
    """Return the table cells for a context summary."""
    seconds_left = summary["seconds_left"]
    if seconds_left is None:
        expiry = "unreadable"
    elif seconds_left > 0:
        expiry = f"in {format_duration(seconds_left)}"
    else:
        expiry = f"expired {format_duration(-seconds_left)} ago"
    return summary["name"], summary["endpoint"], summary["principal"] or "", summary["role"] or "", expiry
