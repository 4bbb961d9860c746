"""A modified bundle is rejected with a description of each problem."""

from __future__ import annotations

import gzip
import json
import re
import tempfile
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from fairlead_cli.bundle import layout, tarball
from fairlead_cli.bundle.contents import BundleContents
from fairlead_cli.bundle.document import BUNDLE_TYPE, BundleDocument
from fairlead_cli.bundle.oci_documents import compute_digest, encode_artifact_manifest, encode_index
from fairlead_cli.bundle.open_verified import open_verified_bundle
from fairlead_cli.bundle.reader import open_bundle
from fairlead_cli.bundle.verify import find_problems
from fairlead_testing.images import small_bundle
from fairlead_wire.errors import Invalid, Missing

ARCHITECTURES = ("amd64", "arm64")


@cache
def build_valid_bundle() -> bytes:
    """Return the uncompressed bytes of a valid bundle."""
    with tempfile.TemporaryDirectory() as directory:
        return gzip.decompress(small_bundle.write_bundle(Path(directory), architectures=ARCHITECTURES).read_bytes())


def find_problems_in_bytes(content: bytes) -> list[str]:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "b.tar"
        path.write_bytes(content)
        return find_problems(path, small_bundle.build_silent_step())


def pack_members(members: Mapping[str, bytes]) -> bytes:
    """Return a tar archive of `members` in the format that bundles use."""
    parts = [
        tarball.encode_header(name, len(content)) + content + bytes(tarball.compute_padding(len(content)))
        for name, content in members.items()
    ]
    return b"".join(parts) + tarball.END_OF_ARCHIVE


@pytest.fixture
def members(tmp_path: Path) -> dict[str, bytes]:
    """The members of a valid bundle."""
    bundle = open_bundle(small_bundle.write_bundle(tmp_path, architectures=ARCHITECTURES))
    return {name: bundle.read_member(name) for name in bundle.members}


@pytest.fixture
def contents(tmp_path: Path) -> BundleContents:
    return small_bundle.build_bundle_contents(small_bundle.build_two_images(tmp_path / "more"))


def list_layer_names(contents: BundleContents) -> list[str]:
    return list(contents.members)[-3:]


def test_unmodified_bundle_is_valid() -> None:
    assert find_problems_in_bytes(build_valid_bundle()) == []


def test_repacking_produces_same_file(members: dict[str, bytes]) -> None:
    assert pack_members(members) == build_valid_bundle()


@given(st.data())
def test_any_changed_bit_is_refused(data: st.DataObject) -> None:
    content = bytearray(build_valid_bundle())
    content[data.draw(st.integers(0, len(content) - 1))] ^= data.draw(st.integers(1, 255))
    assert find_problems_in_bytes(bytes(content))


@given(st.data())
def test_any_truncation_is_refused(data: st.DataObject) -> None:
    assert find_problems_in_bytes(build_valid_bundle()[: data.draw(st.integers(0, len(build_valid_bundle()) - 1))])


@given(st.binary(max_size=2_000))
def test_non_bundle_content_is_rejected(content: bytes) -> None:
    assert find_problems_in_bytes(content)


@given(st.binary(min_size=1, max_size=2_000))
def test_trailing_bytes_are_rejected(content: bytes) -> None:
    problems = find_problems_in_bytes(build_valid_bundle() + content)
    assert any(re.search(rf"\b{len(content)} .*after the end", problem) for problem in problems)


def test_changed_index_or_layout_is_rejected(members: dict[str, bytes]) -> None:
    for name in (layout.LAYOUT, layout.INDEX):
        for offset in range(0, len(members[name]), 5):
            content = bytearray(members[name])
            content[offset] ^= 1
            assert find_problems_in_bytes(pack_members({**members, name: bytes(content)})), (name, offset)


def test_a_corrupted_layer_is_named(members: dict[str, bytes], contents: BundleContents) -> None:
    name = list_layer_names(contents)[0]
    content = members[name][:-1] + b"!"
    [problem] = find_problems_in_bytes(pack_members({**members, name: content}))
    assert re.search(f"{name} .*corrupted.*{compute_digest(content)}", problem)


def test_a_truncated_layer_is_named(members: dict[str, bytes], contents: BundleContents) -> None:
    name = list_layer_names(contents)[-1]
    cut = len(build_valid_bundle()) - len(tarball.END_OF_ARCHIVE) - tarball.compute_padding(len(members[name])) - 100
    size = len(members[name])
    [problem] = find_problems_in_bytes(build_valid_bundle()[:cut])
    assert re.search(f"{name} .*truncated.* {size - 100} of {size} ", problem)


def test_missing_layer_is_named_with_its_image(members: dict[str, bytes], contents: BundleContents) -> None:
    for name in list_layer_names(contents):
        problems = find_problems_in_bytes(
            pack_members({other: content for other, content in members.items() if other != name})
        )
        assert problems
        assert all(re.search(f"{name} .*missing.*image (one|two)", problem) for problem in problems)


def test_every_missing_or_changed_document_is_named(members: dict[str, bytes]) -> None:
    """This covers the SBOMs and the multi-platform indexes."""
    assert sum(b"CycloneDX" in content for content in members.values()) == 4
    for name in filter(layout.parse_blob_digest, members):
        remaining = {other: content for other, content in members.items() if other != name}
        for changed in (remaining, {**members, name: members[name] + b" "}):
            assert any(name in problem for problem in find_problems_in_bytes(pack_members(changed)))


def test_newer_format_requires_newer_cli(members: dict[str, bytes]) -> None:
    index = members[layout.INDEX].replace(b"bundle.v2", b"bundle.v3")
    [problem] = find_problems_in_bytes(pack_members({**members, layout.INDEX: index}))
    assert "newer version" in problem


