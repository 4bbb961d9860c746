"""Two tenants that share a node."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from fairlead_testing.lab.workloads import build_ingress, build_pod, build_service, fetch_page
from fairlead_testing.soak.cluster import APPLY, Soak
from fairlead_testing.soak.step import Step

HOST = "quiet.example.test"
TENANTS = {"quiet": {"domains": [HOST]}, "noisy": {}}
REQUEST_PERIOD_SECONDS = 0.1
_HOGS = {
    "cpu": "for _ in 1 2 3 4; do while :; do :; done & done; echo exhausted; wait",
    "memory": "exec tail /dev/zero",
    # Bash exits when it cannot start another process.
    "processes": "bash -c 'while :; do sleep 600 & done'; echo exhausted; exec sleep 600",
    "scratch": "head -c 1100M /dev/zero >/tmp/file; exec sleep 600",
}


@contextmanager
def add_tenants(soak: Soak) -> Iterator[None]:
    """Add the tenants for the duration of the block, and then delete them with their namespaces."""
    with soak.try_spec(tenants=TENANTS):
        soak.user.run(APPLY)
        yield
    soak.user.run(APPLY)
    soak.kubectl(f"delete namespace {' '.join(TENANTS)}")


def apply_as_tenant(soak: Soak, tenant: str, *objects: dict[str, Any]) -> None:
    (soak.user.home / "tenant.json").write_text("\n".join(map(json.dumps, objects)))
    soak.kubectl(f"apply -f tenant.json -n {tenant} --as member --as-group fairlead:tenant:{tenant}:developers")


def request_site_beside_neighbor(soak: Soak) -> list[bool]:
    """Return whether each request to a tenant's site succeeded while a neighbor exhausted its resources."""
    node, address = soak.model.members[0], soak.list_addresses()[0]
    apply_as_tenant(
        soak, "quiet", build_pod("site", node), build_service("site"), build_ingress("site", {HOST: "site"})
    )
    soak.wait_for("the tenant's site responds", lambda: fetch_page(address, HOST) == "site")
    is_finished = threading.Event()

    def send_requests() -> Iterator[bool]:
        while not is_finished.wait(REQUEST_PERIOD_SECONDS):
            yield fetch_page(address, HOST, timeout=3) == "site"

    with ThreadPoolExecutor() as pool:
        results = pool.submit(list, send_requests())
        try:
            _exhaust_resources(soak, node)
        finally:
            is_finished.set()
    return results.result()


def _exhaust_resources(soak: Soak, node: str) -> None:
    # With the default limit, the processes would exhaust the memory first.
    resources = {"processes": {"resources": {"limits": {"memory": "2Gi"}}}}
    pods = [build_pod(name, node, script, resources.get(name), restartPolicy="Never") for name, script in _HOGS.items()]
    apply_as_tenant(soak, "noisy", *pods)
    wait = "wait -n noisy --timeout=5m --for"
    soak.kubectl(f"{wait} 'jsonpath={{.status.containerStatuses[0].state.terminated.reason}}=OOMKilled' pod/memory")
    soak.kubectl(f"{wait} 'jsonpath={{.status.reason}}=Evicted' pod/scratch")
    for name in ("cpu", "processes"):
        soak.wait_for(f"pod {name} is busy", lambda name=name: "exhausted" in soak.kubectl(f"logs -n noisy {name}"))
    soak.kubectl("delete pods --all -n noisy")


def run_noisy_neighbor(soak: Soak) -> None:
    """A tenant exhausts its CPU, memory, processes and scratch space."""
    with add_tenants(soak):
        assert set(request_site_beside_neighbor(soak)) == {True}


STEPS = [Step("noisy-neighbor", run_noisy_neighbor)]
