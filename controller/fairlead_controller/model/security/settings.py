"""The security settings that apply to a cluster, from its spec, its age and the user's own flags."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.spec_sections.security import (
    AuditSettings,
    Oidc,
    PodSecurity,
    PodSecurityLevel,
    Security,
)

DEFAULT_MAX_LIFETIME = "24h"
UNLIMITED = "unlimited"
_REPLACING_FLAGS: Mapping[str, str] = {
    "secretsEncryption": "encryption-provider-config",
    "anonymousAccess": "authentication-config|oidc-.*|anonymous-auth",
    "maxTokenLifetime": "service-account-max-token-expiration",
    "oidc": "authentication-config|oidc-.*",
    "podSecurity": "admission-control-config-file",
}
"""A pattern for the kube-apiserver flags that replace each key of `spec.security`."""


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
    off if the user's own flags replace it. `max_token_hours` is 0 if Fairlead does not limit tokens.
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
    security = config.security or Security()
    flags = get_apiserver_flags(config)
    replaced = {key for key in _REPLACING_FLAGS if find_replacing_flag(key, flags)}
    audit = security.audit or AuditSettings()
    allows_anonymous = security.anonymous_access == "rbac" or "anonymousAccess" in replaced
    lifetime = UNLIMITED if "maxTokenLifetime" in replaced else security.max_token_lifetime or DEFAULT_MAX_LIFETIME
    return SecuritySettings(
        has_defaults=True,
        is_cis=security.profile == "cis",
        encrypts_secrets=security.secrets_encryption is not False and "secretsEncryption" not in replaced,
        runs_etcd_as_non_root=security.non_root_etcd is not False,
        audit=audit if audit.enabled else None,
        restricts_anonymous=not allows_anonymous,
        max_token_hours=_parse_hours(lifetime),
        has_modern_ciphers=security.modern_ciphers is not False,
        pod_security=None if "podSecurity" in replaced else _resolve_pod_security(security),
        oidc=None if "oidc" in replaced else security.oidc,
    )


def get_apiserver_flags(config: ClusterConfig) -> dict[str, str]:
    """Return the user's kube-apiserver flags, with hyphens in place of the underscores that Kubernetes also accepts."""
    options = config.components.get("kube-apiserver")
    return {name.replace("_", "-"): value for name, value in options.args.items()} if options else {}


def find_replacing_flag(key: str, flags: Mapping[str, str]) -> str:
    """Return the user's kube-apiserver flag that replaces a key of `spec.security`, or ""."""
    disabled_plugins = (name.strip() for name in flags.get("disable-admission-plugins", "").split(","))
    if key == "podSecurity" and "PodSecurity" in disabled_plugins:
        return "disable-admission-plugins"
    # Fairlead implements `anonymous-auth: "false"` like its own default.
    names = (name for name in flags if name != "anonymous-auth" or not disables_anonymous_auth(flags))
    return next((name for name in names if re.fullmatch(_REPLACING_FLAGS[key], name)), "")


def disables_anonymous_auth(flags: Mapping[str, str]) -> bool:
    """Return whether kube-apiserver flags set `anonymous-auth` to false."""
    return flags.get("anonymous-auth", "").lower() in ("false", "f", "0")


def _resolve_pod_security(security: Security) -> PodSecuritySettings:
    chosen = security.pod_security or PodSecurity()
    is_cis = security.profile == "cis"
    enforce = chosen.enforce or ("baseline" if is_cis else "privileged")
    warn = chosen.warn or ("restricted" if is_cis or enforce == "restricted" else "baseline")
    return PodSecuritySettings(enforce, warn, chosen.exempt_namespaces)


def _parse_hours(lifetime: str) -> int:
    return 0 if lifetime == UNLIMITED else int(lifetime[:-1]) * (24 if lifetime.endswith("d") else 1)