def test_image_without_one_of_the_platforms_is_rejected(members: dict[str, bytes]) -> None:
    document = json.loads(members[find_document_path(members)])
    del document["images"][0]
    with pytest.raises(ValidationError):
        BundleDocument.model_validate(document)


def test_unreferenced_file_is_named(members: dict[str, bytes]) -> None:
    for name in (layout.get_blob_path(compute_digest(b"from elsewhere")), "../../etc/passwd"):
        [problem] = find_problems_in_bytes(pack_members({**members, name: b"from elsewhere"}))
        assert f"Unexpected file {name}" in problem


def test_duplicate_member_is_named(members: dict[str, bytes], contents: BundleContents) -> None:
    name = list_layer_names(contents)[-1]
    duplicate = pack_members({name: members[name]})
    problems = find_problems_in_bytes(build_valid_bundle()[: -len(tarball.END_OF_ARCHIVE)] + duplicate)
    assert any(name in problem and "more than once" in problem for problem in problems)


def test_reordered_members_are_rejected(members: dict[str, bytes]) -> None:
    [problem] = find_problems_in_bytes(pack_members(dict(reversed(members.items()))))
    assert "order" in problem


def pack_with_changed_document(members: dict[str, bytes], change: Callable[[dict[str, Any]], None]) -> bytes:
    """Return the bundle with `change` applied to its document and with all dependent digests updated."""
    old_path = find_document_path(members)
    changed = json.loads(members[old_path])
    change(changed)
    document = BundleDocument.model_validate(changed)
    content = document.to_bytes()
    artifact = encode_artifact_manifest(document, compute_digest(content), len(content))
    sizes = {entry.manifest: len(members[layout.get_blob_path(entry.manifest)]) for entry in document.images}
    remaining = {name: blob for name, blob in members.items() if name not in (old_path, find_artifact_path(members))}
    remaining[layout.INDEX] = encode_index(document, compute_digest(artifact), len(artifact), sizes)
    added = {layout.get_blob_path(compute_digest(blob)): blob for blob in (content, artifact)}
    return pack_members(remaining | added)


def find_artifact_path(members: dict[str, bytes]) -> str:
    descriptors = json.loads(members[layout.INDEX])["manifests"]
    [digest] = [descriptor["digest"] for descriptor in descriptors if descriptor.get("artifactType") == BUNDLE_TYPE]
    return layout.get_blob_path(digest)


def find_document_path(members: dict[str, bytes]) -> str:
    return layout.get_blob_path(json.loads(members[find_artifact_path(members)])["layers"][0]["digest"])


@pytest.mark.parametrize(
    ("field", "value"),
    [("name", "../../etc/cron.d/x"), ("name", "-x"), ("references", ["--help:1"]), ("references", ["a b:1"])],
)
def test_unsafe_names_are_rejected(members: dict[str, bytes], field: str, value: object) -> None:
    document = json.loads(members[find_document_path(members)])
    document["images"][0][field] = value
    with pytest.raises(ValidationError):
        BundleDocument.model_validate(document)


def swap_ids(document: dict[str, Any]) -> None:
    first, second, *_ = document["images"]
    first["id"], second["id"] = second["id"], first["id"]


def change_size(document: dict[str, Any]) -> None:
    document["images"][0]["size"] += 1


def change_platform(document: dict[str, Any]) -> None:
    first, second, *_ = document["images"]
    first["platform"], second["platform"] = second["platform"], first["platform"]


@pytest.mark.parametrize(
    ("change", "pattern"),
    [
        (swap_ids, "ID sha256:.* sha256:"),
        (change_size, r"one .*\d+ bytes.* \d+"),
        (change_platform, "linux/amd64.* linux/arm64"),
    ],
)
def test_a_manifest_that_disagrees_with_the_images_is_refused(
    members: dict[str, bytes], change: Callable[[dict[str, Any]], None], pattern: str
) -> None:
    problems = find_problems_in_bytes(pack_with_changed_document(members, change))
    assert any(re.search(pattern, problem) for problem in problems)


def test_index_with_different_image_name_is_rejected(members: dict[str, bytes]) -> None:
    content = members[layout.INDEX].replace(b"example.com/one:1", b"example.com/own:1")
    [problem] = find_problems_in_bytes(pack_members({**members, layout.INDEX: content}))
    assert f"{layout.INDEX} does not match" in problem


def test_verification_reports_all_problems_together(
    tmp_path: Path, members: dict[str, bytes], contents: BundleContents
) -> None:
    first, second, _ = list_layer_names(contents)
    (tmp_path / "b.tar").write_bytes(pack_members({**members, first: b"not it", second: b"nor this"}))
    with pytest.raises(Invalid, match=r"b\.tar") as caught:
        open_verified_bundle(tmp_path / "b.tar", "", small_bundle.build_silent_step())
    assert {problem.what.split()[0] for problem in caught.value.problems} >= {first, second}
    assert "`fairlead images bundle create`" in caught.value.next_step


def test_verification_rejects_unexpected_digest(tmp_path: Path) -> None:
    path = small_bundle.write_bundle(tmp_path)
    digest = open_bundle(path).digest
    assert open_verified_bundle(path, digest, small_bundle.build_silent_step()).digest == digest
    with pytest.raises(Invalid, match=f"{digest}.*sha256:{'0' * 64}"):
        open_verified_bundle(path, f"sha256:{'0' * 64}", small_bundle.build_silent_step())
    with pytest.raises(Missing, match=r"none\.tar"):
        open_verified_bundle(tmp_path / "none.tar", "", small_bundle.build_silent_step())
