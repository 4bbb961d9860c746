"""Reads the facts for network isolation, and finds the connections that a release's NetworkPolicies would cut.

A connection is known if a pod's settings, Secrets or ConfigMaps name a Service. The policies are evaluated before and
after the release, without their ports. Messages contain only the names of objects, never the text that named them.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from http import HTTPStatus
from itertools import filterfalse

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.translation.findings import Note
from fairlead_cli.deploy.translation.inputs import Document, Target
from fairlead_cli.deploy.translation.isolation import (
    NAMESPACE_LABEL,
    POLICY,
    TENANT_LABEL,
    list_network_labels,
    list_pod_labels,
)
from fairlead_cli.deploy.translation.network import find_hosts
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, build_labels, get_label, get_name, get_pod_template
from fairlead_cli.framework.options import run_with_client
from fairlead_cli.kubeconfigs.api_client import ApiError
from fairlead_wire.applications.fields import matches_selector
from fairlead_wire.kubernetes.network_isolation import INTERNAL_LABEL, SEPARATED_LABEL, TENANT_POLICY, is_confined
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map
from fairlead_wire.protocol.projects import MANAGER, MANAGER_LABEL

WITHOUT_RECORDS = "!fairlead.dev/release,owner!=helm"
"""The label selector that omits the large Secrets with the records of releases."""


def list_readable(scope: Namespace, kind: str, selector: str = "") -> list[Document]:
    """Return the objects of a kind, or none if the user cannot read them. A read-only user cannot read Secrets."""
    try:
        return scope.list_objects(kind, selector)
    except ApiError as error:
        if error.status != HTTPStatus.FORBIDDEN:
            raise
        return []


def read_tenancy(namespace: Namespace) -> Target:
    """Return a target with `is_tenant`, and with the `networks` of a tenant."""
    if not get_label(namespace.get("Namespace", namespace.name) or {}, TENANT_LABEL):
        return Target()
    is_enforced = SEPARATED_LABEL in json.dumps(get_map(namespace.get(POLICY, TENANT_POLICY), "spec"))
    message = "`networks` has no effect until a fleet admin runs `fairlead apply`."
    return Target(is_tenant=True, networks={} if is_enforced else {"not_enforced": message})


def read_network_facts(session: Session, namespace: Namespace) -> Target:
    """Return a target with `is_tenant` and `networks`.

    `networks` can have the cluster's `pod_cidrs` and DNS `domain`. `not_enforced` is the note if policies would have
    no effect. `peers` has the network label, the name and the namespace of each Service of another project.
    """
    target = read_tenancy(namespace)
    if target.is_tenant or not session.has_controller:
        return target
    request = clusters_pb2.GetClusterRequest(name=f"clusters/{session.access.cluster}")
    response = run_with_client(session.context, lambda client: client.call(client.clusters.GetCluster, request))
    network = get_map(json.loads(response.effective_spec_json or "{}"), "spec", "network")
    pods = network.get("pods")
    facts = {
        "pod_cidrs": [pods] if isinstance(pods, str) else pods,
        "domain": network.get("domain", "cluster.local"),
        "peers": list(_list_peers(Namespace(namespace.api, ""), namespace.name)),
    }
    if network.get("plugin") != "none" and all(addon.name != "networkPolicies" for addon in response.cluster.addons):
        facts["not_enforced"] = (
            "The cluster does not enforce network isolation. Set `addons.networkPolicies: true` in the cluster spec, "
            "and run `fairlead apply`."
        )
    return replace(target, networks=facts)


def _list_peers(cluster: Namespace, own: str) -> Iterator[tuple[str, str, str]]:
    services = [item for item in cluster.list_objects("Service") if _get_namespace(item) != own]
    # A tenant's member can create a confined policy with any label, but it shares no service.
    for policy in filterfalse(is_confined, cluster.list_objects(POLICY)):
        for service in (item for item in services if _selects(policy, item)):
            yield from ((label, get_name(service), _get_namespace(service)) for label in list_network_labels(policy))


@dataclass(frozen=True)
class TrafficReview:
    """The effects of a release's policies. Each of the `warnings` needs consent."""

    warnings: Sequence[str]
    notes: Sequence[Note]


