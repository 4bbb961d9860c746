"""The ingress features of docs/reference/networking.md on a real cluster."""

import http.client
import json
from base64 import b64encode
from contextlib import closing
from pathlib import Path

import pytest

from fairlead_cli.lab import network
from fairlead_testing.lab.workloads import (
    DROPPED,
    OPEN,
    build_http_route,
    build_ingress,
    build_object,
    build_pod,
    build_service,
    eventually,
)

BASIC_AUTH = Path(__file__).parents[2] / "docs/examples/basic-auth.yaml"
NGINX = "nginx.ingress.kubernetes.io"


def build_annotated_ingress(name, annotations, backend="web", **spec):
    document = build_ingress(name, {f"{name}.example.internal": backend})
    return {**document, "metadata": {"name": name, "annotations": annotations}, "spec": {**document["spec"], **spec}}


def try_ingress(lab, annotations, **spec):
    document = json.dumps(build_annotated_ingress("tried", annotations, **spec))
    return lab.kubectl.try_run("create", "--dry-run=server", "-f", "-", stdin=document)


def fetch_status(address, name, password=""):
    headers = {"Host": f"{name}.example.internal"}
    if password:
        headers["Authorization"] = f"Basic {b64encode(f'alice:{password}'.encode()).decode()}"
    try:
        with closing(http.client.HTTPConnection(address, timeout=5)) as connection:
            connection.request("GET", "/", headers=headers)
            return connection.getresponse().status
    except OSError:
        return None


@pytest.mark.parametrize(
    "annotation",
    [f"{NGINX}/auth-type", f"{NGINX}/whitelist-source-range", "traefik.ingress.kubernetes.io/auth-type"],
)
def test_access_control_that_traefik_ignores_is_rejected(lab, annotation):
    result = try_ingress(lab, {annotation: "x"})
    assert (result.ok, annotation in result.errors) == (False, True)


def test_other_ignored_annotations_get_a_warning(lab):
    result = try_ingress(lab, {f"{NGINX}/proxy-body-size": "1m"})
    assert (result.ok, "proxy-body-size" in result.errors) == (True, True)


def test_an_ingress_of_another_controller_is_left_alone(lab):
    result = try_ingress(lab, {f"{NGINX}/auth-type": "basic"}, ingressClassName="nginx")
    assert (result.ok, result.errors) == (True, "")


@pytest.fixture
def user(lab):
    kubectl_user = lab.kubectl.in_namespace("protected")
    kubectl_user("create", "namespace", "protected")
    yield kubectl_user
    lab.apply()
    kubectl_user("delete", "namespace", "protected")


def test_ingress_supports_allow_lists_basic_auth_and_external_names(lab, user):
    addresses = network.require_addresses(lab.lab)
    address = str(addresses.load_balancer_range).partition("-")[2]
    settings = {
        "address": address,
        "allowLists": {"lab": [str(addresses.subnet)], "office": ["198.51.100.0/24"]},
        "forwardAuth": {"staff": "http://basic-auth.protected/"},
        "allowExternalNames": True,
    }
    plan = lab.fairlead("plan", "-f", str(lab.write_spec(addons={"ingress": settings})), "-o", "json")
    assert [impact["kind"] for impact in json.loads(plan.output)["impacts"]] == ["address-lost"]
    lab.apply(addons={"ingress": settings})

    user("create", "secret", "generic", "basic-auth", "--from-literal=htpasswd=alice:{PLAIN}right")
    user("apply", "-f", "-", stdin=BASIC_AUTH.read_text())
    middlewares = {"lab": "allow-lab", "office": "allow-office", "staff": "auth-staff", "typo": "allow-typo"}
    key = "traefik.ingress.kubernetes.io/router.middlewares"
    user.apply_objects(
        build_pod("web"),
        build_service("web"),
        build_object("Service", "alias", type="ExternalName", externalName="web.protected", ports=[{"port": 80}]),
        build_annotated_ingress("alias", {}, "alias"),
        *(build_annotated_ingress(name, {key: f"{middleware}@file"}) for name, middleware in middlewares.items()),
    )

    eventually(lambda: fetch_status(address, "staff", "right") == 200, "the password is accepted")
    # This route also depends on DNS and kube-proxy, which can learn of the new Service later than Traefik.
    eventually(lambda: fetch_status(address, "alias") == 200, "the ExternalName Service is reachable")
    statuses = {name: fetch_status(address, name) for name in middlewares}
    assert statuses == {"lab": 200, "office": 403, "staff": 401, "typo": 404}
    assert fetch_status(address, "staff", "wrong") == 401


@pytest.fixture
def tenant(lab):
    """kubectl in the namespace of a tenant, in a cluster that exposes its components to Prometheus."""
    lab.apply(tenants={"shop": {"domains": ["example.internal"]}}, monitoring={"exposeComponents": True})
    yield lab.kubectl.in_namespace("shop")
    lab.apply()
    lab.kubectl("delete", "namespace", "shop")


def test_server_errors_and_failed_cron_jobs_are_reported_and_tenants_cannot_read_the_metrics(lab, tenant, pod):
    config = "events {} http { server { if ($host ~ ^scanned) { return 404; } return 500; } }"
    script = f"echo '{config}' >/tmp/nginx.conf; exec nginx -c /tmp/nginx.conf -g 'daemon off;'"
    job = {"backoffLimit": 0, "template": {"spec": build_pod("dump", script="exit 1", restartPolicy="Never")["spec"]}}
    tenant.apply_objects(
        build_pod("web", script=script),
        build_service("web"),
        build_ingress("web", {"broken.example.internal": "web", "scanned.example.internal": "web"}),
        build_http_route("web", "routed.example.internal"),
        build_object("CronJob", "dump", "batch/v1", schedule="@yearly", jobTemplate={"spec": job}),
    )
    tenant("create", "job", "dump-1", "--from=cronjob/dump")
    address = tenant.get_ip_address("ingress/web")
    ingress = lab.kubectl.in_namespace("fairlead-ingress")
    traefik = ingress.read("endpoints/fairlead-traefik-metrics", ".subsets[0].addresses[0].ip")
    assert (tenant.connect("web", traefik, 80), tenant.connect("web", traefik, 9100)) == (OPEN, DROPPED)
    assert lab.kubectl.connect(pod, traefik, 9100) == OPEN

    def visit_and_list_warnings():
        for name in ("broken", "scanned", "routed") * 3:
            fetch_status(address, name)
        warnings = {(item["code"], item["subject"]) for item in lab.json("status")["warnings"]}
        return {item for item in warnings if item[0] in ("site-errors", "cronjob-failed")}

    expected = {("site-errors", f"{name}.example.internal") for name in ("broken", "routed")}
    expected.add(("cronjob-failed", "shop/dump"))
    eventually(lambda: visit_and_list_warnings() == expected, "the failures are reported", seconds=240)
    sites = {site["hostname"]: site for site in lab.json("status")["clusters"][0]["applications"]["sites"]}
    scanned = sites["scanned.example.internal"]
    assert (scanned["state"], scanned["recent_requests"]["total"] > 0) == ("up", True)
    assert lab.json("why", "broken.example.internal")[0]["facts"][-1]["component"] == "server-errors"
    for command in (["status"], ["why", "broken.example.internal"], ["why", "shop/dump"]):
        lab.run(*command)
    tenant("logs", "pod/web")
    tenant("logs", "-l", "job-name=dump-1")
