"""The components, spec errors and plan notes that result from `spec.security`."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fairlead_controller.api.actions.agent_support import check_security_support
from fairlead_controller.model.security.settings import NO_SECURITY, resolve_security
from fairlead_controller.plan.impact.security import list_security_notes
from fairlead_controller.spec.parse import parse_spec
from fairlead_testing.oidc_issuer import OidcIssuer
from fairlead_testing.planner.secure_components import build_component, get_flags, read_config
from fairlead_testing.planner.world import build_cluster, build_fleet, build_node
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

APISERVER, AUDIT_DIRECTORY = "kube-apiserver", "/var/log/kubernetes/audit"
COMPONENTS = (APISERVER, "kube-controller-manager", "kube-scheduler", "kubelet")
OIDC = {"issuerUrl": "https://dex.example.com", "clientId": "lab"}
AGENT_FEATURES_OFF = {"secretsEncryption": False, "audit": False, "nonRootEtcd": False}


def with_flags(flags: dict[str, str]) -> dict[str, Any]:
    return {"components": {APISERVER: {"args": flags}}}


def list_problem_keys(**spec_fields: Any) -> list[str]:
    spec = {"kubernetes": "v1.37.2", **spec_fields}
    try:
        parse_spec(
            json.dumps({"apiVersion": "fairlead/v1", "kind": "Cluster", "metadata": {"name": "lab"}, "spec": spec}),
            {},
            "cluster.yaml",
        )
    except Invalid as error:
        return [problem.where.partition(" ")[2].removeprefix("spec.security.") for problem in error.problems]
    return []


def test_older_cluster_has_no_security_settings_and_its_spec_has_no_new_key() -> None:
    cluster = build_cluster(**with_flags({"v": "2"}))
    assert resolve_security(cluster) == NO_SECURITY
    assert not {'"security"', '"files"'} & {*cluster.spec.model_dump_json(indent=1).replace(":", " ").split()}


@pytest.mark.parametrize("name", COMPONENTS)
def test_empty_section_gives_an_older_cluster_the_components_of_a_new_one(name: str) -> None:
    new = build_component(name)
    assert build_component(name, born_secure=False, security={}) == new
    assert build_component(name, born_secure=False).task.hash != new.task.hash


def test_each_default_can_be_turned_off() -> None:
    security = {"audit": False, "anonymousAccess": "rbac", "maxTokenLifetime": "unlimited", "modernCiphers": False}
    before, after = build_component(APISERVER, born_secure=False), build_component(APISERVER, security=security)
    assert get_flags(after).keys() - get_flags(before).keys() == {"admission-control-config-file"}
    assert after.task.directories == ()
    for name in COMPONENTS[1:]:
        assert build_component(name, security=security) == build_component(name, born_secure=False)


def test_audit_log_is_rotated_in_a_private_directory_that_outlives_the_cluster() -> None:
    component = build_component(APISERVER, security={"audit": {"maxAge": 90, "maxBackups": 3, "maxSize": 20}})
    flags, task = get_flags(component), component.task
    assert [flags[f"audit-log-{name}"] for name in ("maxage", "maxbackup", "maxsize")] == ["90", "3", "20"]
    assert [mount.source for mount in task.mounts if not mount.read_only] == [str(Path(flags["audit-log-path"]).parent)]
    assert (task.directories, task.footprint.data_directories) == ((f"{AUDIT_DIRECTORY}:0700",), (AUDIT_DIRECTORY,))


def test_changed_configuration_file_replaces_the_api_server() -> None:
    sections = (
        {},
        {"oidc": OIDC},
        {"oidc": OIDC | {"usernameClaim": "email"}},
        {"podSecurity": {"warn": "restricted"}},
    )
    assert len({build_component(APISERVER, security=section).task.hash for section in sections}) == len(sections)


@pytest.mark.parametrize(
    ("flag", "value", "omitted"),
    [
        ("audit-policy-file", "/etc/policy.yaml", ""),
        ("audit_log_maxage", "7", ""),
        ("tls_cipher_suites", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", ""),
        ("authentication-config", "/etc/authentication.yaml", ""),
        ("admission-control-config-file", "/etc/admission.yaml", ""),
        ("oidc-issuer-url", "https://dex.example.com", "authentication-config"),
        ("anonymous-auth", "true", "authentication-config"),
        ("disable-admission-plugins", "PodSecurity", "admission-control-config-file"),
        ("service-account-max-token-expiration", "48h", "service-account-extend-token-expiration"),
    ],
)
def test_users_flag_replaces_the_default(flag: str, value: str, omitted: str) -> None:
    flags = get_flags(build_component(APISERVER, **with_flags({flag: value})))
    assert flags[flag.replace("_", "-")] == value
    assert omitted not in flags


def test_audit_log_on_standard_output_needs_no_directory() -> None:
    assert build_component(APISERVER, **with_flags({"audit-log-path": "-"})).task.directories == ()


def test_oidc_and_disabled_anonymous_auth_share_one_file() -> None:
    component = build_component(APISERVER, security={"oidc": OIDC}, **with_flags({"anonymous-auth": "false"}))
    assert {"jwt", "anonymous"} <= read_config(component, "authentication-config").keys()
    assert "anonymous-auth" not in get_flags(component)


@pytest.mark.parametrize(
    ("flags", "plugins"),
    [
        ({}, "NodeRestriction,DenyServiceExternalIPs,EventRateLimit"),
        ({"enable-admission-plugins": "Priority"}, "NodeRestriction,DenyServiceExternalIPs,EventRateLimit,Priority"),
        ({"disable-admission-plugins": "NodeRestriction,EventRateLimit"}, "DenyServiceExternalIPs"),
        ({"admission-control-config-file": "/etc/admission.yaml"}, "NodeRestriction,DenyServiceExternalIPs"),
    ],
)
def test_cis_plugins_are_merged_with_the_users(flags: dict[str, str], plugins: str) -> None:
    component = build_component(APISERVER, security={"profile": "cis"}, **with_flags(flags))
    assert get_flags(component)["enable-admission-plugins"] == plugins


@pytest.mark.parametrize(
    ("key", "value", "flags"),
    [
        ("secretsEncryption", True, {"encryption-provider-config": "/etc/keys.yaml"}),
        ("anonymousAccess", "health", {"anonymous-auth": "true"}),
        ("anonymousAccess", "rbac", {"anonymous-auth": "false"}),
        ("maxTokenLifetime", "2h", {"service-account-max-token-expiration": "48h"}),
        ("podSecurity", {"enforce": "baseline"}, {"disable-admission-plugins": "Priority, PodSecurity"}),
        ("oidc", OIDC, {"oidc_client_id": "lab"}),
    ],
)
def test_explicit_setting_conflicts_with_its_flag(key: str, value: object, flags: dict[str, str]) -> None:
    assert key in list_problem_keys(security={key: value}, **with_flags(flags))
    assert key not in list_problem_keys(security={}, **with_flags(flags))


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("issuerUrl", "http://dex.example.com"),
        ("issuerUrl", "https://dex.example.com?realm=a"),
        ("issuerUrl", "https://kubernetes.default.svc.cluster.local"),
        ("usernamePrefix", ""),
        ("usernamePrefix", "tenant:"),
        ("groupsPrefix", "sys"),
        ("groupsPrefix", "system:"),
        ("certificateAuthority", "ca.crt"),
        ("certificateAuthority", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"),
    ],
)
def test_unsafe_oidc_setting_is_rejected(key: str, value: str) -> None:
    assert list_problem_keys(security={"oidc": OIDC | {key: value}}) == [f"oidc.{key}"]


def test_oidc_needs_an_audience_and_a_ca_without_its_key(tmp_path: Path) -> None:
    with OidcIssuer(tmp_path) as issuer:
        oidc = {"issuerUrl": issuer.url, "audiences": ["lab"], "certificateAuthority": issuer.certificate}
    assert list_problem_keys(security={"oidc": oidc}) == []
    assert list_problem_keys(security={"oidc": oidc | {"audiences": []}}) == ["oidc"]
    with_key = oidc | {"certificateAuthority": (tmp_path / "issuer.pem").read_text()}
    assert list_problem_keys(security={"oidc": with_key}) == ["oidc.certificateAuthority"]


def test_tenant_cannot_be_exempt_from_pod_security() -> None:
    security = {"podSecurity": {"exemptNamespaces": ["shop"]}}
    assert list_problem_keys(security=security, tenants={"shop": {}}) == ["podSecurity.exemptNamespaces"]


def test_plan_has_one_note_per_changed_setting() -> None:
    older, secure = build_cluster(), build_cluster(security={})
    assert len([*list_security_notes(older, secure)]) == len([*list_security_notes(secure, older)]) == 6
    assert [*list_security_notes(older, older), *list_security_notes(secure, secure)] == []
    [note] = list_security_notes(secure, build_cluster(security={"oidc": OIDC}))
    assert OIDC["issuerUrl"] in note


def test_plan_of_a_new_cluster_reports_only_the_defaults_that_do_not_apply() -> None:
    assert [*list_security_notes(None, replace(build_cluster(), born_secure=True))] == []
    [note] = list_security_notes(None, build_cluster())
    assert "fairlead fleet agents upgrade" in note
    with_own_flag = replace(build_cluster(**with_flags({"oidc-issuer-url": "https://a.example"})), born_secure=True)
    [note] = list_security_notes(None, with_own_flag)
    assert "oidc-issuer-url" in note
    assert [*list_security_notes(with_own_flag, with_own_flag)] == []


def test_only_settings_that_need_a_new_agent_are_refused() -> None:
    old_fleet = build_fleet([build_node()])
    check_security_support(build_cluster(), old_fleet)
    check_security_support(build_cluster(security={**AGENT_FEATURES_OFF, "oidc": OIDC}), old_fleet)
    for key in AGENT_FEATURES_OFF:
        with pytest.raises(Refused) as refusal:
            check_security_support(build_cluster(security={**AGENT_FEATURES_OFF, key: True}), old_fleet)
        assert refusal.value.reason == Reason.AGENT_TOO_OLD
    old_worker = build_fleet([build_node(1, capabilities=(Capability.SECURE_DEFAULTS,)), build_node(2)])
    check_security_support(build_cluster(security={}, controlPlane={"nodes": ["lab-1"]}, workers={}), old_worker)
    with pytest.raises(Refused, match="lab-2"):
        check_security_support(
            build_cluster(security={"profile": "cis"}, controlPlane={"nodes": ["lab-1"]}, workers={}), old_worker
        )
