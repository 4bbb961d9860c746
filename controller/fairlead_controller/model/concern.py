"""Concerns: what is not as it should be."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Concern:
    """`nodes`: names, none for the cluster as a whole; `subject`: a component, or "pods", "node", "files", "change".

    `reason` says what does not answer or is not well, `cause` why that is likely so, `cure` what to do next: a sentence
    each, the last two may be empty. `since`: seconds since 1970, 0 if that is not known. `over`: what the event log
    says when it is over, with `{nodes}` for their names; empty where other events tell of it. `warning`: all
    works, but it may not stay so.
    """

    nodes: tuple[str, ...]
    subject: str
    reason: str
    cause: str = ""
    cure: str = ""
    since: float = 0.0
    over: str = ""
    warning: bool = False

    @property
    def sentences(self) -> str:
        return " ".join(filter(None, (self.reason, self.cause, self.cure)))
