"""Validates the user's kube-apiserver flags.

A value is rejected only if it would cut off nodes, fail health checks or prevent startup. Each message gives the reason
and a working alternative.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from difflib import get_close_matches

from fairlead_controller.model.security.settings import disables_anonymous_auth
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan.desired.components.component_spec import split_names
from fairlead_controller.plan.desired.rendering import split_flag_list

ANONYMOUS_AUTH = "anonymous-auth"
ENABLE_PLUGINS = "enable-admission-plugins"
DISABLE_PLUGINS = "disable-admission-plugins"
AUTHORIZATION_MODE = "authorization-mode"
REQUIRED_MODES = ("Node", "RBAC")
PLUGINS = split_names(
    """AlwaysAdmit AlwaysDeny AlwaysPullImages CertificateApproval CertificateSigning CertificateSubjectRestriction
    ClusterTrustBundleAttest DefaultIngressClass DefaultStorageClass DefaultTolerationSeconds DenyServiceExternalIPs
    EventRateLimit ExtendedResourceToleration ImagePolicyWebhook LimitPodHardAntiAffinityTopology LimitRanger
    MutatingAdmissionPolicy MutatingAdmissionWebhook NamespaceAutoProvision NamespaceExists NamespaceLifecycle
    NodeDeclaredFeatureValidator NodeRestriction OwnerReferencesPermissionEnforcement PersistentVolumeClaimResize
    PodGroupProtection PodNodeSelector PodResizeValidator PodSecurity PodTolerationRestriction PodTopologyLabels
    Priority ResourceQuota RuntimeClass ServiceAccount StorageObjectInUseProtection TaintNodesByCondition
    ValidatingAdmissionPolicy ValidatingAdmissionWebhook"""
)
"""The admission plugins of all releases in the catalog. The API server exits on an unknown name."""
PLUGINS_NEEDING_CONFIG = ("EventRateLimit", "ImagePolicyWebhook")
CONFLICTING_FLAGS = {"authorization-config": AUTHORIZATION_MODE, "admission-control": ENABLE_PLUGINS}
"""Maps each flag that conflicts with one that Fairlead sets to that flag, which has the same purpose."""


def validate_options(options: ComponentOptions) -> Iterator[tuple[str, str]]:
    """Yield the spec path and message of each kube-apiserver flag that would break the cluster."""
    args = options.args
    for flag, validate in _VALIDATORS.items():
        if flag in args:
            yield from ((f"args.{flag}", message) for message in validate(args[flag], args))
    for flag, default_flag in CONFLICTING_FLAGS.items():
        if flag in args:
            yield (
                f"args.{flag}",
                f"conflicts with {default_flag}, which Fairlead sets (use {default_flag} instead)",
            )


def _validate_authorization_modes(value: str, args: Mapping[str, str]) -> Iterator[str]:
    modes = split_flag_list(value)
    others = [mode for mode in modes if mode not in (*REQUIRED_MODES, "AlwaysAllow")]
    remedy = f"use {','.join([*REQUIRED_MODES, *others])}"
    if missing := [mode for mode in REQUIRED_MODES if mode not in modes]:
        yield (
            f"must include {' and '.join(missing)}, or the API server denies the cluster's nodes and components "
            f"({remedy})"
        )
    elif "AlwaysAllow" in modes:
        yield f"must not include AlwaysAllow, which makes the API server's health checks fail ({remedy})"


def _validate_anonymous_auth(value: str, args: Mapping[str, str]) -> Iterator[str]:
    """Yield a message if `anonymous-auth: false` conflicts with another authentication flag.

    Fairlead turns that flag into an AuthenticationConfiguration, and the API server accepts only one.
    """
    if not disables_anonymous_auth(args):
        return
    if "authentication-config" in args:
        yield (
            "cannot be combined with authentication-config: configure anonymous access in the "
            "AuthenticationConfiguration instead, and allow it for /livez and /readyz"
        )
    elif any(flag.startswith("oidc-") for flag in args):
        yield (
            "cannot be false together with oidc-issuer-url, because health checks would be rejected (use "
            "spec.security.oidc instead of the oidc flags)"
        )


def _validate_plugin_names(value: str, args: Mapping[str, str]) -> Iterator[str]:
    for name in split_flag_list(value):
        if name not in PLUGINS:
            suggestions = get_close_matches(name, PLUGINS, n=1)
            yield (
                f"unknown admission plugin {name} ({f'did you mean {suggestions[0]}?' if suggestions else 'remove it'})"
            )


def _validate_enabled_plugins(value: str, args: Mapping[str, str]) -> Iterator[str]:
    yield from _validate_plugin_names(value, args)
    enabled = split_flag_list(value)
    disabled = split_flag_list(args.get(DISABLE_PLUGINS, ""))
    yield from (
        f"{name} is also listed in {DISABLE_PLUGINS} (remove it from one of the lists)"
        for name in enabled
        if name in disabled
    )
    if "AlwaysDeny" in enabled:
        yield "AlwaysDeny rejects every write, including those from nodes (remove it)"
    for name in PLUGINS_NEEDING_CONFIG:
        if name in enabled and "admission-control-config-file" not in args:
            yield (
                f"{name} requires a configuration file (add the file to `files` and set "
                "admission-control-config-file, or remove the plugin)"
            )


_VALIDATORS: Mapping[str, Callable[[str, Mapping[str, str]], Iterator[str]]] = {
    AUTHORIZATION_MODE: _validate_authorization_modes,
    ANONYMOUS_AUTH: _validate_anonymous_auth,
    ENABLE_PLUGINS: _validate_enabled_plugins,
    DISABLE_PLUGINS: _validate_plugin_names,
}
