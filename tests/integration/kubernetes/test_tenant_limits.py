"""The limits that protect a tenant's neighbors, on a real API server."""

import base64
import json
from dataclasses import replace

import pytest

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.plan.desired.addons.tenant_limits import SCRATCH
from fairlead_controller.plan.desired.certificates import get_tenant_user_name
from fairlead_testing.lab.plain_control_plane import run_empty_control_plane
from fairlead_testing.lab.workloads import eventually, wait_for_value
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.applications.pod_status import read_trouble

pytestmark = pytest.mark.engine

TENANTS = {
    "shop": {
        "priorityClasses": ["batch"],
        "namespaces": {"staging": {}},
        "loadBalancers": 1,
        "domains": ["shop.test", "shop.example"],
    },
    "old": {"scratch": "unlimited", "maxObjectSize": "unlimited", "priorityClasses": "unlimited"},
    "strict": {"userNamespaces": True, "bandwidth": "100M"},
}
RATES = {"kubernetes.io/ingress-bandwidth": "100M", "kubernetes.io/egress-bandwidth": "100M"}
KINDS = ("namespace/", "validatingadmission", "mutatingadmission", "limitrange/", "clusterrole/fairlead:tenant")
APPLY = "application/apply-patch+yaml"
MERGE = "application/merge-patch+json"


def send(api, method, path, body, content_type="application/json", tenant=""):
    """Return the resulting object or Status. With `tenant`, the request comes from that tenant's admin."""
    user = {"Impersonate-User": get_tenant_user_name(tenant, "alice")} if tenant else {}
    return api.request(method, path, body=json.dumps(body), headers={"Content-Type": content_type, **user}).json()


def get_rejection(result):
    return result["message"] if result["kind"] == "Status" else ""


def apply_tenants(api, tenants, edition=LATEST_EDITION, kinds=KINDS):
    tenants = {name: {"admins": ["alice"], **settings} for name, settings in tenants.items()}
    world = World((build_node(),), replace(build_cluster(tenants=tenants), edition=edition))
    world.run()
    for spec in sorted(world.assignments["id-lab-1"].objects, key=lambda item: not item.name.startswith("namespace/")):
        if spec.name.startswith(kinds) or spec.name.endswith("/tenant-admins"):
            path = f"{spec.path}?fieldManager=test&force=true"
            assert not get_rejection(send(api, "PATCH", path, json.loads(spec.manifest), APPLY))


def create(api, namespace, resource, body, query="?dryRun=All"):
    body = {"metadata": {"name": "new"}, **body}
    return send(api, "POST", f"/api/v1/namespaces/{namespace}/{resource}{query}", body, tenant=namespace.split("-")[0])


def build_pod(annotations=None, name="new", **spec):
    containers = [{"name": "main", "image": "nginx"}]
    return {"metadata": {"name": name, "annotations": annotations}, "spec": {"containers": containers, **spec}}


def create_priority_class(api, name, **fields):
    body = {"metadata": {"name": name}, "value": 1000, **fields}
    assert not get_rejection(send(api, "POST", "/apis/scheduling.k8s.io/v1/priorityclasses", body))


def encode(kibibytes):
    return base64.b64encode(b"\xff" * kibibytes * 1024).decode()


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    flag = "--disable-admission-plugins=ServiceAccount"
    with run_empty_control_plane("v1.37.2", tmp_path_factory.mktemp("apiserver"), flag) as api:
        for name in ("batch", "urgent"):
            create_priority_class(api, name)
        apply_tenants(api, {name: {} for name in TENANTS}, Edition.RECORDED_VERSIONS)
        eventually(lambda: not get_rejection(create(api, "strict", "pods", build_pod(name="old"), "")), "a pod exists")
        large = {"metadata": {"name": "old"}, "data": {"key": encode(500)}}
        assert not get_rejection(create(api, "shop", "secrets", large, ""))
        apply_tenants(api, TENANTS)
        eventually(lambda: are_policies_active(api), "the policies are active", 60)
        yield api


def are_policies_active(api):
    pod = create(api, "strict", "pods", build_pod())
    assert "xpression" not in get_rejection(pod)
    rejected = (
        create(api, "strict", "pods", build_pod(priorityClassName="urgent")),
        create(api, "strict", "secrets", {"data": {"key": encode(300)}}),
        create(api, "strict", "configmaps", {"binaryData": {"key": encode(300)}}),
        patch_annotations(api, "old", dict.fromkeys(RATES, "1G")),
    )
    is_mutated = RATES.items() <= pod["metadata"]["annotations"].items() and "hostUsers" in pod["spec"]
    return is_mutated and all(map(get_rejection, rejected))


def patch_annotations(api, pod, annotations):
    body = {"metadata": {"annotations": annotations}}
    return send(api, "PATCH", f"/api/v1/namespaces/strict/pods/{pod}?dryRun=All", body, MERGE, "strict")


