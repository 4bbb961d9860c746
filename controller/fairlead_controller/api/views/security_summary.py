"""Builds the API message of a cluster's security settings."""

from __future__ import annotations

from fairlead.api.v1.cluster_security_pb2 import SecuritySummary
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.security.settings import resolve_security


def build_security_summary(cluster: Cluster) -> SecuritySummary:
    """Build the summary of the security settings that apply to a cluster's revision."""
    settings = resolve_security(cluster)
    if not settings.has_defaults:
        return SecuritySummary()
    levels = settings.pod_security
    return SecuritySummary(
        profile="cis" if settings.is_cis else "default",
        secrets_encryption=settings.encrypts_secrets,
        audit_log=settings.audit is not None,
        anonymous_restricted=settings.restricts_anonymous,
        max_token_hours=settings.max_token_hours,
        modern_ciphers=settings.has_modern_ciphers,
        non_root_etcd=settings.runs_etcd_as_non_root,
        pod_security_enforce=levels.enforce if levels else "",
        pod_security_warn=levels.warn if levels else "",
        oidc_issuer_url=settings.oidc.issuer_url if settings.oidc else "",
    )
