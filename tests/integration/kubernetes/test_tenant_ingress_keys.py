"""The policies that separate tenants in Traefik, on a real API server, and the keys that the real Traefik uses.

The cluster starts with the tenants and Ingresses of an earlier edition. It then gets the latest edition and tenants.
"""

import json
import subprocess
from dataclasses import replace

import pytest
import urllib3
import yaml

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.plan.desired.addons.tenant_ingress_keys import COLLISION_POLICY, PREFIX_POLICY
from fairlead_testing.lab.plain_control_plane import run_empty_control_plane
from fairlead_testing.lab.workloads import build_http_route, build_service, eventually
from fairlead_testing.planner.ingresses import build_ingress
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_testing.ports import reserve_port
from fairlead_testing.programs import extract_program
from fairlead_wire.kubernetes.ingress_keys import KeyIndex

pytestmark = pytest.mark.engine

OLD_TENANTS = ("shop", "blog", "kube", "fairlead", "x-y-z", "removed")
NEW_TENANTS = ("shop-admin", "wiki-eu")
ORDINARY_NAMESPACES = ("wiki", "blog-staging", "fairlead-ingress", "x--y", "plain", "plain-too", "removed-too")
OLD_INGRESSES = (
    build_ingress("shop/old", "admin-old"),
    build_ingress("shop/admin-route", "web", host="a.shop.test", path="/b/shop-admin/test"),
    build_ingress("shop/admin-digest", "web", path=f"/shop-admin/test/{'0a' * 10}"),
    build_ingress("shop/certificate", "web", secret="admin-old"),
    build_ingress("shop/inactive", "admin-inactive", ingressClassName="other"),
    build_ingress("wiki/old", "eu-old"),
    build_ingress("blog/old", "later-old"),
)
ROUTES = "/apis/gateway.networking.k8s.io/v1/namespaces/shop/httproutes"
ADMITTED = ""


def send(api, method, path, body, content_type="application/json"):
    """Return the message of a rejection, or an empty string."""
    response = api.request(method, path, body=json.dumps(body), headers={"Content-Type": content_type})
    return "" if response.status < 300 else response.json()["message"]


def apply(api, path, document, dry_run=False):
    query = "?fieldManager=test&force=true" + ("&dryRun=All" if dry_run else "")
    return send(api, "PATCH", path + query, document, "application/apply-patch+yaml")


def apply_ingress(api, ingress, dry_run=True):
    path = "/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses/{name}".format(**ingress["metadata"])
    return apply(api, path, ingress, dry_run)


def judge(api, ingress):
    """Return the policy that rejects an Ingress, or an empty string. An error in an expression is not a verdict."""
    message = apply_ingress(api, ingress)
    assert message == ADMITTED or "Rename the" in message, message
    return next((policy for policy in (PREFIX_POLICY, COLLISION_POLICY) if policy in message), ADMITTED)


def create_namespace(api, name):
    assert send(api, "POST", "/api/v1/namespaces", {"metadata": {"name": name}}) == ADMITTED


def apply_tenants(api, names, edition):
    """Apply the namespaces and the validating policies that the planner builds for these tenants."""
    tenants = {name: {"domains": [f"{name}.test"], "tlsSecrets": True} for name in names}
    world = World((build_node(),), replace(build_cluster(tenants=tenants), edition=edition))
    world.run()
    for spec in world.assignments["id-lab-1"].objects:
        if spec.name.startswith(("namespace/", "validatingadmissionpolicy")):
            assert apply(api, spec.path, json.loads(spec.manifest)) == ADMITTED


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("apiserver")


