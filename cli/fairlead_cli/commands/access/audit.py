"""`fairlead user audit`: ls, follow, verify."""

from __future__ import annotations

import io
import json
from collections.abc import Iterable, Iterator
from contextlib import aclosing
from itertools import chain
from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1 import audit_pb2 as pb
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, format_stream_item, print_result
from fairlead_cli.render.console import colorize, print_err, print_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.errors import Invalid
from fairlead_wire.security.audit_chain import (
    OUTCOME_ABANDONED,
    OUTCOME_DONE,
    OUTCOME_REQUESTED,
    AuditLine,
    ChainVerifier,
    describe_missing_lines,
)

VERIFY_TIMEOUT_SECONDS = 3600.0
MAX_LINE_LENGTH = 64 * 1024
UserOption = Annotated[str, typer.Option("--user", metavar="NAME", help="Show only entries for this user's actions.")]

app = create_group_app("audit", "View, export and verify the audit log.")


@app.command(
    "ls",
    epilog=format_examples("fairlead user audit ls --user maria", "fairlead user audit ls --all -o json > audit.jsonl"),
)
def ls(
    context: typer.Context,
    user: UserOption = "",
    last: Annotated[
        int, typer.Option("--last", "-n", min=1, max=1000, help="Number of most recent entries to show.")
    ] = 50,
    whole: Annotated[bool, typer.Option("--all", help="Show the entire audit log.")] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List audit log entries, oldest first.

    The audit log records changes, denied requests and access to logs. With -o json, each entry is printed as one line
    (JSON Lines).
    """

    async def work(client: Client) -> None:
        if whole:
            async for response in client.stream(
                client.audit.WatchAudit, pb.WatchAuditRequest(principal=user, once=True)
            ):
                _print_lines(response.lines, output)
        else:
            _print_lines(
                (await client.call(client.audit.ListAudit, pb.ListAuditRequest(principal=user, page_size=last))).lines,
                output,
            )

    run_with_client(context, work)


@app.command(
    epilog=format_examples("fairlead user audit follow", "fairlead user audit follow --after 0 -o json > audit.jsonl")
)
def follow(
    context: typer.Context,
    user: UserOption = "",
    after: Annotated[
        int | None,
        typer.Option(
            min=0, metavar="NUMBER", help="Show the entries that follow this entry number. Default: only new entries."
        ),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Stream audit log entries until you press Ctrl-C.

    No entries are lost if the controller restarts.
    """

    async def work(client: Client) -> None:
        newest = (await client.call(client.audit.ListAudit, pb.ListAuditRequest(page_size=1))).lines
        request = pb.WatchAuditRequest(
            principal=user, after=sum(line.number for line in newest) if after is None else after
        )
        async for response in client.following(client.audit.WatchAudit, request):
            _print_lines(response.lines, output)
            request.after = response.lines[-1].number

    run_with_client(context, work)


@app.command(epilog=format_examples("fairlead user audit verify", "fairlead user audit verify --file audit.jsonl"))
def verify(
    context: typer.Context,
    file: Annotated[
        Path | None,
        typer.Option(
            "--file",
            "-f",
            metavar="FILE",
            help="Also compare the audit log with this file, an earlier export from "
            "`fairlead user audit ls --all -o json`.",
        ),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Check the audit log for tampering.

    Each entry includes the hash of the previous entry. This command verifies those hashes, and exits with code 1 if an
    entry was modified or deleted.

    Use --file to compare the log with a copy that you keep elsewhere. This also detects whether the controller's
    database was replaced with an older backup.
    """
    first_number, verifier = (1, ChainVerifier()) if file is None else _verify_export(file)

    async def work(client: Client) -> pb.VerifyAuditResponse:
        result: pb.VerifyAuditResponse = await client.call(
            client.audit.VerifyAudit, pb.VerifyAuditRequest(), VERIFY_TIMEOUT_SECONDS
        )
        if file is not None:
            verifier.breaks += await _compare_export(client, first_number, verifier.last, result.expired_lines)
        result.breaks.extend(f"{file}: {message}" for message in verifier.breaks)
        return result

    result = run_with_client(context, work)
    summary = (
        f"The audit log is intact: {result.lines - result.expired_lines:,} entries, last hash {result.hash or '-'}."
    )
    print_result(output, to_plain(result), lambda: "\n".join(result.breaks) or summary)
    if result.breaks:
        raise typer.Exit(1)
    if file is not None:
        print_err(f"{file} is an unmodified copy of entries {first_number:,} to {verifier.last.number:,}.")


def _verify_export(file: Path) -> tuple[int, ChainVerifier]:
    """Verify the hash chain of an export, and return its first line number and the result. Raises `Invalid`."""
    lines = _read_lines(file)
    first = next(lines, None)
    if first is None or not first.number:
        raise Invalid(
            f"{file} contains no audit log entries.",
            "Export the audit log with `fairlead user audit ls --all -o json`.",
        )
    verifier = ChainVerifier(AuditLine(first.number - 1, hash=first.previous) if first.number > 1 else None)
    verifier.verify_lines(chain([first], lines))
    return first.number, verifier


async def _compare_export(client: Client, first_number: int, last: AuditLine, expired_count: int) -> list[str]:
    """Return the differences between the ends of an export and the controller's audit log."""
    differences = []
    if first_number > expired_count + 1:
        differences.append(describe_missing_lines(expired_count + 1, first_number - 1))
    if 0 < last.number <= expired_count:
        differences.append("Cannot compare the copy, because all of its entries have expired. Use a newer export.")
    elif await _fetch_hash(client, last.number) != last.hash:
        differences.append(
            f"Entry {last.number} of the exported copy is missing or different on the controller. "
            "Either the copy or the controller's audit log was modified or rolled back."
        )
    return differences


async def _fetch_hash(client: Client, number: int) -> str:
    """Return the hash of the controller's first audit line from `number` on, or an empty string if there is none."""
    async with aclosing(
        client.stream(client.audit.WatchAudit, pb.WatchAuditRequest(after=number - 1, once=True))
    ) as responses:
        response = await anext(responses, None)
    return str(response.lines[0].hash) if response else ""


def _read_lines(path: Path) -> Iterator[AuditLine]:
    """Yield the lines of an exported audit log. Raises `Invalid` for a malformed line.

    UTF-16 is accepted too, because PowerShell's `>` writes it.
    """
    with path.open("rb") as file, io.TextIOWrapper(file, json.detect_encoding(file.peek(4)), "replace") as reader:
        for line_number, text in enumerate(iter(lambda: reader.readline(MAX_LINE_LENGTH), ""), 1):
            if text.strip():
                yield _parse_line(text, f"{path}:{line_number}")


def _parse_line(text: str, location: str) -> AuditLine:
    """Parse one JSON line of an exported audit log. `location` is "file:line" for the error message."""
    try:
        return AuditLine(**to_plain(pb.AuditLine(**json.loads(text))))
    except (ValueError, TypeError):
        raise Invalid(
            f"{location} is not a valid audit log entry.",
            "Each line must be one JSON object. Export the audit log with `fairlead user audit ls --all -o json`.",
        ) from None


def _print_lines(lines: Iterable[pb.AuditLine], output: OutputFormat) -> None:
    """Print audit log lines as text, JSON or YAML."""
    for line in lines:
        if output is OutputFormat.JSON:  # ASCII only, so that no code page conversion changes the hashed content
            print_out(json.dumps(to_plain(line)))
        else:
            print_out(
                _format_line(line) if output is OutputFormat.TABLE else format_stream_item(output, to_plain(line))
            )


def _format_line(line: pb.AuditLine) -> str:
    """Format an audit line for the terminal."""
    call = f"{line.principal}  {line.method} {line.subject}".rstrip()
    outcome = colorize(
        line.outcome, {OUTCOME_REQUESTED: "dim", OUTCOME_DONE: "green", OUTCOME_ABANDONED: ""}.get(line.outcome, "red")
    )
    request = f"request {line.request}" if line.request else ""
    details = ", ".join(filter(None, (line.address, request)))
    suffix = f"  ({details})" if details else ""
    return f"{colorize(f'#{line.number} {line.time}', 'dim')}  {call}: {outcome}{colorize(suffix, 'dim')}"
