"""Concerns: problems and warnings that are reported in a cluster's status."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

MAX_UNLISTED_PARTS = 100


@dataclass(frozen=True)
class Concern:
    """A problem with a cluster or some of its nodes, with its likely cause and remedy.

    - `nodes`: node names, empty for the cluster as a whole.
    - `subject`: a component, or "pods", "node", "files" or "change".
    - `reason`: a message that describes what is unreachable or unhealthy.
    - `cause`, `cure`: the likely cause and the remedy, a short message each. Both may be empty.
    - `since`: Unix time, 0 if unknown.
    - `over`: the event message for when the concern is resolved, with `{nodes}` for the node names.
      Empty if other events report that.
    - `cluster`: the name of the affected cluster, or empty for the fleet.

    The table of status checks sets `code`, `warning` and, for a check of one cluster, `cluster`. A warning means that
    everything still works, but may fail later.

    The remaining fields classify the concern, so that no decision depends on its text:

    - `task_failed`: the component has failed, and cannot recover until the spec is applied again.
    - `describes_exit`: `reason` already describes how the container ended.
    - `may_forget`: the nodes are unreachable, and `cure` has no recovery advice that `node forget` would contradict.
    - `identity`: the affected object, if `subject` is the same for several. A new identity causes a new notification.
    - `parts`: the concerns that this one summarizes. Each is notified separately.
    - `displaced_from`: the node whose absence or restart would explain why an application has no ready pod.
    - `min_delay`: the seconds that a notification waits, if that is longer than the delay of the code.
    """

    nodes: tuple[str, ...]
    subject: str
    reason: str
    cause: str = ""
    cure: str = ""
    since: float = 0.0
    over: str = ""
    cluster: str = ""
    code: str = ""
    warning: bool = False
    task_failed: bool = False
    describes_exit: bool = False
    may_forget: bool = False
    identity: str = ""
    parts: tuple[Concern, ...] = ()
    displaced_from: str = ""
    min_delay: float = 0.0

    @property
    def full_message(self) -> str:
        """The reason, cause and remedy joined into one message."""
        return " ".join(filter(None, (self.reason, self.cause, self.cure)))


def count_unlisted(summary: Concern, count: int) -> Concern:
    """Return a concern with a further part for each unnamed object, so that a growing count is notified."""
    return divide_concern(summary, (f"{summary.subject} {number}" for number in range(min(count, MAX_UNLISTED_PARTS))))


def divide_concern(summary: Concern, identities: Iterable[str]) -> Concern:
    """Return a concern with a further part for each identity. These parts share the concern's text."""
    added = (replace(summary, identity=identity, parts=()) for identity in identities)
    return replace(summary, parts=(*summary.parts, *added))
