"""Validation rules for `spec.security`: conflicts with the user's own flags, Pod Security exemptions and OIDC."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from fairlead_controller.model.cluster_spec import ClusterConfig, ClusterSpec
from fairlead_controller.model.security.pem import has_only_certificates
from fairlead_controller.model.security.settings import (
    disables_anonymous_auth,
    find_replacing_flag,
    get_apiserver_flags,
)
from fairlead_controller.model.spec_sections.security import Oidc, Security
from fairlead_wire.errors import Problem

RESERVED_PREFIXES = ("system:", "fairlead:", "tenant:")
"""Kubernetes and Fairlead grant permissions to users and groups with these prefixes."""
_ISSUER_PATTERN = re.compile(r"https://[A-Za-z0-9.-]+(:[0-9]{1,5})?(/[A-Za-z0-9._~/+:,@=-]*)?")


def find_problems(spec: ClusterSpec, files: Mapping[str, str]) -> Iterator[Problem]:
    """Yield the problems of a spec's `security` section."""
    config = spec.spec
    security = spec.spec.security
    if security is None:
        return
    yield from _check_flag_conflicts(security, get_apiserver_flags(config))
    exempt_namespaces = security.pod_security.exempt_namespaces if security.pod_security else ()
    for namespace in exempt_namespaces:
        if namespace in config.tenant_namespaces:
            yield Problem(
                "spec.security.podSecurity.exemptNamespaces",
                f"{namespace} is a tenant's namespace, and an exemption would let the tenant run privileged pods. "
                "Remove it from the list.",
            )
    if security.oidc:
        yield from (Problem(f"spec.security.oidc{key}", text) for key, text in _check_oidc(security.oidc, config))


def _check_flag_conflicts(security: Security, flags: Mapping[str, str]) -> Iterator[Problem]:
    """Yield a problem for each setting that the spec requests explicitly, and that a kube-apiserver flag replaces."""
    requested = {
        "secretsEncryption": security.secrets_encryption,
        "anonymousAccess": security.anonymous_access == "health",
        "maxTokenLifetime": security.max_token_lifetime,
        "podSecurity": security.pod_security,
        "oidc": security.oidc,
    }
    conflicts = {key: find_replacing_flag(key, flags) for key, value in requested.items() if value}
    if security.anonymous_access == "rbac" and disables_anonymous_auth(flags):
        conflicts["anonymousAccess"] = "anonymous-auth"
    for key, flag in conflicts.items():
        if flag:
            yield Problem(
                f"spec.security.{key}",
                f"conflicts with the flag {flag} in spec.components.kube-apiserver.args. Remove one of them.",
            )


def _check_oidc(oidc: Oidc, config: ClusterConfig) -> Iterator[tuple[str, str]]:
    """Yield the key and message of each OIDC setting that is unsafe, or with which the API server would not start."""
    if not _ISSUER_PATTERN.fullmatch(oidc.issuer_url):
        yield ".issuerUrl", "must be an HTTPS URL without credentials or a query, such as https://dex.example.com."
    elif oidc.issuer_url == f"https://kubernetes.default.svc.{config.network.domain}":
        yield ".issuerUrl", "is the issuer of the cluster's service account tokens. Use the URL of your provider."
    if not oidc.accepted_audiences:
        yield "", "has no clientId. Set it to the client ID that is registered with the provider."
    for key, prefix in ((".usernamePrefix", oidc.username_prefix), (".groupsPrefix", oidc.groups_prefix)):
        if not prefix.endswith(":"):
            yield key, f"must end with a colon, so that no claim can complete it to a reserved name. Use `{prefix}:`."
        elif prefix.startswith(RESERVED_PREFIXES):
            yield key, f"{prefix} is reserved for Kubernetes and Fairlead. Use a prefix such as `oidc:`."
    if oidc.certificate_authority and not has_only_certificates(oidc.certificate_authority):
        yield (
            ".certificateAuthority",
            "must contain only certificates in PEM format. Paste the content of the CA's certificate file, not its "
            "path or its private key.",
        )
