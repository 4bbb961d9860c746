"""Limits a cluster's objects to one tenant, and removes what a diagnosis reveals about nodes. No I/O."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace

from fairlead_wire.applications.objects import ClusterObjects
from fairlead_wire.protocol.applications import AppReport, Diagnosis, TenantNamespaces

ADMIN_FIX = "The problem is in the server or the cluster, not in your application. Contact a fleet admin."
_MEMBER_CODES = frozenset(
    (
        *("pod-starting", "pod-terminating", "pod-failed", "pod-gated", "scaled-to-zero"),
        *("image-pull-failed", "container-config-invalid", "mount-failed", "start-failed"),
        *("crash-loop", "out-of-memory", "probe-failed", "liveness-probe-failed"),
        *("claim-missing", "claim-pending", "storage-class-missing"),
        *("service-missing", "service-port-missing", "selector-matches-nothing", "target-port-missing"),
        *("port-closed", "listens-on-localhost", "server-errors", "job-failed"),
        *("route-rejected", "ingress-class-unknown", "entry-point-unknown", "path-is-pattern"),
        *("tls-secret-missing", "tls-secret-invalid", "certificate-mismatch"),
    )
)
"""The diagnoses whose fix needs only a member's permissions, and names only the tenant's objects."""
_ADMIN_STEP = re.compile(r"`fairlead (?!images push )")
"""A code can have several fixes. `ingress-class-unknown` suggests `fairlead apply` if the cluster has no ingress."""
_CERTIFICATE_FIX = "If your Ingress names a TLS Secret, replace its certificate. Otherwise, contact a fleet admin."
_MEMBER_FIXES = {
    "unschedulable": (
        "Check the pod's resource requests, nodeSelector, affinity and tolerations. If they are correct, the "
        "cluster has no suitable server. Contact a fleet admin."
    ),
    "pod-rejected": (
        "Change the pod template or the replicas as the message describes. Only a fleet admin can change a quota "
        "or an admission policy."
    ),
    "middleware-unknown": "Remove it from the router.middlewares annotation, or ask a fleet admin to define it.",
    "external-name-denied": "Use a Service with a selector, or ask a fleet admin to allow ExternalName Services.",
    "certificate-expired": _CERTIFICATE_FIX,
    "certificate-expiring": _CERTIFICATE_FIX,
}
"""The fixes for diagnoses that either a member or a fleet admin may have to resolve."""
_NODE_NAME = re.compile(r'(?<=\bon )node [^\s,:]+|\b[Nn]ode "[^"]*"')
_KIND = (
    r"\b(?:pod|container|image|secret|configmap|key|volume|claim|persistentvolumeclaim|pvc|service|serviceaccount"
    r"|deployment|(?:stateful|daemon|replica) ?set|job|cronjob|ingress|namespace)s?:? [\"']?"
)
"""A name after one of these words is that of a tenant's object, even if a node has the same name."""
_WORD = re.compile(rf"(?:\bnode |(?P<kind>{_KIND}))?(?P<name>[\w/-]+(?:\.[\w/-]+)*)", re.IGNORECASE)
"""This includes a slash, so that the workload `shop/web` is not taken for the node `web`."""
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
    """Return a report for a tenant's members: without the names and the number of nodes, and with a member's fix.

    A second call changes nothing. The controller repeats it, because an agent up to 0.5.0 sends no fix.
    """
    diagnosis = report.diagnosis
    nodes = (diagnosis.node,) if diagnosis.node else ()
    facts = tuple(hide_node_names(fact, nodes) for fact in diagnosis.facts)
    notes = tuple(hide_node_names(note, nodes) for note in report.notes)
    hidden = replace(diagnosis, facts=facts, fix=_choose_member_fix(diagnosis), node="")
    return replace(report, diagnosis=hidden, notes=notes, nodes=())


def hide_node_names(text: str, nodes: Collection[str] = ()) -> str:
    """Remove the number of nodes from a message, and each node that it introduces as such or that `nodes` has."""
    if _AVAILABLE_NODES.search(text):
        text = _NODE_COUNT.sub("", _AVAILABLE_NODES.sub("no node is available", text))
    text = _NODE_NAME.sub("a node", text)
    if not nodes:
        return text
    return _WORD.sub(lambda match: "a node" if match["name"] in nodes and not match["kind"] else match[0], text)


def _choose_member_fix(diagnosis: Diagnosis) -> str:
    """Return a fix that a member can apply. The fix for an unknown code can name a node, so it is replaced."""
    if not diagnosis.code:
        return ""
    if diagnosis.code in _MEMBER_CODES and not _ADMIN_STEP.search(diagnosis.fix):
        return diagnosis.fix
    return _MEMBER_FIXES.get(diagnosis.code, ADMIN_FIX)
