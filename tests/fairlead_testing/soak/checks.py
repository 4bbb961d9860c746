"""The checks after every step. None of them retries, because the step's command or `status` has reported success."""

from __future__ import annotations

from base64 import b64decode

from fairlead_controller.plan import catalog
from fairlead_testing.lab.etcd_members import list_voters
from fairlead_testing.soak.application import CHART, READ_RECORDS, STORE_POD, format_image, format_page
from fairlead_testing.soak.cluster import CLUSTER, Soak
from fairlead_testing.soak.workload import WRITES_NAMESPACE, is_ready

POD_START_SECONDS = 60
"""Enough to pull the image on a node that is really ready."""
PASSWORD = "only in the soak test"
SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "password"}, "stringData": {"value": PASSWORD}}


def assert_cluster_is_settled(soak: Soak) -> None:
    """Check that exactly the expected servers are schedulable Nodes and etcd voters, and run the expected version."""
    model = soak.model
    nodes = {
        node["metadata"]["name"]: {
            "ready": is_ready(node),
            "cordoned": node["spec"].get("unschedulable", False),
            "version": node["status"]["nodeInfo"]["kubeletVersion"],
        }
        for node in soak.workload.request_api("GET", "/api/v1/nodes")["items"]
    }
    assert nodes == {name: {"ready": True, "cordoned": False, "version": model.version} for name in model.members}
    assert _list_other_versions(soak) == []
    assert list_voters(model.members[0]) == sorted(model.members)
    cluster = soak.user.json(f"fairlead cluster show {CLUSTER}")
    assert (cluster["state"], cluster["kubernetes_version"]) == ("ready", model.version), cluster["concerns"]


def assert_cluster_works(soak: Soak) -> None:
    """Check that the sample pod starts and resolves a Service, that a Secret is readable, and the versions."""
    soak.kubectl("apply -f nginx-test-pod.yaml")
    soak.kubectl(f"wait pod/nginx-test --for=condition=Ready --timeout={POD_START_SECONDS}s")
    soak.kubectl("exec nginx-test -- getent hosts kubernetes")
    soak.kubectl("delete pod/nginx-test")
    secret = soak.workload.request_api("GET", "/api/v1/namespaces/default/secrets/password")
    assert b64decode(secret["data"]["value"]).decode() == PASSWORD
    assert soak.workload.load_page() == format_page(soak.model.site_version)
    assert format_image(soak.model.chart_version) in soak.read_image(CHART)


def read_stored_keys(soak: Soak) -> set[str]:
    """Return the keys of all writes that etcd and the volume contain."""
    config_maps = soak.workload.request_api("GET", f"/api/v1/namespaces/{WRITES_NAMESPACE}/configmaps")["items"]
    records = soak.user.run(f"kubectl exec {STORE_POD} -- {READ_RECORDS}", is_quiet=True)
    return {*records.split(), *(item["metadata"]["name"] for item in config_maps)}


def _list_other_versions(soak: Soak) -> list[str]:
    """Return the components that have an image of another release, or that emulate a version."""
    images = {**catalog.get_kubernetes_release(soak.model.version).images, **soak.model.images}
    return [
        f"{node}: {container['Config']['Image']}"
        for node in soak.model.members
        for component, container in soak.inspect_components(node).items()
        if container["Config"]["Image"].partition("-build.")[0] != images[component]
        or any("emulated-version" in argument for argument in container["Args"])
    ]
