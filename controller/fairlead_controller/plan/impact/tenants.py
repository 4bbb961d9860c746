"""Finds existing objects that conflict with a new or changed tenant, and access that outlasts a removed admin."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass
from decimal import Decimal
from functools import partial

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.tenant_spec import UNLIMITED, Tenant
from fairlead_controller.plan.desired.addons.tenant_access import READER_ROLE, READERS_BINDING
from fairlead_controller.plan.desired.addons.tenant_limits import (
    DEFAULT_SCRATCH_LIMIT,
    SCRATCH,
    enforces_volume_sizes,
    get_scratch_quota,
)
from fairlead_controller.plan.desired.addons.tenant_rules import (
    ADMINS_BINDING,
    find_tenants_without_tls_secrets,
    has_tenants_behind_traefik,
)
from fairlead_controller.plan.desired.addons.tenants import EGRESS_POLICY
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.impact.tenant_pods import (
    compute_usage,
    find_limit_violations,
    find_violations,
    list_default_scratch_containers,
)
from fairlead_controller.plan.impact_check import ImpactCheck, Objects, format_name
from fairlead_controller.plan.k8s_objects import Document
from fairlead_controller.plan.tenant_quotas import list_namespace_settings
from fairlead_wire.kubernetes.ingress_keys import REMEDY, KeyIndex, find_reserved_keys
from fairlead_wire.kubernetes.network_isolation import TENANT_POLICY, is_confined
from fairlead_wire.kubernetes.quantities import parse_quantity
from fairlead_wire.protocol import acme
from fairlead_wire.protocol.assignment import ObjectSpec

_WORKLOADS = {
    "deployments": "Deployment",
    "statefulsets": "StatefulSet",
    "daemonsets": "DaemonSet",
    "replicasets": "ReplicaSet",
    "replicationcontrollers": "ReplicationController",
    "cronjobs": "CronJob",
    "jobs": "Job",
    "pods": "Pod",
}
_RESOURCES = (*_WORKLOADS, "networkpolicies", "services", "ingresses", "persistentvolumeclaims", "rolebindings")


@dataclass(frozen=True)
class _Namespace:
    """A namespace of a tenant. The quota in `settings` is only this namespace's part."""

    name: str
    tenant: str
    settings: Tenant
    edition: Edition

    @property
    def scratch_quota(self) -> str:
        return get_scratch_quota(self.settings, self.edition)

    @property
    def limits_volumes(self) -> bool:
        return enforces_volume_sizes(self.settings, self.edition)


@dataclass(frozen=True)
class _Change:
    """Two revisions of a cluster, with the tenant namespaces of each by name.

    - `gained`: the tenant of each namespace that belonged to another tenant, or to none.
    - `changed`: the namespaces that are gained, or get new settings or rules.
    """

    old: Cluster
    new: Cluster
    before: Mapping[str, _Namespace]
    after: Mapping[str, _Namespace]
    gained: Mapping[str, str]
    changed: Mapping[str, _Namespace]


Finder = Callable[[_Namespace, Objects], Iterable[Impact]]


def plan_checks(old: Cluster, new: Cluster) -> Iterator[ImpactCheck]:
    """Yield impact checks for tenants that are new, have changed or lose users."""
    change = _compare_revisions(old, new)
    for plan_check in _CHECK_PLANNERS:
        yield from plan_check(change)


def _compare_revisions(old: Cluster, new: Cluster) -> _Change:
    before = _list_namespaces(old)
    after = _list_namespaces(new)
    gained = {
        name: namespace.tenant
        for name, namespace in after.items()
        if name not in before or before[name].tenant != namespace.tenant
    }
    gets_new_rules = old.edition < Edition.STRICTER_ADDONS
    changed = {
        name: namespace
        for name, namespace in after.items()
        if gets_new_rules or name in gained or _omit_admins(namespace.settings) != _omit_admins(before[name].settings)
    }
    return _Change(old, new, before, after, gained, changed)


def _plan_settings_check(change: _Change) -> Iterator[ImpactCheck]:
    if change.changed:
        topic = "whether existing objects in tenant namespaces comply with the tenants' new settings"
        yield _build_tenant_check(change.changed, topic, _RESOURCES, _find_conflicts)


