"""The lab takes image archives and kubectl from a bundle without building anything."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.cache import BuildCache
from fairlead_cli.bundle import create
from fairlead_cli.bundle.kubernetes_release import ADDONS
from fairlead_cli.bundle.reader import Bundle, open_bundle
from fairlead_cli.commands.lab import resolve_kubernetes_release
from fairlead_cli.images import archive
from fairlead_cli.lab.images import cached_bundle, image_source
from fairlead_cli.lab.images.from_bundle import BundleImageSource
from fairlead_cli.lab.names import DockerVersion
from fairlead_testing.images import small_bundle
from fairlead_wire.errors import Invalid

LAB_IMAGES = (*image_source.COMPONENTS, *image_source.HOST_IMAGES, *image_source.AGENT_IMAGES)


@pytest.fixture
def bundle(tmp_path: Path) -> Bundle:
    """A bundle with small stand-ins for everything that a lab needs."""
    return write_lab_bundle(tmp_path)


def write_lab_bundle(tmp_path: Path, agent_key: str = "") -> Bundle:
    """Write and open a bundle with all lab images and kubectl."""
    keys = {image_source.AGENT: agent_key}
    inputs = [
        small_bundle.build_image(tmp_path / "blobs", name, {f"/{name}": b""}, key=keys.get(name, ""))
        for name in LAB_IMAGES
    ]
    (tmp_path / "kubectl").write_bytes(b"#!kubectl")
    contents = small_bundle.build_bundle_contents(inputs, {"kubectl": tmp_path / "kubectl"})
    create.write_bundle(contents, tmp_path / "b.tar", small_bundle.build_silent_step())
    return open_bundle(tmp_path / "b.tar")


@pytest.fixture
def cache(tmp_path: Path) -> BuildCache:
    return BuildCache(tmp_path / "cache")


def test_archives_are_written_once_and_hold_the_bundles_images(bundle: Bundle, cache: BuildCache) -> None:
    source = BundleImageSource(bundle, cache)
    assert source.find(image_source.COMPONENTS) is None
    messages: list[str] = []
    built = source.build(image_source.COMPONENTS, messages.append)
    assert len(messages) == len(image_source.COMPONENTS)
    for image in built:
        assert set(archive.read_image_ids(image.archive).values()) == {image.image_id}
        assert (image.origin, image.images) == ("cached", (f"example.com/{image.name}:1",))
    assert BundleImageSource(bundle, cache).find(image_source.COMPONENTS) == built
    source.build(image_source.COMPONENTS, pytest.fail)


def test_cached_archive_of_same_image_is_reused(bundle: Bundle, cache: BuildCache) -> None:
    entry = bundle.document.find_image("etcd")
    assert entry is not None
    cached_path = cache.get_image_path("etcd", "0123456789abcdef")
    cached_path.parent.mkdir(parents=True)
    archive.write_archive([bundle.get_image(entry)], cached_path)
    images = BundleImageSource(bundle, cache).find(["etcd"])
    assert images is not None
    assert images[0].archive == cached_path


def test_cached_archive_of_different_image_is_not_reused(bundle: Bundle, cache: BuildCache) -> None:
    entry = bundle.document.find_image("pause")
    assert entry is not None
    cached_path = cache.get_image_path("etcd", "0123456789abcdef")
    cached_path.parent.mkdir(parents=True)
    archive.write_archive([bundle.get_image(entry)], cached_path)
    assert BundleImageSource(bundle, cache).find(["etcd"]) is None


def test_host_only_images_need_no_archive(bundle: Bundle, cache: BuildCache) -> None:
    images = BundleImageSource(bundle, cache).find(image_source.HOST_IMAGES)
    assert images is not None
    assert [image.name for image in images] == list(image_source.HOST_IMAGES)


def test_kubectl_is_extracted_as_executable(bundle: Bundle, cache: BuildCache) -> None:
    program = BundleImageSource(bundle, cache).get_program("kubectl", lambda _: None)
    assert program.read_bytes() == b"#!kubectl"
    assert program.stat().st_mode & 0o777 == 0o755
    with pytest.raises(Invalid, match="helm"):
        BundleImageSource(bundle, cache).get_program("helm", lambda _: None)


def test_a_bundle_that_was_not_made_for_a_lab_is_refused(tmp_path: Path, cache: BuildCache) -> None:
    with pytest.raises(Invalid, match=r"agent, .*pause") as caught:
        BundleImageSource(open_bundle(small_bundle.write_bundle(tmp_path)), cache)
    assert "`fairlead images bundle create --for-lab`" in caught.value.next_step


def test_newest_cached_bundle_is_found(tmp_path: Path) -> None:
    assert cached_bundle.find_newest_bundle(tmp_path) is None
    directory = tmp_path / "bundles"
    directory.mkdir()
    for age, name in enumerate(("new.tar", "old.tar", "older.tar")):
        (directory / name).touch()
        os.utime(directory / name, (1_000_000 - age, 1_000_000 - age))
    (directory / "newest.txt").touch()
    assert cached_bundle.find_newest_bundle(tmp_path) == directory / "new.tar"


def test_images_missing_from_cache_come_from_bundle(
    bundle: Bundle, cache: BuildCache, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FAIRLEAD_CACHE", str(cache.root))
    source = cached_bundle.CacheFirstImageSource(lambda: BundleImageSource(bundle, cache))
    assert source.find(image_source.COMPONENTS) is None
    built = source.build(image_source.COMPONENTS, lambda _: None)
    assert built == BundleImageSource(bundle, cache).build(image_source.COMPONENTS, pytest.fail)
    assert source.find(image_source.COMPONENTS) == built
    assert source.get_program("kubectl", lambda _: None).read_bytes() == b"#!kubectl"


def test_images_missing_from_cache_and_bundle_are_built(
    bundle: Bundle, cache: BuildCache, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FAIRLEAD_CACHE", str(cache.root))
    requested: list[str] = []
    monkeypatch.setattr(image_source.ImageSource, "load", lambda self, names, say: requested.extend(names))
    newest = image_source.SERVER_IMAGES[DockerVersion.NEWEST]
    with pytest.raises(KeyError):  # The patched `load` builds nothing.
        cached_bundle.CacheFirstImageSource(lambda: BundleImageSource(bundle, cache)).load([newest], lambda _: None)
    assert requested == [newest]


def test_image_records_its_source_key(tmp_path: Path, cache: BuildCache) -> None:
    source = BundleImageSource(write_lab_bundle(tmp_path, "0123456789abcdef"), cache)
    assert (source.get_cache_key(image_source.AGENT), source.get_cache_key("etcd")) == ("0123456789abcdef", "")


def test_bundled_agent_is_used_if_it_matches_checkout(
    tmp_path: Path, cache: BuildCache, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FAIRLEAD_CACHE", str(cache.root))
    opened = write_lab_bundle(tmp_path, ImageBuilder().get_cache_key(image_source.AGENT))
    [agent] = cached_bundle.CacheFirstImageSource(lambda: BundleImageSource(opened, cache)).build(
        [image_source.AGENT], lambda _: None
    )
    assert agent.image_id == next(image.id for image in opened.document.images if image.name == image_source.AGENT)


def test_bundle_of_other_release_provides_no_kubernetes_images(
    tmp_path: Path, cache: BuildCache, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FAIRLEAD_CACHE", str(cache.root))
    monkeypatch.setattr(BundleImageSource, "get_references", lambda source, name: {f"example.com/{name}:v1.37.2"})
    source = cached_bundle.CacheFirstImageSource(
        lambda: BundleImageSource(write_lab_bundle(tmp_path), cache), release="v1.37.3"
    )
    assert source._list_needed_from_bundle(["kubelet"]) == []
    assert cached_bundle.CacheFirstImageSource(
        lambda: BundleImageSource(write_lab_bundle(tmp_path), cache)
    )._list_needed_from_bundle(["kubelet"]) == ["kubelet"]


def test_lab_uses_release_of_its_bundle(bundle: Bundle, cache: BuildCache) -> None:
    source = BundleImageSource(bundle, cache)
    assert (
        resolve_kubernetes_release("", source)
        == resolve_kubernetes_release(source.release, source)
        == bundle.document.release
    )
    with pytest.raises(Invalid, match=r"v0\.0\.1.*v1\.37\.3"):
        resolve_kubernetes_release("v1.37.3", source)
    with pytest.raises(Invalid, match=r"v1\.30\.0") as caught:
        resolve_kubernetes_release("v1.30.0", None)
    assert "v1.37.2, v1.37.3" in caught.value.next_step


def test_older_bundle_provides_remaining_images(tmp_path: Path, cache: BuildCache) -> None:
    inputs = [
        small_bundle.build_image(tmp_path / "blobs", name, {f"/{name}": b""})
        for name in LAB_IMAGES
        if name not in (*ADDONS, "containerd", "restic")
    ]
    create.write_bundle(
        small_bundle.build_bundle_contents(inputs, {}), tmp_path / "old.tar", small_bundle.build_silent_step()
    )
    source = BundleImageSource(open_bundle(tmp_path / "old.tar"), cache)
    assert source.find(image_source.COMPONENTS) is None
    built = source.build(image_source.COMPONENTS, lambda _: None)
    assert {image.name for image in built} == {*image_source.COMPONENTS} - {*ADDONS, "containerd", "restic"}
    assert source.find(image_source.COMPONENTS) == source.get(*image_source.COMPONENTS) == built
    with pytest.raises(Invalid, match="containerd"):
        source.require_images(["containerd"])
    cache_first = cached_bundle.CacheFirstImageSource(lambda: source, ImageBuilder(cache=cache))
    assert cache_first.list_available(["keepalived", "containerd", "restic"]) == ["keepalived"]