@pytest.mark.parametrize(
    ("namespace", "limit", "requested"), [("shop", "1Gi", "0"), ("shop-staging", "1Gi", "0"), ("old", None, None)]
)
def test_container_gets_a_scratch_limit_that_reserves_no_disk(api, namespace, limit, requested):
    resources = create(api, namespace, "pods", build_pod())["spec"]["containers"][0]["resources"]
    assert [resources[kind].get("ephemeral-storage") for kind in ("limits", "requests")] == [limit, requested]


@pytest.mark.parametrize(
    ("namespace", "name", "is_rejected"),
    [
        ("shop", "batch", False),
        ("shop-staging", "batch", False),
        ("shop", "urgent", True),
        ("strict", "batch", True),
        ("old", "urgent", False),
    ],
)
def test_pod_can_use_only_a_listed_priority_class(api, namespace, name, is_rejected):
    message = get_rejection(create(api, namespace, "pods", build_pod(priorityClassName=name)))
    assert "`priorityClasses`" in message if is_rejected else not message


@pytest.mark.parametrize(
    ("namespace", "count", "is_rejected"), [("shop", 100, False), ("shop", 200, True), ("old", 200, False)]
)
def test_size_of_a_pods_labels_is_limited(api, namespace, count, is_rejected):
    pod = build_pod()
    pod["metadata"]["labels"] = {f"key-{number}": "x" * 63 for number in range(count)}

    def has_expected_result():
        message = get_rejection(create(api, namespace, "pods", pod))
        return "KiB of labels" in message if is_rejected else not message

    eventually(has_expected_result, "the policy is active")


def test_default_priority_class_is_allowed(api):
    create_priority_class(api, "normal", globalDefault=True)
    eventually(lambda: create(api, "old", "pods", build_pod()).get("spec", {}).get("priority") == 1000, "it is used")


@pytest.mark.parametrize(
    ("namespace", "resource", "body", "is_rejected"),
    [
        ("shop", "secrets", {}, False),
        ("shop", "secrets", {"data": {"empty": "", "null": None}}, False),
        ("shop", "secrets", {"data": {"release": encode(255)}, "type": "helm.sh/release.v1"}, False),
        ("shop", "secrets", {"data": {"a": encode(129), "b": encode(128)}}, True),
        ("shop", "secrets", {"stringData": {"a": "x" * 1_000_000}}, True),
        ("shop", "configmaps", {}, False),
        ("shop", "configmaps", {"data": {"a": "x" * 255 * 1024}}, False),
        ("shop", "configmaps", {"data": {f"key-{number}": "x" for number in range(2000)}}, False),
        ("shop", "configmaps", {"data": {"a": "é" * 129 * 1024}}, True),
        ("shop", "configmaps", {"data": {f"{number:0200}": "" for number in range(2000)}}, True),
        ("shop-staging", "configmaps", {"data": {"a": "x" * 129 * 1024}, "binaryData": {"b": encode(128)}}, True),
        ("old", "secrets", {"data": {"a": encode(1000)}}, False),
    ],
)
def test_size_of_secrets_and_config_maps_is_limited(api, namespace, resource, body, is_rejected):
    message = get_rejection(create(api, namespace, resource, body))
    assert "`maxObjectSize`" in message if is_rejected else not message


@pytest.mark.parametrize(("kibibytes", "is_rejected"), [(500, False), (501, True)])
def test_existing_large_secret_can_change_but_not_grow(api, kibibytes, is_rejected):
    body = {"metadata": {"labels": {"status": "superseded"}}, "data": {"key": encode(kibibytes)}}
    message = get_rejection(send(api, "PATCH", "/api/v1/namespaces/shop/secrets/old?dryRun=All", body, MERGE, "shop"))
    assert "`maxObjectSize`" in message if is_rejected else not message


@pytest.mark.parametrize("annotations", [None, {"team": "a"}, dict.fromkeys(RATES, "10G")])
def test_new_pod_gets_the_bandwidth_of_its_tenant(api, annotations):
    amounts = {"cpu": "1", "memory": "1Gi", "ephemeral-storage": "1Gi"}  # The LimitRange would add an annotation.
    containers = [{"name": "main", "image": "nginx", "resources": {"limits": amounts}}]
    pod = create(api, "strict", "pods", build_pod(annotations, containers=containers))
    assert pod["metadata"]["annotations"] == (annotations or {}) | RATES


def test_bandwidth_of_a_pod_cannot_be_changed(api):
    assert not get_rejection(create(api, "strict", "pods", build_pod(name="limited"), ""))
    for value in (None, "10G"):
        assert "bandwidth annotations" in get_rejection(patch_annotations(api, "limited", dict.fromkeys(RATES, value)))
    assert [get_rejection(patch_annotations(api, pod, {"team": "a"})) for pod in ("limited", "old")] == ["", ""]


