"""The security settings that apply to a cluster, from its spec, its age and the user's own flags."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from fairlead_controller.model.cluster_spec import (
    AuditSettings,
    ClusterConfig,
    Oidc,
    PodSecurity,
    PodSecurityLevel,
    Security,
)
from fairlead_controller.model.cluster_state import Cluster

DEFAULT_MAX_LIFETIME = "24h"
UNLIMITED = "unlimited"
OVERRIDING_FLAGS: Mapping[str, tuple[str, ...]] = {
    "secretsEncryption": ("encryption-provider-config",),
    "anonymousAccess": ("authentication-config", "anonymous-auth", "oidc-issuer-url"),
    "oidc": ("authentication-config", "oidc-issuer-url"),
    "podSecurity": ("admission-control-config-file",),
}
"""The kube-apiserver flags that replace a key of `spec.security` completely. A spec cannot set both."""


@dataclass(frozen=True)
class PodSecuritySettings:
    """The Pod Security levels of namespaces without labels, and the namespaces that the user exempts."""

    enforce: PodSecurityLevel
    warn: PodSecurityLevel
    exempt_namespaces: tuple[str, ...] = ()


@dataclass(frozen=True)
class SecuritySettings:
    """The security features that Fairlead configures in a cluster. The defaults describe a cluster with none.

    `has_defaults` is set if the cluster was created with the secure defaults or has a `security` section. A feature is
    off if the user's own flags replace it. `max_token_hours` is 0 if service account tokens have no limit.
    """

    has_defaults: bool = False
    is_cis: bool = False
    encrypts_secrets: bool = False
    runs_etcd_as_non_root: bool = False
    audit: AuditSettings | None = None
    restricts_anonymous: bool = False
    max_token_hours: int = 0
    has_modern_ciphers: bool = False
    pod_security: PodSecuritySettings | None = None
    oidc: Oidc | None = None


NO_SECURITY = SecuritySettings()


def resolve_security(cluster: Cluster) -> SecuritySettings:
    """Return the security settings that apply to a cluster."""
    return resolve_spec_security(cluster.spec.spec, born_secure=cluster.born_secure)


def resolve_spec_security(config: ClusterConfig, *, born_secure: bool) -> SecuritySettings:
    """Return the security settings of a spec, for a cluster that was or was not created with the secure defaults."""
    if config.security is None and not born_secure:
        return NO_SECURITY
    security, flags = config.security or Security(), get_apiserver_flags(config)
    replaced = {key for key, names in OVERRIDING_FLAGS.items() if any(name in flags for name in names)}
    audit = security.audit or AuditSettings()
    has_pod_security = "podSecurity" not in replaced and not disables_pod_security(flags)
    return SecuritySettings(
        has_defaults=True,
        is_cis=security.profile == "cis",
        encrypts_secrets=security.secrets_encryption is not False and "secretsEncryption" not in replaced,
        runs_etcd_as_non_root=security.non_root_etcd is not False,
        audit=audit if audit.enabled else None,
        restricts_anonymous=security.anonymous_access != "rbac" and "anonymousAccess" not in replaced,
        max_token_hours=_parse_hours(security.max_token_lifetime or DEFAULT_MAX_LIFETIME),
        has_modern_ciphers=security.modern_ciphers is not False,
        pod_security=_resolve_pod_security(security) if has_pod_security else None,
        oidc=None if "oidc" in replaced else security.oidc,
    )


def get_apiserver_flags(config: ClusterConfig) -> dict[str, str]:
    """Return the user's kube-apiserver flags, with hyphens in place of the underscores that Kubernetes also accepts."""
    options = config.components.get("kube-apiserver")
    return {name.replace("_", "-"): value for name, value in options.args.items()} if options else {}


def disables_pod_security(flags: Mapping[str, str]) -> bool:
    """Return whether kube-apiserver flags disable the PodSecurity admission plugin."""
    return "PodSecurity" in (name.strip() for name in flags.get("disable-admission-plugins", "").split(","))


def _resolve_pod_security(security: Security) -> PodSecuritySettings:
    chosen, is_cis = security.pod_security or PodSecurity(), security.profile == "cis"
    enforce = chosen.enforce or ("baseline" if is_cis else "privileged")
    warn = chosen.warn or ("restricted" if is_cis or enforce == "restricted" else "baseline")
    return PodSecuritySettings(enforce, warn, chosen.exempt_namespaces)


def _parse_hours(lifetime: str) -> int:
    return 0 if lifetime == UNLIMITED else int(lifetime[:-1]) * (24 if lifetime.endswith("d") else 1)
