"""A bundle's images load into a real Docker Engine with the IDs in the manifest, and they run."""

from __future__ import annotations

import io
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_cli import main
from fairlead_cli.bundle import create, docker_archive, load
from fairlead_cli.bundle.contents import InputImage
from fairlead_cli.bundle.reader import Bundle, open_bundle
from fairlead_cli.images import archive
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.errors import ImageError
from fairlead_testing.images import small_bundle
from fairlead_testing.images.engine_image import build_rootfs
from fairlead_wire.images.build_tags import add_build_tag

pytestmark = pytest.mark.engine
IMAGE_NAMES = ("one", "two")


def run_docker(*arguments: str) -> str:
    return subprocess.run(["docker", *arguments], check=True, capture_output=True, text=True, timeout=60).stdout.strip()


def build_runnable_image(directory: Path, name: str) -> InputImage:
    """Build an image from a shared layer that has a shell and a layer with a file that names the image."""
    (directory / "root.tar").write_bytes(build_rootfs())
    root = archive.adopt_blob(directory, directory / "root.tar")
    name_layer = small_bundle.build_layer(directory, {"/name": f"layer of {name}\n".encode()})
    settings = {"Entrypoint": ["/bin/cat", "/name"]}
    document = archive.build_image_config(settings, [root, name_layer], "amd64", "a test")
    config = archive.add_blob(directory, archive.encode_canonical_json(document))
    return InputImage(name, archive.Image(config, (root, name_layer), (f"example.com/bundle-{name}:1",)))


@pytest.fixture
def bundle(tmp_path: Path) -> Iterator[Bundle]:
    """A bundle of two runnable images, which are removed from the Docker Engine afterward."""
    contents = small_bundle.build_bundle_contents([build_runnable_image(tmp_path, name) for name in IMAGE_NAMES])
    create.write_bundle(contents, tmp_path / "b.tar", small_bundle.build_silent_step())
    opened = open_bundle(tmp_path / "b.tar")
    references = [entry.references[0] for entry in opened.document.images]
    subprocess.run(["docker", "image", "rm", *references], check=False, capture_output=True, timeout=60)
    yield opened
    subprocess.run(["docker", "image", "rm", *references], check=False, capture_output=True, timeout=60)


def test_loaded_images_have_manifest_ids_and_run(bundle: Bundle) -> None:
    entries = bundle.document.images
    assert load.load_into_engine(bundle, entries, EngineImages(), small_bundle.build_silent_step()) == list(entries)
    for entry in entries:
        assert run_docker("image", "inspect", "--format", "{{.Id}}", entry.references[0]) in (entry.id, entry.manifest)
        assert run_docker("run", "--rm", "--network", "none", entry.references[0]) == f"layer of {entry.name}"
    assert load.load_into_engine(bundle, entries, EngineImages(), small_bundle.build_silent_step()) == []


def test_command_loads_the_engines_platform_with_build_tags(bundle: Bundle) -> None:
    entry = bundle.document.images[0]
    build = add_build_tag(entry.references[0], [entry.id])
    try:
        assert main.main(["bundle", "load", str(bundle.path), entry.name]) == 0
        assert run_docker("run", "--rm", "--network", "none", "--pull", "never", build) == f"layer of {entry.name}"
    finally:
        subprocess.run(["docker", "image", "rm", build], check=False, capture_output=True, timeout=60)


def test_docker_save_returns_layers_of_bundle(bundle: Bundle, tmp_path: Path) -> None:
    entries = bundle.document.images
    load.load_into_engine(bundle, entries, EngineImages(), small_bundle.build_silent_step())
    run_docker("save", "--output", str(tmp_path / "saved.tar"), entries[0].references[0])
    (tmp_path / "saved").mkdir()
    [image] = archive.unpack_images(tmp_path / "saved.tar", tmp_path / "saved")
    assert [f"sha256:{layer.digest}" for layer in image.layers] == [
        layer.digest for layer in bundle.read_manifest(entries[0]).layers
    ]


def test_truncated_stream_fails_docker_load(bundle: Bundle) -> None:
    buffer = io.BytesIO()
    docker_archive.stream_images(bundle, bundle.document.images, buffer, lambda _: None)
    with tarfile.open(fileobj=io.BytesIO(buffer.getvalue())) as tar:
        cut_offset = tar.getmembers()[-1].offset_data + 100
    with pytest.raises(ImageError, match=r"`docker load` .* failed"):
        load.run_docker_load(lambda stream: stream.write(buffer.getvalue()[:cut_offset]), EngineImages().host)
