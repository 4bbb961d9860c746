"""Describes a cluster's security settings for the CLI and the dashboard."""

from __future__ import annotations

from fairlead.api.v1.cluster_security_pb2 import SecuritySummary


def list_security_fields(security: SecuritySummary) -> list[tuple[str, str]]:
    """Return the label and text of each line about a cluster's security settings."""
    if not security.profile:
        return [("Security", "no secure defaults (add `security: {}` to the spec)")]
    features = {
        "Secret encryption": security.secrets_encryption,
        "audit log": security.audit_log,
        "anonymous access limit": security.anonymous_restricted,
        "token lifetime limit": security.max_token_hours > 0,
        "modern ciphers": security.modern_ciphers,
        "non-root etcd": security.non_root_etcd,
    }
    missing = ", ".join(name for name, is_enabled in features.items() if not is_enabled)
    enabled = f"without {missing}" if missing else "with encrypted Secrets and audit log"
    levels = f"enforce {security.pod_security_enforce}, warn {security.pod_security_warn}"
    return [
        ("Security", f"{security.profile} profile, {enabled}"),
        ("Pod Security", levels if security.pod_security_enforce else "not set by Fairlead"),
        *([("OIDC issuer", security.oidc_issuer_url)] if security.oidc_issuer_url else []),
    ]
