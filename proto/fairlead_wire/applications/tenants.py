"""Limits a cluster's objects to one tenant, and removes what a diagnosis reveals about nodes. No I/O."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from fairlead_wire.applications.objects import ClusterObjects
from fairlead_wire.protocol.applications import AppReport, Diagnosis, TenantNamespaces

_NODE_NAME = re.compile(r'(?<=\bis on )node [^\s,]+|\b[Nn]ode "[^"]*"')
_AVAILABLE_NODES = re.compile(r"\d+/\d+ nodes are available")
_NODE_COUNT = re.compile(r"(?<=[:,] )\d+ ")
"""The scheduler starts each reason with the number of nodes that it applies to."""


def split_objects(objects: ClusterObjects, tenants: Sequence[TenantNamespaces]) -> dict[str, ClusterObjects]:
    """Return the objects by tenant name. Each has only that tenant's pods, workloads, Services and routes.

    A rule that sends requests to another owner's Service is left out, because its state belongs to that owner.
    """
    owners = defaultdict(str, {namespace: tenant.name for tenant in tenants for namespace in tenant.namespaces})
    parts = {tenant.name: replace(objects, pods=[], controllers={}, services={}, routes=[]) for tenant in tenants}
    for pod in objects.pods:
        if part := parts.get(owners[pod.key[0]]):
            part.pods.append(pod)
    for workload, controller in objects.controllers.items():
        if part := parts.get(owners[workload.namespace]):
            part.controllers[workload] = controller
    for key, service in objects.services.items():
        if part := parts.get(owners[key[0]]):
            part.services[key] = service
    for route in objects.routes:
        if part := parts.get(owner := owners[route.key[0]]):
            rules = tuple(rule for rule in route.rules if owners[rule.service[0]] == owner)
            part.routes.append(replace(route, rules=rules))
    return parts


def hide_nodes(report: AppReport) -> AppReport:
    """Return a report with only the cause of its problem, and without the names and the number of nodes."""
    facts = tuple(_hide_nodes(fact) for fact in report.diagnosis.facts[-2:])
    return replace(report, diagnosis=Diagnosis(report.diagnosis.code, facts))


def _hide_nodes(fact: str) -> str:
    if _AVAILABLE_NODES.search(fact):
        fact = _NODE_COUNT.sub("", _AVAILABLE_NODES.sub("no node is available", fact))
    return _NODE_NAME.sub("a node", fact)
