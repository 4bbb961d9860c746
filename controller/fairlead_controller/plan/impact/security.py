"""Describes in the plan how a revision changes a cluster's security settings."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.security.settings import (
    PodSecuritySettings,
    SecuritySettings,
    find_replacing_flag,
    get_apiserver_flags,
    resolve_security,
)
from fairlead_controller.plan.desired.components.secure_defaults.apiserver import AUDIT_DIRECTORY

_REPLACEABLE_DEFAULTS = {
    "secretsEncryption": "encrypt Secrets",
    "anonymousAccess": "restrict anonymous access",
    "podSecurity": "set Pod Security levels",
}


def list_security_notes(previous: Cluster | None, candidate: Cluster) -> Iterator[str]:
    """Yield the plan's notes on changed security settings, and on secure defaults that do not apply."""
    settings = resolve_security(candidate)
    if previous is None and not settings.has_defaults:
        yield (
            "Security: the cluster is created without the secure defaults, such as encrypted Secrets and an audit log, "
            "because a control plane node has an older agent. To get them, upgrade the agents with `fairlead fleet "
            "agents upgrade` first, or add `security: {}` to the spec after that upgrade."
        )
    if previous is not None:
        before = _describe_settings(resolve_security(previous))
        after = _describe_settings(settings)
        yield from (f"Security: {text}" for old, text in zip(before, after, strict=True) if text != old)
    already_reported = set(_list_replaced_defaults(previous)) if previous else set()
    yield from (note for note in _list_replaced_defaults(candidate) if note not in already_reported)


def _list_replaced_defaults(cluster: Cluster) -> Iterator[str]:
    flags = get_apiserver_flags(cluster.spec.spec) if resolve_security(cluster).has_defaults else {}
    for key, action in _REPLACEABLE_DEFAULTS.items():
        if flag := find_replacing_flag(key, flags):
            yield f"Security: Fairlead does not {action}, because the spec sets the kube-apiserver flag {flag}."


def _describe_settings(settings: SecuritySettings) -> tuple[str, ...]:
    """Return one description per setting, worded as the result of a change.

    The encryption of Secrets has its own note, which depends on the cluster's keys.
    """
    audit = settings.audit
    oidc = settings.oidc
    hours = settings.max_token_hours
    return (
        "the CIS profile blocks connections from pods to etcd, the kubelets and the controller (with flannel), "
        "rejects new externalIPs in Services, limits the rate of Events, and keeps at most 1,000 terminated pods."
        if settings.is_cis
        else "the restrictions of the CIS profile are removed.",
        "etcd runs as a non-root user, which becomes the owner of its data."
        if settings.runs_etcd_as_non_root
        else "etcd runs as root.",
        f"the API server writes an audit log to {AUDIT_DIRECTORY} on each control plane node. The log uses up to "
        f"{audit.max_size * (audit.max_backups + 1):,} MiB, and rotated files are kept for {audit.max_age} days."
        if audit
        else f"the audit log is disabled. The existing files stay in {AUDIT_DIRECTORY}.",
        "requests without credentials are rejected, except for /healthz, /livez and /readyz. This includes /version."
        if settings.restricts_anonymous
        else "anonymous access is no longer limited to the health endpoints.",
        f"new service account tokens expire after at most {hours}h. The token in a pod expires after 1 hour, so "
        "programs must reload it, as the Kubernetes client libraries do. Existing tokens keep their expiry."
        if hours
        else "Fairlead no longer limits the lifetime of service account tokens.",
        "the control plane and the kubelets accept only TLS cipher suites with forward secrecy and authenticated "
        "encryption."
        if settings.has_modern_ciphers
        else "the control plane and the kubelets accept the default TLS cipher suites of Kubernetes.",
        _describe_pod_security(settings.pod_security),
        f"the API server accepts ID tokens from {oidc.issuer_url} for {', '.join(oidc.accepted_audiences)}. Grant "
        f"permissions with RBAC to users named {oidc.username_prefix}<{oidc.username_claim}> and groups named "
        f"{oidc.groups_prefix}<{oidc.groups_claim}>."
        if oidc
        else "the API server no longer accepts ID tokens from the provider in spec.security.oidc.",
    )


def _describe_pod_security(settings: PodSecuritySettings | None) -> str:
    if settings is None:
        return "Fairlead no longer sets default Pod Security levels."
    exempt = ", ".join(dict.fromkeys(("kube-system", *settings.exempt_namespaces)))
    enforcement = (
        "No pod is rejected."
        if settings.enforce == "privileged"
        else f"New pods that violate {settings.enforce} are rejected, including replacements of running pods."
    )
    warning = "no warning" if settings.warn == "privileged" else f"a warning if they violate {settings.warn}"
    return f"in namespaces without Pod Security labels, pods cause {warning}. {enforcement} Exempt: {exempt}."
