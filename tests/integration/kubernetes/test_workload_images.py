"""The agent's search for images, on a real API server."""

import asyncio
import json
from contextlib import closing

import pytest

from fairlead_agent.components import workload_images
from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_testing.agent.paged_apiserver import build_helm_secret
from fairlead_testing.lab.plain_control_plane import run_empty_control_plane
from fairlead_testing.lab.workloads import eventually

pytestmark = pytest.mark.engine

WEB = "example.com/web"
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
CRD = {
    "metadata": {"name": "apps.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "apps", "kind": "App"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": SCHEMA}],
    },
}


def test_search_reads_all_pages_custom_resources_and_helm_revisions(tmp_path, monkeypatch):
    monkeypatch.setattr(workload_images, "PAGE_SIZE", 2)
    with run_empty_control_plane("v1.37.2", tmp_path) as api:

        def create(path, body):
            return api.request("POST", path, body=json.dumps(body), headers={"Content-Type": "application/json"}).status

        assert create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", CRD) == 201
        for number in range(5):
            pod = {"containers": [{"name": "web", "image": f"{WEB}:{number}"}]}
            template = {"metadata": {"labels": {"app": "web"}}, "spec": pod}
            spec = {"replicas": 0, "selector": {"matchLabels": {"app": "web"}}, "template": template}
            replica_set = {"metadata": {"name": f"web-{number}"}, "spec": spec}
            assert create("/apis/apps/v1/namespaces/default/replicasets", replica_set) == 201
        for name, labels in (("helm", {"owner": "helm"}), ("unrelated", {})):
            secret = build_helm_secret({"manifest": f"image: {WEB}:{name}"})
            secret["metadata"] = {"name": name, "labels": labels}
            assert create("/api/v1/namespaces/kube-public/secrets", secret) == 201
        app = {"apiVersion": "example.com/v1", "kind": "App", "metadata": {"name": "a"}, "spec": {"run": f"{WEB}:app"}}
        eventually(lambda: create("/apis/example.com/v1/namespaces/default/apps", app) == 201, "the CRD is served")
        eventually(lambda: b"example.com" in api.request("GET", "/apis").data, "discovery lists the CRD")

        endpoint = Endpoint("127.0.0.1", api.port, ca=f"{tmp_path}/pki/ca.crt", certificate=f"{tmp_path}/admin.crt")
        with closing(HttpCalls(endpoint, None, "search")) as calls:
            search = workload_images.find_workload_images(KubernetesApi(calls), lambda name: name.startswith(WEB))
            found = asyncio.run(search)

    assert (found.is_complete, found.failure) == (True, "")
    assert [image.name for image in found.images] == [f"{WEB}:{tag}" for tag in (*range(5), "app", "helm")]
