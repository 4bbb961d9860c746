"""Implements `fairlead why` for a hostname or a workload. The cluster is read again, so a repair shows at once."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.explanation import Explanation
from fairlead_controller.plan.status.application_concerns import explain_application
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.applications import ApplicationReport

TIMEOUT_SECONDS = 20.0
"""This is below the deadline of the caller."""
QUICK_REFRESH_SECONDS = 2.0
MAX_NAME_LENGTH = 600
_URL = re.compile(r"(?:https?://)(?:[^/@]*@)?([^/:?#]*).*|([^/:]*\.[^/:]*)(?:[:/].*)?", re.DOTALL)
"""A URL, or a hostname with a port or a path. The name of a namespace has no dot."""


@dataclass(frozen=True)
class ApplicationSearch:
    """The result of looking for a name in clusters. `errors` has the reason for each cluster that was not read."""

    name: str
    explanations: Sequence[Explanation]
    similar_names: Sequence[str]
    errors: dict[str, str]


async def search_applications(deps: ApiDependencies, clusters: Sequence[Cluster], name: str) -> ApplicationSearch:
    """Explain the sites or workloads with this name. A hostname can also be given as a URL."""
    focus = normalize_name(name)

    async def read_report(cluster: Cluster) -> ApplicationReport | str:
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                return await deps.applications.refresh(cluster, focus)
        except FairleadError as error:
            return error.message
        except TimeoutError:
            return f"No agent has responded within {TIMEOUT_SECONDS:.0f} s."

    results = dict(
        zip((item.name for item in clusters), await asyncio.gather(*map(read_report, clusters)), strict=True)
    )
    reports = {cluster: result for cluster, result in results.items() if not isinstance(result, str)}
    return ApplicationSearch(
        focus,
        [explain_application(cluster, item) for cluster, report in reports.items() for item in report.focused],
        [similar for report in reports.values() for similar in report.similar_names],
        {cluster: result for cluster, result in results.items() if isinstance(result, str)},
    )


def explain_namespace(deps: ApiDependencies, clusters: Collection[str], namespace: str) -> Iterator[Explanation]:
    """Explain the failing workloads of a namespace from the latest summaries."""
    for cluster in sorted(clusters):
        for workload in (deps.applications.get_status(cluster).report or ApplicationReport()).workloads:
            if workload.state.is_failing and workload.name.startswith(f"{namespace}/"):
                yield explain_application(cluster, workload)


async def refresh_quickly(deps: ApiDependencies, clusters: Sequence[Cluster]) -> None:
    """Update the summaries of the clusters that answered last time, unless that takes long."""
    answering = (cluster for cluster in clusters if deps.applications.is_cheap(cluster.name))
    with suppress(TimeoutError):
        async with asyncio.timeout(QUICK_REFRESH_SECONDS):
            await asyncio.gather(*map(deps.applications.try_refresh, answering))


def normalize_name(name: str) -> str:
    """Return the hostname of a URL, or the name of a workload, in lowercase ASCII."""
    name = name[:MAX_NAME_LENGTH].strip().lower()
    if match := _URL.fullmatch(name):
        name = (match[1] or match[2] or "").removesuffix(".")
    with suppress(UnicodeError):
        return name.encode("idna").decode()
    return name
