"""The RBAC roles of tenants, and the admission policies that make the permissions of ordinary charts safe."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.tenant_spec import Tenant
from fairlead_controller.plan.desired import certificates
from fairlead_controller.plan.desired.addons import admission, metrics
from fairlead_controller.plan.desired.addons.ingress import GATEWAY_GROUP
from fairlead_controller.plan.desired.addons.tenant_rules import ADMINS_BINDING, IS_NOT_CLUSTER_ADMIN, TENANT_LABEL
from fairlead_controller.plan.k8s_objects import (
    RBAC,
    READ_VERBS,
    WRITE_VERBS,
    Document,
    build_binding,
    build_role,
    build_rule,
    build_subject,
    is_builtin_group,
)
from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.annotations import OWNER
from fairlead_wire.kubernetes.network_isolation import PEER_FIELDS, POLICY_PREFIX, TENANT_POLICY

ROLE = "fairlead:tenant"
READER_ROLE = "fairlead:tenant-reader"
READERS_BINDING = "fairlead-tenant-readers"
_CLASS_READER = "fairlead:tenant-classes"
_NETWORKING = "networking.k8s.io"

_RBAC_RULES = (
    build_rule(
        WRITE_VERBS, "pods services configmaps secrets serviceaccounts persistentvolumeclaims replicationcontrollers"
    ),
    build_rule("get create", "pods/exec pods/attach pods/portforward pods/eviction serviceaccounts/token"),
    build_rule("get patch", "pods/ephemeralcontainers"),
    build_rule(READ_VERBS, "pods/log events endpoints resourcequotas limitranges namespaces"),
    build_rule(
        WRITE_VERBS, "deployments statefulsets daemonsets replicasets deployments/scale statefulsets/scale", "apps"
    ),
    build_rule(READ_VERBS, "controllerrevisions", "apps"),
    build_rule(WRITE_VERBS, "jobs cronjobs", "batch"),
    build_rule(WRITE_VERBS, "horizontalpodautoscalers", "autoscaling"),
    build_rule(WRITE_VERBS, "poddisruptionbudgets", "policy"),
    build_rule(WRITE_VERBS, "leases", "coordination.k8s.io"),
    build_rule(WRITE_VERBS, "roles rolebindings", RBAC),  # RBAC prevents granting more than one has
    build_rule(WRITE_VERBS, "ingresses", "networking.k8s.io"),
    build_rule(WRITE_VERBS, "httproutes grpcroutes", GATEWAY_GROUP),
    build_rule(READ_VERBS, "networkpolicies", "networking.k8s.io"),
    build_rule(READ_VERBS, "endpointslices", "discovery.k8s.io"),  # writes could route ingress to other tenants' pods
    build_rule(READ_VERBS, "events", "events.k8s.io"),
    build_rule(READ_VERBS, "pods", metrics.GROUP),
)
_CHART_RULES = (
    build_rule(WRITE_VERBS, "networkpolicies", _NETWORKING),
    *(build_rule(WRITE_VERBS, "events", group) for group in ("", "events.k8s.io")),
    *(build_rule(READ_VERBS, "*/status", group) for group in ("", "apps", "batch", _NETWORKING)),
)
"""The rules that `Edition.TENANT_MEMBERS` adds."""
_CLASS_RULES = (
    build_rule(READ_VERBS, "storageclasses", "storage.k8s.io"),
    build_rule(READ_VERBS, "ingressclasses", _NETWORKING),
)
_SUBSTITUTE_ROLES = f"{{'admin': '{ROLE}', 'edit': '{ROLE}', 'view': '{READER_ROLE}'}}"


def build_roles(spec: ClusterConfig, edition: Edition) -> Iterator[Document]:
    """Yield the roles that all tenants share, and the policies that restrict them."""
    if edition < Edition.TENANT_MEMBERS:
        yield build_role(ROLE, *_RBAC_RULES)
        return
    yield from _build_network_policy_rules(edition)
    yield from _build_binding_rules()
    offered = sorted({name for operator in spec.tenant_operators.values() for name in operator.resources})
    custom = (build_rule(WRITE_VERBS, *name.split(".", 1)) for name in offered)
    rules = (*_RBAC_RULES, *_CHART_RULES, *custom)
    yield build_role(ROLE, *rules)
    yield build_role(READER_ROLE, *(_to_read_only(rule) for rule in rules if "list" in rule["verbs"]))
    yield build_role(_CLASS_READER, *_CLASS_RULES)


def build_class_binding(spec: ClusterConfig, edition: Edition) -> Iterator[Document]:
    """Yield the binding that lets all members list the StorageClasses and IngressClasses."""
    if edition >= Edition.TENANT_MEMBERS:
        subjects = (
            subject
            for name, tenant in spec.tenants.items()
            for subject in (*_list_writers(name, tenant, edition), _build_group(name, is_read_only=True))
        )
        yield build_binding(_CLASS_READER, _CLASS_READER, *subjects)


def build_bindings(namespace: str, name: str, tenant: Tenant, edition: Edition) -> Iterator[Document]:
    """Yield the bindings of the tenant `name` in one of its namespaces."""
    yield build_binding(f"{namespace}/{ADMINS_BINDING}", ROLE, *_list_writers(name, tenant, edition))
    if edition >= Edition.TENANT_MEMBERS:
        yield build_binding(f"{namespace}/{READERS_BINDING}", READER_ROLE, _build_group(name, is_read_only=True))


def check_operators(spec: ClusterConfig) -> Iterator[Problem]:
    """Yield a problem for each operator that would weaken the isolation of tenants."""
    for namespace, operator in spec.tenant_operators.items():
        where = f"spec.tenantOperators.{namespace}"
        if namespace in spec.tenant_namespaces:
            yield Problem(where, "is a tenant's namespace, whose pods would reach all tenants. Use another namespace.")
        for index, name in enumerate(operator.resources):
            group = name.partition(".")[2]
            if is_builtin_group(group) or group == GATEWAY_GROUP or group.endswith("metallb.io"):
                message = f"{name} belongs to Kubernetes or an add-on. List only an operator's custom resources."
                yield Problem(f"{where}.resources.{index}", message)


def _list_writers(name: str, tenant: Tenant, edition: Edition) -> Iterator[Document]:
    yield from (build_subject(certificates.get_tenant_user_name(name, admin)) for admin in tenant.admins)
    if edition >= Edition.TENANT_MEMBERS:
        yield _build_group(name, is_read_only=False)


def _build_group(tenant: str, is_read_only: bool) -> Document:
    return build_subject(certificates.get_tenant_group_name(tenant, is_read_only), "Group")


def _to_read_only(rule: Document) -> Document:
    resources = [name for name in rule["resources"] if name != "secrets"]
    return {**rule, "resources": resources, "verbs": READ_VERBS.split()}


def _build_network_policy_rules(edition: Edition) -> Iterator[Document]:
    """Yield the policies that limit a tenant's NetworkPolicies to its own pods.

    NetworkPolicies are additive, and those of many charts allow any peer. Rejecting them would fail the chart.
    """

    def is_rule_confined(field: str) -> str:
        return (
            f"size(rule.?{field}.orValue([])) > 0 && "
            f"rule.{field}.all(peer, has(peer.podSelector) && !has(peer.namespaceSelector) && !has(peer.ipBlock))"
        )

    def is_policy_confined(policy: str) -> str:
        return " && ".join(
            f"{policy}.spec.?{direction}.orValue([]).all(rule, {is_rule_confined(field)})"
            for direction, field in PEER_FIELDS.items()
        )

    # Finalizers and marks such as `fairlead.dev/prune` would remain when an admin's manifest takes over the name.
    has_no_marks = " && ".join(
        f"object.metadata.?{field}.orValue({{}}).all(key, !key.matches('(?i)^fairlead'))"
        for field in ("annotations", "labels")
    )
    patches = " + ".join(
        f"object.spec.?{direction}.orValue([]).transformList(index, rule, !({is_rule_confined(field)}), "
        f"JSONPatch{{op: 'add', path: '/spec/{direction}/' + string(index) + '/{field}', "
        "value: [{'podSelector': {}}]})"
        for direction, field in PEER_FIELDS.items()
    )
    is_changeable = is_policy_confined("oldObject")
    if edition >= Edition.VERSION_0_7:  # A project can have such policies from before it became a tenant.
        is_changeable = (
            f"({is_changeable} || (object == null && oldObject.metadata.name.startsWith('{POLICY_PREFIX}')))"
        )
    name = "fairlead-tenant-network-policies"
    changes = admission.build_match_constraints("networkpolicies", _NETWORKING, label=TENANT_LABEL)
    yield from admission.build_patching_policy(name, changes, IS_NOT_CLUSTER_ADMIN, patches)
    yield from admission.build_validating_policy(
        name,
        admission.build_match_constraints("networkpolicies", _NETWORKING, "CREATE UPDATE DELETE", TENANT_LABEL),
        (
            f"(object == null ? oldObject : object).metadata.name != '{TENANT_POLICY}'",
            "this NetworkPolicy is managed by Fairlead; choose another name",
        ),
        (
            f"oldObject == null || ({is_changeable} && !('{OWNER}' in oldObject.metadata.?annotations.orValue({{}})))",
            "this NetworkPolicy belongs to a cluster admin; choose another name",
        ),
        (
            f"object == null || ({is_policy_confined('object')})",
            "a tenant's NetworkPolicies can select only its own pods",
        ),
        (
            f"object == null || (size(object.metadata.?finalizers.orValue([])) == 0 && {has_no_marks})",
            "a tenant's NetworkPolicies cannot have finalizers, or Fairlead's annotations and labels; remove them",
        ),
        when=IS_NOT_CLUSTER_ADMIN,
    )


def _build_binding_rules() -> Iterator[Document]:
    """Yield the policies that replace Kubernetes' built-in roles, which include resources that tenants cannot use."""
    bindings = admission.build_match_constraints("rolebindings", RBAC, label=TENANT_LABEL)
    names_builtin_role = f"object.roleRef.kind == 'ClusterRole' && object.roleRef.name in {_SUBSTITUTE_ROLES}"
    yield from admission.build_mutating_policy(
        "fairlead-tenant-built-in-roles",
        bindings,
        f"{names_builtin_role} && (oldObject == null || oldObject.roleRef.name != object.roleRef.name) && "
        f"{IS_NOT_CLUSTER_ADMIN}",
        "/roleRef/name",
        f"{_SUBSTITUTE_ROLES}[object.roleRef.name]",
    )
    yield from admission.build_validating_policy(
        "fairlead-tenant-readers-binding",
        bindings,
        (
            f"object.metadata.name != '{READERS_BINDING}'",
            "this RoleBinding is managed by Fairlead; choose another name",
        ),
        when=IS_NOT_CLUSTER_ADMIN,
    )
