"""Shows what the emergency kubeconfigs can see while the controller is unreachable."""

from __future__ import annotations

import time
from contextlib import closing
from http import HTTPStatus

from fairlead_cli.kubeconfigs.api_client import ApiAccess, ApiClient, ApiError
from fairlead_cli.kubeconfigs.credential_fallback import is_outage
from fairlead_cli.kubeconfigs.emergency_kubeconfig import EmergencyKubeconfig, find_own, is_refused
from fairlead_cli.kubeconfigs.kubeconfig_file import get_servers
from fairlead_cli.local_state.contexts import Context
from fairlead_cli.local_state.recovery_files import list_clusters
from fairlead_cli.render.applications import format_applications
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.tables import format_table
from fairlead_wire.applications.fields import Document, is_node_ready
from fairlead_wire.applications.messages import build_summary_message
from fairlead_wire.applications.reading import Fetch, read_objects
from fairlead_wire.applications.summary import summarize_applications
from fairlead_wire.applications.wording import describe_cause, describe_headline
from fairlead_wire.errors import FairleadError
from fairlead_wire.kubernetes.object_fields import get_list
from fairlead_wire.protocol.applications import SummaryRequest

MAX_PROBLEMS = 5


async def print_emergency_status(context: Context, selected: str, error: FairleadError) -> None:
    """Print the nodes and applications of each cluster with an emergency kubeconfig, or only of the selected one."""
    for cluster in list_clusters(context) if is_outage(error) and not is_refused(context) else []:
        if selected in ("", cluster) and (emergency := find_own(context, cluster)):
            try:
                print_out(f"{await _describe_cluster(cluster, emergency)}\n")
            except (OSError, ValueError, FairleadError) as failure:
                print_err(f"Cannot read cluster {cluster} with {emergency.path}: {str(failure).rstrip('.')}.")


async def _describe_cluster(cluster: str, emergency: EmergencyKubeconfig) -> str:
    api = ApiClient(ApiAccess(get_servers(emergency.config), emergency.ca_bundle, emergency.certificate, emergency.key))
    try:
        api.find_server()
    except ConnectionError:
        return f"No API server of cluster {cluster} responds either. Its pods can still be running."

    async def fetch(path: str) -> Document | None:
        try:
            return api.get(path, patience=0)
        except ApiError as error:
            if emergency.is_read_only and error.status == HTTPStatus.FORBIDDEN:
                return None
            raise

    heading = f"Cluster {cluster}, as seen without the controller:"
    with closing(api):
        return "\n\n".join(filter(None, (heading, *await _read_sections(cluster, fetch, emergency.is_read_only))))


async def _read_sections(cluster: str, fetch: Fetch, is_read_only: bool) -> list[str]:
    now = time.time()
    items = get_list(await fetch("/api/v1/nodes"), "items")
    nodes = [(node["metadata"]["name"], "ready" if is_node_ready(node) else "not ready") for node in items]
    objects = await read_objects(fetch, now)
    if is_read_only:  # The Secrets are unreadable, not missing.
        objects.secrets.clear()
    report = summarize_applications(objects, SummaryRequest(), now)
    failing = [item for item in (*report.sites, *report.workloads) if item.state.is_failing][:MAX_PROBLEMS]
    return [
        format_table(("NODE", "STATE"), nodes),
        *format_applications({cluster: build_summary_message(report)}, now),
        "\n".join(f"{describe_headline(item)}. {describe_cause(item.diagnosis)}" for item in failing),
    ]
