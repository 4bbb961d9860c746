"""Which images of the fleet's registry are pruned."""

from __future__ import annotations

import pytest

from fairlead_controller.images.tag_changes import plan_prune
from fairlead_controller.model.fleet_image import ImageInventory, TaggedImages
from fairlead_controller.plan import catalog
from fairlead_controller.plan.rollout.superseded_images import (
    MIN_AGE_SECONDS,
    ImageUse,
    list_kubernetes_release_tags,
    select_expired,
    select_superseded,
)
from fairlead_testing.images.fake_fleet_images import build_fleet_image, get_build_reference
from fairlead_wire.images.platforms import AMD64

OLD_MINOR, OLD, CURRENT, NEXT = (
    list_kubernetes_release_tags(catalog.get_kubernetes_release(version))
    for version in ("v1.36.8", "v1.37.2", "v1.37.9", "v1.37.10")
)


def build_tags(*names: str, build: str = "") -> TaggedImages:
    return {name: {AMD64: build_fleet_image(name, build=build)} for name in names}


TAGS = build_tags(*OLD_MINOR, *OLD, *CURRENT, *NEXT)


def test_only_older_releases_that_nothing_needs_are_superseded() -> None:
    assert select_superseded(TAGS, ImageUse(CURRENT, set())).keys() == (OLD_MINOR | OLD) - CURRENT
    assert select_superseded(TAGS, ImageUse(CURRENT, OLD_MINOR)).keys() == OLD - CURRENT


def test_releases_stay_for_a_lagging_or_future_cluster() -> None:
    assert not select_superseded(TAGS, ImageUse(OLD_MINOR | NEXT, set()))
    assert not select_superseded(TAGS, ImageUse(set(), set()))


def test_users_images_stay() -> None:
    tags = build_tags(
        *(f"docker.io/{name}" for name in ("library/shop:0.1", "library/traefik:v3.7.13", "fairlead/kubelet:test")),
        *(f"registry.k8s.io/{name}" for name in ("etcd:3.5.0-0", "kube-scheduler:v1.30.0")),
    )
    assert not select_superseded(tags, ImageUse(CURRENT, set()))


@pytest.mark.parametrize("name", ["agent", "controller", "registry", "restic"])
def test_previous_fairlead_release_stays_for_a_rollback(name: str) -> None:
    oldest, _, current, _ = names = [f"docker.io/fairlead/{name}:0.{minor}.0" for minor in (9, 10, 11, 12)]
    assert [*select_superseded(build_tags(*names), ImageUse({current}, set()))] == [oldest]


def test_automatic_pruning_spares_recent_imports_and_images_that_pods_could_run() -> None:
    use = ImageUse(CURRENT, OLD)
    assert not select_expired(TAGS, use, MIN_AGE_SECONDS - 1)
    assert select_expired(TAGS, use, MIN_AGE_SECONDS).keys() == {name for name in TAGS if name.endswith(":v1.36.8")}


def test_tag_that_was_pinned_or_pushed_after_the_selection_stays() -> None:
    pinned, pushed, unused = names = sorted(OLD)[:3]
    inventory = ImageInventory({**TAGS, **build_tags(pushed, build="2")})
    assert plan_prune(inventory, build_tags(*names), {get_build_reference(pinned)}).removed == (unused,)
