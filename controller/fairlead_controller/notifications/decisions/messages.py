"""Writes the title and the body of each notification."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import Incident, Tier
from fairlead_wire.protocol.notifications import Delivery, MessageKind

MAX_SUMMARY_LENGTH = 120
MAX_DETAIL_LENGTH = 750
MAX_LISTED_CONCERNS = 5
"""With these limits, a message fits into the 2,000 characters that Discord allows."""


def describe_concerns(concerns: Sequence[Concern]) -> tuple[str, str]:
    """Return the summary and the body for related concerns. The first is explained, and the others are listed."""
    first, *others = dict.fromkeys(concerns)
    paragraphs = [_shorten(f"{first.reason} {first.cause}", MAX_DETAIL_LENGTH // 2)]
    paragraphs.append(f"Next step: {_shorten(first.cure or 'Run `fairlead why`.', MAX_DETAIL_LENGTH)}")
    if others:
        lines = [f"- {_summarize(concern)}" for concern in others[:MAX_LISTED_CONCERNS]]
        if hidden := len(others[MAX_LISTED_CONCERNS:]):
            lines.append(f"- {hidden} more. Run `fairlead status` to list them.")
        paragraphs.append("\n".join(["Also:", *lines]))
    paragraphs.append(f"Code: {first.code}")
    return _summarize(first), "\n\n".join(paragraphs)


def list_named(concerns: Sequence[Concern]) -> list[Concern]:
    """Return the concerns that `describe_concerns` explains or lists."""
    return list(dict.fromkeys(concerns))[: 1 + MAX_LISTED_CONCERNS]


def build_delivery(incident: Incident, url: str) -> Delivery:
    """Return the incident's message, or its resolution if it is resolved."""
    if incident.resolved_at:
        reported = f"{datetime.fromtimestamp(incident.opened_at, UTC):%Y-%m-%d %H:%M} UTC"
        body = f"This problem, which was reported at {reported}, has ended:\n\n{incident.summary}"
        return Delivery(url, MessageKind.RESOLVED, format_title("Resolved", incident.cluster, incident.summary), body)
    if incident.tier.is_failure:
        label, kind = "Failure", MessageKind.FAILURE
    elif incident.tier is Tier.WARNING:
        label, kind = "Warning", MessageKind.WARNING
    else:
        label, kind = "Advice", MessageKind.INFO
    return Delivery(url, kind, format_title(label, incident.cluster, incident.summary), incident.body)


def build_test_delivery(name: str, url: str) -> Delivery:
    """Return the message of `fairlead notify test`."""
    body = f"The destination {name} works. Fairlead sends failures and their resolutions here."
    return Delivery(url, MessageKind.INFO, format_title("Test", "", "Notifications work."), body)


def describe_controller_loss(node: str) -> tuple[str, str]:
    """Return the summary and the body that the holders send. `node` shares the controller's server, or is empty."""
    summary = f"The controller on {node} is unreachable." if node else "The controller is unreachable."
    body = (
        f"{summary} Clusters keep running on the other servers, but Fairlead cannot monitor, change or back up them."
        "\n\nNext step: Check that the server is running, then run `docker logs fairlead-controller` on it. If the "
        "server is lost, run `fairlead status`, which prints the command for a takeover on another server."
        "\n\nCode: controller-unreachable"
    )
    return summary, body


def format_title(label: str, cluster: str, summary: str) -> str:
    """Return a title such as "[Fairlead prod] Failure: web-2 is unreachable"."""
    source = f"Fairlead {cluster}" if cluster else "Fairlead"
    return f"[{source}] {label}: {summary.removesuffix('.')}"


def _summarize(concern: Concern) -> str:
    sentence, separator, _ = concern.reason.partition(". ")
    return _shorten(sentence + separator, MAX_SUMMARY_LENGTH)


def _shorten(text: str, length: int) -> str:
    """Return the first line of a text. Further lines are excerpts of logs, which must not leave the fleet."""
    line = " ".join(text.strip().partition("\n")[0].split())
    return line if len(line) <= length else f"{line[: length - 1]}…"
