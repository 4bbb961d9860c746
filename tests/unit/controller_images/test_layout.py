"""The image store uses the directory layout of `distribution`.

No name or digest escapes the store or collides with another.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fairlead_wire.errors import Invalid
from fairlead_wire.images.layout import StorageLayout
from fairlead_wire.images.names import ImageName, parse_image_name

LAYOUT = StorageLayout(Path("/store"))
DIGEST = "sha256:" + "ab" * 32
NAME = parse_image_name("registry.k8s.io/etcd:3.7.3-0")
COMPONENTS = st.from_regex(r"\A[a-z0-9]{1,9}(?:(?:[._]|__|-{1,3})[a-z0-9]{1,9}){0,2}\Z")
NAMES = st.builds(
    ImageName,
    st.lists(COMPONENTS, min_size=1, max_size=4).map("/".join),
    st.from_regex(r"\A[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}\Z"),
)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        (LAYOUT.get_blob_path(DIGEST), f"blobs/sha256/ab/{'ab' * 32}/data"),
        (LAYOUT.get_layer_link("a/b", DIGEST), f"repositories/a/b/_layers/sha256/{'ab' * 32}/link"),
        (LAYOUT.get_revision_link("a/b", DIGEST), f"repositories/a/b/_manifests/revisions/sha256/{'ab' * 32}/link"),
        (LAYOUT.get_current_link(NAME), "repositories/registry.k8s.io/etcd/_manifests/tags/3.7.3-0/current/link"),
        (
            LAYOUT.get_index_link(NAME, DIGEST),
            f"repositories/registry.k8s.io/etcd/_manifests/tags/3.7.3-0/index/sha256/{'ab' * 32}/link",
        ),
    ],
)
def test_paths_match_distribution_layout(path: Path, expected: str) -> None:
    assert path == Path("/store/docker/registry/v2") / expected


@pytest.mark.parametrize(
    "digest",
    [
        "",
        "ab" * 32,
        "sha256:",
        "sha256:" + "AB" * 32,
        "sha256:" + "ab" * 31,
        f"{DIGEST}\n",
        "sha512:" + "ab" * 64,
        "sha256:../../../../etc/passwd",
        f"sha256:{'../' * 21}a",
        "x" * 100_000,
    ],
)
def test_invalid_digest_is_rejected(digest: str) -> None:
    with pytest.raises(Invalid, match="not a valid digest") as caught:
        LAYOUT.get_blob_path(digest)
    assert len(caught.value.message) < 200


@given(NAMES)
def test_image_name_is_recovered_from_link_path(name: ImageName) -> None:
    assert LAYOUT.parse_current_link(LAYOUT.get_current_link(name)) == name


@given(NAMES, NAMES)
def test_links_are_unique_and_stay_inside_store(one: ImageName, two: ImageName) -> None:
    first, second = LAYOUT.get_current_link(one), LAYOUT.get_current_link(two)
    assert (first == second) == (one == two)
    assert not first.is_relative_to(second.parent) or one == two
    assert Path(*first.parts).resolve().is_relative_to("/store")
