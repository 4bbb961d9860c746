"""The ingress features of docs/reference/networking.md on a real cluster."""

import http.client
import json
from base64 import b64encode
from contextlib import closing
from pathlib import Path

import pytest

from fairlead_cli.lab import network
from fairlead_testing.lab.workloads import build_ingress, build_object, build_pod, build_service, eventually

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
