"""Builds Ingresses for the tests of Traefik's keys."""

from typing import Any


def build_ingress(
    full_name: str, service: str, port: int | str = 80, host: str = "", path: str = "/", secret: str = "", **spec: Any
) -> dict[str, Any]:
    """Build the Ingress "NAMESPACE/NAME" with one path. The default host is NAMESPACE.test."""
    namespace, _, name = full_name.partition("/")
    backend = {"service": {"name": service, "port": {"name" if isinstance(port, str) else "number": port}}}
    paths = [{"path": path, "pathType": "Prefix", "backend": backend}]
    spec["rules"] = [{"host": host or f"{namespace}.test", "http": {"paths": paths}}]
    if secret:
        spec["tls"] = [{"secretName": secret}]
    metadata = {"namespace": namespace, "name": name}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec}
