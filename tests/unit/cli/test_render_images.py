"""The CLI's output for missing images and image transfers."""

from __future__ import annotations

import pytest

from fairlead.api.v1 import images_pb2
from fairlead_cli.render.missing_images import format_images_summary, format_missing_images
from fairlead_cli.render.prefetch import (
    DONE,
    FAILED,
    FETCHING,
    PrefetchLineDisplay,
    PrefetchProgress,
    PrefetchTableDisplay,
    PrefetchUpdate,
)

MIB = 2**20


def make_missing_image(node: str, name: str, size: int = 0, in_fleet: bool = True) -> images_pb2.MissingImage:
    return images_pb2.MissingImage(node=node, reference=f"a.b/{name}:1", size_bytes=size, in_fleet=in_fleet)


@pytest.mark.parametrize(
    ("images", "expected"),
    [
        ([make_missing_image("n", "a", 3 * MIB)], "1 image, 3 MiB"),
        ([make_missing_image("n", "a", MIB), make_missing_image("n", "b", MIB)], "2 images, 2 MiB"),
        (
            [make_missing_image("n", "a", MIB), make_missing_image("n", "b", 0, False)],
            "2 images, 1 MiB; 1 from an external registry (size unknown)",
        ),
        ([make_missing_image("n", "a", 0, False)], "1 image; from an external registry (size unknown)"),
        (
            [make_missing_image("n", "a", 0, False), make_missing_image("n", "b", 0, False)],
            "2 images; from external registries (size unknown)",
        ),
        ([make_missing_image("n", "a", MIB, False)], "1 image, 1 MiB; from an external registry"),
    ],
)
def test_image_amount_is_formatted(images: list[images_pb2.MissingImage], expected: str) -> None:
    assert format_images_summary(images) == expected


def test_missing_images_are_listed_per_node_with_command() -> None:
    response = images_pb2.FindMissingImagesResponse(
        images=[
            make_missing_image("web-10", "a", MIB),
            make_missing_image("web-2", "a", MIB),
            make_missing_image("web-2", "b", MIB),
        ],
        unreachable_nodes=["web-3"],
    )
    assert format_missing_images(response, "", "my cluster.yaml", "fairlead --context lab") == [
        "",
        "Images to pull:",
        "  web-10  1 image, 1 MiB",
        "  web-2   2 images, 2 MiB",
        "  web-3   unreachable",
        "Run `fairlead --context lab images prefetch -f 'my cluster.yaml'` to pull them in advance.",
    ]


def test_missing_images_have_no_advice_if_a_finding_has_the_remedy() -> None:
    image = images_pb2.MissingImage(node="web-1", reference="docker.io/fairlead/helm:4")
    response = images_pb2.FindMissingImagesResponse(images=[image])
    assert format_missing_images(response, "", "c.yaml", with_advice=False)[2:] == ["  web-1  1 image"]


def test_missing_images_report_is_empty_or_explains_failure() -> None:
    assert format_missing_images(images_pb2.FindMissingImagesResponse(), "", "c.yaml") == []
    assert format_missing_images(None, "", "c.yaml") == []
    separator, failure = format_missing_images(None, "The request timed out.", "c.yaml")
    assert separator == ""
    assert failure.endswith(": The request timed out.")


def make_update(
    image: images_pb2.MissingImage, state: images_pb2.PrefetchState.ValueType, message: str = ""
) -> PrefetchUpdate:
    return PrefetchUpdate(image=image, state=state, message=message)


MISSING_IMAGES = images_pb2.FindMissingImagesResponse(
    images=[make_missing_image("web-1", "a", MIB), make_missing_image("web-1", "b", MIB)]
)
UPDATES = (
    make_update(make_missing_image("web-1", "a", MIB), FETCHING),
    make_update(make_missing_image("web-1", "a", MIB), DONE),
    make_update(make_missing_image("web-1", "b", MIB), FETCHING),
    make_update(images_pb2.MissingImage(node="web-2"), FAILED, "The node is unreachable."),
    make_update(make_missing_image("web-1", "b", MIB), FAILED, "The disk is full."),
)


def test_plain_display_prints_progress_lines() -> None:
    written: list[str] = []
    progress = PrefetchProgress(MISSING_IMAGES, lambda: 0.0)
    display = PrefetchLineDisplay(written.append, progress)
    for update in UPDATES:
        progress.record(update)
        display.show(update)
    assert written == [
        "web-1  0/2  pulling a.b/a:1 (1 MiB)",
        "web-1  1/2  pulled a.b/a:1",
        "web-1  1/2  pulling a.b/b:1 (1 MiB)",
        "web-2  failed",
        "web-1  failed: a.b/b:1",
    ]
    assert [failure.message for failure in progress.failures] == ["The node is unreachable.", "The disk is full."]


def test_live_display_has_one_row_per_node() -> None:
    now = 0.0
    progress = PrefetchProgress(MISSING_IMAGES, lambda: now)
    display = PrefetchTableDisplay(progress)

    def read_cells() -> list[list[str]]:
        return [[str(cell) for cell in column.cells][:2] for column in list(display._build_table().columns)[1:]]

    progress.record(UPDATES[0])
    now = 3.0
    assert read_cells() == [["web-1"], ["0/2 images"], ["0 of 2 MiB"], ["a.b/a:1"], ["3.0 s"]]
    for update in UPDATES[1:]:
        progress.record(update)
    assert read_cells() == [
        ["web-1", "web-2"],
        ["1/2 images", "0/1 images"],
        ["1 MiB of 2 MiB", ""],
        ["1 failed", "1 failed"],
        ["", ""],
    ]
