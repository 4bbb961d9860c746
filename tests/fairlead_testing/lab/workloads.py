"""Builders for Kubernetes objects, connectivity probes, and the wait for a condition."""

from __future__ import annotations

import http.client
from contextlib import closing
from typing import Any

import yaml

from fairlead_cli.bringup.wait import wait_until
from fairlead_controller.plan.desired.rendering import deep_merge

TIMEOUT_SECONDS = 180
CONNECT = "timeout 2 bash -c 'exec 3<>/dev/tcp/{}/{}' 2>/dev/null && echo 0 || echo $?"
OPEN, REFUSED, DROPPED = "0", "1", "124"
KUBE_SYSTEM_SELECTOR = {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}}
DNS_EGRESS_RULE = {
    "to": [{"namespaceSelector": KUBE_SYSTEM_SELECTOR, "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}}],
    "ports": [{"port": 53, "protocol": "UDP"}, {"port": 53, "protocol": "TCP"}],
}
RESOLVE_SCRIPT = "timeout 3 getent ahostsv4 kubernetes.default.svc.cluster.local. >/dev/null; echo $?"
# The servers share this machine's disk, of which the kubelets would require 15% to be free.
LOW_EVICTION_THRESHOLDS = """\
  components:
    kubelet:
      config: {evictionHard: {nodefs.available: 1Gi, imagefs.available: 1Gi}, imageGCHighThresholdPercent: 100}
"""


def eventually(condition, description, seconds=TIMEOUT_SECONDS):
    """Poll `condition` and return its first true value.

    An exception ends the wait. Do not wait for a result that a successful command has already promised.
    """
    return wait_until(condition, description=description, timeout=seconds, advice=lambda: "", period=0.5)


def wait_for_value(read, expected, seconds=60):
    """Poll `read` until it returns the expected value. A failure shows the actual value."""
    wait_until(
        lambda: read() == expected,
        description=f"the result is {expected!r}",
        timeout=seconds,
        advice=lambda: f"The result is {read()!r}",
        period=0.5,
    )


def extend_spec(text: str, fields: str) -> str:
    """Return a spec with `fields`, a YAML mapping, merged recursively into its `spec` section."""
    return yaml.safe_dump(deep_merge(yaml.safe_load(text), {"spec": yaml.safe_load(fields) or {}}), sort_keys=False)


def build_connect_script(targets: dict[str, tuple[str, int]]) -> str:
    """Return a script that connects to all targets at once, and prints NAME=RESULT for each."""
    return "".join(f'echo "{name}=$({CONNECT.format(*target)})" & ' for name, target in targets.items()) + "wait"


def fetch_page(address, host="", timeout=1, path="/"):
    """Fetch a page from a lab address. Return "" on any failure."""
    try:
        with closing(http.client.HTTPConnection(address, timeout=timeout)) as connection:
            connection.request("GET", path, headers={"Host": host or address})
            response = connection.getresponse()
            return response.read().decode().strip() if response.status == 200 else ""
    except (OSError, http.client.HTTPException):
        return ""


def build_object(kind, name, version="v1", **spec):
    """Build a Kubernetes object with its name as the `app` label."""
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}


def build_pod(name, node="", script="", container=None, claim="", **spec):
    """Build a pod that runs `script`, or serves its name over HTTP. The PVC `claim` is mounted at /data."""
    serve = f"echo {name} > /usr/share/nginx/html/index.html; exec nginx -g 'daemon off;'"
    main_container = {"name": "main", "image": "nginx", "command": ["bash", "-c", script or serve], **(container or {})}
    if node:
        spec["nodeSelector"] = {"kubernetes.io/hostname": node}
    if claim:
        main_container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
        spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]
    return build_object("Pod", name, containers=[main_container], terminationGracePeriodSeconds=1, **spec)


def build_service(name, **spec):
    """Build a Service for port 80 of the pod with this name."""
    return build_object("Service", name, selector={"app": name}, ports=[{"port": 80}], **spec)


def build_pvc(name, size="64Mi", mode="ReadWriteOnce", **spec):
    """Build a PersistentVolumeClaim."""
    return build_object(
        "PersistentVolumeClaim", name, accessModes=[mode], resources={"requests": {"storage": size}}, **spec
    )


def build_network_policy(name, **spec):
    """Build a NetworkPolicy for the pod with this name."""
    return build_object(
        "NetworkPolicy", name, "networking.k8s.io/v1", podSelector={"matchLabels": {"app": name}}, **spec
    )


def build_ingress(name, hosts):
    """Build an Ingress. `hosts` maps each hostname to a Service."""
    rules = [
        {
            "host": host,
            "http": {
                "paths": [
                    {
                        "path": "/",
                        "pathType": "Prefix",
                        "backend": {"service": {"name": service_name, "port": {"number": 80}}},
                    }
                ]
            },
        }
        for host, service_name in hosts.items()
    ]
    return build_object("Ingress", name, "networking.k8s.io/v1", rules=rules)


def build_http_route(name, host):
    """Build an HTTPRoute from a hostname to the Service with this name."""
    gateway, rules = (
        {"namespace": "fairlead-ingress", "name": "traefik"},
        [{"backendRefs": [{"name": name, "port": 80}]}],
    )
    return build_object(
        "HTTPRoute", name, "gateway.networking.k8s.io/v1", parentRefs=[gateway], hostnames=[host], rules=rules
    )


def build_template(name: str, **options: Any) -> dict[str, Any]:
    """Build a pod template, with the options of `build_pod`."""
    return {"metadata": {"labels": {"app": name}}, "spec": build_pod(name, **options)["spec"]}


def build_stateful_set(name: str, **options: Any) -> dict[str, Any]:
    """Build a StatefulSet whose pod `NAME-0` mounts the PVC `data-NAME-0` at /data."""
    template = build_template(name, **options)
    template["spec"]["containers"][0].setdefault("volumeMounts", []).append({"name": "data", "mountPath": "/data"})
    spec = {"serviceName": name, "selector": {"matchLabels": {"app": name}}, "template": template}
    return build_object("StatefulSet", name, "apps/v1", volumeClaimTemplates=[build_pvc("data")], **spec)


def build_admin_binding(user: str) -> dict[str, Any]:
    """Build a ClusterRoleBinding to `cluster-admin` that is named after its user."""
    group = "rbac.authorization.k8s.io"
    return {
        "apiVersion": f"{group}/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": user},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": user}],
    }
