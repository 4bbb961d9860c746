"""How the users of the Kubernetes client react to each kind of failed request."""

import json
from pathlib import Path
from unittest.mock import AsyncMock, Mock
from urllib.parse import parse_qsl, urlsplit

import pytest

import fairlead_agent
from fairlead_agent.components.draining import NodeDrainer
from fairlead_agent.components.objects import KubernetesApplier
from fairlead_agent.components.secret_rewrites.rewriter import ClusterSecretRewriter
from fairlead_agent.effects import HostFailure
from fairlead_agent.helm_releases.live_objects import LiveObject, LiveObjects
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.verification.failures import SnapshotUnusable
from fairlead_agent.verification.object_reader import ObjectReader
from fairlead_wire.kubernetes.annotations import MANIFESTS, OWNER
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.assignment import Assignment, ObjectSpec
from fairlead_wire.protocol.draining import build_drain_spec

STATEFUL_SET = {
    "apiVersion": "apps/v1",
    "kind": "StatefulSet",
    "metadata": {"name": "db", "namespace": "a", "uid": "u", "resourceVersion": "1", "annotations": {OWNER: MANIFESTS}},
}
RESPONSES = {
    **{str(code): (code, '{"message": "no"}') for code in (400, 401, 403, 404, 408, 409, 410, 422, 429, 500, 503)},
    "timeout": (0, "request timed out"),
    "malformed": (200, '{"items": ['),
    "starting": (403, '{"message": "configmaps \\"a\\" is forbidden: not yet ready to handle request"}'),
    "unknown field": (500, '{"message": "failed to create typed patch object: field not declared in schema"}'),
}
TEMPORARY = {"401", "408", "409", "410", "429", "500", "503", "timeout", "malformed", "starting"}
NOT_REPEATED = {"410", "malformed"}
"""The task starts again instead."""


class FailingServer:
    """Returns one of `RESPONSES` for every path except those in `objects`."""

    def __init__(self, name, objects=()):
        self.response = RESPONSES.get(name, name)
        self.objects = dict(objects)
        self.methods = []

    async def request(self, method, target, *_):
        self.methods.append(method)
        path = target.partition("?")[0]
        return (200, json.dumps(self.objects[path])) if path in self.objects else self.response


def build_applier(monkeypatch, server):
    monkeypatch.setattr("fairlead_agent.components.objects.HttpCalls", lambda *_: server)
    return KubernetesApplier("client.crt", "ca.crt")


@pytest.mark.parametrize("name", RESPONSES)
async def test_manifest_is_blamed_only_for_a_permanent_error(monkeypatch, name):
    spec = ObjectSpec.from_manifest("statefulset/a/db", "/db", json.dumps(STATEFUL_SET))
    result = await build_applier(monkeypatch, FailingServer(name)).apply(spec)
    assert (result.applied, result.retry) == (False, name in TEMPORARY | {"404"})


@pytest.mark.parametrize("name", RESPONSES)
async def test_release_fails_only_for_a_permanent_error(name):
    with pytest.raises(HostFailure) as caught:
        await KubernetesApi(FailingServer(name)).apply("/crd", "{}", "helm")
    assert caught.value.is_temporary == (name in TEMPORARY)


@pytest.mark.parametrize("name", RESPONSES)
async def test_rotation_repeats_a_request_only_for_a_temporary_error(name):
    server = FailingServer(name)
    action = Action(ActionKind.RENEW_TOKEN_SECRETS, "1", key_id="new")
    rewriter = ClusterSecretRewriter(server, server, lambda: Assignment(actions=(action,)), Mock(), AsyncMock())
    with pytest.raises(HostFailure):
        await rewriter.perform(action)
    assert (len(server.methods) > 1) == (name in (TEMPORARY | {"403"}) - NOT_REPEATED)


@pytest.mark.parametrize("name", RESPONSES)
async def test_snapshot_is_blamed_only_for_an_internal_error(name):
    server = FailingServer(name)
    with pytest.raises(SnapshotUnusable if server.response[0] == 500 else HostFailure):
        await ObjectReader(server, 7, AsyncMock(), AsyncMock()).read_all()
    assert (len(server.methods) > 1) == (name in (TEMPORARY | {"404"}) - NOT_REPEATED - {"500", "timeout"})


UNREADABLE_LISTS = [*RESPONSES, pytest.param((200, "{}"), id="no list")]


@pytest.mark.parametrize("name", UNREADABLE_LISTS)
async def test_node_is_not_drained_if_its_pods_cannot_be_listed(monkeypatch, name):
    server = FailingServer(name, {"/api/v1/nodes/web": {"metadata": {}}})
    monkeypatch.setattr("fairlead_agent.components.draining.HttpCalls", lambda *_: server)
    result = await NodeDrainer("client.crt", "ca.crt").apply(build_drain_spec("web", "1"))
    assert (result.applied, result.retry) == (False, True)


@pytest.mark.parametrize("name", UNREADABLE_LISTS)
async def test_manifest_is_not_pruned_if_its_claims_cannot_be_listed(monkeypatch, name):
    server = FailingServer(name, {"/db": STATEFUL_SET})
    assert not (await build_applier(monkeypatch, server).prune("/db")).applied
    assert "DELETE" not in server.methods


@pytest.mark.parametrize("name", UNREADABLE_LISTS)
async def test_object_of_a_release_is_not_deleted_if_its_claims_cannot_be_listed(name):
    with pytest.raises(HostFailure):
        await LiveObjects(KubernetesApi(FailingServer(name))).explain_why_kept(LiveObject(Mock(), "/db", STATEFUL_SET))


async def test_later_pages_keep_the_selector_and_replace_the_resource_version():
    pages = [{"items": [1], "metadata": {"continue": "next"}}, {"items": None, "metadata": {}}]
    server = Mock(request=AsyncMock(side_effect=[(200, json.dumps(page)) for page in pages]))
    options = {"labelSelector": "a=b", "resourceVersion": "7", "resourceVersionMatch": "Exact"}
    assert [item async for item in KubernetesApi(server).list_items("/pods", limit=1, **options)] == [1]
    queries = [dict(parse_qsl(urlsplit(call.args[1]).query)) for call in server.request.call_args_list]
    assert queries == [{"limit": "1", **options}, {"limit": "1", "labelSelector": "a=b", "continue": "next"}]


def test_only_the_client_sends_raw_requests_to_kubernetes():
    root = Path(fairlead_agent.__file__).parent
    senders = {str(path.relative_to(root)) for path in root.rglob("*.py") if ".request(" in path.read_text()}
    transports = {"http_client.py", "components/http_calls.py", "components/probes.py"}
    docker = {"runtime/engine_client.py", "runtime/engine_connection.py"}
    etcd = {
        "components/etcd_members.py",
        "components/restore/former_member.py",
        "components/secret_rewrites/calls.py",
        "verification/etcd_reader.py",
    }
    registry = {"images/pushed_images.py"}
    assert senders - transports - docker - etcd - registry == {"kubernetes/client.py"}
