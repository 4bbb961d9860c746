"""Determines the subject of a request: a description for the audit log, and its cluster for access control."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any

from google.protobuf.message import DecodeError

from fairlead_controller.api.resource_names import CLUSTERS, NODES, OPERATIONS, SNAPSHOTS
from fairlead_controller.model.node import Node
from fairlead_controller.store.port import Repositories
from fairlead_wire.credentials import hide_credentials
from fairlead_wire.protocol.docker_requests import REQUEST_TYPES, get_request_target
from fairlead_wire.protocol.snapshots import parse_cluster_name
from fairlead_wire.security.identity import Principal

_NAME_FIELDS = ("node", "name", "names", "snapshot", "cluster")
# Only these fields are audited, because a command line, an environment or a spec may contain a secret.
_AUDITED_FIELDS = (
    *("container", "pod_container", "object", "image", "reference", "path", "folder", "privileged", "force"),
    *(
        "role",
        "clusters",
        "tenant",
        "user",
        "days",
        "count",
        "successor",
        "skip_checks",
        "destroy_data",
        "validate_only",
        "keys",
        "groups",
        "read_only",
    ),
    *("claim", "claims", "all_volumes", "backup_id", "target_claim", "target_node", "volume", "before_restore"),
)
MAX_SUBJECT_LENGTH = 500
_MAX_SEARCHED_LENGTH = 16 << 10
"""Enough for a pasted context file. A search of a whole request for credentials would block the event loop."""


def read_subject(method: str, request: Any) -> Any:
    """Return the message in a call's first request that identifies its target, or None if it cannot be decoded."""
    if isinstance(request, bytes):
        with suppress(DecodeError):
            return get_request_target(REQUEST_TYPES[method.rpartition("/")[2]].FromString(request))
        return None
    return None if request is None else get_request_target(request)


def list_resource_names(subject: Any) -> list[str]:
    """Return the resource names that a request message refers to."""
    return [name for field in _NAME_FIELDS for name in _list_field_values(subject, field)]


def describe_subject(subject: Any) -> str:
    """Summarize a request's target for the audit log, for example "nodes/web-1 container=db force=True"."""
    nested = [
        message
        for field in ("container", "registry", "access", "update")
        if hasattr(message := getattr(subject, field, None), "DESCRIPTOR")
    ]
    list_first = partial(_list_field_values, subject, limit=MAX_SUBJECT_LENGTH)
    names = (name for field in _NAME_FIELDS for name in list_first(field))
    details = (f"{field}={','.join(values)}" for field in _AUDITED_FIELDS if (values := list_first(field)))
    text = ""
    for part in (*names, *details, *map(describe_subject, nested)):
        if len(text) > MAX_SUBJECT_LENGTH:
            break
        text += f"{hide_credentials(part[:_MAX_SEARCHED_LENGTH])} "
    text = text.removesuffix(" ").encode(errors="replace")[:MAX_SUBJECT_LENGTH].decode(errors="ignore")
    return "".join(character if character.isprintable() else "?" for character in text)


def _list_field_values(subject: Any, field: str, limit: int | None = None) -> list[str]:
    """Return the values of a scalar or repeated field as strings. An unset or message field has none."""
    value = getattr(subject, field, None)
    if not value or hasattr(value, "DESCRIPTOR"):
        return []
    return [str(value)] if isinstance(value, str | int) else list(value[:limit])


def find_resource_cluster(repositories: Repositories, resource: str) -> str:
    """Return the name of the cluster that a resource belongs to, or "" if it has no cluster or does not exist."""
    collection, _, name = resource.partition("/")
    if collection == NODES:
        node = repositories.nodes.get_by_name(name)
        return next((claim.cluster for claim in repositories.claims.all() if node and claim.node_id == node.id), "")
    if collection == OPERATIONS:
        operation = repositories.operations.get(name)
        return operation.cluster if operation else ""
    return {CLUSTERS: name, SNAPSHOTS: parse_cluster_name(name)}.get(collection, "")


def list_visible_nodes(repositories: Repositories, caller: Principal) -> tuple[Node, ...]:
    """Return the nodes that are not revoked and that `caller` has access to."""
    node_clusters = {claim.node_id: claim.cluster for claim in repositories.claims.all()}
    return tuple(
        node
        for node in repositories.nodes.all()
        if not node.revoked and caller.can_access(node_clusters.get(node.id, ""))
    )
