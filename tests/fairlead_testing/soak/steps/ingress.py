"""Changes of the ingress add-on's settings."""

from __future__ import annotations

import json

from fairlead_testing.lab.workloads import build_ingress, eventually
from fairlead_testing.pebble import fetch_http
from fairlead_testing.soak.application import SITE, SITE_HOST
from fairlead_testing.soak.cluster import APPLY, PLAN, Soak
from fairlead_testing.soak.history import Probe
from fairlead_testing.soak.step import Step

INGRESS_RESTART_LIMITS = {Probe.PORT: 90}
"""A node's port is closed while its ingress pod is replaced. Visitors use the next node."""
OFFICE_HOST, OLD_HOST = "office.example.test", "old.example.test"


def reload_middlewares(soak: Soak) -> None:
    """Change an allow list and a redirect. Every node must enforce them when `apply` returns."""
    ingress = build_ingress("office", {OFFICE_HOST: SITE})
    ingress["metadata"]["annotations"] = {"traefik.ingress.kubernetes.io/router.middlewares": "allow-office@file"}
    soak.edit_spec(addons={"ingress": {"allowLists": {"office": ["0.0.0.0/0"]}}})
    soak.user.run(APPLY)
    soak.apply_objects(ingress)
    eventually(lambda: _fetch_from_all_nodes(soak, OFFICE_HOST) == {"200"}, "the Ingress is served")
    settings = {"allowLists": {"office": ["198.51.100.0/24"]}, "redirects": {OLD_HOST: SITE_HOST}}
    soak.edit_spec(addons={"ingress": settings})
    assert _list_outages(soak) == []
    soak.user.run(APPLY)
    assert _fetch_from_all_nodes(soak, OFFICE_HOST) == {"403"}
    assert _fetch_from_all_nodes(soak, OLD_HOST) == {f"301 http://{SITE_HOST}/"}
    soak.kubectl("delete ingress office")


def replace_ingress_pods(soak: Soak) -> None:
    """Enable or disable the access log, which replaces the pods. No visitor may get a wrong response."""
    has_log = "--accesslog" in soak.kubectl("get daemonset/traefik --namespace=fairlead-ingress -o json")
    soak.edit_spec(addons={"ingress": {"accessLog": not has_log}})
    assert _list_outages(soak) == ["daemonset/fairlead-ingress/traefik"]
    soak.user.run(APPLY)
    assert _fetch_from_all_nodes(soak, SITE_HOST) == {"200"}
    lines = soak.kubectl("logs daemonset/traefik --namespace=fairlead-ingress --tail=50").splitlines()
    assert any(json.loads(line)["RequestHost"] == SITE_HOST for line in lines if line.startswith("{")) != has_log


def _list_outages(soak: Soak) -> list[str]:
    return [impact["subject"] for impact in soak.user.json(PLAN, 2)["impacts"] if impact["outage"]]


def _fetch_from_all_nodes(soak: Soak, host: str) -> set[str]:
    return {fetch_http(host, address) for address in soak.list_addresses()}


STEPS = [
    Step("ingress-reload", reload_middlewares),
    Step("ingress-replacement", replace_ingress_pods, INGRESS_RESTART_LIMITS),
]
