"""Flags and settings under `components` are validated against the option schemas of the release."""

from __future__ import annotations

import json
from typing import Any

import pytest

from fairlead_controller.plan.catalog import RELEASES
from fairlead_controller.plan.validation.component_options import OptionSchema, OptionSchemas
from fairlead_controller.spec.option_schemas import load_option_schemas
from fairlead_controller.spec.parse import parse_spec
from fairlead_wire.errors import Invalid

RELEASE = RELEASES["v1.37.2"]
SPEC_HEADER = "apiVersion: fairlead/v1\nkind: Cluster\nmetadata: {name: lab}\nspec:\n  kubernetes: v1.37.2\n"
GATES = {"SidecarContainers": True, "InPlaceResize": None, "OldWay": False}
LOGGING = {"format": "text", "flushFrequency": "any", "vmodule": [{"filePattern": "text", "verbosity": "int"}]}
SCHEMAS = {
    "etcd": OptionSchema(
        RELEASE.get_image("etcd"), {"quota-backend-bytes": "int", "heartbeat-interval": "int", "v": "any"}
    ),
    "kube-apiserver": OptionSchema(
        RELEASE.get_image("kube-apiserver"),
        {
            "audit-log-maxage": "int",
            "max-requests-inflight": "int32",
            "shutdown-send-retries": "uint",
            "tls-cert-file": "text",
            "audit-log-maxbackup": "int",
            "event-ttl": "duration",
            "goaway-chance": "float",
            "profiling": "bool",
            "feature-gates": "any",
            "service-node-port-range": "any",
            "tls-min-version": "text",
        },
        underscores=True,
        gates=GATES,
    ),
    "kubelet": OptionSchema(
        RELEASE.get_image("kubelet"),
        {"max-pods": "int"},
        fields={
            "maxPods": "int32",
            "podPidsLimit": "int64",
            "memoryThrottlingFactor": "float",
            "seccompDefault": "bool",
            "containerLogMaxSize": "text",
            "syncFrequency": "duration",
            "allowedUnsafeSysctls": ["text"],
            "systemReserved": {"*": "text"},
            "featureGates": {"*": "bool"},
            "logging": LOGGING,
        },
        gates=GATES,
    ),
    "flannel": OptionSchema("ghcr.io/flannel-io/flannel:v0.1.0", {"iface": "text"}),
}


def list_problems(component: str, options: dict[str, Any], schemas: OptionSchemas = SCHEMAS) -> list[str]:
    """Return the problems of a spec with these options, without file name and line number."""
    try:
        parse_spec(
            f"{SPEC_HEADER}  components: {json.dumps({component: options})}\n", {}, "c.yaml", lambda version: schemas
        )
    except Invalid as invalid:
        return [str(problem).removeprefix(f"c.yaml:6 spec.components.{component}.") for problem in invalid.problems]
    return []


@pytest.mark.parametrize(
    ("component", "args", "what"),
    [
        ("kube-apiserver", {"audit-log-max": "30"}, "audit-log-maxage?"),
        ("kube-apiserver", {"auditLogMaxAge": "30"}, "audit-log-maxage?"),
        ("kube-apiserver", {"xyz": "30"}, "kube-apiserver (Kubernetes v1.37.2): remove"),
        ("kube-apiserver", {"audit-log-maxage": "a month"}, "'a month' is not an integer"),
        ("kube-apiserver", {"audit-log-maxage": "1.5"}, "not an integer"),
        ("kube-apiserver", {"audit_log_maxage": "x"}, "'x' is not an integer"),
        ("kube-apiserver", {"max-requests-inflight": "3000000000"}, "-2147483648 to 2147483647"),
        ("kube-apiserver", {"shutdown-send-retries": "-1"}, "0 to 18446744073709551615"),
        # Reserved flags are not suggested.
        ("kube-apiserver", {"tls-cert-fil": "/x"}, "remove"),
        ("kube-apiserver", {"event-ttl": "30"}, "'30' is not a duration"),
        ("kube-apiserver", {"event-ttl": "1d"}, "not a duration"),
        ("kube-apiserver", {"event-ttl": 24}, "'24' is not a duration"),  # quotes alone would not help
        ("kube-apiserver", {"event-ttl": ["24h"]}, "not a string"),
        ("kube-apiserver", {"profiling": False}, 'quotes: "false"'),
        ("kube-apiserver", {"goaway-chance": "1%"}, "not a number"),
        ("kube-apiserver", {"profiling": "no"}, "'no' is not a boolean"),
        ("kube-apiserver", {"feature-gates": "InPlaceResise=true"}, "InPlaceResize?"),
        ("kube-apiserver", {"feature-gates": "InPlaceResize"}, "InPlaceResize=true or InPlaceResize=false"),
        ("kube-apiserver", {"feature-gates": "kube:SidecarContainers=false"}, "SidecarContainers is locked to true"),
        ("etcd", {"quota-backend-bytes": "8GB"}, "'8GB' is not an integer"),
        ("etcd", {"heartbeat_interval": "100"}, "heartbeat-interval?"),
        ("kubelet", {"maxPods": "200"}, "max-pods?"),
    ],
)
def test_flag_that_would_crash_component_is_rejected(component: str, args: dict[str, Any], what: str) -> None:
    [problem] = list_problems(component, {"args": args})
    assert problem.startswith(f"args.{next(iter(args))}: ")
    assert what in problem


