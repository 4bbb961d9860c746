"""Deletes the Node objects that the kubelets of forgotten nodes have registered again."""

from __future__ import annotations

import json
import logging
from collections.abc import Iterable
from urllib.parse import quote

from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import HttpClient, extract_error_message
from fairlead_wire.protocol.assignment import Assignment

_JSON = "application/json"
_log = logging.getLogger(__name__)


async def delete_returned_nodes(apiserver: HttpClient, names: Iterable[str], assignment: Assignment) -> None:
    """Delete the Nodes with these names, unless they belong to members of the cluster. Raises `HostFailure`.

    A restored database may not know that a name is in use again. Only a member's Node is patched and has a pod CIDR.
    """
    patched = {spec.path for spec in assignment.objects}
    for name in names:
        path = f"/api/v1/nodes/{quote(name, safe='')}"
        if path in patched:
            continue
        status, body = await apiserver.request("GET", path, None, _JSON)
        if status == 200 and not (node := json.loads(body)).get("spec", {}).get("podCIDR"):
            _log.info("deleting Node %s, which a forgotten node has registered again", name)
            options = {"preconditions": {key: node["metadata"][key] for key in ("uid", "resourceVersion")}}
            status, body = await apiserver.request("DELETE", path, json.dumps(options).encode(), _JSON)
        if status not in (200, 202, 404):
            raise HostFailure(f"cannot delete Node {name}: {extract_error_message(body)}")
