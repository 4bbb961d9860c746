"""The agent finds every object that can start an image, and reports an incomplete search."""

from __future__ import annotations

import base64
import gzip
import json
from typing import Any

import pytest

from fairlead_agent.components import workload_images
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_testing.agent.paged_apiserver import PagedApiServer, build_helm_secret
from fairlead_wire.images.mentions import find_image_names
from fairlead_wire.protocol.workload_images import WorkloadImage, WorkloadImages

SHOP = "docker.io/library/shop:latest"
DIGEST = f"sha256:{'a' * 64}"
POD = {"spec": {"containers": [{"image": "shop"}]}}
MANIFEST = 'kind: Job\nspec:\n  containers:\n  - image: "shop"\n'
PACKED = base64.b64encode(gzip.compress(json.dumps({"manifest": MANIFEST}).encode())).decode()


async def search(objects: dict[str, list[Any]], *failing_pages: tuple[str, int]) -> WorkloadImages:
    api = KubernetesApi(PagedApiServer(objects, failing_pages))
    return await workload_images.find_workload_images(api, lambda name: name.startswith("docker.io/library/shop"))


@pytest.mark.parametrize(
    ("resource", "item"),
    [
        ("pods", POD),
        ("pods", {"spec": {"initContainers": [{"image": "shop"}]}}),
        ("pods", {"spec": {"ephemeralContainers": [{"image": "shop"}]}}),
        ("pods", {"spec": {"volumes": [{"image": {"reference": "shop"}}]}}),
        ("deployments", {"spec": {"replicas": 0, "template": POD}}),
        ("replicasets", {"spec": {"replicas": 0, "template": POD}}),
        ("replicationcontrollers", {"spec": {"template": POD}}),
        ("statefulsets", {"spec": {"template": POD}}),
        ("daemonsets", {"spec": {"template": POD}}),
        ("controllerrevisions", {"data": {"spec": {"template": POD}}}),
        ("jobs", {"spec": {"suspend": True, "template": POD}}),
        ("cronjobs", {"spec": {"jobTemplate": {"spec": {"template": POD}}}}),
        ("podtemplates", {"template": POD}),
        ("clusters.postgresql.cnpg.io", {"spec": {"imageName": "shop"}}),
        ("jobsets.jobset.x-k8s.io", {"spec": {"template": POD}}),
        ("secrets", build_helm_secret({"manifest": MANIFEST})),
        ("secrets", build_helm_secret({"manifest": "", "hooks": [{"manifest": MANIFEST}]})),
        ("configmaps", {"data": {"release": PACKED}}),
    ],
)
async def test_image_is_found_on_the_last_page(resource: str, item: dict[str, Any]) -> None:
    named = {**item, "metadata": {"namespace": "finance", "name": "ledger"}}
    found = await search({resource: [{}, {}, named]})
    assert (found.is_complete, [image.name for image in found.images]) == (True, [SHOP])
    assert found.images[0].user.endswith(" finance/ledger")


@pytest.mark.parametrize("failing", [("apis", 0), ("secrets", 0), ("apps.example.com", 1), ("replicasets", 1)])
async def test_failed_request_makes_the_result_incomplete(failing: tuple[str, int]) -> None:
    found = await search({"apps.example.com": [{}, {}], "replicasets": [{}, {}], "pods": [POD]}, failing)
    assert (found.is_complete, bool(found.failure), found.images) == (False, True, (WorkloadImage(SHOP, "pods "),))


async def test_too_many_images_make_the_result_incomplete(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workload_images, "MAX_IMAGES", 1)
    assert not (await search({"pods": [{"spec": ["shop:1", "shop:2"]}]})).is_complete


async def test_status_and_damaged_helm_records_keep_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(workload_images, "MAX_HELM_RECORD_BYTES", 1000)
    damaged = [{"data": {"release": text}} for text in ("", "é", "AAAA", PACKED[:20], "W10=")]
    secrets = [*damaged, build_helm_secret({"manifest": MANIFEST * 1000})]
    pods = [{"status": {"containerStatuses": [{"imageID": f"shop@{DIGEST}"}]}}]
    assert await search({"secrets": secrets, "pods": pods}) == WorkloadImages(is_complete=True)


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("image: >-\n  shop\n", SHOP),
        (json.dumps({"config": "a: b\nimage: 'shop'\n"}), SHOP),
        ('["--sidecar=index.docker.io/library/shop:latest"]', SHOP),
        ('"192.0.2.10:7072/docker.io/library/shop"', SHOP),
        ('"[2001:db8::1]:7072/docker.io/library/shop"', SHOP),
        (f'"shop:ignored@{DIGEST}"', f"docker.io/library/shop@{DIGEST}"),
    ],
)
def test_every_spelling_has_one_name(text: str, name: str) -> None:
    assert name in find_image_names(text)


def test_single_word_outside_an_image_field_is_not_an_image() -> None:
    assert SHOP not in find_image_names('{"name": "shop", "imagePullSecret": "shop"}')