def _plan_priority_check(change: _Change) -> Iterator[ImpactCheck]:
    """Yield the check for the edition that limits priorities. The settings check covers the changed namespaces."""
    unchanged = {name: namespace for name, namespace in change.after.items() if name not in change.changed}
    if unchanged and change.old.edition < Edition.TENANT_MEMBERS <= change.new.edition:
        topic = "whether the tenants' workloads use PriorityClasses"
        yield _build_tenant_check(unchanged, topic, (*_WORKLOADS,), _find_rejected_workloads)


def _plan_tls_secret_check(change: _Change) -> Iterator[ImpactCheck]:
    if names := find_tenants_without_tls_secrets(change.new) - find_tenants_without_tls_secrets(change.old):
        restricted = {name: change.after[name] for name in sorted(names)}
        topic = "which Ingresses in tenant namespaces have their own TLS Secret"
        yield _build_tenant_check(restricted, topic, ("ingresses",), _find_tls_secrets)


def _plan_scratch_check(change: _Change) -> Iterator[ImpactCheck]:
    if limited := _select_newly_limited(change, lambda namespace: bool(namespace.scratch_quota)):
        topic = "which pods get a limit for ephemeral storage"
        yield _build_tenant_check(limited, topic, ("pods",), _find_newly_limited_pods)


def _plan_volume_size_check(change: _Change) -> Iterator[ImpactCheck]:
    if limited := _select_newly_limited(change, lambda namespace: namespace.limits_volumes):
        topic = "which local volumes get a size limit"
        yield _build_tenant_check(limited, topic, ("persistentvolumeclaims",), _find_newly_limited_volumes)


def _select_newly_limited(change: _Change, has_limit: Callable[[_Namespace], bool]) -> dict[str, _Namespace]:
    """Return the namespaces that have a limit only in the new revision."""
    had_limit = {name for name, namespace in change.before.items() if has_limit(namespace)}
    return {name: item for name, item in change.after.items() if has_limit(item) and name not in had_limit}


def _plan_domain_check(change: _Change) -> Iterator[ImpactCheck]:
    if granted := _list_domains(change.new).items() - _list_domains(change.old).items():
        topic = "whether other namespaces already serve the tenants' new domains"
        owners = change.new.spec.spec.tenant_namespaces
        yield ImpactCheck(topic, ("ingresses",), partial(_find_served_domains, dict(granted), owners))


def _plan_reserved_name_check(change: _Change) -> Iterator[ImpactCheck]:
    if reserving := _list_tenants_with_key_rules(change.new) - _list_tenants_with_key_rules(change.old):
        topic = "which Ingresses use names that are reserved for another namespace"
        yield ImpactCheck(topic, ("ingresses", "namespaces"), partial(_find_reserved_names, reserving))


def _plan_gained_namespace_check(change: _Change) -> Iterator[ImpactCheck]:
    if change.gained:
        topic = "whether the tenants' new namespaces already exist"
        yield ImpactCheck(topic, ("namespaces",), partial(_find_gained_namespaces, change.gained))


def _plan_readers_binding_check(change: _Change) -> Iterator[ImpactCheck]:
    had_readers = change.before.keys() if change.old.edition >= Edition.TENANT_MEMBERS else set()
    getting_readers = {name: namespace for name, namespace in change.after.items() if name not in had_readers}
    if getting_readers and change.new.edition >= Edition.TENANT_MEMBERS:
        topic = f"whether a RoleBinding named {READERS_BINDING} already exists"
        yield _build_tenant_check(getting_readers, topic, ("rolebindings",), _find_other_readers_binding)


def _plan_remaining_access_check(change: _Change) -> Iterator[ImpactCheck]:
    losing_users = {name: item for name, item in change.before.items() if _loses_users(item, change.after.get(name))}
    if losing_users:
        topic = "whether users who are removed from a tenant's namespace keep any access"
        yield _build_tenant_check(losing_users, topic, ("rolebindings",), _find_remaining_access)


_CHECK_PLANNERS = (
    _plan_settings_check,
    _plan_priority_check,
    _plan_tls_secret_check,
    _plan_scratch_check,
    _plan_volume_size_check,
    _plan_domain_check,
    _plan_reserved_name_check,
    _plan_gained_namespace_check,
    _plan_readers_binding_check,
    _plan_remaining_access_check,
)
"""Each function yields its check if the change requires it."""


