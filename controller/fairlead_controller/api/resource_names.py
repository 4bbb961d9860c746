"""Formats and parses API resource names (AIP-122).

The forms are "clusters/NAME", "nodes/NAME", "tokens/ID", "operations/ID", "snapshots/NAME", "registries/HOST",
"waiting/KEY", "people/NAME" and "sessions/ID".
"""

from __future__ import annotations

from fairlead_wire.errors import Invalid, Missing, Problem
from fairlead_wire.reasons import Reason
from fairlead_wire.util.storable_text import describe_unstorable

CLUSTERS = "clusters"
NODES = "nodes"
TOKENS = "tokens"
OPERATIONS = "operations"
SNAPSHOTS = "snapshots"
REGISTRIES = "registries"
WAITING = "waiting"
USERS = "people"
SESSIONS = "sessions"
_LIST_COMMANDS = {
    SESSIONS: "fairlead web ls",
    CLUSTERS: "fairlead cluster ls",
    NODES: "fairlead node ls",
    TOKENS: "fairlead node token ls",
    OPERATIONS: "fairlead cluster events",
    SNAPSHOTS: "fairlead backup snapshot ls CLUSTER",
    REGISTRIES: "fairlead images registry ls",
}
_IRREGULAR_SINGULARS = {REGISTRIES: "registry"}


def format_resource_name(collection: str, name: str) -> str:
    """Return "COLLECTION/NAME", or an empty string if `name` is empty."""
    return f"{collection}/{name}" if name else ""


def parse_resource_name(collection: str, text: str, field: str = "name") -> str:
    """Return the NAME in "COLLECTION/NAME". Raises `Invalid` for any other form."""
    prefix, _, name = text.partition("/")
    if prefix != collection or not name or "/" in name or describe_unstorable(name):
        raise Invalid(
            f"Invalid resource name {text!r}.",
            f'Use the format "{collection}/NAME".',
            [Problem(field, f'must have the format "{collection}/NAME" (got {text!r})')],
            Reason.RESOURCE_NAME_INVALID,
        )
    return name


def strip_collection(collection: str, text: str) -> str:
    """Remove the "COLLECTION/" prefix from a name, if present. Responses contain both forms, so both are accepted."""
    return text.removeprefix(f"{collection}/")


def build_not_found_error(collection: str, name: str) -> Missing:
    """Build the error for a well-formed name of a resource that does not exist."""
    kind = _IRREGULAR_SINGULARS.get(collection, collection.removesuffix("s"))
    reason = Reason[f"{kind.upper()}_NOT_FOUND"]
    return Missing(
        f"{kind.capitalize()} {name!r} not found.",
        f"Run `{_LIST_COMMANDS[collection]}` to list {collection}.",
        reason=reason,
    )