@pytest.mark.parametrize(
    ("config", "where", "what"),
    [
        ({"maxpods": 200}, "maxpods", "maxPods?"),
        ({"max-pods": 200}, "max-pods", "maxPods?"),
        ({"maxPods": "200"}, "maxPods", "200 without quotes"),
        ({"maxPods": "many"}, "maxPods", "an integer"),
        ({"maxPods": 10.5}, "maxPods", "an integer"),
        ({"maxPods": True}, "maxPods", "an integer"),
        ({"podPidsLimit": 2**63}, "podPidsLimit", "out of range"),
        ({"seccompDefault": "true"}, "seccompDefault", "true or false"),
        ({"containerLogMaxSize": 50}, "containerLogMaxSize", "in quotes"),
        ({"syncFrequency": 60}, "syncFrequency", "not a duration"),
        ({"allowedUnsafeSysctls": "net.*"}, "allowedUnsafeSysctls", "a list"),
        ({"allowedUnsafeSysctls": ["net.*", 1]}, "allowedUnsafeSysctls.1", "in quotes"),
        ({"systemReserved": {"cpu": 1}}, "systemReserved.cpu", "in quotes"),
        ({"systemReserved": "cpu=1"}, "systemReserved", "a map"),
        ({"logging": {"verbosity": 3}}, "logging.verbosity", "unknown setting"),
        ({"logging": {"vmodule": [{"verbosity": "3"}]}}, "logging.vmodule.0.verbosity", "3 without quotes"),
        ({"featureGates": {"InplaceResize": True}}, "featureGates.InplaceResize", "InPlaceResize?"),
        ({"featureGates": {"OldWay": True}}, "featureGates.OldWay", "OldWay is locked to false"),
        ({"featureGates": {"InPlaceResize": "yes"}}, "featureGates.InPlaceResize", "true or false"),
    ],
)
def test_setting_must_match_schema_name_and_type(config: dict[str, Any], where: str, what: str) -> None:
    [problem] = list_problems("kubelet", {"config": config})
    assert problem.startswith(f"config.{where}: ")
    assert what in problem


@pytest.mark.parametrize(
    ("component", "options"),
    [
        ("kube-apiserver", {"args": {"audit-log-maxage": "30", "event-ttl": "1h30m", "goaway-chance": "1e-3"}}),
        ("kube-apiserver", {"args": {"audit_log_maxage": "-1", "profiling": "F", "event-ttl": "0"}}),
        ("kube-apiserver", {"args": {"max-requests-inflight": "0777", "audit-log-maxage": "1_000"}}),
        ("kube-apiserver", {"args": {"service-node-port-range": "30000-32767", "tls-min-version": "VersionTLS13"}}),
        ("kube-apiserver", {"args": {"feature-gates": "InPlaceResize=false, kube:SidecarContainers=true"}}),
        ("kubelet", {"config": {"maxPods": 200, "syncFrequency": "1m0s"}}),
        ("kubelet", {"config": {"systemReserved": {"cpu": "1", "memory": "1Gi"}, "logging": {"flushFrequency": 5}}}),
        ("kubelet", {"config": {"featureGates": {"InPlaceResize": False, "OldWay": False}, "maxPods": None}}),
    ],
)
def test_supported_options_are_accepted(component: str, options: dict[str, Any]) -> None:
    assert list_problems(component, options) == []


@pytest.mark.parametrize("component", ["flannel", "kube-scheduler"])
def test_options_are_accepted_without_schema_for_image(component: str) -> None:
    assert list_problems(component, {"args": {"brand-new": "x"}}) == []


@pytest.mark.parametrize(
    ("options", "path"),
    [
        ({"config": {"memorySwap": {"swapBehavior": "LimitedSwap"}}}, "config.memorySwap.swapBehavior"),
        ({"config": {"memoryThrottlingFactor": 0.8}}, "config.memoryThrottlingFactor"),
        ({"config": {"singleProcessOOMKill": False}}, "config.singleProcessOOMKill"),
        ({"config": {"featureGates": {"EventedPLEG": True}}}, "config.featureGates.EventedPLEG"),
        ({"args": {"feature-gates": "MemoryQoS=true, ContainerStopSignals=1"}}, "args.feature-gates"),
        ({"args": {"feature_gates": "EventedPLEG=true"}}, "args.feature_gates"),
    ],
)
def test_options_that_cri_dockerd_ignores_are_rejected_without_schema(options: dict[str, Any], path: str) -> None:
    [problem] = list_problems("kubelet", options, {})
    assert problem.startswith(f"{path}: ")
    assert "cri-dockerd" in problem


def test_options_that_match_cri_dockerd_are_accepted() -> None:
    config = {
        "memorySwap": {"swapBehavior": "NoSwap"},
        "memoryThrottlingFactor": None,
        "memoryReservationPolicy": "TieredReservation",
        "singleProcessOOMKill": True,
        "featureGates": {"EventedPLEG": False, "MemoryQoS": True},
    }
    assert list_problems("kubelet", {"config": config, "args": {"feature-gates": "EventedPLEG=false"}}, {}) == []


def test_cluster_breaking_setting_is_reported_once_with_reason() -> None:
    [problem] = list_problems("kubelet", {"config": {"registerNode": False}})
    assert "register its Node" in problem


def test_reserved_flags_are_rejected_with_underscores_too() -> None:
    [problem] = list_problems("kube-apiserver", {"args": {"tls_cert_file": "/x"}}, {})
    assert "--tls_cert_file is managed" in problem


def test_patch_releases_share_a_schema() -> None:
    options = f"{SPEC_HEADER.replace('v1.37.2', 'v1.37.3')}  components: {{kubelet: {{args: {{max-pots: 1}}}}}}\n"
    with pytest.raises(Invalid) as caught:
        parse_spec(options, {}, "c.yaml", load_option_schemas)
    assert "unknown flag for kubelet (Kubernetes v1.37.3)" in str(caught.value.problems)
