"""Images are unpacked once and reused for the next server."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from fairlead_cli.lab.images.unpacked import (
    STORE_LAYOUTS,
    ImageStoreLayout,
    clone_image_store,
    find_predecessor,
    prune_old_versions,
    save_to_cache,
)

OVERLAY2, CONTAINERD = STORE_LAYOUTS


def create_image_store(directory: Path, store: ImageStoreLayout) -> Path:
    """Create the volume of a server that has one image: layers, metadata and an unrelated directory."""
    for part in store.layers:
        layer = directory / part / "abc" / "usr" / "bin"
        layer.mkdir(parents=True)
        (layer / "program").write_bytes(b"program")
        (layer / "program").chmod(0o755)
        (layer / "sh").symlink_to("program")
        (directory / part / "l").mkdir()
        (directory / part / "l" / "SHORT").symlink_to("../abc")
    for part in store.metadata:
        (directory / part).parent.mkdir(parents=True, exist_ok=True)
        (directory / part).write_text("{}")
    (directory / "containers").mkdir()
    return directory


@pytest.fixture(params=STORE_LAYOUTS, ids=lambda store: store.volume)
def store(request: pytest.FixtureRequest) -> ImageStoreLayout:
    """Each layout in which Docker stores images."""
    layout: ImageStoreLayout = request.param
    return layout


@pytest.fixture
def source(tmp_path: Path, store: ImageStoreLayout) -> Path:
    """The volume of a server that has an image."""
    return create_image_store(tmp_path / "source", store)


def test_a_server_gets_layers_and_records_and_nothing_else(
    source: Path, store: ImageStoreLayout, tmp_path: Path
) -> None:
    target = tmp_path / "volume"
    target.mkdir()
    clone_image_store(store, source, target)
    program = target / store.layers[0] / "abc" / "usr" / "bin" / "program"
    assert program.read_bytes() == b"program"
    assert os.access(program, os.X_OK)
    assert (target / store.layers[0] / "l" / "SHORT" / "usr" / "bin" / "sh").resolve() == program
    assert {path.name for path in target.iterdir()} == {path.name for path in source.iterdir()} - {"containers"}


def test_metadata_files_are_copied_not_linked(source: Path, store: ImageStoreLayout, tmp_path: Path) -> None:
    target = tmp_path / "volume"
    target.mkdir()
    clone_image_store(store, source, target)
    for part in store.metadata:
        (target / part).write_text('{"more": 1}')
        assert (source / part).read_text() == "{}"


def test_leftovers_of_interrupted_attempt_are_replaced(source: Path, store: ImageStoreLayout, tmp_path: Path) -> None:
    target = tmp_path / "volume"
    (target / store.layers[0] / "half").mkdir(parents=True)
    clone_image_store(store, source, target)
    assert not (target / store.layers[0] / "half").exists()
    assert (target / store.layers[0] / "abc").is_dir()


def test_only_image_store_in_use_is_cached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The containerd directories exist with either store, because containerd runs the containers."""
    monkeypatch.setenv("FAIRLEAD_CACHE", str(tmp_path / "cache"))
    volumes = {"docker": tmp_path / "none", "containerd": create_image_store(tmp_path / "containerd", CONTAINERD)}
    assert save_to_cache(volumes, tmp_path / "cache" / "servers" / "new")
    volumes["docker"] = create_image_store(tmp_path / "docker", OVERLAY2)
    assert save_to_cache(volumes, tmp_path / "cache" / "servers" / "old")
    cached = {path.name: [part.name for part in path.iterdir()] for path in (tmp_path / "cache" / "servers").iterdir()}
    assert cached == {"new": ["containerd"], "old": ["docker"]}


def test_unsupported_storage_driver_is_not_cached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FAIRLEAD_CACHE", str(tmp_path / "cache"))
    (tmp_path / "docker" / "vfs").mkdir(parents=True)
    volumes = {"docker": tmp_path / "docker", "containerd": tmp_path / "containerd"}
    assert not save_to_cache(volumes, tmp_path / "cache" / "servers" / "key")
    assert not (tmp_path / "cache" / "servers" / "key").exists()


def test_old_cache_entries_are_evicted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FAIRLEAD_CACHE", str(tmp_path / "cache"))
    volumes = {"docker": create_image_store(tmp_path / "docker", OVERLAY2), "containerd": tmp_path / "containerd"}
    entries = [tmp_path / "cache" / "servers" / key for key in ("not-ours", *(digit * 16 for digit in "12345"))]
    for mtime, entry in enumerate(entries):
        assert save_to_cache(volumes, entry)
        os.utime(entry, (mtime, mtime))
    prune_old_versions(entries[-1])
    assert [entry.is_dir() for entry in entries] == [True, False, True, True, True, True]


def test_new_store_starts_from_the_newest_store_of_the_same_server_image(tmp_path: Path) -> None:
    for mtime, name in enumerate(("docker26-old", "docker26-new", "docker29-newest")):
        (tmp_path / name).mkdir()
        os.utime(tmp_path / name, (mtime, mtime))
    assert find_predecessor(tmp_path / "docker26-wanted") == tmp_path / "docker26-new"
    assert find_predecessor(tmp_path / "docker30-wanted") is None