@pytest.fixture(scope="module")
def api(directory):
    with run_empty_control_plane("v1.37.2", directory) as api:
        crd = extract_program("gateway-api", "definitions/gateway.networking.k8s.io_httproutes.yaml").read_text()
        crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
        assert send(api, "POST", crds, yaml.load(crd, yaml.CSafeLoader)) == ADMITTED
        for name in ORDINARY_NAMESPACES:
            create_namespace(api, name)
        apply_tenants(api, OLD_TENANTS, Edition.TENANT_TLS_SECRETS)
        for ingress in OLD_INGRESSES:
            assert apply_ingress(api, ingress, dry_run=False) == ADMITTED
        assert send(api, "POST", "/api/v1/namespaces/shop/services", annotate_service("old", FOREIGN)) == ADMITTED
        apply_tenants(api, sorted({*OLD_TENANTS, *NEW_TENANTS} - {"removed"}), LATEST_EDITION)
        for probe in (build_ingress("wiki-eu/new", "old"), build_ingress("wiki/new", "eu-api")):
            eventually(lambda probe=probe: "Rename the" in apply_ingress(api, probe), "the policies are active", 60)
        yield api


CASES = {
    "a tenant into a longer tenant": (build_ingress("shop/new", "admin-api"), PREFIX_POLICY),
    "the longer tenant itself": (build_ingress("shop-admin/new", "api"), ADMITTED),
    "a tenant into an ordinary namespace": (build_ingress("blog/new", "staging-web"), PREFIX_POLICY),
    "that ordinary namespace itself": (build_ingress("blog-staging/new", "web"), ADMITTED),
    "an ordinary namespace into a tenant": (build_ingress("wiki/new", "eu-web"), PREFIX_POLICY),
    "a tenant into kube-system": (build_ingress("kube/new", "system-dashboard"), PREFIX_POLICY),
    "a tenant into an add-on": (build_ingress("fairlead/new", "ingress-traefik"), PREFIX_POLICY),
    "a removed tenant": (build_ingress("removed/new", "too-web"), PREFIX_POLICY),
    "two ordinary namespaces": (build_ingress("plain/new", "too-web"), ADMITTED),
    "a hyphen in the port name": (build_ingress("shop/new", "admin", port="api-http"), PREFIX_POLICY),
    "repeated hyphens in the Service": (build_ingress("shop/new", "admin--api"), PREFIX_POLICY),
    "repeated hyphens in a namespace": (build_ingress("x--y/new", "z-web"), PREFIX_POLICY),
    "a tenant that extends such a namespace": (build_ingress("x-y-z/new", "web"), PREFIX_POLICY),
    "the name of the Ingress": (build_ingress("shop/admin.web", "web"), PREFIX_POLICY),
    "a TLS Secret": (build_ingress("shop/new", "web", secret="admin-tls"), PREFIX_POLICY),
    "another class": (build_ingress("shop/new", "admin-api", ingressClassName="internal"), PREFIX_POLICY),
    "a name without such a namespace": (build_ingress("blog/admin-api", "admin-api"), ADMITTED),
    "a Helm name": (build_ingress("shop/release-name-web", "release-name-web", port="http"), ADMITTED),
    "a Service that is too short to collide": (build_ingress("shop/new", "admin"), ADMITTED),
    "a longer word": (build_ingress("shop/administration", "administration-api"), ADMITTED),
    "an old key of a tenant": (build_ingress("shop-admin/new", "old"), COLLISION_POLICY),
    "an old key of an ordinary namespace": (build_ingress("wiki-eu/new", "old"), COLLISION_POLICY),
    "an old Service with another port": (build_ingress("shop-admin/new", "old", port=8080), ADMITTED),
    "an old route": (build_ingress("shop-admin/route-a-shop-test-b", "web"), COLLISION_POLICY),
    "an old route with a digest": (build_ingress("shop-admin/digest-shop-test", "web"), COLLISION_POLICY),
    "an old TLS Secret": (build_ingress("shop-admin/new", "web", secret="old"), COLLISION_POLICY),
    "an update that keeps an old key": (build_ingress("shop/old", "admin-old", path="/new"), ADMITTED),
    "an update that adds a key": (build_ingress("shop/old", "admin-api"), PREFIX_POLICY),
    "an update that activates an old key": (build_ingress("shop/inactive", "admin-inactive"), PREFIX_POLICY),
}


