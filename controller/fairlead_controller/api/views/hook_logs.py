"""Reads the logs of failed Helm hooks from the agents' reports. Only callers who can read logs may see the results."""

from __future__ import annotations

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.concurrency.offload import run_planner
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.plan.status.helm_releases import find_hook_logs
from fairlead_wire.protocol.hook_logs import has_hook_log, parse_hook_log, restore_hook_log
from fairlead_wire.util.terminal_text import escape_controls


async def load_hook_logs(deps: ApiDependencies, cluster: Cluster) -> list[clusters_pb2.HookLog]:
    """Return the log of each release whose latest change has failed in a hook."""
    messages = []
    for key, excerpt in (await _read_excerpts(deps, cluster)).items():
        pod, log = parse_hook_log(excerpt)
        messages.append(clusters_pb2.HookLog(release=key, pod=pod, lines=map(escape_controls, log.splitlines())))
    return messages


async def add_hook_log(deps: ApiDependencies, cluster_name: str, error: str) -> str:
    """Return an operation's error with the log that it refers to, if the agents still report that log."""
    if not has_hook_log(error):
        return error
    cluster = await deps.store.read(lambda repositories: repositories.clusters.get(cluster_name))
    if cluster is not None:
        for excerpt in (await _read_excerpts(deps, cluster)).values():
            error = restore_hook_log(error, excerpt)
    return error


async def _read_excerpts(deps: ApiDependencies, cluster: Cluster) -> dict[str, str]:
    state: ClusterState = await deps.reconciler.read_state(cluster)
    return await run_planner(state, find_hook_logs, state)
