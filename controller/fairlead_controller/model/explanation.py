"""Explanations: causal chains from a current state back to the request that led to it."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Fact:
    """One statement in a `fairlead why` explanation, such as that a component is healthy or a user applied a spec.

    `message` is written without the final period. `at` is a Unix time, 0 if unknown. `lasts` is set if the statement
    has been true ever since. `event_id` is the event that recorded it, 0 for none.
    """

    message: str
    at: float = 0.0
    lasts: bool = False
    nodes: tuple[str, ...] = ()
    component: str = ""
    event_id: int = 0


@dataclass(frozen=True)
class Explanation:
    """The chain of causes that explains the current state of a cluster, node or component.

    `facts` starts with the current state, and each fact is caused by the next. `cure` is the remedy and `remark` is
    extra information, each a short message or empty. `well` is set if nothing is wrong, or for a warning.
    `code` is that of the explained concern, if there is one.
    """

    cluster: str
    facts: tuple[Fact, ...]
    cure: str = ""
    remark: str = ""
    well: bool = False
    code: str = ""