@pytest.mark.parametrize("case", CASES)
def test_key_is_rejected_only_if_it_can_belong_to_another_namespace(api, case):
    ingress, policy = CASES[case]
    assert judge(api, ingress) == policy


def test_rejection_names_the_object_to_rename_and_the_other_namespace(api):
    message = apply_ingress(api, build_ingress("shop/new", "admin-api"))
    assert [text in message for text in ("Service admin-api", "namespace shop-admin")] == [True, True]


def test_new_ordinary_namespace_gets_its_prefix_except_for_keys_in_use(api):
    assert judge(api, build_ingress("blog/new", "later-web")) == ADMITTED
    create_namespace(api, "blog-later")
    eventually(lambda: judge(api, build_ingress("blog/new", "later-web")) == PREFIX_POLICY, "the prefix is reserved")
    assert judge(api, build_ingress("blog-later/new", "web")) == ADMITTED
    assert judge(api, build_ingress("blog-later/new", "old")) == COLLISION_POLICY
    assert apply_ingress(api, build_ingress("blog/old", "renamed"), dry_run=False) == ADMITTED
    eventually(lambda: judge(api, build_ingress("blog-later/new", "old")) == ADMITTED, "the key is free")


RESOURCE = {"resource": {"apiGroup": "example.test", "kind": "Bucket", "name": "staging-files"}}


@pytest.mark.parametrize("namespace", ["wiki", "blog-staging"])
@pytest.mark.parametrize(
    "spec",
    [
        {"defaultBackend": {"service": {"name": "eu-web", "port": {"number": 80}}}},
        {"rules": [{"host": "a.test"}], "tls": [{"hosts": ["a.test"]}]},
        {"rules": [{"http": {"paths": [{"pathType": "ImplementationSpecific", "backend": RESOURCE}]}}]},
    ],
)
def test_ingress_without_keys_is_admitted(api, namespace, spec):
    assert judge(api, {**build_ingress(f"{namespace}/new", "web"), "spec": spec}) == ADMITTED


def test_large_ingress_stays_within_the_cost_limit(api):
    ingress = build_ingress("shop/large", "web")
    hosts = (f"customer-{number}.shop.test" for number in range(500))
    ingress["spec"]["rules"] = [{**ingress["spec"]["rules"][0], "host": host} for host in hosts]
    assert judge(api, ingress) == ADMITTED


FOREIGN = {"middlewares": "httproute-blog-web-0a-requestheadermodifier-0@kubernetesgateway"}


def annotate_service(name, settings):
    service = build_service(name)
    prefix = "traefik.ingress.kubernetes.io/service."
    service["metadata"]["annotations"] = {prefix + key: value for key, value in settings.items()}
    return service


@pytest.mark.parametrize(
    ("name", "settings", "is_rejected"),
    [
        ("new", FOREIGN, True),
        ("new", {"middlewares": "allow-office@file, other@kubernetesgateway"}, True),
        ("new", {"serversTransport": "other@kubernetesgateway"}, True),
        ("new", {"middlewares": "allow-office@file", "sticky.cookie": "true"}, False),
        ("old", FOREIGN, False),
        ("old", {"middlewares": "other@kubernetesgateway"}, True),
    ],
)
def test_service_cannot_gain_a_reference_to_the_objects_of_routes(api, name, settings, is_rejected):
    message = apply(api, f"/api/v1/namespaces/shop/services/{name}", annotate_service(name, settings), dry_run=True)
    assert "service.middlewares" in message if is_rejected else message == ADMITTED


