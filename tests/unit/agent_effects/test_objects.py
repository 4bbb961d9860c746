"""The requests that apply objects to the API server, and the interpretation of its responses."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_agent.components.objects import KubernetesApplier, interpret_failure
from fairlead_agent.effects import ApplyResult
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_testing.agent.http_server import DirectoryCa, StubHttpServer
from fairlead_wire.kubernetes.managed_keys import MANAGED_KEYS
from fairlead_wire.protocol.assignment import ObjectSpec

NODE = "/api/v1/nodes/lab-1"
ROLE = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/x"


@pytest.fixture
def authority(tmp_path: Path) -> DirectoryCa:
    return DirectoryCa(tmp_path)


@pytest.fixture
def apiserver(authority: DirectoryCa) -> Iterator[StubHttpServer]:
    server = StubHttpServer(authority)
    yield server
    server.close()


@pytest.fixture
def objects(authority: DirectoryCa, apiserver: StubHttpServer) -> Iterator[KubernetesApplier]:
    applier = KubernetesApplier(str(authority.issue_leaf("applier")), str(authority.path), port=apiserver.port)
    yield applier
    applier.close()


async def test_an_object_is_applied_by_force_as_fairlead(objects: KubernetesApplier, apiserver: StubHttpServer) -> None:
    apiserver.answers[ROLE] = (201, "{}")
    assert await objects.apply(ObjectSpec.from_manifest("rbac/x", ROLE, '{"a":1}')) == ApplyResult(True)
    (request,) = apiserver.requests
    assert (request.method, request.path) == ("PATCH", f"{ROLE}?fieldManager=fairlead&force=true")
    assert (request.kind, request.body, request.client) == ("application/apply-patch+yaml", b'{"a":1}', "applier")


async def test_a_patch_waits_for_its_object(objects: KubernetesApplier, apiserver: StubHttpServer) -> None:
    spec = ObjectSpec.from_manifest("patch/node/lab-1", NODE, '{"spec":{"podCIDR":"10.244.0.0/24"}}')
    result = await objects.apply(spec)
    assert (result.applied, result.retry) == (False, True)
    assert "404" in result.message
    assert f"{NODE}: not found" in result.message
    apiserver.answers[NODE] = (200, "{}")
    assert (await objects.apply(spec)).applied
    assert apiserver.requests[-1].path == f"{NODE}?fieldManager=fairlead"
    assert apiserver.requests[-1].kind == "application/merge-patch+json"


TAINT = {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}
OTHER_TAINT = {"key": "example.com/gpu", "effect": "NoSchedule", "value": "yes"}


@pytest.mark.parametrize(
    ("there", "wanted", "after"),
    [
        (None, TAINT, [TAINT]),
        ([OTHER_TAINT], TAINT, [OTHER_TAINT, TAINT]),
        ([TAINT, OTHER_TAINT], {**TAINT, "$patch": "delete"}, [OTHER_TAINT]),
        ([TAINT], {**TAINT, "$patch": "delete"}, []),
    ],
)
async def test_fairlead_taint_changes_preserve_other_taints(
    objects: KubernetesApplier, apiserver: StubHttpServer, there: object, wanted: dict[str, str], after: list[object]
) -> None:
    node = {"metadata": {"name": "lab-1", "resourceVersion": "7"}, "spec": {"taints": there} if there else {}}
    apiserver.answers[NODE] = (200, json.dumps(node))
    manifest = json.dumps(
        {"metadata": {"labels": {"a": "b"}}, "spec": {"podCIDR": "10.244.0.0/24", "taints": [wanted]}}
    )
    assert (await objects.apply(ObjectSpec.from_manifest("patch/node/lab-1", NODE, manifest))).applied
    assert json.loads(apiserver.requests[-1].body) == {
        "metadata": {"labels": {"a": "b"}, "resourceVersion": "7"},
        "spec": {"podCIDR": "10.244.0.0/24", "taints": after},
    }


async def test_patch_without_managed_keys_removes_those_on_the_node(
    objects: KubernetesApplier, apiserver: StubHttpServer
) -> None:
    spec = ObjectSpec.from_manifest("patch/node/lab-1", NODE, '{"spec":{"podCIDR":"10.244.0.0/24"}}')
    apiserver.answers[NODE] = (200, "{}")
    assert (await objects.apply(spec)).applied
    assert len(apiserver.requests) == 1
    metadata = {"resourceVersion": "7", "annotations": {MANAGED_KEYS: "team"}}
    apiserver.answers[NODE] = (200, json.dumps({"metadata": metadata}))
    assert (await objects.apply(spec)).applied
    assert json.loads(apiserver.requests[-1].body)["metadata"]["labels"] == {"team": None}


async def test_removing_missing_object_succeeds(objects: KubernetesApplier, apiserver: StubHttpServer) -> None:
    assert await objects.remove(ROLE) == ApplyResult(True)
    apiserver.answers[ROLE] = (200, "{}")
    assert await objects.remove(ROLE) == ApplyResult(True)
    assert apiserver.requests[-1].method == "DELETE"
    apiserver.answers[ROLE] = (403, '{"message": "forbidden"}')
    assert not (await objects.remove(ROLE)).applied


async def test_unreachable_apiserver_is_retried(objects: KubernetesApplier, apiserver: StubHttpServer) -> None:
    apiserver.close()
    result = await objects.apply(ObjectSpec.from_manifest("rbac/x", ROLE, "{}"))
    assert (result.applied, result.retry) == (False, True)
    assert "Connection refused" in result.message


async def test_missing_client_certificate_is_retried(apiserver: StubHttpServer, authority: DirectoryCa) -> None:
    objects = KubernetesApplier("/none/client.crt", str(authority.path), port=apiserver.port)
    result = await objects.apply(ObjectSpec.from_manifest("rbac/x", ROLE, "{}"))
    objects.close()
    assert result.retry
    assert "/none/client.crt does not exist" in result.message


def test_already_allocated_cluster_ip_is_retried() -> None:
    """This occurs if an agent is killed while it creates kube-dns. The API server frees the address later."""
    prefix = 'Service "kube-dns" is invalid: spec.clusterIPs: Invalid value: ["10.96.0.10"]: failed to allocate IP: '
    already_allocated = json.dumps({"message": f"{prefix}provided IP is already allocated"})
    out_of_range = json.dumps({"message": f"{prefix}provided IP is not in the valid range"})
    assert interpret_failure(ApiFailure(422, "", already_allocated), ROLE).retry
    assert not interpret_failure(ApiFailure(422, "", out_of_range), ROLE).retry
