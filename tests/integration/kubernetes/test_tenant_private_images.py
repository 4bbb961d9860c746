"""The policy that keeps tenants from running each other's pushed images, on a real API server."""

import json
from dataclasses import replace

import pytest

from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_testing.lab.plain_control_plane import run_empty_control_plane
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.planner.world import World, build_cluster, build_node

pytestmark = pytest.mark.engine

POLICY = "fairlead-tenant-private-images"
HEX = "0a" * 32
OWN = "lab.fairlead.internal/shop/web:1"
FOREIGN = "lab.fairlead.internal/blog/web:1"
TENANTS = {"shop": {"namespaces": {"staging": {}}}, "blog": {}, "shop-admin": {}}
SMALL = {"resources": {"limits": {"memory": "16Mi"}}}


def send(api, method, path, body, content_type="application/json"):
    """Return the message of a rejection, or an empty string."""
    response = api.request(method, path, body=json.dumps(body), headers={"Content-Type": content_type})
    return "" if response.status < 300 else response.json()["message"]


def create_pod(api, namespace, image=OWN, name="", **spec):
    """Create a named pod, or only check an unnamed one."""
    containers = [{"name": "main", "image": image, **SMALL}]
    pod = {"metadata": {"name": name or "check"}, "spec": {"containers": containers, **spec}}
    return send(api, "POST", f"/api/v1/namespaces/{namespace}/pods{'' if name else '?dryRun=All'}", pod)


def patch_pod(api, path, patch):
    path = f"/api/v1/namespaces/shop/pods/{path}?dryRun=All"
    return send(api, "PATCH", path, patch, "application/strategic-merge-patch+json")


def is_denied(message):
    """Return whether the policy rejected a request. Any other error is not a verdict."""
    assert not message or (POLICY in message and "a tenant can" in message), message
    return bool(message)


def list_objects(edition):
    world = World((build_node(),), replace(build_cluster(tenants=TENANTS), edition=edition))
    world.run()
    return world.assignments["id-lab-1"].objects


def apply_objects(api, specs):
    for spec in specs:
        path = f"{spec.path}?fieldManager=test"
        assert send(api, "PATCH", path, json.loads(spec.manifest), "application/apply-patch+yaml") == ""


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    objects = list_objects(LATEST_EDITION)
    with run_empty_control_plane("v1.37.2", tmp_path_factory.mktemp("apiserver")) as api:
        apply_objects(api, (spec for spec in objects if spec.name.startswith("namespace/")))
        for namespace in ("shop", "shop-staging", "shop-admin", "default"):
            send(api, "POST", f"/api/v1/namespaces/{namespace}/serviceaccounts", {"metadata": {"name": "default"}})
        eventually(lambda: create_pod(api, "shop", f"sha256:{HEX}", "old") == "", "an old pod exists")
        assert create_pod(api, "shop", name="web") == ""
        apply_objects(api, (spec for spec in objects if spec.name.endswith(POLICY)))
        eventually(lambda: POLICY in create_pod(api, "shop", FOREIGN), "the policy is active", 60)
        yield api


def test_older_edition_has_no_policy():
    assert not [spec for spec in list_objects(Edition(Edition.TENANT_MEMBERS - 1)) if spec.name.endswith(POLICY)]


@pytest.mark.parametrize(
    "image",
    [OWN, f"{OWN}@sha256:{HEX}", f"192.0.2.10:7072/{OWN}", "nginx", f"nginx@sha256:{HEX}", "db:1", "blog/web:1"],
)
@pytest.mark.parametrize("namespace", ["shop", "shop-staging"])
def test_own_and_public_images_are_admitted(api, namespace, image):
    assert create_pod(api, namespace, image) == ""


@pytest.mark.parametrize(
    "image",
    [
        FOREIGN,
        f"lab.fairlead.internal/blog/web@sha256:{HEX}",
        "lab.fairlead.internal/shop-admin/web:1",
        "other.fairlead.internal/shop/web:1",
        "labxfairlead.internal/shop/web:1",
        "LAB.Fairlead.INTERNAL/blog/web:1",
        "lab.fairlead.internal:443/blog/web:1",
        "lab.fairlead.internal./blog/web:1",
        f"192.0.2.10:7072/{FOREIGN}",
        f"lab.fairlead.internal/blog/{OWN}",
        f"sha256:{HEX}",
        "sha256:0a",
        HEX,
        "0a0a",
    ],
)
def test_foreign_images_and_ids_are_denied(api, image):
    assert is_denied(create_pod(api, "shop", image))


def test_namespace_name_grants_nothing_and_other_namespaces_are_not_limited(api):
    assert is_denied(create_pod(api, "shop-admin", OWN))
    assert create_pod(api, "default", FOREIGN) == ""


@pytest.mark.parametrize("image", [OWN, FOREIGN, f"sha256:{HEX}"])
def test_every_place_for_an_image_is_checked(api, image):
    container = {"name": "extra", "image": image}
    messages = [
        create_pod(api, "shop", initContainers=[container]),
        create_pod(api, "shop", volumes=[{"name": "data", "image": {"reference": image}}]),
        patch_pod(api, "web/ephemeralcontainers", {"spec": {"ephemeralContainers": [container]}}),
        patch_pod(api, "web", {"spec": {"containers": [{"name": "main", "image": image}]}}),
    ]
    assert list(map(is_denied, messages)) == [image != OWN] * 4


def test_existing_pod_can_change_but_gets_no_foreign_image(api):
    assert patch_pod(api, "old", {"metadata": {"labels": {"a": "b"}}}) == ""
    assert is_denied(patch_pod(api, "old", {"spec": {"containers": [{"name": "main", "image": FOREIGN}]}}))
