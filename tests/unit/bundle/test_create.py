"""A created bundle is one reproducible OCI layout and is written atomically."""

from __future__ import annotations

import errno
import gzip
import json
import shutil
import tarfile
from pathlib import Path
from typing import Any

import pytest

from fairlead_cli.bundle import atomic_output, create
from fairlead_cli.bundle.contents import InputImage
from fairlead_cli.bundle.reader import open_bundle
from fairlead_cli.images import archive
from fairlead_testing.images import small_bundle
from fairlead_wire.errors import Invalid, Refused


def read_members(path: Path) -> dict[str, bytes]:
    with tarfile.open(path) as tar:
        return {member.name: stream.read() for member in tar if (stream := tar.extractfile(member))}


def load_json_blob(members: dict[str, bytes], descriptor: dict[str, Any]) -> dict[str, Any]:
    content = members["blobs/sha256/" + descriptor["digest"].removeprefix("sha256:")]
    assert len(content) == descriptor["size"]
    document: dict[str, Any] = json.loads(content)
    return document


def test_bundle_is_identical_in_different_directories(tmp_path: Path) -> None:
    first_dir, second_dir = tmp_path / "one", tmp_path / "a" / "longer" / "place"
    for directory in (first_dir, second_dir):
        directory.mkdir(parents=True)
    first = small_bundle.build_bundle_contents(small_bundle.build_two_images(first_dir / "blobs"))
    second = small_bundle.build_bundle_contents(small_bundle.build_two_images(second_dir / "blobs")[::-1])
    create.write_bundle(first, first_dir / "x.tar", small_bundle.build_silent_step())
    create.write_bundle(second, second_dir / "y.tar", small_bundle.build_silent_step())
    assert (first_dir / "x.tar").read_bytes() == (second_dir / "y.tar").read_bytes()
    assert first.digest == second.digest
    assert len(gzip.decompress((first_dir / "x.tar").read_bytes())) == first.length


def test_changed_image_changes_bundle_digest(tmp_path: Path) -> None:
    original = small_bundle.build_bundle_contents([small_bundle.build_image(tmp_path, "one", small_bundle.BASE)])
    changed = small_bundle.build_bundle_contents([small_bundle.build_image(tmp_path, "one", {"/etc/base": b"changed"})])
    assert original.digest != changed.digest


def test_bundle_is_oci_layout_indexing_artifact_and_images(tmp_path: Path) -> None:
    members = read_members(small_bundle.write_bundle(tmp_path))
    assert json.loads(members["oci-layout"]) == {"imageLayoutVersion": "1.0.0"}
    bundle, *images = json.loads(members["index.json"])["manifests"]
    artifact = load_json_blob(members, bundle)
    assert artifact["artifactType"] == bundle["artifactType"] == "application/vnd.fairlead.bundle.v2+json"
    assert artifact["config"]["mediaType"] == "application/vnd.oci.empty.v1+json"
    document = load_json_blob(members, artifact["layers"][0])
    assert (document["release"], document["platforms"]) == ("v0.0.1", ["linux/amd64"])
    assert [item["manifest"] for item in document["images"]] == [item["digest"] for item in images]
    for entry, descriptor in zip(document["images"], images, strict=True):
        assert descriptor["annotations"]["io.containerd.image.name"] == entry["references"][0]
        manifest = load_json_blob(members, descriptor)
        assert manifest["config"]["digest"] == entry["id"]
        assert entry["size"] == manifest["config"]["size"] + sum(item["size"] for item in manifest["layers"])


def test_multi_platform_bundle_has_one_oci_index_for_each_image(tmp_path: Path) -> None:
    members = read_members(small_bundle.write_bundle(tmp_path, architectures=("arm64", "amd64")))
    _, *images = json.loads(members["index.json"])["manifests"]
    names = [descriptor["annotations"]["io.containerd.image.name"] for descriptor in images]
    assert names == ["example.com/one:1", "example.com/two:1"]
    for descriptor in images:
        manifests = load_json_blob(members, descriptor)["manifests"]
        configs = [load_json_blob(members, load_json_blob(members, item)["config"]) for item in manifests]
        assert [item["platform"]["architecture"] for item in manifests] == ["amd64", "arm64"]
        assert [config["architecture"] for config in configs] == ["amd64", "arm64"]
    assert members == read_members(small_bundle.write_bundle(tmp_path, "other.tar", ("amd64", "arm64")))


def test_shared_layer_is_stored_once(tmp_path: Path) -> None:
    with tarfile.open(small_bundle.write_bundle(tmp_path)) as tar:
        names = [member.name for member in tar]
    assert len(names) == len(set(names))
    layers = [
        layer.digest
        for input_image in small_bundle.build_two_images(tmp_path / "again")
        for layer in input_image.image.layers
    ]
    assert len(layers) == 4
    assert len({name for name in names if name.rpartition("/")[2] in layers}) == 3