@pytest.mark.parametrize("spec", [{}, {"hostUsers": True}])
def test_new_pod_runs_in_a_user_namespace_only_if_its_tenant_has_the_setting(api, spec):
    assert create(api, "strict", "pods", build_pod(**spec))["spec"]["hostUsers"] is False
    assert create(api, "shop", "pods", build_pod(**spec))["spec"].get("hostUsers", True) is True


@pytest.mark.parametrize("field", ["containers", "initContainers"])
@pytest.mark.parametrize(
    ("resources", "expected"),
    [
        ({}, "256Mi"),
        ({"requests": {"memory": "100Mi"}}, "256Mi"),
        ({"requests": {"memory": "1Gi"}}, "1Gi"),
        ({"requests": {"memory": "1Gi"}, "limits": {"memory": "2Gi"}}, "2Gi"),
        ({"requests": {"memory": "1Gi"}, "limits": {"memory": "256Mi"}}, None),
    ],
)
def test_default_memory_limit_is_at_least_the_request(api, field, resources, expected):
    pod = build_pod()
    pod["spec"][field] = [{"name": "app-2", "image": "nginx"}, {"name": "app", "image": "web", "resources": resources}]

    def read_limits():
        containers = create(api, "shop", "pods", pod).get("spec", {}).get(field, ())
        return [container["resources"]["limits"]["memory"] for container in containers]

    wait_for_value(read_limits, ["256Mi", expected] if expected else [], 10)


def test_crash_knows_whether_the_memory_limit_is_a_default(api):
    for resources, is_default in (({}, True), ({"limits": {"memory": "256Mi"}}, False)):
        pod = create(api, "shop", "pods", build_pod(containers=[{"name": "a", "image": "web", "resources": resources}]))
        pod["spec"]["nodeName"] = "lab-1"
        pod["status"]["containerStatuses"] = [{"name": "a", "state": {"terminated": {"reason": "OOMKilled"}}}]
        assert read_trouble(pod, 0).has_default_limit == is_default


@pytest.mark.parametrize(("namespace", "is_rejected"), [("shop", False), ("shop-staging", True), ("old", True)])
def test_rejected_load_balancer_names_the_setting(api, namespace, is_rejected):
    def create_service(kind):
        return get_rejection(create(api, namespace, "services", {"spec": {"type": kind, "ports": [{"port": 80}]}}))

    wait_for_value(lambda: "`loadBalancers`" in create_service("LoadBalancer"), is_rejected, 10)
    assert not create_service("ClusterIP")


@pytest.mark.parametrize("spec", [{"rules": [{"host": "rival.test"}]}, {"tls": [{"hosts": ["rival.test"]}]}])
@pytest.mark.parametrize(("tenant", "domains"), [("shop", "shop.test, shop.example"), ("old", "none")])
def test_rejected_hostname_lists_the_allowed_domains(api, spec, tenant, domains):
    ingress = {"metadata": {"name": "new"}, "spec": {"rules": [{"host": "www.shop.test"}], **spec}}
    path = f"/apis/networking.k8s.io/v1/namespaces/{tenant}/ingresses?dryRun=All"
    message = get_rejection(send(api, "POST", path, ingress, tenant=tenant))
    assert "`domains`" in message
    assert domains in message


def test_rollback_to_an_earlier_edition_lifts_the_limits(api):
    def is_unlimited():
        pod = create(api, "undone", "pods", build_pod(priorityClassName="urgent"))
        secret = create(api, "undone", "secrets", {"data": {"key": encode(500)}})
        return not get_rejection(pod) and not get_rejection(secret) and "ephemeral" not in json.dumps(pod["spec"])

    apply_tenants(api, {"undone": {}})
    assert not is_unlimited()
    apply_tenants(api, {"undone": {}}, Edition.RECORDED_VERSIONS)
    eventually(is_unlimited, "the limits are lifted", 60)


def test_default_scratch_quota_fits_all_pods_with_a_sidecar_but_no_huge_limit(api):
    apply_tenants(api, {"full": {"memory": "16Gi"}}, kinds=(*KINDS, "resourcequota/"))
    path = "/api/v1/namespaces/full/resourcequotas/tenant"
    hard = api.request("GET", path).json()["spec"]["hard"]
    status = {"status": {"hard": hard, "used": dict.fromkeys(hard, "0")}}  # as kube-controller-manager would
    assert not get_rejection(send(api, "PATCH", f"{path}/status", status, MERGE))
    huge = build_pod(containers=[{"name": "main", "image": "nginx", "resources": {"limits": {SCRATCH: "900Ti"}}}])
    eventually(lambda: "exceeded quota" in get_rejection(create(api, "full", "pods", huge)), "the quota is active")
    containers = [{"name": name, "image": "nginx"} for name in ("main", "sidecar")]
    for number in range(20):
        assert not get_rejection(create(api, "full", "pods", build_pod(name=f"p{number}", containers=containers), ""))