def review_traffic(namespace: Namespace, objects: Sequence[Document], is_tenant: bool) -> TrafficReview:
    """Return the connections that a release would cut, and those that it names but that are blocked already."""
    scope = namespace if is_tenant else Namespace(namespace.api, "")
    live = [*scope.list_objects(POLICY, ""), *scope.list_objects("Service", "")]
    if not all(map(_has_content, objects)):
        live += list_readable(namespace, "Secret", WITHOUT_RECORDS)
    own = [item for item in live if _is_own(item, namespace.name)]
    if not is_tenant and _list_specs(own) != _list_specs(objects) and own:
        live += (*scope.list_objects("Pod", ""), *scope.list_objects("CronJob", ""))
        live += (*list_readable(scope, "Secret", WITHOUT_RECORDS), *scope.list_objects("ConfigMap", ""))
    return compare_traffic(namespace.name, objects, live, is_tenant)


def compare_traffic(
    namespace: str, objects: Sequence[Document], live: Sequence[Document], is_tenant: bool
) -> TrafficReview:
    """Compare the connections that the live objects allow with those after a release. No I/O."""
    before = _select_policies(live)
    old = [item for item in before if _is_own(item, namespace)]
    after = [*(item for item in before if item not in old), *_select_policies(objects)]
    old_labels = list_pod_labels(old, is_tenant)
    running = {get_label(item, SERVICE_LABEL) for item in live if _is_own(item, namespace)} - {""}
    warnings = list(_describe_wider_effects(namespace, before, after, running))
    notes = list(_note_first_isolation(namespace, old, objects)) if running else []
    for source, target in _list_connections(namespace, objects, live):
        labels = get_map(get_pod_template(source) or source, "metadata", "labels")
        name = labels.get(SERVICE_LABEL, get_name(source))
        origin = _get_namespace(source)
        if _is_allowed(after, origin, labels, target):
            continue
        host = f"{get_name(target)}.{_get_namespace(target)}"
        remedy = _describe_remedy(name, labels, origin, target)
        earlier_labels = build_labels(name) | old_labels.get(name, {}) if origin == namespace else labels
        if running and _is_allowed(before, origin, earlier_labels, target):
            warnings.append(f"{name} in {origin} cannot connect to {host} after this release. {remedy}")
        elif _get_namespace(target) != namespace:
            notes.append(Note("isolated-host", name, f"It names {host}, but cannot connect to it. {remedy}"))
    return TrafficReview(sorted(set(warnings)), list(dict.fromkeys(notes)))


def _note_first_isolation(namespace: str, old: Sequence[Document], objects: Sequence[Document]) -> Iterator[Note]:
    """Yield a note for the clients that name no host, such as Prometheus. A tenant's project is isolated already."""
    if not old and not all(map(is_confined, _select_policies(objects))):
        message = (
            "Pods of other namespaces, such as monitoring, can no longer connect to this project. To allow that, add "
            f"a NetworkPolicy for their namespace to namespace {namespace}."
        )
        yield Note("first-isolation", "", message)


def _describe_wider_effects(
    namespace: str, before: Sequence[Document], after: Sequence[Document], running: Iterable[str]
) -> Iterator[str]:
    """Yield the effects that no host name reveals: lost internet access, and additions to the user's own policies."""
    old, new = ([item for item in policies if _is_own(item, namespace)] for policies in (before, after))
    for name in (_list_internal(new) - _list_internal(old)).intersection(running):
        yield f"{name} can no longer connect to the internet. To allow that, add a network without `internal` to it."
    if old or all(map(is_confined, new)):
        return
    for policy in before:
        selector = get_map(policy, "spec", "podSelector")
        is_affected = any(matches_selector(selector, build_labels(name)) for name in running)
        if _get_namespace(policy) == namespace and "Ingress" in policy["spec"]["policyTypes"] and is_affected:
            yield (
                f"NetworkPolicy {get_name(policy)} no longer blocks the namespace's pods or external clients. To "
                "restrict a LoadBalancer Service, set its `loadBalancerSourceRanges`."
            )


def _list_internal(policies: Iterable[Document]) -> set[str]:
    return {name for name, labels in list_pod_labels(policies, True).items() if INTERNAL_LABEL in labels}