def test_image_with_repeated_layer_is_valid(tmp_path: Path) -> None:
    twice = small_bundle.build_image(tmp_path, "twice", small_bundle.BASE, small_bundle.BASE)
    create.write_bundle(
        small_bundle.build_bundle_contents([twice]), tmp_path / "b.tar", small_bundle.build_silent_step()
    )
    assert open_bundle(tmp_path / "b.tar").document.images[0].size > 0


def test_documents_come_before_layers(tmp_path: Path) -> None:
    with tarfile.open(small_bundle.write_bundle(tmp_path)) as tar:
        names = [member.name for member in tar]
    layers = {
        layer.digest
        for input_image in small_bundle.build_two_images(tmp_path / "again")
        for layer in input_image.image.layers
    }
    assert names[:2] == ["oci-layout", "index.json"]
    assert {name.rpartition("/")[2] for name in names[-3:]} == layers


def test_program_is_included_in_bundle(tmp_path: Path) -> None:
    (tmp_path / "kubectl").write_bytes(b"\x7fELF no Go program")
    contents = small_bundle.build_bundle_contents(
        small_bundle.build_two_images(tmp_path), {"kubectl": tmp_path / "kubectl"}
    )
    create.write_bundle(contents, tmp_path / "b.tar", small_bundle.build_silent_step())
    [program] = open_bundle(tmp_path / "b.tar").document.programs
    assert read_members(tmp_path / "b.tar")[f"blobs/sha256/{program.digest[7:]}"] == b"\x7fELF no Go program"
    assert program.project.name == "Kubernetes"


def test_images_are_read_in_place_from_archives(tmp_path: Path) -> None:
    inputs = small_bundle.build_two_images(tmp_path / "blobs")
    in_place = []
    for input_image in inputs:
        archive.write_archive([input_image.image], tmp_path / f"{input_image.name}.tar")
        in_place += [
            InputImage(input_image.name, image)
            for image in archive.read_images_in_place(tmp_path / f"{input_image.name}.tar")
        ]
    assert small_bundle.build_bundle_contents(in_place).digest == small_bundle.build_bundle_contents(inputs).digest


def test_image_that_is_missing_for_one_platform_is_refused(tmp_path: Path) -> None:
    amd64_image = small_bundle.build_image(tmp_path, "here", small_bundle.BASE)
    arm64_image = small_bundle.build_image(tmp_path, "there", small_bundle.BASE, architecture="arm64")
    with pytest.raises(Invalid, match=r"linux/amd64, linux/arm64"):
        small_bundle.build_bundle_contents([amd64_image, arm64_image])


def test_corrupted_layer_aborts_creation(tmp_path: Path) -> None:
    inputs = small_bundle.build_two_images(tmp_path / "blobs")
    contents = small_bundle.build_bundle_contents(inputs)
    path = inputs[0].image.layers[1].path
    path.write_bytes(path.read_bytes()[::-1])
    with pytest.raises(Invalid, match="corrupted"):
        create.write_bundle(contents, tmp_path / "b.tar", small_bundle.build_silent_step())
    assert [path.name for path in tmp_path.iterdir()] == ["blobs"]


@pytest.mark.parametrize("end", [KeyboardInterrupt(), OSError(errno.ENOSPC, "No space left on device")], ids=type)
def test_interrupted_write_keeps_old_file(tmp_path: Path, end: BaseException) -> None:
    out = tmp_path / "b.tar"
    out.write_bytes(b"the old one")

    def write_and_fail() -> None:
        with atomic_output.open_atomically(out, 10) as stream:
            stream.write(b"half")
            raise end

    with pytest.raises((KeyboardInterrupt, Refused)):
        write_and_fail()
    assert [path.name for path in tmp_path.iterdir()] == ["b.tar"]
    assert out.read_bytes() == b"the old one"


def test_insufficient_disk_space_is_reported_before_writing(tmp_path: Path) -> None:
    total = shutil.disk_usage(tmp_path).free + 1_000_000_000
    with (
        pytest.raises(Refused, match="disk space") as caught,
        atomic_output.open_atomically(tmp_path / "b.tar", total),
    ):
        pytest.fail("the write must not start")
    assert str(tmp_path) in caught.value.message
    assert caught.value.next_step
    assert list(tmp_path.iterdir()) == []


def test_missing_output_directory_is_reported(tmp_path: Path) -> None:
    contents = small_bundle.build_bundle_contents(small_bundle.build_two_images(tmp_path / "blobs"))
    with pytest.raises(Refused, match="/nowhere does not exist"):
        create.write_bundle(contents, tmp_path / "nowhere" / "b.tar", small_bundle.build_silent_step())
