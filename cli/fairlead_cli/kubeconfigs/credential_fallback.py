"""Decides whether the credential plugin may use the emergency certificate, and explains that to the user."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Any

from fairlead.client.lifetime import lifetime
from fairlead_cli.connection.client import NoController
from fairlead_cli.kubeconfigs.api_server_probe import list_responding
from fairlead_cli.kubeconfigs.emergency_kubeconfig import EmergencyKubeconfig, find_own, is_refused
from fairlead_cli.kubeconfigs.kubeconfig_file import get_default_path, get_servers, read_kubeconfig
from fairlead_cli.kubeconfigs.kubernetes_access import AccessRequest
from fairlead_cli.local_state.contexts import Context
from fairlead_wire.errors import FairleadError, Invalid, Unreachable
from fairlead_wire.security.fleet_trust import check_bundle
from fairlead_wire.util.atomic_files import read_or_empty
from fairlead_wire.util.terminal_text import escape_controls


def find_fallback(context: Context, access: AccessRequest, ca_file: Path, now: float) -> EmergencyKubeconfig | None:
    """Return the emergency kubeconfig if it is valid, and grants the access that the controller would grant."""
    is_limited = access != AccessRequest(access.cluster)
    # The controller drops the connection of an expired context, which looks like an outage.
    if is_limited or now >= lifetime(context.certificate).ends or is_refused(context):
        return None
    emergency = find_own(context, access.cluster)
    if emergency is None or emergency.is_read_only or not emergency.validity.begins <= now < emergency.validity.ends:
        return None
    try:
        check_bundle(read_or_empty(ca_file) or emergency.ca_bundle.encode(), emergency.certificate.encode())
    except (OSError, ValueError):  # The certificate's CA was dropped.
        return None
    return emergency


def is_outage(error: FairleadError) -> bool:
    """Return whether a call failed because the controller is unavailable, and not because of a refusal."""
    return isinstance(error, Unreachable) and not (isinstance(error, NoController) and error.was_rejected)


def format_warning(error: FairleadError, cluster: str, emergency: EmergencyKubeconfig) -> str:
    """Return the warning about a fallback. If an API server has failed too, it names a context that works."""
    lines = [f"Warning: {error.message} Using the emergency certificate in {emergency.path}."]
    # kubectl does not pass its context to the plugin, so the warning covers all contexts of the cluster.
    servers = _read_cluster_servers(f"fairlead-{cluster}")
    responding = list_responding(servers, emergency.ca_bundle) if len(servers) > 1 else []
    if responding and (failed := [name for name in servers if name not in responding]):
        lines.append(
            f"  → No API server responds in context {' or '.join(failed)}. "
            f"To use a working context, run `kubectl config use-context {responding[0]}`."
        )
    lines.append("  → If the controller's server is lost, run `fairlead restore --lost NODE`.")
    return escape_controls("\n".join(lines)) + "\n"


def _read_cluster_servers(context_name: str) -> dict[str, dict[str, Any]]:
    """Return the API servers of a cluster's default context and node contexts, from the files that kubectl reads."""
    paths = [Path(part) for part in os.environ.get("KUBECONFIG", "").split(os.pathsep) if part]
    servers: dict[str, dict[str, Any]] = {}
    for path in reversed(paths or [get_default_path()]):  # The first file takes precedence.
        with suppress(Invalid):
            servers |= get_servers(read_kubeconfig(path))
    return {name: server for name, server in servers.items() if name.partition("@")[0] == context_name}
