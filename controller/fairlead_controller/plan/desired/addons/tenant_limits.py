"""The limits that protect a tenant's neighbors: scratch space, priorities, object sizes, bandwidth, user namespaces.

The admission policies are never deleted, and apply only to namespaces with their label. A rollback to an earlier
edition removes the labels, and thereby the limits.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.pools import list_runtimes
from fairlead_controller.model.tenant_spec import UNLIMITED, Tenant
from fairlead_controller.plan.desired.addons import admission
from fairlead_controller.plan.desired.addons.tenant_rules import IS_NOT_CLUSTER_ADMIN, TENANT_LABEL
from fairlead_controller.plan.k8s_objects import Document
from fairlead_wire.applications.pod_status import LIMIT_RANGER
from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.quantities import parse_quantity

SCRATCH = "ephemeral-storage"
DEFAULT_SCRATCH_LIMIT = "1Gi"
"""The limit of a container that sets none."""
SCRATCH_GIB_PER_POD = 2
"""The default quota per allowed pod. It fits a pod with a sidecar, and the presets of Bitnami's charts."""
DEFAULT_OBJECT_SIZE = "256Ki"

_PRIORITIES = "fairlead.dev/priority-classes"
"""A label, and an annotation with the comma-separated names, which can be too long for a label."""
_OBJECT_SIZE_LABEL = "fairlead.dev/max-object-size"
_BANDWIDTH_LABEL = "fairlead.dev/bandwidth"
_USER_NAMESPACES_LABEL = "fairlead.dev/user-namespaces"
_NO_LOAD_BALANCERS_LABEL = "fairlead.dev/no-load-balancers"
_BANDWIDTH_ANNOTATIONS = "['kubernetes.io/ingress-bandwidth', 'kubernetes.io/egress-bandwidth']"
_BASE64_SIZE = "size(value) / 4 * 3"
_VALUE_SIZES = {
    "secrets": {"data": _BASE64_SIZE},
    "configmaps": {"data": "size(bytes(value))", "binaryData": _BASE64_SIZE},
}
"""A CEL expression for the bytes in one value, by resource and field."""
_MAX_POD_LABELS_KIB = 8
_MAX_EVENT_KIB = 16
_EVENT_FIELDS = {
    "": ("message reportingComponent source.?component source.?host", "involvedObject"),
    "events.k8s.io": ("note reportingController deprecatedSource.?component deprecatedSource.?host", "regarding"),
}
"""The text fields and the subject of an Event, which have different names in each API group."""
_COMMON_EVENT_FIELDS = "reason action type reportingInstance metadata.?name metadata.?generateName"
_REFERENCE_FIELDS = "apiVersion kind namespace name uid resourceVersion fieldPath"


def get_scratch_quota(tenant: Tenant, edition: Edition) -> str:
    """Return the quota of a namespace for the sum of its ephemeral storage limits, or "" if it has none."""
    if edition < Edition.TENANT_MEMBERS or tenant.scratch == UNLIMITED:
        return ""
    return tenant.scratch or f"{tenant.pods * SCRATCH_GIB_PER_POD}Gi"


def enforces_volume_sizes(tenant: Tenant, edition: Edition) -> bool:
    """Return whether the agents limit a tenant's local volumes, where the file system has project quotas."""
    return edition >= Edition.TENANT_MEMBERS and tenant.volume_sizes != UNLIMITED


def build_labels(tenant: Tenant, edition: Edition) -> dict[str, str]:
    """Return the labels that subject a tenant's namespace to the policies."""
    if edition < Edition.TENANT_MEMBERS:
        return {}
    labels = {}
    if tenant.priority_classes != UNLIMITED:
        labels[_PRIORITIES] = "listed"
    if tenant.max_object_size != UNLIMITED:
        labels[_OBJECT_SIZE_LABEL] = tenant.max_object_size or DEFAULT_OBJECT_SIZE
    if tenant.bandwidth:
        labels[_BANDWIDTH_LABEL] = tenant.bandwidth
    if tenant.user_namespaces:
        labels[_USER_NAMESPACES_LABEL] = "true"
    if edition >= Edition.VERSION_0_6 and not tenant.load_balancers:
        labels[_NO_LOAD_BALANCERS_LABEL] = "true"
    return labels


def build_annotations(tenant: Tenant) -> dict[str, str]:
    """Return the annotations of a tenant's namespace that the policies read."""
    if not tenant.priority_classes or tenant.priority_classes == UNLIMITED:
        return {}
    return {_PRIORITIES: ",".join(tenant.priority_classes)}


def build_policies(edition: Edition) -> Iterator[Document]:
    """Yield the admission policies that all tenants share."""
    if edition >= Edition.TENANT_MEMBERS:
        yield from _build_priority_policy()
        yield from _build_size_policies()
        yield from _build_pod_label_policy()
        yield from _build_event_policies()
        yield from _build_bandwidth_policies()
        yield from _build_user_namespace_policies()
    if edition >= Edition.VERSION_0_6:
        yield from _build_memory_limit_policy()
        yield from _build_load_balancer_policy()


