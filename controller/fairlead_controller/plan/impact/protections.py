"""Keeps the protections that a spec would disable only as a side effect, and lists those that a revision removes.

A kept protection is written into the stored spec, so that a rollback reproduces it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from pydantic.alias_generators import to_camel

from fairlead_controller.model.addons import INGRESS, NETWORK_POLICIES, RESERVES, get_enabled_addons
from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.model.security.settings import SecuritySettings, resolve_security
from fairlead_controller.model.spec_fields import Addon
from fairlead_controller.model.spec_sections.security import Security
from fairlead_controller.model.tenant_spec import UNLIMITED
from fairlead_controller.plan.desired.addons.tenant_rules import find_tenants_without_tls_secrets
from fairlead_controller.plan.desired.node_firewall import has_node_firewall
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.rollout.custom_cni import installs_cni

_POD_SECURITY_LEVELS = ("privileged", "baseline", "restricted")
_NEW_TENANT_LIMITS = {
    "scratch": ("ephemeral storage", "a size such as 40Gi"),
    "max_object_size": ("the size of Secrets and ConfigMaps", "a size such as 256Ki"),
    "priority_classes": ("pod priorities", "a list such as [batch]"),
    "volume_sizes": ("the data in each local volume", "`enforced`"),
}
_SECURITY_LOSSES: tuple[tuple[Callable[[SecuritySettings], object], str], ...] = (
    (
        lambda settings: settings.encrypts_secrets,
        "Fairlead stops encrypting Secrets at rest (`security.secretsEncryption`).",
    ),
    (lambda settings: settings.audit, "The API server stops writing an audit log (`security.audit`)."),
    (
        lambda settings: settings.restricts_anonymous,
        "Fairlead stops limiting anonymous access to the health endpoints (`security.anonymousAccess`).",
    ),
    (
        lambda settings: settings.max_token_hours,
        "Fairlead stops limiting the lifetime of service account tokens (`security.maxTokenLifetime`).",
    ),
    (
        lambda settings: settings.has_modern_ciphers,
        "The components accept older TLS cipher suites (`security.modernCiphers`).",
    ),
    (lambda settings: settings.runs_etcd_as_non_root, "etcd runs as root (`security.nonRootEtcd`)."),
    (lambda settings: settings.is_cis, "The CIS profile is removed, including its pod firewall (`security.profile`)."),
)
"""The security settings that can be turned off, each with the message for a plan that does so."""


def keep_protections(spec: ClusterSpec, newest: Cluster) -> tuple[ClusterSpec, list[str]]:
    """Return the spec to store, with a note for each protection that it inherits from the newest revision.

    In a cluster that was created without the secure defaults or the default add-ons, a `security` section or a tenant
    enables them. Removing that section or the last tenant does not disable them again.
    """
    config = spec.spec
    notes = []
    if config.security is None and not newest.born_secure and resolve_security(newest).has_defaults:
        config = config.model_copy(update={"security": _keep_opt_outs(newest.spec.spec.security or Security())})
        notes.append(
            "Security: the secure defaults stay enabled, although the spec has no `security` section. To disable one, "
            "set its key, such as `security: {secretsEncryption: false}`."
        )
    enforces_policies = NETWORK_POLICIES in get_enabled_addons(newest)
    would_stop = config.addons.network_policies is None and not config.tenants and not newest.born_with_addons
    if enforces_policies and would_stop and not config.network.has_custom_cni:
        config = config.model_copy(update={"addons": config.addons.model_copy(update={"network_policies": Addon()})})
        notes.append(
            "Security: NetworkPolicies stay enforced, although the spec no longer enables them. To stop enforcing "
            "them, set `addons: {networkPolicies: false}`."
        )
    return spec.model_copy(update={"spec": config}), notes


def keep_unlimited_tenants(spec: ClusterSpec, newest: Cluster) -> tuple[ClusterSpec, list[str]]:
    """Return the spec to store, and notes, for the limits that existing tenants do not have and that the spec omits.

    A default limit could evict a running pod, or reject the next upgrade of a Helm release.
    """
    tenants = dict(spec.spec.tenants)
    names_by_field: dict[str, list[str]] = {}
    for name, old in newest.spec.spec.tenants.items():
        for field in tenants[name].list_unset_limits() if name in tenants else ():
            if newest.edition < Edition.TENANT_MEMBERS or getattr(old, field) == UNLIMITED:
                tenants[name] = tenants[name].model_copy(update={field: UNLIMITED})
                names_by_field.setdefault(field, []).append(name)
    notes = []
    for field, names in sorted(names_by_field.items()):
        subject, example = _NEW_TENANT_LIMITS[field]
        notes.append(
            f"These existing tenants still have no limit for {subject}: {join_names(sorted(names))}. Set their "
            f"`{to_camel(field)}` to {example}, or to `{UNLIMITED}` to hide this note."
        )
    return spec.model_copy(update={"spec": spec.spec.model_copy(update={"tenants": tenants})}), notes


def _keep_opt_outs(security: Security) -> Security:
    """Return a section that enables the same defaults. Removing a section must not enable a default either."""
    return Security(
        secrets_encryption=False if security.secrets_encryption is False else None,
        audit=security.audit,
        anonymous_access="rbac" if security.anonymous_access == "rbac" else None,
        max_token_lifetime=security.max_token_lifetime,
        modern_ciphers=security.modern_ciphers,
        non_root_etcd=security.non_root_etcd,
    )


def list_removed_protections(old: Cluster | None, new: Cluster) -> Iterator[Impact]:
    """Yield a warning for each protection that a revision removes, whether by a spec or by a rollback."""
    if old is None:
        return
    messages = (
        *_list_security_losses(resolve_security(old), resolve_security(new)),
        *_list_firewall_losses(old, new),
        *_list_isolation_losses(old, new),
    )
    yield from (Impact(ImpactKind.PROTECTION_REMOVED, f"cluster/{new.name}", message) for message in messages)


def list_deleted_tenants(old: Cluster | None, new: Cluster) -> Iterator[Impact]:
    """Yield a warning for each tenant that a revision deletes."""
    for name in sorted(old.spec.spec.tenants.keys() - new.spec.spec.tenants.keys()) if old else ():
        yield Impact(
            ImpactKind.TENANT_DELETED,
            f"tenant/{name}",
            f"Tenant {name} is deleted. Its members, credentials and SSO group roles are revoked, and an undo does not "
            "restore them.",
        )


def list_tenant_notes(old: Cluster | None, new: Cluster) -> list[str]:
    """Return a note for each gap in the isolation of tenants that a revision opens, and for a new restriction."""
    reported = set(_list_tenant_gaps(old)) if old else set()
    notes = [note for note in _list_tenant_gaps(new) if note not in reported]
    if old is None:
        return notes
    remaining = sorted(
        name
        for name, tenant in new.spec.spec.tenants.items()
        if name in old.spec.spec.tenants and tenant.priority_classes != UNLIMITED
    )
    if remaining and old.edition < Edition.TENANT_MEMBERS <= new.edition:
        notes.append(
            "Security: new pods of these tenants can use only the cluster's default PriorityClass and those in the "
            f"tenant's `priorityClasses`: {join_names(remaining)}."
        )
    if old.spec.spec.tenants and new.spec.spec.tenants and old.edition < Edition.VERSION_0_6 <= new.edition:
        notes.append("Tenants: a memory request above the default limit now raises that limit instead of failing.")
    restricted = find_tenants_without_tls_secrets(new) - find_tenants_without_tls_secrets(old)
    if existing := sorted(restricted.intersection(old.spec.spec.tenants)):
        notes.append(
            f"Security: these tenants can no longer add `tls[].secretName` to an Ingress: {join_names(existing)}. "
            "Existing Ingresses and certificates from `ingress.acme` keep working. To allow a trusted tenant its own "
            "certificates, set its `tlsSecrets: true`."
        )
    return notes


def _list_tenant_gaps(cluster: Cluster) -> Iterator[str]:
    if not cluster.spec.spec.tenants:
        return
    addons = get_enabled_addons(cluster)
    if RESERVES not in addons:
        yield (
            "Security: without the `reserves` add-on, a tenant's pod can exhaust the process IDs of its node. To limit "
            "them, set `addons: {reserves: true}`."
        )
    for name, tenant in cluster.spec.spec.tenants.items():
        if tenant.tls_secrets and INGRESS in addons:
            yield (
                f"Security: with `tlsSecrets`, tenant {name} can replace the certificate of any hostname in the "
                "cluster, because Traefik selects certificates by the names in them."
            )


def _list_security_losses(old: SecuritySettings, new: SecuritySettings) -> Iterator[str]:
    for get_setting, message in _SECURITY_LOSSES:
        if get_setting(old) and not get_setting(new):
            yield message
    before = _get_enforced_level(old)
    if _POD_SECURITY_LEVELS.index(_get_enforced_level(new)) < _POD_SECURITY_LEVELS.index(before):
        yield f"Fairlead stops enforcing the Pod Security level {before} by default (`security.podSecurity`)."


def _get_enforced_level(settings: SecuritySettings) -> str:
    return settings.pod_security.enforce if settings.pod_security else "privileged"


def _list_firewall_losses(old: Cluster, new: Cluster) -> Iterator[str]:
    """Yield the restrictions that end. A longer list of allowed networks is an ordinary change."""
    if not has_node_firewall(old):
        return
    if not has_node_firewall(new):
        yield "The node firewall stops protecting etcd, the kubelets and the overlay network (`network.firewall`)."
        return
    before = old.spec.spec.network
    after = new.spec.spec.network
    if before.trusted_networks is not None and after.trusted_networks is None:
        yield "The node firewall trusts all private networks (`network.trustedNetworks`)."
    if before.firewall.api_server is not None and after.firewall.api_server is None:
        yield "The node firewall stops restricting access to the API server (`network.firewall.apiServer`)."
    if before.firewall.node_ports is not None and after.firewall.node_ports is None:
        yield "The node firewall stops restricting access to NodePorts (`network.firewall.nodePorts`)."


def _list_isolation_losses(old: Cluster, new: Cluster) -> Iterator[str]:
    if NETWORK_POLICIES in get_enabled_addons(old) - get_enabled_addons(new):
        yield "NetworkPolicies are no longer enforced, so every pod can reach every other (`addons.networkPolicies`)."
    unrestricted = find_tenants_without_tls_secrets(old) - find_tenants_without_tls_secrets(new)
    remaining = sorted(unrestricted.intersection(new.spec.spec.tenants))
    if remaining and INGRESS in get_enabled_addons(new):
        yield f"These tenants can add their own TLS certificates to Traefik (`tlsSecrets`): {join_names(remaining)}."
    if new.spec.spec.network.has_custom_cni and installs_cni(old) and not installs_cni(new):
        yield (
            "The spec no longer installs a CNI. Without one, pods lose their network, and NetworkPolicies are not "
            "enforced. Keep the CNI's entry in `charts` or `manifests`."
        )
