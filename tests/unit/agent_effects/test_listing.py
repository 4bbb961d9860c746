"""The agent lists objects for the controller, but never Secrets."""

import json
from urllib.parse import parse_qs, urlsplit

import pytest

from fairlead.agent.v1.listing_pb2 import ListObjects
from fairlead_agent.components import listing
from fairlead_agent.effects import HostFailure
from fairlead_testing.agent.http_server import DirectoryCa, StubHttpServer


@pytest.fixture
def apiserver(tmp_path):
    server = StubHttpServer(DirectoryCa(tmp_path))
    yield server
    server.close()


@pytest.fixture
def lister(apiserver):
    ca = apiserver.authority
    lister = listing.ObjectLister(str(ca.issue_leaf("agent")), str(ca.path), port=apiserver.port)
    yield lister
    lister.close()


def read_query(request):
    return {key: values[0] for key, values in parse_qs(urlsplit(request.path).query).items()}


async def test_a_page_has_the_objects_and_the_next_token(lister, apiserver):
    annotations = {"kubectl.kubernetes.io/last-applied-configuration": "{}", "team": "shop"}
    item = {"metadata": {"name": "web", "managedFields": [{}], "annotations": annotations}, "spec": {"replicas": 2}}
    body = json.dumps({"items": [item], "metadata": {"continue": "third"}})
    apiserver.answers["/apis/apps/v1/namespaces/shop/deployments"] = (200, body)

    query = ListObjects(resource="deployments", namespace="shop", field_selector="a=b&c", page_token="second")
    page = await lister.list_page(query)

    assert json.loads(page.items) == [{**item, "metadata": {"name": "web", "annotations": {"team": "shop"}}}]
    assert page.next_page_token == "third"
    assert read_query(apiserver.requests[0]) == {"limit": "200", "fieldSelector": "a=b&c", "continue": "second"}


@pytest.mark.parametrize("resource", ["secrets", "configmaps", "pods/../secrets", ""])
async def test_other_resources_are_refused(lister, apiserver, resource):
    with pytest.raises(HostFailure):
        await lister.list_page(ListObjects(resource=resource))
    assert not apiserver.requests


async def test_only_the_names_of_token_secrets_leave_the_node(lister, apiserver):
    metadata = {"name": "ci", "namespace": "shop"}
    item = {"metadata": {**metadata, "annotations": {"copy": "c2VjcmV0"}}, "data": {"token": "c2VjcmV0"}}
    apiserver.answers["/api/v1/secrets"] = (200, json.dumps({"items": [item]}))

    page = await lister.list_page(ListObjects(resource="tokensecrets", field_selector="type=Opaque"))

    assert json.loads(page.items) == [{"metadata": metadata}]
    assert read_query(apiserver.requests[0])["fieldSelector"] == "type=kubernetes.io/service-account-token"


async def test_only_the_names_of_helm_releases_leave_the_node(lister, apiserver):
    metadata = {"name": "sh.helm.release.v1.db.v3", "namespace": "shop", "labels": {"name": "db", "owner": "helm"}}
    item = {"metadata": {**metadata, "annotations": {"copy": "c2VjcmV0"}}, "data": {"release": "c2VjcmV0"}}
    apiserver.answers["/api/v1/secrets"] = (200, json.dumps({"items": [item]}))

    page = await lister.list_page(ListObjects(resource="helmreleases"))

    assert json.loads(page.items) == [{"metadata": {"name": "db", "namespace": "shop"}}]
    assert "owner=helm" in read_query(apiserver.requests[0])["labelSelector"]


async def test_large_labels_and_annotations_do_not_enlarge_the_metrics(lister, apiserver, monkeypatch):
    monkeypatch.setattr(listing, "MAX_PAGE_BYTES", 1000)
    large = {f"key-{number}": "x" * 63 for number in range(1000)}
    pod = {"metadata": {"name": "web", "namespace": "shop"}, "containers": [{"usage": {"cpu": "1"}}]}
    item = {**pod, "metadata": {**pod["metadata"], "labels": large, "annotations": large}}
    apiserver.answers["/apis/metrics.k8s.io/v1beta1/pods"] = (200, json.dumps({"items": [item]}))

    page = await lister.list_page(ListObjects(resource="podmetrics"))

    assert json.loads(page.items) == [pod]


async def test_an_error_is_not_an_empty_list(lister, apiserver):
    apiserver.answers["/api/v1/pods"] = (500, '{"message": "etcd is down"}')
    with pytest.raises(HostFailure, match="etcd is down"):
        await lister.list_page(ListObjects(resource="pods"))


async def test_a_page_over_the_size_limit_is_requested_smaller_and_never_sent(lister, apiserver, monkeypatch):
    monkeypatch.setattr(listing, "MAX_PAGE_BYTES", 10)
    apiserver.answers["/api/v1/pods"] = (200, json.dumps({"items": [{"metadata": {"name": "web"}}]}))
    with pytest.raises(HostFailure):
        await lister.list_page(ListObjects(resource="pods"))
    assert [read_query(request)["limit"] for request in apiserver.requests] == ["200", "50", "12", "3"]


async def test_requested_deprecated_apis_come_from_the_metrics(lister, apiserver):
    apiserver.answers["/metrics"] = (
        200,
        "# TYPE apiserver_requested_deprecated_apis gauge\n"
        'apiserver_requested_deprecated_apis{group="",removed_release="",resource="endpoints",version="v1"} 1\n'
        'apiserver_requested_deprecated_apis{group="storage.k8s.io",removed_release="1.37",'
        'resource="volumeattributesclasses",subresource="",version="v1beta1"} 1\n'
        'apiserver_request_total{group="apps",resource="deployments",version="v1"} 1\n',
    )
    apis = (await lister.list_deprecated_apis()).apis
    assert [(api.api_version, api.resource, api.removed_release) for api in apis] == [
        ("v1", "endpoints", ""),
        ("storage.k8s.io/v1beta1", "volumeattributesclasses", "1.37"),
    ]
    apiserver.answers["/metrics"] = (403, '{"message": "forbidden"}')
    with pytest.raises(HostFailure):
        await lister.list_deprecated_apis()


async def test_pod_metrics_have_only_the_name_and_the_usage(lister, apiserver):
    usage = {"cpu": "5n", "memory": "1Ki"}
    item = {"metadata": {"name": "web", "namespace": "shop"}, "containers": [{"name": "nginx", "usage": usage}]}
    apiserver.answers["/apis/metrics.k8s.io/v1beta1/pods"] = (200, json.dumps({"items": [item], "metadata": {}}))

    page = await lister.list_page(ListObjects(resource="podmetrics"))

    assert json.loads(page.items) == [
        {"metadata": {"name": "web", "namespace": "shop"}, "containers": [{"usage": usage}]}
    ]
