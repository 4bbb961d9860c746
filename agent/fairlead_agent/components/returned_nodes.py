"""Deletes the Node objects that the kubelets of forgotten nodes have registered again."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from urllib.parse import quote

from fairlead_agent.http_client import HttpClient
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_wire.kubernetes.object_fields import get_field
from fairlead_wire.protocol.assignment import Assignment

_log = logging.getLogger(__name__)


async def delete_returned_nodes(apiserver: HttpClient, names: Iterable[str], assignment: Assignment) -> None:
    """Delete the Nodes with these names, unless they belong to members of the cluster. Raises `HostFailure`.

    A restored database may not know that a name is in use again. Only a member's Node is patched and has a pod CIDR.
    """
    api = KubernetesApi(apiserver)
    patched = {spec.path for spec in assignment.objects}
    for name in names:
        path = f"/api/v1/nodes/{quote(name, safe='')}"
        if path in patched:
            continue
        node = await api.get(path)
        if node and not get_field(node, "spec", "podCIDR"):
            _log.info("deleting Node %s, which a forgotten node has registered again", name)
            await api.delete(path, preconditions={key: node["metadata"][key] for key in ("uid", "resourceVersion")})