def check_user_namespaces(spec: ClusterConfig) -> Iterator[Problem]:
    """Yield a problem for each tenant with user namespaces whose pods could get a runtime that has none."""
    for name, tenant in spec.tenants.items():
        where = f"spec.tenants.{name}.userNamespaces"
        if tenant.user_namespaces and list_runtimes(spec) != {"containerd"}:
            yield Problem(
                where, "requires containerd on all nodes. Set `runtime: containerd` in the spec and its pools."
            )
        elif tenant.user_namespaces and tenant.runtime:
            yield Problem(where, "cannot be combined with the tenant's `runtime`. Remove one of the two.")


def check_scratch(where: str, namespace: str, tenant: Tenant) -> Iterator[Problem]:
    """Yield a problem if the scratch quota of a namespace would reject every container that sets no limit."""
    quota = get_scratch_quota(tenant, Edition.TENANT_MEMBERS)
    if quota and tenant.pods > 0 and 0 <= parse_quantity(quota) < parse_quantity(DEFAULT_SCRATCH_LIMIT):
        yield Problem(
            where,
            f"leaves {quota} for namespace {namespace}, but a container's default limit is {DEFAULT_SCRATCH_LIMIT}. "
            "Raise the quota.",
        )


def _read_label(name: str) -> str:
    return f"namespaceObject.metadata.labels['{name}']"


def _build_memory_limit_policy() -> Iterator[Document]:
    """Raise a default memory limit to the request, because Kubernetes rejects a lower limit.

    The LimitRanger admission plugin runs first, and lists the defaults that it has set in an annotation.
    """
    patches = " + ".join(
        f"object.spec.?{field}.orValue([]).transformList(index, c, "
        f"(object.metadata.annotations['{LIMIT_RANGER}'] + ';').contains('memory limit for {kind} ' + c.name + ';') && "
        "quantity(string(c.?resources.?requests.?memory.orValue('0')))"
        ".isGreaterThan(quantity(string(c.?resources.?limits.?memory.orValue('0')))), "
        f"JSONPatch{{op: 'add', path: '/spec/{field}/' + string(index) + '/resources/limits/memory', "
        "value: string(c.resources.requests.memory)})"
        for field, kind in (("containers", "container"), ("initContainers", "init container"))
    )
    return admission.build_patching_policy(
        "fairlead-tenant-memory-limits",
        admission.build_match_constraints("pods", operations="CREATE", label=TENANT_LABEL),
        f"'{LIMIT_RANGER}' in object.metadata.?annotations.orValue({{}})",
        patches,
    )


def _build_load_balancer_policy() -> Iterator[Document]:
    """Explain a rejection that the ResourceQuota would report without the name of the setting."""
    return admission.build_validating_policy(
        "fairlead-tenant-load-balancers",
        admission.build_match_constraints("services", label=_NO_LOAD_BALANCERS_LABEL),
        (
            "object.spec.type != 'LoadBalancer' || (oldObject != null && oldObject.spec.type == 'LoadBalancer')",
            "this namespace has no quota for LoadBalancer Services; use the type ClusterIP and an Ingress, or ask a "
            "cluster admin to raise `loadBalancers` in the cluster spec (only for the tenant's main namespace)",
        ),
    )


