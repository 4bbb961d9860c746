"""The remedies for missing images and for misplaced fields of a spec."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.api.v1 import clusters_pb2, nodes_pb2
from fairlead_controller.api.actions import helm_review
from fairlead_controller.api.actions.helm_review import HelmReleaseReview
from fairlead_controller.model.backups.node_backups import MissingControllerImage
from fairlead_controller.plan import catalog
from fairlead_controller.spec.error_messages import find_unknown_keys
from fairlead_testing.planner.concerns import list_fleet_concerns
from fairlead_testing.planner.world import build_cluster, build_node
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.protocol.usage import DOCKER, Disk, Usage


@pytest.mark.parametrize(("check", "has_remedy"), [("bundle", False), ("ports", True)])
def test_release_preview_leaves_the_remedy_to_the_bundle_check(check: str, has_remedy: bool) -> None:
    cause = "Could not preview release a/b: Cannot pull image fairlead/helm:4.3.2: not found in the fleet registry."
    message = f"{cause} Run `fairlead images bundle import FILE`."
    response = clusters_pb2.PlanClusterResponse(findings=[nodes_pb2.Finding(check=check)])
    HelmReleaseReview(unavailable={"a/b": message}).add_to_plan(response)
    [warning] = response.impacts
    assert ("a/b" in warning.message, "bundle import" in warning.message) == (True, has_remedy)


@pytest.mark.parametrize("is_lost", [False, True])
async def test_pinned_helm_image_counts_as_missing_if_it_is_lost(is_lost, monkeypatch) -> None:
    cluster = build_cluster()
    helm = catalog.get_cluster_release(cluster).get_image(catalog.HELM)
    plan = Mock(previous=None, release_statuses={})
    plan.state.cluster = replace(cluster, image_pins={helm: {"linux/amd64": "sha256:1"}})
    images = Mock(lost={normalize_reference(helm): {}} if is_lost else {}, recovering=set(), inventory=Mock(tags={}))
    monkeypatch.setattr(helm_review, "list_changed_helm_releases", lambda *_: [Mock(key="a/b")])
    monkeypatch.setattr(helm_review, "fetch_previews", AsyncMock(return_value={"a/b": "cannot pull"}))
    monkeypatch.setattr(helm_review, "_build_message", Mock())
    review = await helm_review.review_helm_releases(Mock(images=images), plan)
    assert (bool(review.unavailable), bool(review.impacts)) == (is_lost, not is_lost)


@pytest.mark.parametrize(("free", "command"), [(16, "docker system df"), (50, "docker logs")])
def test_takeover_warning_names_a_full_disk(free: int, command: str) -> None:
    usage = Usage(0, 0, (Disk(DOCKER, free, 100),), 0, 0)
    missing = MissingControllerImage(build_node(), "fairlead/controller:1", True, 0.0, usage)
    [warning] = list_fleet_concerns("takeover-image-missing", missing_controller_images=[missing])
    assert command in warning.cure


@pytest.mark.parametrize(
    ("key", "suggestion"),
    [("kubelet", "spec.components.kubelet?"), ("ingress", "spec.addons.ingress"), ("kubernets", "kubernetes?")],
)
def test_unknown_field_suggests_its_place_before_a_similar_name(key: str, suggestion: str) -> None:
    [(_, message)] = find_unknown_keys({"spec": {key: {}}})
    assert f"Did you mean {suggestion}" in message


@pytest.mark.parametrize(
    ("spec", "suggestion"),
    [({"tenants": {"a": {"domain": ""}}}, "domains"), ({"addons": {"loadBalancer": {"address": ""}}}, "addresses")],
)
def test_unknown_field_suggests_a_nearly_equal_name_before_another_place(spec, suggestion):
    [(_, message)] = find_unknown_keys({"spec": spec})
    assert f"Did you mean {suggestion}?" in message
