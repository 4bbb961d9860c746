"""The input and output of the program that sends notifications. The controller and the agents both run it. No I/O."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from enum import StrEnum

SEND_COMMAND = "send-notifications"
"""The subcommand of `fairlead-controller` that takes the path of a file with deliveries."""
SEND_TIMEOUT_SECONDS = 20.0
"""The limit for all deliveries, after the program has loaded."""
PROXY_SCHEMES = ("http", "https", "all", "no")
"""The prefixes of the proxy variables, such as `https_proxy`."""
NO_RESPONSE = "The service did not respond in time."


class MessageKind(StrEnum):
    """The type of a message, as Apprise names it."""

    FAILURE = "failure"
    WARNING = "warning"
    INFO = "info"
    RESOLVED = "success"


@dataclass(frozen=True)
class Delivery:
    """One message for one destination. Without a `body`, the URL is only validated.

    `proxies` has pairs of a proxy scheme and a value, which can contain a password. They apply to the whole process.
    A paging service groups the messages with one `alert_id`, and a resolution with that ID closes them. With `reopens`,
    the open alert is closed first, because a message that is added to it pages nobody.
    """

    url: str = field(repr=False)
    kind: MessageKind = MessageKind.INFO
    title: str = ""
    body: str = ""
    proxies: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    alert_id: str = ""
    reopens: bool = False


@dataclass(frozen=True)
class Outcome:
    """The result of a delivery. `error` is empty after a success, and never contains a part of the URL.

    `warning` is set if only some recipients got the message. That counts as a success, because a repetition would send
    duplicates to the others. `is_unconfirmed` is set if the message may have arrived despite the error.
    """

    error: str = ""
    is_invalid: bool = False
    service: str = ""
    warning: str = ""
    is_unconfirmed: bool = False


UNCONFIRMED = Outcome(NO_RESPONSE, is_unconfirmed=True)


def encode_deliveries(deliveries: Sequence[Delivery]) -> bytes:
    """Return the program's input."""
    return json.dumps([asdict(delivery) for delivery in deliveries]).encode()


def decode_deliveries(content: bytes) -> list[Delivery]:
    """Parse the program's input."""
    return [
        Delivery(
            item["url"],
            MessageKind(item["kind"]),
            item["title"],
            item["body"],
            tuple((scheme, value) for scheme, value in item.get("proxies", ())),
            item.get("alert_id", ""),
            item.get("reopens", False),
        )
        for item in json.loads(content)
    ]


def encode_outcome(index: int, outcome: Outcome) -> str:
    """Return the line of output for the delivery at `index`."""
    return json.dumps({"index": index, **asdict(outcome)})


def decode_outcomes(output: str, count: int, default: Outcome = UNCONFIRMED) -> list[Outcome]:
    """Return the outcome of each delivery. A delivery without a line has the outcome `default`."""
    outcomes = {}
    for line in output.splitlines():
        with suppress(ValueError, KeyError, TypeError):
            item = json.loads(line)
            outcomes[item["index"]] = Outcome(
                item["error"],
                item["is_invalid"],
                item["service"],
                item.get("warning", ""),
                item.get("is_unconfirmed", False),
            )
    return [outcomes.get(index, default) for index in range(count)]
