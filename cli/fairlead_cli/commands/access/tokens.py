"""`fairlead node token`: create, ls, revoke."""

from __future__ import annotations

import re
import time
from textwrap import wrap
from typing import Annotated

import typer

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    print_list,
    print_result,
)
from fairlead_cli.render.console import colorize
from fairlead_cli.render.nodes import format_tokens_table
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import (
    format_duration,
    format_iso_time,
    format_local_time,
    get_short_name,
    to_epoch_seconds,
)
from fairlead_wire.errors import Invalid, Problem, Refused
from fairlead_wire.util.durations import to_seconds

ClusterOption = Annotated[
    str,
    typer.Option("--cluster", metavar="CLUSTER", help="Reserve the nodes that join with the token for this cluster."),
]
LabelsOption = Annotated[
    list[str] | None,
    typer.Option(
        "--label",
        metavar="KEY=VALUE",
        help="Label for the nodes that join with the token. To label only some nodes, add a condition: "
        "'KEY=VALUE if cpus>=16'. Can be repeated.",
    ),
]
_TTL_HELP = "Token lifetime, such as 30m, 1h or 2d. Maximum: 7d"
TtlOption = Annotated[str, typer.Option("--ttl", metavar="TIME", help=f"{_TTL_HELP}.")]
CountOption = Annotated[
    int,
    typer.Option(
        "--count",
        metavar="N",
        min=1,
        max=1000,
        help="Number of servers that can join with the token. Each server can use it once.",
    ),
]
ApproveOption = Annotated[
    bool, typer.Option("--approve", help="Require approval with `fairlead node approve` before a server joins.")
]


DEFAULT_IMAGE_ADVICE = (
    "First load the agent image {} on the server: `fairlead images bundle load FILE agent --to ssh://root@SERVER`."
)
"""The advice to show when an older controller sends none."""

app = create_group_app("token", "Manage join tokens.")


