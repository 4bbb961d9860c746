"""Builds the Kubernetes objects of an application. The defaults form the site shop.example.com in namespace shop."""

from __future__ import annotations

from base64 import b64encode
from datetime import UTC, datetime
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from fairlead_testing.applications.pods import DAY, NOW, Object, build_condition, build_object, build_pod, format_age
from fairlead_wire.protocol.cni import INGRESS_METRICS_PORT, INGRESS_NAMESPACE
from fairlead_wire.security.identity import encode_key_pem, generate_key

HOST = "shop.example.com"


def build_workload(
    replicas: int = 1,
    key: str = "shop/web",
    kind: str = "Deployment",
    age: float = DAY,
    condition: Object | None = None,
) -> Object:
    """Return a Deployment, a StatefulSet or a DaemonSet. It is available, unless `condition` reports otherwise."""
    labels = {"app": key.partition("/")[2]}
    spec: Object = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}}
    status: Object = {"conditions": [*filter(None, [condition]), build_condition("Available", True, age)]}
    if kind == "DaemonSet":
        status["desiredNumberScheduled"] = replicas
    else:
        spec["replicas"] = replicas
    return build_object(kind, key, age, spec=spec, status=status)


def build_service(key: str = "shop/web", target: int | str = "http", age: float = DAY, **spec: Any) -> Object:
    """Return a Service with port 80, which selects the pods of the workload with the same name."""
    ports = [{"name": "web", "port": 80, "targetPort": target, "protocol": "TCP"}]
    spec = {"type": "ClusterIP", "selector": {"app": key.partition("/")[2]}, "ports": ports, **spec}
    return build_object("Service", key, age, spec=spec, status={"loadBalancer": {}})