@pytest.mark.parametrize("is_backend_filter", [False, True])
@pytest.mark.parametrize(
    ("target", "is_rejected"),
    [
        ({"name": "copy", "port": 80}, False),
        ({"group": "traefik.io", "kind": "TraefikService", "name": "shop-admin-api-80@kubernetes"}, True),
    ],
)
def test_route_can_mirror_requests_only_to_a_service(api, is_backend_filter, target, is_rejected):
    route = build_http_route("web", "shop.test")
    [rule] = route["spec"]["rules"]
    owner = rule["backendRefs"][0] if is_backend_filter else rule
    owner["filters"] = [{"type": "RequestMirror", "requestMirror": {"backendRef": target}}]
    message = send(api, "POST", f"{ROUTES}?dryRun=All", route)
    assert "RequestMirror filter" in message if is_rejected else message == ADMITTED


@pytest.fixture
def read_traefik_routers(api, directory):
    """Run Traefik for the two ordinary namespaces, and provide a function that returns its routers."""
    cluster = {"server": f"https://127.0.0.1:{api.port}", "certificate-authority": "pki/ca.crt"}
    kubeconfig = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"client-certificate": "admin.crt", "client-key": "admin.key"}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (directory / "kubeconfig").write_text(json.dumps(kubeconfig))
    address = f"127.0.0.1:{reserve_port()}"
    command = (
        extract_program("traefik", "usr/local/bin/traefik"),
        *(f"--entrypoints.traefik.address={address}", f"--entrypoints.web.address=127.0.0.1:{reserve_port()}"),
        *("--api.insecure", "--global.checknewversion=false", "--global.sendanonymoususage=false"),
        "--providers.kubernetesingress.namespaces=plain,plain-too",
        "--providers.kubernetesingress.allowemptyservices",
    )

    def read_routers():
        try:
            response = urllib3.request("GET", f"http://{address}/api/http/routers", retries=False, timeout=10)
        except urllib3.exceptions.HTTPError:
            return []
        routers = response.json() if response.status == 200 else []
        return [router for router in routers if router["provider"] == "kubernetes"]

    with subprocess.Popen(command, env={"KUBECONFIG": str(directory / "kubeconfig")}) as process:
        try:
            yield read_routers
        finally:
            process.kill()


def test_traefik_merges_exactly_the_keys_that_are_reported(api, read_traefik_routers):
    """If a new version of Traefik fails this test, its keys have changed, and the policies must follow."""
    ingresses = [
        build_ingress("plain/a", "too--api", port="http"),
        build_ingress("plain-too/b", "api", port="http"),
        build_ingress("plain-too/c", "api"),
        build_ingress("plain/too.d", "too--api", port="http", host="*.e.test", path="/é_f"),
        build_ingress("plain-too/d-e", "api", port="http", host="test", path="/é/f/"),
    ]
    for namespace, name in (("plain", "too--api"), ("plain-too", "api")):
        service = {"metadata": {"name": name}, "spec": {"ports": [{"name": "http", "port": 80}]}}
        assert send(api, "POST", f"/api/v1/namespaces/{namespace}/services", service) == ADMITTED
    for ingress in (*ingresses, build_ingress("plain-too/last", "api"), build_ingress("plain/last", "too--api")):
        assert apply_ingress(api, ingress, dry_run=False) == ADMITTED
    eventually(lambda: sum("-last-" in router["name"] for router in read_traefik_routers()) == 2, "all are loaded", 60)
    assert {router["name"]: router["service"] for router in read_traefik_routers() if "last" not in router["name"]} == {
        "plain-a-plain-test@kubernetes": "plain-too-api-http",
        "plain-too-b-plain-too-test@kubernetes": "plain-too-api-http",
        "plain-too-c-plain-too-test@kubernetes": "plain-too-api-80",
        "plain-too-d-e-test-é-f@kubernetes": "plain-too-api-http",
    }
    collisions = KeyIndex(ingresses).list_collisions()
    assert {(item.first.kind, item.first.ingress, item.second.ingress) for item in collisions} == {
        ("Service", "a", "b"),
        ("Service", "a", "d-e"),
        ("Ingress", "too.d", "d-e"),
    }
