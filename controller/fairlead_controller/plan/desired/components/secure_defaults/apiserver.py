"""The API server's audit log, authentication, admission and token settings. The user's own flags take priority."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.security.settings import (
    PodSecuritySettings,
    SecuritySettings,
    disables_anonymous_auth,
    get_apiserver_flags,
    resolve_security,
)
from fairlead_controller.model.spec_sections.security import AuditSettings, Oidc
from fairlead_controller.plan import paths
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.desired.components.apiserver_flags import DISABLE_PLUGINS
from fairlead_controller.plan.desired.components.secure_defaults.audit_policy import AUDIT_POLICY
from fairlead_controller.plan.desired.components.secure_defaults.ciphers import build_cipher_flags
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import render_config, split_flag_list
from fairlead_wire.protocol.assignment import FileSpec

AUDIT_DIRECTORY = "/var/log/kubernetes/audit"
AUDIT_LOG = f"{AUDIT_DIRECTORY}/audit.log"
HEALTH_ENDPOINTS = ("/livez", "/readyz", "/healthz")
"""The agent's probe, api-proxy, keepalived and external load balancers call these without credentials."""
EXEMPT_NAMESPACES = ("kube-system",)
"""The namespaces of add-ons need no exemption, because their labels set their Pod Security level."""
_CONFIG_VERSION = "apiserver.config.k8s.io/v1"
_ADMISSION_FLAG = "admission-control-config-file"
_EVENT_RATE_LIMIT = "EventRateLimit"
_EVENT_LIMITS = {
    "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1",
    "kind": "Configuration",
    "limits": [{"type": "Namespace", "qps": 50, "burst": 500, "cacheSize": 2000}],
}


@dataclass(frozen=True)
class ApiServerSecurity:
    """The additions to the API server's task. `has_audit_directory` is set if it writes to `AUDIT_DIRECTORY`."""

    flags: Mapping[str, str] = field(default_factory=dict)
    files: tuple[FileSpec, ...] = ()
    admission_plugins: tuple[str, ...] = ()
    has_audit_directory: bool = False


def build_apiserver_security(node: NodeContext) -> ApiServerSecurity:
    """Build the flags, files and admission plugins that the cluster's security settings add to the API server."""
    settings = resolve_security(node.cluster.cluster)
    user_flags = get_apiserver_flags(node.cluster.spec.spec)
    plugins = _list_admission_plugins(settings, user_flags)
    documents = {
        ("audit-policy-file", "audit-policy.yaml"): AUDIT_POLICY if settings.audit else None,
        (_ADMISSION_FLAG, "admission.yaml"): _build_admission_config(settings.pod_security, plugins),
    }
    files = {
        flag: _build_file(name, document)
        for (flag, name), document in documents.items()
        if document and flag not in user_flags
    }
    flags = {
        **{flag: file.path for flag, file in files.items()},
        **(_build_audit_flags(settings.audit) if settings.audit else {}),
        **_build_token_flags(settings.max_token_hours),
        **build_cipher_flags(node, APISERVER),
    }
    log_path = user_flags.get("audit-log-path", AUDIT_LOG)
    return ApiServerSecurity(
        {name: value for name, value in flags.items() if name not in user_flags},
        tuple(files.values()),
        plugins,
        has_audit_directory=settings.audit is not None and log_path.startswith(f"{AUDIT_DIRECTORY}/"),
    )


def build_authentication_file(node: NodeContext) -> FileSpec | None:
    """Build the AuthenticationConfiguration for anonymous access and OIDC, or return None if neither needs one.

    The file also replaces the user's `anonymous-auth: "false"`, which would reject the health checks.
    """
    settings = resolve_security(node.cluster.cluster)
    is_disabled_by_flag = disables_anonymous_auth(node.cluster.get_options(APISERVER).args)
    sections: dict[str, Any] = {"jwt": [_build_jwt_authenticator(settings.oidc)]} if settings.oidc else {}
    if settings.restricts_anonymous or (is_disabled_by_flag and node.edition >= Edition.ORDINARY_SERVERS):
        sections["anonymous"] = {"enabled": True, "conditions": [{"path": path} for path in HEALTH_ENDPOINTS]}
    document = {"apiVersion": _CONFIG_VERSION, "kind": "AuthenticationConfiguration", **sections}
    return _build_file("authentication.yaml", document) if sections else None


def _build_file(name: str, document: Mapping[str, Any]) -> FileSpec:
    return FileSpec.from_content(f"{paths.get_config_dir(APISERVER)}/{name}", render_config(document))


def _build_jwt_authenticator(oidc: Oidc) -> dict[str, Any]:
    issuer = {
        "url": oidc.issuer_url,
        "audiences": [*oidc.accepted_audiences],
        "audienceMatchPolicy": "MatchAny",
        **({"certificateAuthority": oidc.certificate_authority} if oidc.certificate_authority else {}),
    }
    mappings = {
        "username": {"claim": oidc.username_claim, "prefix": oidc.username_prefix},
        "groups": {"claim": oidc.groups_claim, "prefix": oidc.groups_prefix},
    }
    return {"issuer": issuer, "claimMappings": mappings}


def _build_audit_flags(audit: AuditSettings) -> dict[str, str]:
    return {
        "audit-log-path": AUDIT_LOG,
        "audit-log-maxage": str(audit.max_age),
        "audit-log-maxbackup": str(audit.max_backups),
        "audit-log-maxsize": str(audit.max_size),
    }


def _build_token_flags(max_hours: int) -> dict[str, str]:
    """Return the flags that limit service account tokens. Kubernetes otherwise extends a pod's token to a year."""
    flags = {
        "service-account-max-token-expiration": f"{max_hours}h",
        "service-account-extend-token-expiration": "false",
    }
    return flags if max_hours else {}


def _list_admission_plugins(settings: SecuritySettings, user_flags: Mapping[str, str]) -> tuple[str, ...]:
    """Return the plugins of the CIS profile. The user's own admission configuration may have no event rate limits."""
    if not settings.is_cis:
        return ()
    plugins = ("DenyServiceExternalIPs", *(() if _ADMISSION_FLAG in user_flags else (_EVENT_RATE_LIMIT,)))
    return tuple(name for name in plugins if name not in split_flag_list(user_flags.get(DISABLE_PLUGINS, "")))


def _build_admission_config(pod_security: PodSecuritySettings | None, plugins: tuple[str, ...]) -> dict[str, Any]:
    """Return the AdmissionConfiguration, or an empty one if no plugin needs it."""
    configurations = {
        **({"PodSecurity": _build_pod_security_config(pod_security)} if pod_security else {}),
        **({_EVENT_RATE_LIMIT: _EVENT_LIMITS} if _EVENT_RATE_LIMIT in plugins else {}),
    }
    entries = [{"name": name, "configuration": configuration} for name, configuration in configurations.items()]
    return {"apiVersion": _CONFIG_VERSION, "kind": "AdmissionConfiguration", "plugins": entries} if entries else {}


def _build_pod_security_config(settings: PodSecuritySettings) -> dict[str, Any]:
    return {
        "apiVersion": "pod-security.admission.config.k8s.io/v1",
        "kind": "PodSecurityConfiguration",
        "defaults": {"enforce": settings.enforce, "warn": settings.warn, "audit": settings.warn},
        "exemptions": {"namespaces": sorted({*EXEMPT_NAMESPACES, *settings.exempt_namespaces})},
    }
