"""Reads the revision history of a cluster's spec."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from difflib import unified_diff
from itertools import pairwise

from fairlead.api.v1 import clusters_pb2 as pb
from fairlead_controller.api.pagination import decode_numeric_page_token, encode_page_token, resolve_page_size
from fairlead_controller.api.resource_names import CLUSTERS, build_not_found_error, parse_resource_name
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.operation import Operation, OperationKind
from fairlead_controller.model.revision import Revision
from fairlead_controller.plan.desired.helm_releases import omit_helm_release_files
from fairlead_controller.plan.status.spec_changes import list_changed_paths
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Missing
from fairlead_wire.reasons import Reason

_LISTING = "revisions"


def list_revisions(request: pb.ListRevisionsRequest, repositories: Repositories) -> pb.ListRevisionsResponse:
    """Return one page of a cluster's revisions, newest first."""
    name = parse_resource_name(CLUSTERS, request.cluster, "cluster")
    _require_revision(repositories, name, 0)
    first = decode_numeric_page_token(_LISTING, request.page_token)
    size = resolve_page_size(request.page_size)
    stored = [item for item in repositories.clusters.list_revisions(name) if not first or item.number <= first]
    results = _read_results(repositories, name, min((item.accepted_at for item in stored[:size]), default=0))
    numbers = [*(item.number for item in stored), 0][: size + 1]
    next_number = numbers[-1]
    # A generator keeps only the files of two revisions in memory.
    messages = (
        _build_revision_message(repositories, _require_revision(repositories, name, number), previous, results)
        for number, previous in pairwise(numbers)
    )
    return pb.ListRevisionsResponse(
        revisions=messages, next_page_token=encode_page_token(_LISTING, next_number) if next_number else ""
    )


def get_revision(request: pb.GetRevisionRequest, repositories: Repositories) -> pb.GetRevisionResponse:
    """Return a revision with its spec and a diff against the previous revision.

    Only the names of attached files are returned, because manifests may contain Secrets.
    """
    revision = _require_revision(
        repositories, parse_resource_name(CLUSTERS, request.cluster, "cluster"), request.number
    )
    number = revision.number
    stored = repositories.clusters.list_revisions(revision.cluster)
    previous = next((item.number for item in stored if item.number < number), 0)
    results = _read_results(repositories, revision.cluster, revision.accepted_at)
    message = _build_revision_message(repositories, revision, previous, results)
    message.spec_yaml = revision.spec_yaml
    message.files.extend(sorted(omit_helm_release_files(revision.files)))
    previous_yaml = _require_revision(repositories, revision.cluster, previous).spec_yaml if previous else ""
    lines = unified_diff(
        previous_yaml.splitlines(),
        revision.spec_yaml.splitlines(),
        f"revision {previous}",
        f"revision {number}",
        lineterm="",
    )
    return pb.GetRevisionResponse(revision=message, difference="\n".join(lines))


def _require_revision(repositories: Repositories, cluster: str, number: int) -> Revision:
    """Return a cluster's revision by number, or the newest for 0. Raises `Missing`."""
    if revision := repositories.clusters.get_revision(cluster, number):
        return revision
    if newest := repositories.clusters.get_revision(cluster):
        message = f"Revision {number} of cluster {cluster} not found."
        if 0 < number < newest.number:
            message = f"Revision {number} of cluster {cluster} has expired."
        raise Missing(
            message, f"Choose a revision from `fairlead rollout history {cluster}`.", reason=Reason.REVISION_NOT_FOUND
        )
    raise build_not_found_error(CLUSTERS, cluster)


def _read_results(repositories: Repositories, cluster: str, since: float) -> Mapping[int, str]:
    """Return the result of each revision since a Unix time, by number.

    This is the state of its last apply, or else of the restore or node operation that stored it.
    """
    applies: dict[int, str] = {}
    others: dict[int, str] = {}
    for operation in _iter_operations(repositories, cluster):
        if operation.created_at < since:
            break
        if operation.kind is OperationKind.APPLY and not operation.node:
            applies.setdefault(operation.revision, operation.state.value)
        elif operation.kind in (OperationKind.APPLY, OperationKind.RESTORE):
            others[operation.revision] = operation.state.value
    return others | applies


def _iter_operations(repositories: Repositories, cluster: str) -> Iterator[Operation]:
    """Yield all operations of a cluster, newest first."""
    page = repositories.operations.all(cluster)
    while page:
        yield from page
        page = repositories.operations.all(cluster, before=page[-1].created_at, last=page[-1].id)


def _build_revision_message(
    repositories: Repositories, revision: Revision, previous: int, results: Mapping[int, str]
) -> pb.Revision:
    after = repositories.clusters.get(revision.cluster, revision.number)
    before = repositories.clusters.get(revision.cluster, revision.number - 1) if revision.number > 1 else None
    return pb.Revision(
        number=revision.number,
        previous_number=previous,
        create_time=to_timestamp(revision.accepted_at),
        principal=revision.principal,
        changes=list_changed_paths(before, after) if before and after else (),
        kubernetes_version=after.spec.spec.kubernetes if after else "",
        result=results.get(revision.number, ""),
    )