def _list_connections(
    namespace: str, objects: Sequence[Document], live: Sequence[Document]
) -> Iterator[tuple[Document, Document]]:
    """Yield each workload of the release or of another namespace, with each Service that it names."""
    index = {
        (item["kind"], _get_namespace(item), get_name(item)): item for item in (*live, *filter(_has_content, objects))
    }
    others = (item for item in live if _get_namespace(item) != namespace and _can_connect(item))
    for source in (*filter(get_pod_template, objects), *others):
        origin = _get_namespace(source)
        texts = list(_list_strings((get_pod_template(source) or source)["spec"]))
        stores = [index.get((kind, origin, text), {}) for text in set(texts) for kind in ("Secret", "ConfigMap")]
        for store in stores:
            texts += (f"{key}={_decode(store, value)}" for key, value in get_map(store, "data").items())
        for host in find_hosts(texts):
            target = _resolve(host, origin, index)
            target = _resolve(get_field(target, "spec", "externalName") or host, origin, index)
            if get_field(target, "spec", "selector") and namespace in (origin, _get_namespace(target)):
                yield source, target


def _has_content(document: Document) -> bool:
    """A record has only the names of its Secrets."""
    return document["kind"] != "Secret" or "data" in document


def _can_connect(document: Document) -> bool:
    is_finished = get_field(document, "status", "phase") in ("Succeeded", "Failed")
    has_pod_address = not get_field(document, "spec", "hostNetwork")
    return document["kind"] in ("Pod", "CronJob") and has_pod_address and not is_finished


def _list_strings(value: object) -> Iterator[str]:
    """Yield the strings in a pod's spec. A variable is written as NAME=VALUE, and a list of words as one line."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict):
        if "value" in value:
            yield f"{value.get('name')}={value['value']}"
        yield from _list_strings(list(value.values()))
    elif isinstance(value, list):
        yield " ".join(item for item in value if isinstance(item, str))
        yield from (text for item in value for text in _list_strings(item))


def _decode(store: Document, value: str) -> str:
    return base64.b64decode(value).decode("latin-1") if store["kind"] == "Secret" else value


def _resolve(host: str, origin: str, index: Mapping[tuple[str, str, str], Document]) -> Document:
    name, _, rest = host.partition(".")
    namespace, _, suffix = rest.partition(".")
    return index.get(("Service", namespace or origin, name), {}) if suffix.partition(".")[0] in ("", "svc") else {}


def _is_allowed(policies: Sequence[Document], origin: str, labels: Mapping[str, str], target: Document) -> bool:
    """Return whether a pod with these labels in the namespace `origin` can connect to a Service's pods."""

    def matches(peer: Document) -> bool:
        is_in_scope = origin == _get_namespace(target)
        if "namespaceSelector" in peer:
            is_in_scope = matches_selector(peer["namespaceSelector"], {NAMESPACE_LABEL: origin})
        return "ipBlock" not in peer and is_in_scope and matches_selector(get_map(peer, "podSelector"), labels)

    selecting = [item for item in policies if "Ingress" in item["spec"]["policyTypes"] and _selects(item, target)]
    rules = (rule for policy in selecting for rule in get_list(policy, "spec", "ingress"))
    return not selecting or any(not rule.get("from") or any(map(matches, rule["from"])) for rule in rules)


def _describe_remedy(name: str, labels: Mapping[str, str], origin: str, target: Document) -> str:
    service = get_field(target, "spec", "selector", SERVICE_LABEL)
    if not service or SERVICE_LABEL not in labels:
        return f"To allow that, add a NetworkPolicy for namespace {origin} to namespace {_get_namespace(target)}."
    network = f"{_get_namespace(target)}-{service}"
    definition = f"`networks: {{{network}: {{}}}}` to the file"
    if origin != _get_namespace(target):
        definition = f"`networks: {{{network}: {{name: {network}}}}}` to both projects"
    return (
        f"To allow that, add {definition}. Then add {network} to the `networks` of {name} and {service}, or "
        f"`networks: [default, {network}]` to a service that has none."
    )


def _selects(policy: Document, service: Document) -> bool:
    labels = get_map(service, "spec", "selector")
    is_beside = _get_namespace(policy) == _get_namespace(service)
    return is_beside and bool(labels) and matches_selector(get_map(policy, "spec", "podSelector"), labels)


def _list_specs(objects: Iterable[Document]) -> dict[str, Document]:
    return {get_name(item): item["spec"] for item in _select_policies(objects)}


def _select_policies(objects: Iterable[Document]) -> list[Document]:
    return [item for item in objects if item["kind"] == POLICY]


def _is_own(document: Document, namespace: str) -> bool:
    return _get_namespace(document) == namespace and get_label(document, MANAGER_LABEL) == MANAGER


def _get_namespace(document: Document) -> str:
    return str(document["metadata"]["namespace"])
