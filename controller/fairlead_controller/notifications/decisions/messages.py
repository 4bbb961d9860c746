"""Writes the title and the body of each notification.

The title has the down sites, a lost quorum and the likely cause. The body explains the most serious news, names the
next step for its likely cause, and lists everything else. New alerts come first, because long lists are cut.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import Alert, ConcernKey, Destination, Tier, Topic
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.status.application_concerns import OVERFLOW_SUBJECT, SITE_DOWN
from fairlead_controller.plan.status.checks import QUORUM_LOST
from fairlead_wire.protocol.notifications import Delivery, MessageKind

MAX_SUMMARY_LENGTH = 120
MAX_CAUSE_LENGTH = 600
MAX_STEP_LENGTH = 750
MAX_TITLE_NAMES_LENGTH = 90
MAX_BODY_NAMES_LENGTH = 600
MAX_LISTED_ALERTS = 6
_LABELS = {
    Topic.FAILURE: ("Failure", MessageKind.FAILURE),
    Topic.WARNING: ("Warning", MessageKind.WARNING),
    Topic.ADVICE: ("Advice", MessageKind.INFO),
}
FLAPPING_NOTE = (
    "This keeps recurring. Further short failures are not reported. The resolution follows after 12 hours without one."
)

Present = Mapping[ConcernKey, Concern]


@dataclass(frozen=True)
class Update:
    """The content of one message about a topic: the new alerts, the open ones already sent, and the ended ones."""

    destination: Destination
    topic: Topic
    news: Sequence[Alert]
    known: Sequence[Alert]
    ended: Sequence[Alert]

    @property
    def changed_at(self) -> float:
        """The time of the latest change that the destination has missed."""
        return max(alert.changed_at for alert in (*self.news, *self.ended))


def build_delivery(update: Update, present: Present, fleet_id: str, dependent_sites: Sequence[str] = ()) -> Delivery:
    """Return the message for an update. `present` has the current text of the concerns.

    `dependent_sites` probably fail with a server in the news, although they may have no alert yet.
    """
    label, kind = _choose_label(update)
    if update.news:
        current = [alert for alert in update.known if alert.key in present or not alert.is_flapping]
        titled = [*update.news, *current] if update.topic is Topic.FAILURE else update.news
        paragraphs = [*_explain_news(update, present, dependent_sites), *_format_list("Ended:", update.ended, {})]
    else:
        titled = update.ended
        paragraphs = [*_describe_ends(update), *_format_list("Still open:", update.known, present)]
    clusters = {alert.key.cluster for alert in titled} - {""}
    source = update.destination.tenant or (clusters.pop() if len(clusters) == 1 else "")
    title = format_title(label, source, _format_headline(titled, present if update.news else {}, dependent_sites))
    # A paging service has one alert for each topic, which only the last resolution closes.
    leaves_open = kind is MessageKind.RESOLVED and bool(update.known)
    alert_id = "" if leaves_open else format_alert_id(fleet_id, update.destination.tenant, update.topic)
    reopens = bool(update.news and update.known)
    return Delivery(update.destination.url, kind, title, "\n\n".join(paragraphs), alert_id=alert_id, reopens=reopens)


def format_alert_id(fleet_id: str, tenant: str, topic: Topic) -> str:
    """Return the key under which a paging service groups the messages of a topic."""
    return "-".join(filter(None, ("fairlead", fleet_id, tenant.replace("/", "."), topic)))


def _choose_label(update: Update) -> tuple[str, MessageKind]:
    label, kind = _LABELS[update.topic]
    is_failure = update.topic is Topic.FAILURE
    if not update.news:
        return ("Partly resolved", kind) if is_failure and update.known else ("Resolved", MessageKind.RESOLVED)
    is_reminder = is_failure and all(alert.announced_at > alert.opened_at for alert in update.news)
    return "Still failing" if is_reminder else label, kind


def _format_headline(alerts: Sequence[Alert], present: Present, dependent_sites: Sequence[str]) -> str:
    sites = list(filter(_is_site, alerts))
    parts = [_describe_sites(sites, present, MAX_TITLE_NAMES_LENGTH)] if sites else []
    confirmed = [alert.key.subject for alert in sites]
    if not set(dependent_sites).issubset(confirmed):
        parts = [_describe_dependent_sites([*dict.fromkeys((*confirmed, *dependent_sites))], MAX_TITLE_NAMES_LENGTH)]
    if others := [alert for alert in alerts if not _is_site(alert)]:
        cause = _find_cause(others)
        if cause.key.code != QUORUM_LOST and any(alert.key.code == QUORUM_LOST for alert in others):
            parts.append("etcd has lost quorum")
        parts.append(_summarize(cause, present))
    return "; ".join(part.removesuffix(".") for part in parts)


def _explain_news(update: Update, present: Present, dependent_sites: Sequence[str]) -> Iterator[str]:
    lead = _find_cause([alert for alert in update.news if alert.key in present] or update.news)
    concern = present.get(lead.key) or Concern((), "", lead.summary)
    yield _shorten(f"{concern.reason} {concern.cause}", MAX_CAUSE_LENGTH)
    if dependent_sites:
        yield _describe_dependent_sites(dependent_sites, MAX_BODY_NAMES_LENGTH)
    if earlier := _find_earlier_cause(lead, [alert for alert in update.known if alert.key in present]):
        concern = present[earlier.key]
        yield f"The likely cause is an earlier failure: {summarize_concern(concern)}"
    yield f"Next step: {_shorten(concern.cure or 'Run `fairlead why`.', MAX_STEP_LENGTH)}"
    if any(alert.is_flapping for alert in update.news):
        yield FLAPPING_NOTE
    summary = _summarize(lead, present)
    others = [alert for alert in (*update.news, *update.known) if _summarize(alert, present) != summary]
    yield from _list_others(others, present)
    yield f"Code: {lead.key.code}"


def _list_others(others: Sequence[Alert], present: Present) -> Iterator[str]:
    resting = [alert for alert in others if alert.is_flapping and alert.key not in present]
    resting_keys = {alert.key for alert in resting}
    yield from _format_list("Also:", [alert for alert in others if alert.key not in resting_keys], present)
    yield from _format_list("Recurring, but not right now:", resting, present)


def _describe_ends(update: Update) -> Iterator[str]:
    noun = "problem" if update.topic is Topic.FAILURE else "warning"
    detected = datetime.fromtimestamp(min(alert.opened_at for alert in update.ended), UTC)
    heading = f"This {noun}, which was detected at {detected:%Y-%m-%d %H:%M} UTC, has ended:"
    yield from _format_list(heading, update.ended, {})


def _format_list(heading: str, alerts: Sequence[Alert], present: Present) -> Iterator[str]:
    """Yield a paragraph with one line for all sites and one for each other alert, or nothing without alerts."""
    sites = list(filter(_is_site, alerts))
    others = sorted((alert for alert in alerts if not _is_site(alert)), key=lambda alert: alert.key.code != QUORUM_LOST)
    nodes_by_summary: dict[str, list[str]] = {}
    for alert in others:
        nodes_by_summary.setdefault(_summarize(alert, present), []).append(alert.key.node)
    lines = [_describe_sites(sites, present, MAX_BODY_NAMES_LENGTH)] if sites else []
    lines += (_add_nodes(summary, nodes) for summary, nodes in nodes_by_summary.items())
    if hidden := len(lines[MAX_LISTED_ALERTS:]):
        lines[MAX_LISTED_ALERTS:] = [f"{hidden} more. Run `fairlead status` to list the current ones."]
    if lines:
        yield "\n".join([heading, *(f"- {line}" for line in lines)])


def _add_nodes(summary: str, nodes: Sequence[str]) -> str:
    """A summary can be about more nodes than the list, or name none."""
    names = join_names(nodes)
    is_clear = nodes == [""] or (names in summary and summary.count(" and ") == names.count(" and "))
    return summary if is_clear else f"{summary} ({_join_within(nodes, MAX_TITLE_NAMES_LENGTH)})"


def _describe_sites(sites: Sequence[Alert], present: Present, length: int) -> str:
    names = list(dict.fromkeys(alert.key.subject for alert in sites))
    if len(names) == 1:
        return _summarize(sites[0], present)
    state = "down" if all(alert.key.code == SITE_DOWN for alert in sites) else "failing"
    return f"{len(names)} sites are {state}: {_join_within(names, length)}."


def _describe_dependent_sites(names: Sequence[str], length: int) -> str:
    if len(names) == 1:
        return f"Site {names[0]} is probably down."
    return f"{len(names)} sites are probably down: {_join_within(names, length)}."


def _join_within(names: Sequence[str], length: int) -> str:
    """Join the first name and as many others as fit, and count the rest."""
    listed = names[0]
    for count, name in enumerate(names[1:], 1):
        if len(listed) + len(name) > length:
            return f"{listed} and {len(names) - count} more"
        listed += f", {name}"
    return listed


def _is_site(alert: Alert) -> bool:
    return alert.tier is Tier.SITE and bool(alert.key.code) and not alert.key.subject.startswith(OVERFLOW_SUBJECT)


def _find_cause(alerts: Sequence[Alert]) -> Alert:
    """Return the first alert of the highest tier, which can be the cause of the others."""
    return max(alerts, key=lambda alert: alert.tier)


def _find_earlier_cause(lead: Alert, known: Sequence[Alert]) -> Alert | None:
    """Return the oldest open failure of the same cluster, or of one of its servers, that can explain a new alert."""
    if not lead.tier.is_failure:
        return None
    causes = [item for item in known if item.tier > max(lead.tier, Tier.SITE) and item.key.cluster == lead.key.cluster]
    return min(causes, key=lambda alert: (-alert.tier, alert.opened_at), default=None)


def _summarize(alert: Alert, present: Present) -> str:
    return summarize_concern(present[alert.key]) if alert.key in present else alert.summary


def build_test_delivery(name: str, url: str) -> Delivery:
    """Return the message of `fairlead notify test`."""
    body = f"The destination {name} works. Fairlead sends failures and their resolutions here."
    return Delivery(url, MessageKind.INFO, format_title("Test", "", "Notifications work."), body)


def describe_controller_loss(
    node: str, dns_advice: str = "", volumes: str = "", sites: Sequence[str] = ()
) -> tuple[str, str]:
    """Return the summary and the body that the holders send.

    `node` shares the controller's server, or is empty. `sites` probably fail with that server.
    """
    summary = f"The controller on {node} is unreachable." if node else "The controller is unreachable."
    command = f"fairlead restore --lost {node}" if node else "fairlead restore"
    effect = "Clusters keep running on the other servers, but Fairlead cannot monitor, change or back up them."
    if sites:
        effect = f"{_describe_dependent_sites(sites, MAX_BODY_NAMES_LENGTH)} Fairlead cannot monitor or repair them."
    body = (
        f"{summary} {effect}"
        f"{volumes and ' '}{_shorten(volumes, MAX_CAUSE_LENGTH)}"
        "\n\nNext step: Check that the server is running, then run `docker logs fairlead-controller` on it. If the "
        f"server is permanently lost, run `{command}`."
        f"{dns_advice and ' '}{dns_advice}"
        "\n\nCode: controller-unreachable"
    )
    if sites:
        summary = f"{_describe_dependent_sites(sites, MAX_TITLE_NAMES_LENGTH).removesuffix('.')}; {summary}"
    return summary, body


def format_title(label: str, cluster: str, summary: str) -> str:
    """Return a title such as "[Fairlead prod] Failure: web-2 is unreachable"."""
    source = f"Fairlead {cluster}" if cluster else "Fairlead"
    return f"[{source}] {label}: {summary.removesuffix('.')}"


def summarize_concern(concern: Concern) -> str:
    """Return the first sentence of a concern's reason."""
    sentence, separator, _ = concern.reason.partition(". ")
    return _shorten(sentence + separator, MAX_SUMMARY_LENGTH)


def _shorten(text: str, length: int) -> str:
    """Return the first line of a text. Further lines are excerpts of logs, which must not leave the fleet."""
    line = " ".join(text.strip().partition("\n")[0].split())
    return line if len(line) <= length else f"{line[: length - 1]}…"
