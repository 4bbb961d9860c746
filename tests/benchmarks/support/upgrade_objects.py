"""The Kubernetes objects of the upgrade benchmark: stored data, and a Deployment that must stay available."""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from fairlead_testing.lab.busy_client import ApiServerClient
from fairlead_testing.lab.workloads import build_object, build_service

NAMESPACE, WEB = "shop", "web"
RESOURCES = ("configmaps", "secrets", "serviceaccounts", "roles", "leases")
_CONNECTIONS = 8
_KINDS: Sequence[tuple[str, dict[str, Any]]] = (
    ("api/v1", {"data": {"key": "x" * 1024}}),
    ("api/v1", {"stringData": {"password": "example"}}),
    ("api/v1", {}),
    ("apis/rbac.authorization.k8s.io/v1", {"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]}),
    ("apis/coordination.k8s.io/v1", {"spec": {"holderIdentity": "example"}}),
)
"""The API path and the content for each of `RESOURCES`."""


def create_stored_objects(url: str, tls_context: ssl.SSLContext, count: int) -> None:
    """Create `count` objects of the kinds in `RESOURCES` over several connections."""

    def create_every_nth(first: int) -> None:
        client = ApiServerClient(url, tls_context, keep_alive=True)
        for number in range(first, count, _CONNECTIONS):
            resource, (api, content) = RESOURCES[number % len(RESOURCES)], _KINDS[number % len(RESOURCES)]
            body = {"metadata": {"name": f"n{number}"}, **content}
            client.request_json("POST", f"/{api}/namespaces/{NAMESPACE}/{resource}", body)
        client.close()

    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        list(pool.map(create_every_nth, range(_CONNECTIONS)))


def build_web_objects(workers: Sequence[str]) -> list[dict[str, Any]]:
    """Build a Deployment with two replicas on the workers, its Service and its PodDisruptionBudget.

    The pre-stop delay lets kube-proxy remove an endpoint before nginx closes its port.
    """
    selector, hostname = {"matchLabels": {"app": WEB}}, "kubernetes.io/hostname"
    container = {
        "name": "nginx",
        "image": "nginx",
        "imagePullPolicy": "IfNotPresent",
        "readinessProbe": {"httpGet": {"path": "/", "port": 80}, "periodSeconds": 1, "timeoutSeconds": 5},
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
    }
    on_workers = {"nodeSelectorTerms": [{"matchExpressions": [{"key": hostname, "operator": "In", "values": workers}]}]}
    spread = {"maxSkew": 1, "topologyKey": hostname, "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": selector}
    pod = {
        "containers": [container],
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": on_workers}},
        "topologySpreadConstraints": [spread],
    }
    template = {"metadata": {"labels": {"app": WEB}}, "spec": pod}
    return [
        build_object("Deployment", WEB, "apps/v1", replicas=2, selector=selector, template=template),
        build_service(WEB),
        build_object("PodDisruptionBudget", WEB, "policy/v1", minAvailable=1, selector=selector),
    ]
