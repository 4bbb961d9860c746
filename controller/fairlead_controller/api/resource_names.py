"""Resource names: "clusters/NAME", "nodes/NAME", "tokens/ID", "operations/ID", "snapshots/NAME",
"registries/HOST", "waiting/KEY", "people/NAME", "sessions/ID" (AIP-122)."""

from __future__ import annotations

from fairlead_wire.errors import Invalid, Missing, Problem
from fairlead_wire.reasons import Reason

CLUSTERS, NODES, TOKENS, OPERATIONS = "clusters", "nodes", "tokens", "operations"
SNAPSHOTS, REGISTRIES, WAITING = "snapshots", "registries", "waiting"
PEOPLE, SESSIONS = "people", "sessions"
_LISTED_BY = {
    SESSIONS: "fairlead web ls",
    CLUSTERS: "fairlead cluster ls",
    NODES: "fairlead node ls",
    TOKENS: "fairlead token ls",
    OPERATIONS: "fairlead events",
    SNAPSHOTS: "fairlead snapshot ls CLUSTER",
    REGISTRIES: "fairlead registry ls",
}
_ONE = {REGISTRIES: "registry"}


def resource_name(collection: str, name: str) -> str:
    """`collection`/`name`, empty for an empty name."""
    return f"{collection}/{name}" if name else ""


def name_in(collection: str, text: str, field: str = "name") -> str:
    """The last part of a resource name of that collection. Raises Invalid."""
    head, _, name = text.partition("/")
    if head != collection or not name or "/" in name:
        raise Invalid(
            f"{text!r} is not the name of one of the {collection}.",
            f'Write "{collection}/NAME".',
            [Problem(field, f'is {text!r}; write "{collection}/NAME"')],
            Reason.RESOURCE_NAME_INVALID,
        )
    return name


def plain_name(collection: str, text: str) -> str:
    """The last part of a name that may be given as a resource's or plainly, as answers have both."""
    return text.removeprefix(f"{collection}/")


def missing(collection: str, name: str) -> Missing:
    """The error for a name that is well formed and not there."""
    kind = _ONE.get(collection, collection.removesuffix("s"))
    reason = Reason[f"{kind.upper()}_NOT_FOUND"]
    return Missing(f"There is no {kind} {name!r}.", f"See `{_LISTED_BY[collection]}`.", reason=reason)
