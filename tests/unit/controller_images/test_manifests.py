"""Image manifests are accepted. Anything else is rejected with a description of the problem."""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_controller.images.image_config import ImageConfig
from fairlead_controller.images.manifests import (
    DOCKER_MANIFEST_TYPE,
    INDEX_TYPES,
    MAX_MANIFEST_BYTES,
    OCI_MANIFEST_TYPE,
    build_fleet_image,
    parse_manifest,
)
from fairlead_testing.images.fleet_images import CONFIG, build_small_image, compute_digest
from fairlead_wire.errors import Invalid

BLOB: dict[str, Any] = {"mediaType": CONFIG, "digest": compute_digest(b""), "size": 0}
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=9), inner, max_size=4),
    max_leaves=12,
)


@pytest.mark.parametrize("kind", [OCI_MANIFEST_TYPE, DOCKER_MANIFEST_TYPE])
def test_image_is_built_from_its_manifest(kind: str) -> None:
    source = build_small_image(b"one", b"two", kind=kind)
    image = build_fleet_image("registry.k8s.io/etcd:1", parse_manifest(source.manifest), 7.0, ImageConfig())
    config, *layers = source.blobs
    assert (image.digest, image.image_id, [*image.blobs]) == (source.digest, config, [config, *layers])
    assert (image.size, image.put_at) == (source.size, 7.0)


def test_repeated_layer_counts_once() -> None:
    source = build_small_image(b"one")
    document = json.loads(source.manifest)
    document["layers"] *= 2
    parsed = parse_manifest(json.dumps(document).encode())
    assert len(parsed.layers) == 2
    assert build_fleet_image("a", parsed, 0.0, ImageConfig()).size == source.size


def test_oci_manifest_needs_no_media_type() -> None:
    document = json.loads(build_small_image(b"one").manifest)
    del document["mediaType"]
    assert len(parse_manifest(json.dumps(document).encode()).blobs) == 2


@pytest.mark.parametrize(
    ("changed", "where"),
    [
        ({"schemaVersion": 1}, "schemaVersion"),
        ({"schemaVersion": True}, "schemaVersion"),
        ({"schemaVersion": 2.0}, "schemaVersion"),
        ({"mediaType": "text/plain"}, "mediaType"),
        ({"mediaType": ["x"]}, "mediaType"),
        ({"config": None}, "config"),
        ({"config": {**BLOB, "mediaType": "application/vnd.example"}}, "config.mediaType"),
        ({"config": {**BLOB, "digest": "sha256:../../x"}}, "config.digest"),
        ({"config": {**BLOB, "digest": 7}}, "config.digest"),
        ({"config": {**BLOB, "size": -1}}, "config.size"),
        ({"config": {**BLOB, "size": 2**63}}, "config.size"),
        ({"config": {**BLOB, "size": True}}, "config.size"),
        ({"layers": "many"}, "layers"),
        ({"layers": [BLOB, 7]}, "layers[1]"),
        ({"layers": [{**BLOB, "urls": ["https://example.com/layer"]}]}, "layers[0].urls"),
        ({"layers": [BLOB, {**BLOB, "size": 1}]}, "layers"),
    ],
)
def test_invalid_field_is_reported_with_its_path(changed: dict[str, Any], where: str) -> None:
    with pytest.raises(Invalid) as caught:
        parse_manifest(build_small_image(b"one", **changed).manifest)
    assert where in [problem.where for problem in caught.value.problems]
    assert "single-platform" in caught.value.next_step


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (b"", "not valid JSON"),
        (b"\xff\xfe", "not valid JSON"),
        ("{}".encode("utf-16"), "not valid JSON"),
        (b'{"schemaVersion": NaN}', "not valid JSON"),
        (b"[" * 100_000, "not valid JSON"),
        (b"[]", "not a JSON object"),
        (b" " * (MAX_MANIFEST_BYTES + 1), f"{MAX_MANIFEST_BYTES + 1} bytes"),
        *((json.dumps({"mediaType": kind, "manifests": []}).encode(), "Multi-platform") for kind in INDEX_TYPES),
        (b'{"schemaVersion": 2, "manifests": []}', "Multi-platform"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_non_manifest_content_is_rejected(content: bytes, expected: str) -> None:
    with pytest.raises(Invalid, match=expected):
        parse_manifest(content)


@given(st.binary() | JSON.map(json.dumps).map(str.encode))
def test_arbitrary_bytes_raise_only_invalid_error(content: bytes) -> None:
    with pytest.raises(Invalid):
        parse_manifest(content)


@given(st.sampled_from(["schemaVersion", "mediaType", "config", "layers"]), JSON)
def test_arbitrary_field_value_parses_or_raises_invalid_error(field: str, value: Any) -> None:
    with suppress(Invalid):
        parse_manifest(build_small_image(b"one", **{field: value}).manifest)
