"""Parses the spec and files of a request, after authorizing the caller and off the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.api.access import get_caller, require_cluster_access
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan.catalog import get_minor_version
from fairlead_controller.plan.validation import zone_text
from fairlead_controller.plan.validation.file_options import find_unreachable_files
from fairlead_controller.plan.validation.ineffective_options import find_ineffective_options
from fairlead_controller.plan.validation.upgrade.options import check_removed_options
from fairlead_controller.spec.cluster_name import find_cluster_name
from fairlead_controller.spec.source import SpecSource, read_source
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.util.cancellation import run_shielded

_ZONES_PREFIX = "spec.dns.zones."
_COMPONENTS_PREFIX = "spec.components."
_TOLERATED_PREFIXES = (_ZONES_PREFIX, _COMPONENTS_PREFIX, "spec.pools.")


async def parse_source(deps: ApiDependencies, message: clusters_pb2.ClusterSource) -> SpecSource:
    """Authorize the caller, then parse and validate the cluster spec and its files in an API request.

    Raises `Denied` if the caller has no access to the cluster, and `Invalid` with all problems at once.
    """
    return await _parse_in_thread(deps, message, await _authorize_cluster(message), accepted=False)


async def parse_next_revision(
    deps: ApiDependencies, message: clusters_pb2.ClusterSource, is_reviewed: bool = False
) -> SpecSource:
    """Parse the spec for a cluster's next revision, tolerating problems that the newest revision already has.

    An invalid flag, setting or zone file that is unchanged becomes a note. Otherwise a cluster that an older version
    accepted could not be changed at all.

    A caller that passes the plan to `review_upgrade` sets `is_reviewed`. The options that a new minor version has
    removed are then left to that review, which reports them together with all other problems.
    """
    name = await _authorize_cluster(message)
    try:
        return await _parse_in_thread(deps, message, name, accepted=False)
    except Invalid as error:
        problems = error.problems
        newest = await deps.store.read(lambda repositories: repositories.clusters.get(name))
        if (
            newest is not None
            and problems
            and all(_get_field_path(problem).startswith(_TOLERATED_PREFIXES) for problem in problems)
        ):
            with suppress(Invalid):
                source = await _parse_in_thread(deps, message, name, accepted=True)
                if is_reviewed:
                    removed = await asyncio.to_thread(_list_removed_option_paths, deps, newest, source)
                    problems = tuple(problem for problem in problems if _get_field_path(problem) not in removed)
                if await asyncio.to_thread(all, (_was_accepted(newest, source, problem) for problem in problems)):
                    notes = (
                        "This spec error does not block the apply, because the cluster's current spec already has "
                        f"it: {problem.where}: {problem.what}"
                        for problem in problems
                    )
                    return replace(source, notes=(*notes, *source.notes))
        raise


async def _authorize_cluster(message: clusters_pb2.ClusterSource) -> str:
    """Check that the caller has access to the spec's cluster, and return its name, or "" if it has no valid name."""
    if name := await asyncio.to_thread(find_cluster_name, message.spec_yaml):
        require_cluster_access(name)
    return name


async def _parse_in_thread(
    deps: ApiDependencies, message: clusters_pb2.ClusterSource, authorized_name: str, accepted: bool
) -> SpecSource:
    """Parse a spec in a worker thread, one at a time per user."""
    # A thread cannot be canceled, so a caller who disconnects still holds their lock until it finishes.
    async with deps.parser_locks.setdefault(get_caller().name, asyncio.Lock()):
        source = await run_shielded(asyncio.to_thread(read_source, message, deps.get_option_schema, accepted))
    if source.spec.name != authorized_name:
        require_cluster_access(source.spec.name)
    return source


def _list_removed_option_paths(deps: ApiDependencies, newest: Cluster, source: SpecSource) -> set[str]:
    """Return the paths of the options that the spec's minor version has removed since the newest revision's."""
    old_version = newest.spec.spec.kubernetes
    if get_minor_version(old_version) == get_minor_version(source.spec.spec.kubernetes):
        return set()
    return {finding.node for finding in check_removed_options(source.spec, old_version, deps.get_option_schema)}


def _get_field_path(problem: Problem) -> str:
    """Return the field path in a problem's location, without the file name and line."""
    return problem.where.partition(" ")[2]


def _was_accepted(newest: Cluster, source: SpecSource, problem: Problem) -> bool:
    """Return whether a validation problem is in a part of the spec that is unchanged from the newest revision."""
    path = _get_field_path(problem)
    if Problem(path, problem.what) in (*find_ineffective_options(newest.spec), *find_unreachable_files(newest.spec)):
        return True  # The cluster already has this option, so it must not block other changes, such as an upgrade.
    if not path.startswith(_ZONES_PREFIX):
        return path.startswith(_COMPONENTS_PREFIX) and _get_components(newest.spec) == _get_components(source.spec)
    zone = path.removeprefix(_ZONES_PREFIX)
    return _read_zone_records(newest.spec, newest.files, zone) == _read_zone_records(source.spec, source.files, zone)


def _get_components(spec: ClusterSpec) -> tuple[str, Mapping[str, ComponentOptions]]:
    """Return a spec's Kubernetes version and component options, which together decide whether an option is valid."""
    return spec.spec.kubernetes, spec.spec.components


def _read_zone_records(spec: ClusterSpec, files: Mapping[str, str], zone: str) -> str:
    """Return the normalized text of a DNS zone file. Older revisions store zone files without normalizing them."""
    return zone_text.normalize_zone_text(files.get(spec.spec.dns.zones.get(zone, ""), ""))
