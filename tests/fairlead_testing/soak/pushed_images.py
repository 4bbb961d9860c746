"""Pushes images that no node has seen, and runs them in pods that print their page."""

from __future__ import annotations

import time
from collections.abc import Sequence

import yaml

from fairlead_cli.lab.host import docker
from fairlead_testing.soak.application import build_image, format_image, format_page
from fairlead_testing.soak.cluster import Soak

POD_SECONDS = 240
"""After a power loss, the kubelet's connection to the lost API server must time out first."""


def push_new_image(soak: Soak, reference: str) -> str:
    """Push a new version of the site under a reference, and return its page."""
    version = time.time_ns()
    build_image(soak.user.home / "new-site", version)
    try:
        soak.push_image(f"{format_image(version)} --as {reference}")
    finally:
        docker.run("rmi", format_image(version))
    return format_page(version)


def run_image(soak: Soak, reference: str, nodes: Sequence[str], options: str = "") -> dict[str, str]:
    """Run a pod on each node, with kubectl's `options`, and return its page by node. Every first pull must succeed."""
    suffix = time.time_ns()
    names = {node: f"page-{node}-{suffix}" for node in nodes}
    pods = [_build_pod(name, node, reference) for node, name in names.items()]
    (soak.user.home / "pages.yaml").write_text(yaml.safe_dump_all(pods))
    soak.kubectl(f"{options} create --validate=false -f pages.yaml")
    pages = {}
    for node, name in names.items():
        soak.kubectl(f"{options} wait pod/{name} --for='jsonpath={{.status.phase}}=Succeeded' --timeout={POD_SECONDS}s")
        pages[node] = soak.kubectl(f"{options} logs {name}")
        assert not soak.kubectl(f"{options} get events --field-selector reason=Failed,involvedObject.name={name}")
        soak.kubectl(f"{options} delete pod/{name} --wait=false")
    return pages


def _build_pod(name: str, node: str, image: str) -> dict:
    command = ["cat", "/srv/site/index.html"]
    container = {"name": "page", "image": image, "imagePullPolicy": "IfNotPresent", "command": command}
    spec = {"nodeName": node, "restartPolicy": "Never", "containers": [container]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