def plan_collision_checks(cluster: Cluster) -> Iterator[ImpactCheck]:
    """Yield the check for colliding Ingresses. Every plan needs it, because admission policies remove no collision."""
    if has_tenants_behind_traefik(cluster):
        yield ImpactCheck("whether Ingresses of different namespaces collide", ("ingresses",), _find_collisions)


def _list_namespaces(cluster: Cluster) -> dict[str, _Namespace]:
    owners = cluster.spec.spec.tenant_namespaces
    return {
        name: _Namespace(name, owners[name], settings, cluster.edition)
        for name, settings in list_namespace_settings(cluster.spec.spec).items()
    }


def _loses_users(old: _Namespace, new: _Namespace | None) -> bool:
    """Return whether an admin, or any member that the tenant may have, loses access to a namespace."""
    if new is None or new.tenant != old.tenant:
        return bool(old.settings.admins) or old.edition >= Edition.TENANT_MEMBERS
    return bool(set(old.settings.admins) - set(new.settings.admins))


def _find_gained_namespaces(gained: Mapping[str, str], objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each existing namespace that belonged to another tenant, or to none."""
    for name in sorted(gained.keys() & {namespace["metadata"]["name"] for namespace in objects["namespaces"]}):
        message = (
            f"Namespace {name} already exists. The members of tenant {gained[name]} get access to its Secrets, volumes "
            "and volume backups. If these belong to another team, choose another name, or delete them first."
        )
        yield Impact(ImpactKind.PROTECTION_REMOVED, f"namespace/{name}", message)


def _find_other_readers_binding(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact if a RoleBinding has the name of the read-only members' binding, but another role."""
    for binding in objects["rolebindings"]:
        if binding["metadata"]["name"] != READERS_BINDING:
            continue
        role = binding["roleRef"]
        if (role["kind"], role["name"]) != ("ClusterRole", READER_ROLE):
            message = (
                f"RoleBinding {format_name(binding)} grants {role['kind']} {role['name']}, but Fairlead needs this "
                f"name for the read-only members of tenant {namespace.tenant}. The role of a binding cannot change, "
                "so delete this RoleBinding first."
            )
            yield Impact(ImpactKind.OBJECT_REJECTED, f"rolebinding/{format_name(binding)}", message)


def _list_domains(cluster: Cluster) -> dict[str, str]:
    """Return the name of the tenant for each granted domain."""
    return {domain: name for name, tenant in cluster.spec.spec.tenants.items() for domain in tenant.domains}


def _find_served_domains(granted: Mapping[str, str], owners: Mapping[str, str], objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each Ingress with a hostname that another tenant is granted."""
    for ingress in objects["ingresses"]:
        if ingress["metadata"]["namespace"] == acme.NAMESPACE:  # These Ingresses only hold the certificates.
            continue
        hosts = {rule.get("host", "") for rule in ingress["spec"].get("rules") or ()}
        for domain, tenant in sorted(granted.items()):
            wildcard = f"*.{domain.partition('.')[2]}"
            served = sorted(host for host in hosts if host == wildcard or f".{host}".endswith(f".{domain}"))
            if served and owners.get(ingress["metadata"]["namespace"]) != tenant:
                message = (
                    f"Ingress {format_name(ingress)} serves {join_names(served)}. With the domain {domain}, tenant "
                    f"{tenant} can take over its requests. Move the Ingress, or change spec.tenants.{tenant}.domains."
                )
                yield Impact(ImpactKind.INGRESS_COLLISION, f"ingress/{format_name(ingress)}", message)


def _find_collisions(objects: Objects) -> Iterator[Impact]:
    for collision in KeyIndex(objects["ingresses"]).list_collisions():
        subject = f"ingress/{collision.first.namespace}/{collision.first.ingress}"
        yield Impact(ImpactKind.INGRESS_COLLISION, subject, f"{collision.describe()} {REMEDY}")


def _list_tenants_with_key_rules(cluster: Cluster) -> set[str]:
    return set(cluster.spec.spec.tenant_namespaces) if cluster.edition >= Edition.TENANT_INGRESS_KEYS else set()


def _find_reserved_names(tenants: Set[str], objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each existing key that the admission policies of these tenants would reject as a new key."""
    namespaces = {*tenants, *(namespace["metadata"]["name"] for namespace in objects["namespaces"])}
    for ingress in objects["ingresses"]:
        others = namespaces if ingress["metadata"]["namespace"] in tenants else tenants
        for use, other in sorted(set(find_reserved_keys(ingress, others))):
            message = (
                f"Traefik's key for {use} is reserved for namespace {other}. The Ingress keeps working, but cannot be "
                f"created again after it is deleted. Rename the {use.kind} so that {use.namespace}-NAME does not start "
                f"with {other}."
            )
            yield Impact(ImpactKind.OBJECT_REJECTED, f"ingress/{format_name(ingress)}", message)


def find_tls_secrets_in_manifests(cluster: Cluster, objects: Iterable[ObjectSpec]) -> Iterator[Impact]:
    """Yield an impact for each Ingress in the manifests whose TLS Secret a tenant without `tlsSecrets` can write."""
    owners = cluster.spec.spec.tenant_namespaces
    prefixes = tuple(f"ingress/{name}/" for name in find_tenants_without_tls_secrets(cluster))
    for spec in objects:
        if spec.name.startswith(prefixes):
            ingress = json.loads(spec.manifest)
            yield from _check_tls_secret(ingress, owners[ingress["metadata"]["namespace"]])


def _omit_admins(tenant: Tenant) -> Tenant:
    """Return a copy of a tenant without its admins, for comparing its other settings.

    A limit that an existing tenant inherits as unlimited is not a change either.
    """
    unlimited = {field: None for field, value in tenant if value == UNLIMITED}
    return tenant.model_copy(update={"admins": (), **unlimited})


def _build_tenant_check(
    tenants: Mapping[str, _Namespace], topic: str, resources: tuple[str, ...], find: Finder
) -> ImpactCheck:
    """Return an impact check that runs `find` for each tenant.

    For several tenants, one cluster-wide list of each resource is faster than one list per namespace.
    """
    namespace = next(iter(tenants)) if len(tenants) == 1 else ""
    return ImpactCheck(topic, resources, partial(_find_impacts_per_tenant, tenants, find), namespace)


def _find_impacts_per_tenant(tenants: Mapping[str, _Namespace], find: Finder, objects: Objects) -> Iterator[Impact]:
    """Run `find` for each tenant on the objects in its namespace."""
    by_namespace: dict[str, dict[str, list[Document]]] = {name: defaultdict(list) for name in tenants}
    for resource, items in objects.items():
        for item in items:
            if (namespace := item["metadata"]["namespace"]) in tenants:
                by_namespace[namespace][resource].append(item)
    for name, tenant_namespace in tenants.items():
        yield from find(tenant_namespace, by_namespace[name])


def _find_conflicts(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each existing object that conflicts with a tenant's isolation, policies or quota."""
    for find in (
        _find_open_policies,
        _find_rejected_workloads,
        _find_exposed_objects,
        _find_excess_usage,
        _find_outside_subjects,
    ):
        yield from find(namespace, objects)


def _find_open_policies(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each NetworkPolicy that allows traffic in addition to the tenant's policy."""
    for policy in objects["networkpolicies"]:
        if policy["metadata"]["name"] not in (TENANT_POLICY, EGRESS_POLICY) and not is_confined(policy):
            message = (
                f"NetworkPolicy {format_name(policy)} allows traffic in addition to the policy of tenant "
                f"{namespace.tenant}, which can defeat the tenant's network isolation. Delete this NetworkPolicy "
                "unless the extra traffic is intended."
            )
            yield Impact(ImpactKind.NETWORK_POLICY_CONFLICT, f"networkpolicy/{format_name(policy)}", message)


def _find_rejected_workloads(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each workload whose new pods the tenant's policies would reject."""
    for resource, kind in _WORKLOADS.items():
        for workload in objects[resource]:
            if _is_finished(workload) or _has_workload_owner(workload):
                continue
            pod = _get_pod_spec(kind, workload)
            violations = [*find_violations(pod, namespace.settings, namespace.edition)]
            if namespace.edition >= Edition.TENANT_MEMBERS:
                violations += find_limit_violations(pod, namespace.settings)
            if violations:
                message = (
                    f"{kind} {format_name(workload)} keeps running, but the policies of tenant {namespace.tenant} "
                    f"will reject its new pods: {'; '.join(violations)}. Fix this before its pods are replaced."
                )
                yield Impact(ImpactKind.WORKLOAD_REJECTED, f"{kind.lower()}/{format_name(workload)}", message)


def _find_newly_limited_pods(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact if the replacements of running pods get the default limit for ephemeral storage."""
    running = (pod for pod in objects["pods"] if not _is_finished(pod))
    limited = (pod for pod in running if list_default_scratch_containers(pod["spec"], namespace.settings))
    if names := sorted(pod["metadata"]["name"] for pod in limited):
        message = (
            f"In namespace {namespace.name}, the replacements of these pods are evicted if they write more than "
            f"{DEFAULT_SCRATCH_LIMIT} per container outside PersistentVolumeClaims: {join_names(names)}. If they need "
            f"more, set their `limits.{SCRATCH}`, or set spec.tenants.{namespace.tenant}.scratch to {UNLIMITED}."
        )
        yield Impact(ImpactKind.PODS_EVICTED, f"namespace/{namespace.name}", message)


def _is_finished(workload: Document) -> bool:
    """Return whether a pod has terminated or a Job has completed."""
    status = workload.get("status", {})
    return status.get("phase") in ("Succeeded", "Failed") or "completionTime" in status


def _has_workload_owner(workload: Document) -> bool:
    """Return whether another workload owns this one, in which case the owner's template is checked instead."""
    return any(owner["kind"] in _WORKLOADS.values() for owner in workload["metadata"].get("ownerReferences") or ())


def _get_pod_spec(kind: str, workload: Document) -> Document:
    """Return the spec of a pod, or of the pod template of a workload."""
    if kind == "Pod":  # the scheduler sets nodeName on every running pod
        return {**workload["spec"], "nodeName": ""}
    owner = workload["spec"]["jobTemplate"] if kind == "CronJob" else workload
    return dict(owner["spec"]["template"]["spec"])


def _find_exposed_objects(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each Service or Ingress that is exposed in a way that the tenant's policies do not allow."""

    def reject(kind: str, document: Document, reason: str) -> Impact:
        message = (
            f"{kind} {format_name(document)} {reason}, which tenant {namespace.tenant} does not allow. It stays "
            "reachable, but updates to it are rejected until you fix this violation."
        )
        return Impact(ImpactKind.OBJECT_REJECTED, f"{kind.lower()}/{format_name(document)}", message)

    for service in objects["services"]:
        if service["spec"].get("type") == "NodePort" or service["spec"].get("externalIPs"):
            yield reject("Service", service, "uses a NodePort or externalIPs")
    allowed_suffixes = tuple(f".{domain}" for domain in namespace.settings.domains)
    for ingress in objects["ingresses"]:
        spec = ingress["spec"]
        hosts = [rule.get("host", "") for rule in spec.get("rules") or ()]
        hosts += [host for tls in spec.get("tls") or () for host in tls.get("hosts") or ()]
        if "defaultBackend" in spec or not all(f".{host}".endswith(allowed_suffixes) for host in hosts):
            yield reject("Ingress", ingress, "serves hosts outside the tenant's `domains`")


def _find_newly_limited_volumes(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact if existing local volumes get a size limit, which they may already exceed."""
    bound = (claim for claim in objects["persistentvolumeclaims"] if claim["spec"].get("volumeName"))
    local = (claim for claim in bound if (claim["spec"].get("storageClassName") or "").startswith("local-path"))
    if names := sorted(claim["metadata"]["name"] for claim in local):
        message = (
            f"In namespace {namespace.name}, writes to these PersistentVolumeClaims will fail above their requested "
            f"size, on disks with project quotas: {join_names(names)}. Run `fairlead volume ls` to find volumes that "
            f"are over capacity, or set spec.tenants.{namespace.tenant}.volumeSizes to {UNLIMITED}."
        )
        yield Impact(ImpactKind.QUOTA_EXCEEDED, f"namespace/{namespace.name}", message)


def _find_tls_secrets(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each existing Ingress with a TLS Secret, which the admission policy does not remove."""
    for ingress in objects["ingresses"]:
        yield from _check_tls_secret(ingress, namespace.tenant)


def _check_tls_secret(ingress: Document, tenant: str) -> Iterator[Impact]:
    """Yield an impact if an Ingress in a tenant's namespace names a TLS Secret. A manifest can be malformed."""
    spec = ingress.get("spec")
    entries = spec.get("tls") if isinstance(spec, dict) else None
    if not isinstance(entries, list):
        return
    if any(isinstance(entry, dict) and entry.get("secretName") for entry in entries):
        message = (
            f"Ingress {format_name(ingress)} names a TLS Secret, with which tenant {tenant} can replace the "
            "certificate of any hostname in the cluster. Remove its `secretName`, or set "
            f"spec.tenants.{tenant}.tlsSecrets to true if you trust the tenant."
        )
        yield Impact(ImpactKind.ACCESS_REMAINS, f"ingress/{format_name(ingress)}", message)


def _find_excess_usage(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact if the objects in a tenant's namespace already exceed its quota."""
    tenant = namespace.settings
    pods = [pod["spec"] for pod in objects["pods"] if not _is_finished(pod)]
    sizes = (claim["spec"]["resources"]["requests"]["storage"] for claim in objects["persistentvolumeclaims"])
    load_balancers = sum(service["spec"].get("type") == "LoadBalancer" for service in objects["services"])
    usage: dict[str, tuple[Decimal | int, str]] = {
        "pods": (len(pods), str(tenant.pods)),
        "cpu": (sum(compute_usage(pod, tenant, "requests", "cpu") for pod in pods), tenant.cpu),
        "memory": (sum(compute_usage(pod, tenant, "limits", "memory") for pod in pods), tenant.memory),
        "storage": (sum(map(parse_quantity, sizes)), tenant.storage),
        "loadBalancers": (load_balancers, str(tenant.load_balancers)),
    }
    if namespace.scratch_quota:
        usage["scratch"] = (sum(compute_usage(pod, tenant, "limits", SCRATCH) for pod in pods), namespace.scratch_quota)
    path = f"spec.tenants.{namespace.tenant}"
    if namespace.name != namespace.tenant:
        path += f".namespaces.{namespace.name.removeprefix(f'{namespace.tenant}-')}"
    if exceeded := [f"{key}: {quota}" for key, (used, quota) in usage.items() if used > parse_quantity(quota)]:
        message = (
            f"Namespace {namespace.name} already exceeds its quota ({', '.join(exceeded)}), so new and replacement "
            f"objects may be rejected. Raise the quota in {path}, or reduce usage."
        )
        yield Impact(ImpactKind.QUOTA_EXCEEDED, f"namespace/{namespace.name}", message)


def _find_outside_subjects(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield an impact for each RoleBinding that grants access to anyone but the namespace's ServiceAccounts."""
    for binding, subjects in _list_bindings(objects):
        if outsiders := [
            f"{subject['kind']} {subject['name']}"
            for subject in subjects
            if not _is_own_account(namespace.name, subject)
        ]:
            message = (
                f"RoleBinding {format_name(binding)} grants access to {', '.join(outsiders)}, even if they are not "
                f"listed in the `admins` of tenant {namespace.tenant}. Delete the binding unless this access is "
                "intended."
            )
            yield Impact(ImpactKind.ACCESS_REMAINS, f"rolebinding/{format_name(binding)}", message)


def _find_remaining_access(namespace: _Namespace, objects: Objects) -> Iterator[Impact]:
    """Yield the ways in which a removed admin or member may still have access to the namespace."""
    yield from _find_outside_subjects(namespace, objects)
    bound = (subject for _, subjects in _list_bindings(objects) for subject in subjects)
    for account in sorted({subject["name"] for subject in bound if _is_own_account(namespace.name, subject)}):
        message = (
            f"Users of tenant {namespace.tenant} that you remove from this namespace can keep their access if they "
            f"still have a token for ServiceAccount {namespace.name}/{account}. To revoke the tokens, delete and "
            "recreate the ServiceAccount, then restart the pods that use it."
        )
        yield Impact(ImpactKind.ACCESS_REMAINS, f"serviceaccount/{namespace.name}/{account}", message)


def _list_bindings(objects: Objects) -> Iterator[tuple[Document, list[Document]]]:
    """Yield each RoleBinding with its subjects, except those that Fairlead manages for the tenant's members."""
    for binding in objects["rolebindings"]:
        if binding["metadata"]["name"] not in (ADMINS_BINDING, READERS_BINDING):
            yield binding, binding.get("subjects") or []


def _is_own_account(namespace: str, subject: Document) -> bool:
    """Return whether an RBAC subject is a ServiceAccount in this namespace."""
    return bool(subject["kind"] == "ServiceAccount" and subject.get("namespace", "") in ("", namespace))
