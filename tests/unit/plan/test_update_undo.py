"""The tags that the undo of a failed update deletes from the fleet's registry."""

from dataclasses import replace

import pytest

from fairlead_controller.model.operation import AutomaticUndo, Step
from fairlead_controller.updates.decisions.update_undo import list_tags_to_delete
from fairlead_testing.planner.world import build_cluster
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.images.versions import format_image, get_pinned_versions, get_series

PINNED = get_pinned_versions()["traefik"]
OLDER, NEWER = f"{get_series(PINNED)}.0", f"{get_series(PINNED)}.90"


def build_revision(version, build):
    cluster = build_cluster(addons={"ingress": True})
    return replace(cluster, image_pins={format_image("traefik", {"traefik": version}): {"linux/amd64": build}})


@pytest.mark.parametrize(
    ("version", "is_imported", "has_failed", "is_shared", "is_deleted"),
    [
        (NEWER, True, False, False, True),
        (NEWER, True, False, True, False),
        (NEWER, False, True, False, True),
        (NEWER, False, True, True, False),
        (NEWER, False, False, False, False),
        (PINNED, False, True, False, False),
        (OLDER, True, True, False, True),
        (OLDER, True, False, False, False),
    ],
)
def test_tag_that_others_may_need_is_kept(version, is_imported, has_failed, is_shared, is_deleted):
    undo = AutomaticUndo(1, imported_images=("traefik", "etcd") if is_imported else (), may_delete_tags=True)
    updated = build_revision(version, "new")
    steps = [Step("", "ingress", "failed" if has_failed else "healthy"), Step("web-1", "etcd", "failed")]
    tags = list_tags_to_delete(undo, build_revision(OLDER, "old"), updated, steps, [updated] if is_shared else [])
    assert tags == (list(map(normalize_reference, updated.image_pins)) if is_deleted else [])