@app.command(
    epilog=format_examples(
        "fairlead node token create --cluster main",
        "fairlead node token create --cluster main --label disk=ssd --label zone=a",
        "fairlead node token create --cluster main --count 12  # one join command for 12 servers",
        "fairlead node token create --cluster main --count 40 --label 'rack=1 if name=r1-*' --label 'size=big if "
        "cpus>=16'",
        "fairlead node token create --cluster main --count 40 --ttl 7d --approve  # each server requires approval",
        "fairlead node token create --cluster main --pool batch --count 20 --ttl 365d  # for an autoscaler",
        "fairlead node token create --cluster main --ttl 10m -o json | jq -r .command",
    )
)
def create(
    context: typer.Context,
    cluster: ClusterOption = "",
    label: LabelsOption = None,
    ttl: Annotated[str, typer.Option("--ttl", metavar="TIME", help=f"{_TTL_HELP}, or 730d with --pool.")] = "1h",
    count: CountOption = 1,
    approve: ApproveOption = False,
    pool: Annotated[
        str,
        typer.Option(
            "--pool",
            metavar="POOL",
            help="Create a token for an autoscaler's user data. --count then limits the pool's nodes at any one "
            "time. Fairlead forgets a node that is offline for 30 minutes.",
        ),
    ] = "",
    long: Annotated[
        bool, typer.Option("--long", help="Print the full join command, which needs no curl and accepts agent options.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create a join token and print the join command.

    Run the join command on a server to add the server to the fleet as a node. The token expires after --ttl. It admits
    one server unless you set --count. Anyone who has the token can add a node, so treat it like a password. With
    --approve, each server must also be approved with `fairlead node approve`.

    A label can have a condition: 'size=big if cpus>=16 and memory>=64GiB'. Conditions can test name (a pattern such as
    name=rack1-*), architecture, cpus and memory. If several labels have the same key, the first matching condition
    wins, and a plain KEY=VALUE is the fallback.
    """
    response = request_join_token(context, cluster, label or [], ttl, count, approve, pool)
    data = {
        "id": get_short_name(response.token.name),
        "token": response.secret,
        "command": response.command,
        "short_command": response.short_command,
        "image": response.image,
        "expires": format_iso_time(response.token.expire_time),
    }
    print_result(output, data, lambda: format_join_instructions(response, time.time(), long))


@app.command("ls", epilog=format_examples("fairlead node token ls", "fairlead node token ls -o json"))
def ls(context: typer.Context, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List join tokens, newest first.

    Token secrets are not stored, so they cannot be shown again.
    """
    tokens = run_with_client(
        context, lambda client: client.pages(client.tokens.ListTokens, nodes_pb2.ListTokensRequest(), "tokens")
    )
    names = (get_short_name(token.name) for token in tokens)
    print_list(output, [to_plain(token) for token in tokens], names, lambda _: format_tokens_table(tokens, time.time()))


@app.command(epilog=format_examples("fairlead node token revoke 3f2a91c07d"))
def revoke(
    context: typer.Context,
    identifier: Annotated[str, typer.Argument(metavar="ID", help="Token ID, from `fairlead node token ls`.")],
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Revoke a join token.

    Nodes that have already joined with the token are not affected.
    """
    request = nodes_pb2.RevokeTokenRequest(name=f"tokens/{identifier}")
    run_with_client(context, lambda client: client.call(client.tokens.RevokeToken, request))
    print_result(output, {"name": request.name}, lambda: f"Revoked token {identifier}.")


def request_join_token(
    context: typer.Context, cluster: str, label: list[str], ttl: str, count: int, approve: bool, pool: str = ""
) -> nodes_pb2.CreateTokenResponse:
    """Create a join token and return it with the command that uses it.

    If the controller is too old for one of the options, this revokes the token and raises `Refused`.
    """
    rules = [text for text in label if " if " in text]
    request = nodes_pb2.CreateTokenRequest(
        labels=parse_labels([text for text in label if text not in rules]),
        cluster=cluster,
        ttl_seconds=parse_duration(ttl),
        count=count,
        label_rules=rules,
        approve=approve,
        pool=pool,
    )

    async def create_and_verify(client: Client) -> nodes_pb2.CreateTokenResponse:
        response: nodes_pb2.CreateTokenResponse = await client.call(client.tokens.CreateToken, request)
        if count > 1 and response.token.count != count:
            await client.call(client.tokens.RevokeToken, nodes_pb2.RevokeTokenRequest(name=response.token.name))
            raise Refused(
                "The controller is too old to support --count.",
                "Upgrade the controller, or run `fairlead node token create` once for each server.",
            )
        if (list(response.token.label_rules), response.token.approve) != (rules, approve):
            await client.call(client.tokens.RevokeToken, nodes_pb2.RevokeTokenRequest(name=response.token.name))
            raise Refused(
                "The controller is too old to support --approve or --label 'KEY=VALUE if CONDITION'.",
                "Upgrade the controller, or omit --approve and use only --label KEY=VALUE.",
            )
        if response.token.pool != pool:
            await client.call(client.tokens.RevokeToken, nodes_pb2.RevokeTokenRequest(name=response.token.name))
            raise Refused("The controller is too old to support --pool.", "Upgrade the controller.")
        return response

    return run_with_client(context, create_and_verify)


def format_join_instructions(response: nodes_pb2.CreateTokenResponse, now: float, long: bool = False) -> str:
    """Return the instructions for joining a server, starting with how to get the agent image if that is needed."""
    count = response.token.count
    short_command = "" if long else response.short_command
    usage = f"can be used by {count} servers, once each" if count > 1 else "can be used once"
    if response.token.pool:
        usage = f"keeps up to {count} {'node' if count == 1 else 'nodes'} in pool {response.token.pool} at a time"
    remaining = format_duration(to_epoch_seconds(response.token.expire_time) - now)
    image_advice = get_image_advice(response)
    subcommand = "pending" if response.token.approve else "ls"
    return "\n".join(
        [
            *(colorize(f"# {line}", "dim") for line in wrap(image_advice, 100, break_on_hyphens=False)),
            *([""] if image_advice else []),
            colorize(f"# Run as root on {'each' if count > 1 else 'the'} server:", "dim"),
            short_command or response.command,
            "",
            *([colorize("# For a server without curl, create a token with --long.", "dim")] if short_command else []),
            colorize(
                f"# The token {usage}. It expires at {format_local_time(response.token.expire_time)} (in {remaining}).",
                "dim",
            ),
            colorize(
                f"# Then run `fairlead node {subcommand}` to see the {'servers' if count > 1 else 'server'}.", "dim"
            ),
        ]
    )


def get_image_advice(response: nodes_pb2.CreateTokenResponse) -> str:
    """Return how to get the agent image onto a server, or an empty string if the fleet can supply it."""
    return "" if response.image_source else response.image_advice or DEFAULT_IMAGE_ADVICE.format(response.image)


def parse_labels(texts: list[str]) -> dict[str, str]:
    """Parse KEY=VALUE arguments into a mapping. Raises `Invalid` with every malformed argument."""
    problems = [
        Problem("--label", f"{text!r} is not in KEY=VALUE format, such as disk=ssd")
        for text in texts
        if "=" not in text
    ]
    if problems:
        raise Invalid("Each label must have a key and a value.", "Use the form `--label KEY=VALUE`.", problems)
    return dict(text.split("=", 1) for text in texts)


def parse_duration(text: str) -> int:
    """Parse a duration such as "90", "30m", "1h" or "2d" into seconds. Raises `Invalid`."""
    match = re.fullmatch(r"(\d{1,9})(s|m|min|h|d)?", text.strip())
    total = int(to_seconds(match[1] + (match[2] or "s"))) if match else 0
    if not 0 < total < 2**31:
        raise Invalid(f"{text!r} is not a valid duration.", "Use a value such as 30m, 1h or 2d.")
    return total