def build_ingress(
    key: str = "shop/web",
    host: str = HOST,
    *,
    service: str = "web",
    port: int | str = 80,
    path: str = "/",
    secret: str = "",
    class_name: str = "traefik",
    age: float = DAY,
    annotations: dict[str, str] | None = None,
) -> Object:
    """Return an Ingress with one rule."""
    backend = {"service": {"name": service, "port": {"name" if isinstance(port, str) else "number": port}}}
    rule = {"host": host, "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}}
    spec: Object = {"ingressClassName": class_name, "rules": [rule]}
    if secret:
        spec["tls"] = [{"hosts": [host], "secretName": secret}]
    return build_object("Ingress", key, age, {"annotations": annotations or {}}, spec=spec)


def build_http_route(is_accepted: bool = True, resolved: str = "ResolvedRefs", age: float = DAY) -> Object:
    """Return an HTTPRoute. `resolved` is the reason of its ResolvedRefs condition."""
    rule = {"matches": [{"path": {"value": "/"}}], "backendRefs": [{"kind": "Service", "name": "web", "port": 80}]}
    conditions = [
        build_condition("Accepted", is_accepted, reason="Accepted" if is_accepted else "NoMatchingListenerHostname"),
        build_condition("ResolvedRefs", resolved == "ResolvedRefs", reason=resolved),
    ]
    spec = {"parentRefs": [{"name": "main"}], "hostnames": [HOST], "rules": [rule]}
    return build_object("HTTPRoute", "shop/web", age, spec=spec, status={"parents": [{"conditions": conditions}]})


def build_tls_secret(key: str = "shop/tls", host: str = HOST, days_left: float = 60, **data: bytes) -> Object:
    """Return a Secret with a certificate for 90 days. `data` can replace `crt` or `key_pem`."""
    private_key = generate_key()
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "test")])
    begins_at, expires_at = (datetime.fromtimestamp(NOW + days * DAY, UTC) for days in (days_left - 90, days_left))
    builder = x509.CertificateBuilder(name, name, private_key.public_key(), 1, begins_at, expires_at)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), False)
    certificate = builder.sign(private_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    files = {"tls.crt": data.get("crt", certificate), "tls.key": data.get("key_pem", encode_key_pem(private_key))}
    encoded = {file: b64encode(content).decode() for file, content in files.items()}
    return build_object("Secret", key, type="kubernetes.io/tls", data=encoded)


def build_node(name: str = "lab-1", is_ready: bool = True) -> Object:
    """Return a Node."""
    metadata = {"labels": {"kubernetes.io/hostname": name}}
    return build_object("Node", name, DAY, metadata, status={"conditions": [build_condition("Ready", is_ready)]})


def build_cron_job(key: str = "shop/dump", status: Object | None = None, **spec: Any) -> Object:
    """Return a CronJob."""
    return build_object("CronJob", key, spec={"schedule": "@daily", **spec}, status=status or {})


def build_job(result: str, age: float, cron_job: str = "shop/dump") -> Object:
    """Return a Job of a CronJob. `result` is the condition "Complete" or "Failed", or empty while the Job runs."""
    owner = {"kind": "CronJob", "name": cron_job.partition("/")[2], "controller": True}
    conditions = [build_condition(result, True, age - 1, reason="BackoffLimitExceeded")] if result else []
    return build_object(
        "Job", f"{cron_job}-{age}", age, {"ownerReferences": [owner]}, status={"conditions": conditions}
    )


def build_metered_traefik(node: str = "lab-1") -> Object:
    """Return a Traefik pod that serves metrics. The one on lab-1 replaces the default pod."""
    container = {"ports": [{"name": "metrics", "containerPort": INGRESS_METRICS_PORT}]}
    suffix = "a" if node == "lab-1" else node
    return build_pod(
        app=f"{INGRESS_NAMESPACE}/traefik", kind="DaemonSet", node=node, suffix=suffix, container=container
    )


def build_claim(phase: str = "Bound", key: str = "shop/data", storage_class: str = "local-path") -> Object:
    """Return a PersistentVolumeClaim. Its volume is named after it."""
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": storage_class}
    if phase != "Pending":
        spec["volumeName"] = f"pv-{key.partition('/')[2]}"
    return build_object("PersistentVolumeClaim", key, spec=spec, status={"phase": phase})


def build_volume(node: str, name: str = "pv-data") -> Object:
    """Return a PersistentVolume on the disk of one node."""
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    return build_object("PersistentVolume", name, spec={"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}})


def build_policy(*rules: Object, name: str = "deny", selector: Object | None = None) -> Object:
    """Return a NetworkPolicy that allows only the connections of these ingress rules."""
    spec = {"podSelector": selector or {}, "policyTypes": ["Ingress"], "ingress": list(rules)}
    return build_object("NetworkPolicy", f"shop/{name}", spec=spec)


def build_event(subject: Object, reason: str, message: str, age: float = 10) -> Object:
    """Return a warning about an object."""
    metadata = subject["metadata"]
    involved = {"kind": subject["kind"], **{name: metadata[name] for name in ("namespace", "name", "uid")}}
    key = f"{metadata['namespace']}/{metadata['name']}.{reason}.{age}"
    fields = {"reason": reason, "message": message, "lastTimestamp": format_age(age)}
    return build_object("Event", key, age, type="Warning", involvedObject=involved, **fields)


def build_platform() -> list[Object]:
    """Return the objects of a cluster with the ingress and storage add-ons, and no application."""
    labels = {"labels": {"kubernetes.io/metadata.name": INGRESS_NAMESPACE}}
    return [
        build_node(),
        build_object("Namespace", INGRESS_NAMESPACE, DAY, labels),
        build_object("IngressClass", "traefik", spec={"controller": "traefik.io/ingress-controller"}),
        build_object("StorageClass", "local-path"),
        build_workload(key=f"{INGRESS_NAMESPACE}/traefik", kind="DaemonSet"),
        build_pod(app=f"{INGRESS_NAMESPACE}/traefik", kind="DaemonSet"),
    ]


def build_site(*changes: Object, without: str = "") -> list[Object]:
    """Return a cluster with a healthy site. A change replaces the object with its kind and name, or is added.

    `without` has the kinds whose default objects are omitted.
    """
    defaults = [*build_platform(), build_workload(), build_pod(), build_service(), build_ingress()]
    kept = [item for item in defaults if item["kind"] not in without.split() or _is_in_ingress_namespace(item)]
    return list({item["metadata"]["uid"]: item for item in (*kept, *changes)}.values())


def _is_in_ingress_namespace(item: Object) -> bool:
    return item["metadata"].get("namespace") == INGRESS_NAMESPACE
