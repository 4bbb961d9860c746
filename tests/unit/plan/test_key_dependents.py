"""Which pods depend on a dropped key, and the state of a node's certificate."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Fleet
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan.status.keys.dependents import Retirement, list_stale_pods
from fairlead_controller.plan.status.keys.expiry import (
    CERTIFICATE_WARNING_SECONDS,
)
from fairlead_controller.plan.status.keys.inventory import NodeCertificate
from fairlead_testing.planner.concerns import list_cluster_warnings
from fairlead_testing.planner.world import build_cluster
from fairlead_wire.protocol.assignment import CertificateSpec, Observation, Subject
from fairlead_wire.protocol.task import TaskState

TOKEN_VOLUME = {"projected": {"sources": [{"serviceAccountToken": {}}]}}
SPEC = CertificateSpec("/etc/kubernetes/pki/etcd/peer.crt", "etcd", "lab-1", issuer="new")


def build_pod(name: str, *starts: int, volume: Any = TOKEN_VOLUME, namespace: str = "shop") -> dict[str, Any]:
    states = [{"running": {"startedAt": f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"}} for at in starts]
    return {
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"volumes": [volume]},
        "status": {"containerStatuses": [{"state": state} for state in states or [{"terminated": {}}]]},
    }


def build_certificate(state: TaskState, expires_at: int, digest: str = SPEC.digest) -> NodeCertificate:
    return NodeCertificate(
        "lab-1", SPEC, Observation(Subject.FILE, SPEC.path, digest, state, expires_at=expires_at), True
    )


def test_only_pods_that_can_have_an_old_token_or_ca_are_listed() -> None:
    pods = [
        build_pod("old", 50),
        build_pod("restarted", 150),
        build_pod("half-restarted", 50, 150),
        build_pod("ca-only", 50, volume={"configMap": {"name": "kube-root-ca.crt"}}),
        build_pod("no-token", 50, volume={"emptyDir": {}}),
        build_pod("completed"),
        build_pod("metrics-server", 50, namespace="fairlead-metrics"),
    ]
    key_ids = {KeyName.SERVICE_ACCOUNT: "dropped"}
    before = [pod.name for pod in list_stale_pods(pods, Retirement(key_ids, pods_until=100))]
    assert before == ["shop/old", "shop/half-restarted", "shop/ca-only"]
    after = [pod.name for pod in list_stale_pods(pods, Retirement(key_ids, is_undo=True, pods_since=100))]
    assert after == ["shop/restarted", "shop/half-restarted"]


@pytest.mark.parametrize(
    ("certificate", "status", "issuer"),
    [
        (build_certificate(TaskState.HEALTHY, 200), "valid", "new"),
        (build_certificate(TaskState.HEALTHY, 100), "expired", "new"),
        (build_certificate(TaskState.HEALTHY, 0), "unknown", "new"),
        (build_certificate(TaskState.HEALTHY, 200, digest="of the old spec"), "pending", ""),
        (build_certificate(TaskState.PREPARING, 200), "pending", ""),
        (build_certificate(TaskState.FAILED, 0), "failed", ""),
        (NodeCertificate("lab-1", SPEC, None, False), "unknown", ""),
    ],
)
def test_certificate_is_valid_only_by_a_current_report(certificate: NodeCertificate, status: str, issuer: str) -> None:
    assert (certificate.get_status(100), certificate.issuer_id) == (status, issuer)


@pytest.mark.parametrize(
    ("ca_expiry", "certificate_expiry", "nodes"),
    [(1e9, CERTIFICATE_WARNING_SECONDS + 1, []), (1e9, 0, []), (1e9, 5, [("lab-1",)]), (5, 5, [()])],
)
def test_warning_names_the_ca_if_it_limits_the_certificate(
    ca_expiry: float, certificate_expiry: int, nodes: list[tuple[str, ...]], monkeypatch
) -> None:
    certificates = [build_certificate(TaskState.HEALTHY, certificate_expiry)]
    monkeypatch.setattr("fairlead_controller.plan.status.keys.expiry.list_node_certificates", lambda _: certificates)
    state = ClusterState(build_cluster(), Fleet())
    warnings = list_cluster_warnings(
        state, "ca-expiring", "certificate-expiring", ca_expiries={KeyName.ETCD: ca_expiry}
    )
    assert [concern.nodes for concern in warnings] == nodes


def test_third_party_pods_in_kube_system_are_listed() -> None:
    pods = [build_pod("cilium", 50, namespace="kube-system")]
    assert [pod.name for pod in list_stale_pods(pods, Retirement({KeyName.CLUSTER: "old"}))] == ["kube-system/cilium"]