def _build_priority_policy() -> Iterator[Document]:
    """The API server gives the `globalDefault` class to pods that name none, so that class is always allowed."""
    return admission.build_comparing_policy(
        "fairlead-tenant-priorities",
        admission.build_match_constraints("pods", operations="CREATE", label=_PRIORITIES),
        {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass"},
        when="object.spec.?priorityClassName.orValue('') != ''",
        variables={"allowed": f"namespaceObject.metadata.?annotations[?'{_PRIORITIES}'].orValue('').split(',')"},
        rule=(
            "params.metadata.name != object.spec.priorityClassName || params.?globalDefault.orValue(false) || "
            "params.metadata.name in variables.allowed",
            "'the tenant cannot use PriorityClass ' + object.spec.priorityClassName + '; remove priorityClassName, or "
            "ask a cluster admin to add it to `priorityClasses` in the cluster spec'",
        ),
    )


def _build_size_policies() -> Iterator[Document]:
    """Limit the data of each Secret and ConfigMap. The ResourceQuota limits their number, and so their total size."""

    def measure(subject: str, fields: Mapping[str, str]) -> str:
        return " + ".join(
            f"{subject}.?{field}.orValue({{}})"
            f".transformList(key, value, size(key) + (value == null ? 0 : {size})).sum()"
            for field, size in fields.items()
        )

    for resource, fields in _VALUE_SIZES.items():
        new_size = measure("object", fields)
        old_size = measure("oldObject", fields)
        yield from admission.build_validating_policy(
            f"fairlead-tenant-size-of-{resource}",
            admission.build_match_constraints(resource, label=_OBJECT_SIZE_LABEL),
            (
                f"{new_size} <= quantity({_read_label(_OBJECT_SIZE_LABEL)}).asInteger() || "
                f"(oldObject != null && {new_size} <= {old_size})",
                f"the data is larger than the tenant's limit, which is the namespace's label {_OBJECT_SIZE_LABEL}; "
                "split the data, or ask a cluster admin to raise `maxObjectSize` in the cluster spec",
            ),
            when=IS_NOT_CLUSTER_ADMIN,
        )


def _build_pod_label_policy() -> Iterator[Document]:
    """Limit a pod's labels, because metrics-server returns those of all pods in one response, which has no pages.

    Kubernetes limits the total size of annotations, but not of labels.
    """
    size = "metadata.?labels.orValue({}).transformList(key, value, size(key) + size(value)).sum()"
    return admission.build_validating_policy(
        "fairlead-tenant-size-of-pod-labels",
        admission.build_match_constraints("pods", label=_OBJECT_SIZE_LABEL),
        (
            f"object.{size} <= {_MAX_POD_LABELS_KIB * 1024} || "
            f"(oldObject != null && object.{size} <= oldObject.{size})",
            f"a tenant's pod can have at most {_MAX_POD_LABELS_KIB} KiB of labels; move the data to annotations",
        ),
    )


def _build_event_policies() -> Iterator[Document]:
    """Limit the size of the Events that members and their service accounts write. Kubernetes limits few fields."""
    is_from_tenant = (
        "(!request.userInfo.username.startsWith('system:') || "
        "request.userInfo.username.startsWith('system:serviceaccount:' + request.namespace + ':')) && "
        f"{IS_NOT_CLUSTER_ADMIN}"
    )
    for group, (own_fields, subject) in _EVENT_FIELDS.items():
        fields = [*own_fields.split(), *_COMMON_EVENT_FIELDS.split()]
        fields += (f"{reference}.?{field}" for reference in (subject, "related") for field in _REFERENCE_FIELDS.split())
        texts = (
            "[" + ", ".join(f"string(object.?{field}.orValue(''))" for field in fields) + "]",
            "object.metadata.?annotations.orValue({}).transformList(key, value, key + value)",
            "object.metadata.?labels.orValue({}).transformList(key, value, key + value)",
            "object.metadata.?finalizers.orValue([])",
            "object.metadata.?ownerReferences.orValue([]).map(o, o.apiVersion + o.kind + o.name + o.uid)",
        )
        size = " + ".join(f"{items}.map(text, size(bytes(text))).sum()" for items in texts)
        yield from admission.build_validating_policy(
            f"fairlead-tenant-size-of-{'events' if group else 'core-events'}",
            admission.build_match_constraints("events", group, label=TENANT_LABEL),
            (
                f"{size} <= {_MAX_EVENT_KIB * 1024}",
                f"a tenant's Event can have at most {_MAX_EVENT_KIB} KiB of text; shorten its message or annotations",
            ),
            when=is_from_tenant,
        )


def _build_bandwidth_policies() -> Iterator[Document]:
    """Set the annotations of the bandwidth CNI plugin. It reads them again whenever a pod's sandbox is recreated."""
    name = "fairlead-tenant-bandwidth"
    rate = _read_label(_BANDWIDTH_LABEL)
    yield from admission.build_patching_policy(
        name,
        admission.build_match_constraints("pods", operations="CREATE", label=_BANDWIDTH_LABEL),
        "true",
        "(has(object.metadata.annotations) ? [] : [JSONPatch{op: 'add', path: '/metadata/annotations', value: {}}]) + "
        f"{_BANDWIDTH_ANNOTATIONS}.map(key, "
        f"JSONPatch{{op: 'add', path: '/metadata/annotations/' + jsonpatch.escapeKey(key), value: {rate}}})",
    )
    value = "metadata.?annotations[?key].orValue('')"
    yield from admission.build_validating_policy(
        name,
        admission.build_match_constraints("pods", label=_BANDWIDTH_LABEL),
        (
            f"{_BANDWIDTH_ANNOTATIONS}.all(key, object.{value} == {rate} || "
            f"(oldObject != null && object.{value} == oldObject.{value}))",
            "the cluster spec sets the bandwidth of tenant pods (do not change the bandwidth annotations)",
        ),
    )


def _build_user_namespace_policies() -> Iterator[Document]:
    name = "fairlead-tenant-user-namespaces"
    new_pods = admission.build_match_constraints("pods", operations="CREATE", label=_USER_NAMESPACES_LABEL)
    # Some charts set `hostUsers: true`, which is only Kubernetes' default.
    yield from admission.build_mutating_policy(name, new_pods, "true", "/spec/hostUsers", "false")
    yield from admission.build_validating_policy(
        name,
        new_pods,
        (
            "!object.spec.?hostUsers.orValue(true)",
            "the tenant's pods must run in user namespaces (set hostUsers: false)",
        ),
    )
