"""Pulls and downloads from a stand-in for upstream: verification, provenance, and the choice of one source."""

from __future__ import annotations

import hashlib
import io
import tarfile
from dataclasses import replace

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.cache import BuildCache
from fairlead_cli.builder.provenance import Provenance, Source
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.builder.upstream.locations import REGISTRY_MIRROR_VARIABLE, is_registry_reachable, read_locations
from fairlead_cli.builder.upstream.routes import list_repositories
from fairlead_cli.builder.upstream.unverified import list_unverified
from fairlead_cli.builder.variant import BuildVariant, detect_architecture
from fairlead_cli.bundle.kubernetes_release import STANDARD_IMAGES
from fairlead_cli.images import archive
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.errors import ImageError
from fairlead_cli.system.shipped_files import ROOT
from fairlead_controller.plan.catalog import DEFAULT_VERSION
from fairlead_testing.images.upstream_server import make_image, run_upstream_server
from fairlead_wire.errors import Invalid

KUBECTL = f"https://dl.k8s.io/release/v1.37.2/bin/linux/{detect_architecture()}/kubectl"
KUBECTL_PATH = KUBECTL.removeprefix("https:/")
NGINX, ETCD = "docker.io/library/nginx:latest", "registry.k8s.io/etcd:3.7.3-0"
WITHOUT_KNOWN_CHECKSUM = (
    "containerd-static-2.4.3-",
    "helm-v4.3.3-",
    "v1.5.4/runc.",
)
"""`make update-pins` adds their pins on a machine with internet access."""
NO_ENGINE = EngineImages("unix:///nowhere")


@pytest.fixture
def upstream(tmp_path, monkeypatch):
    monkeypatch.setattr("fairlead_cli.builder.upstream.locations.PROBE_DELAYS_SECONDS", (0, 0, 0))
    with run_upstream_server(tmp_path / "upstream") as server:
        for name, value in server.environment.items():
            monkeypatch.setenv(name, value)
        yield server


@pytest.fixture
def pins():
    """The pinned checksums by URL. The real ones do not match the stand-in's files."""
    return {}


@pytest.fixture
def make_builder(tmp_path, upstream, pins, monkeypatch):
    monkeypatch.setattr(
        "fairlead_cli.builder.builder.load_recipes", lambda *args: replace(load_recipes(*args), checksums=pins)
    )
    monkeypatch.setattr("fairlead_cli.builder.retries.DELAYS_SECONDS", (0, 0, 0))
    return lambda **options: ImageBuilder(cache=BuildCache(tmp_path / "cache"), engine=NO_ENGINE, **options)


def make_tgz(members: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as tar:
        for name, content in members.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def test_released_binary_is_verified_recorded_and_cached(upstream, make_builder):
    digest = upstream.publish_file(KUBECTL, b"released kubectl")
    path = make_builder().build_binary("kubectl")
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"released kubectl", 0o755)
    upstream.requests.clear()
    assert make_builder().build_binary("kubectl") == path
    assert make_builder().get_program_provenance("kubectl") == Provenance("downloaded", (Source(KUBECTL, digest),))
    assert upstream.requests == []


@pytest.mark.parametrize(
    ("path", "content", "cause"),
    [
        (KUBECTL_PATH, b"tampered", "Checksum mismatch"),
        (f"{KUBECTL_PATH}.sha256", b"<html>Sign in</html>", "no SHA-256 checksum"),
        (f"{KUBECTL_PATH}.sha256", b"0" * 5000, "larger than"),
        (f"{KUBECTL_PATH}.sha256", None, "404"),
        (KUBECTL_PATH, None, "404"),
    ],
    ids=["tampered", "error page", "oversized checksum", "no checksum", "no file"],
)
def test_unverified_download_fails_and_is_neither_cached_nor_compiled(
    upstream, make_builder, tmp_path, path, content, cause
):
    upstream.publish_file(KUBECTL, b"released kubectl")
    del upstream.files[path]
    if content:
        upstream.serve(path, content)
    with pytest.raises(ImageError, match=cause):
        make_builder().build_binary("kubectl")
    assert list((tmp_path / "cache").rglob("kubectl")) == []


def test_helm_image_is_built_from_the_released_archive(upstream, make_builder, tmp_path):
    builder = make_builder(source="upstream")
    [download] = BuildVariant(builder.recipes, "upstream", builder.architecture).list_downloads("helm")
    upstream.publish_file(download.url, make_tgz({f"linux-{builder.architecture}/helm": b"released helm"}))
    [image] = archive.read_images_in_place(builder.build(["helm"])["helm"].archive)
    assert archive.extract_file(image, "usr/local/bin/helm", tmp_path / "helm")
    assert (tmp_path / "helm").read_bytes() == b"released helm"


def test_runc_is_verified_against_its_own_line_in_the_checksum_list(upstream, make_builder):
    [download] = [download for download in make_builder().recipes.downloads if download.module == "runc"]
    url = download.url.format(architecture=detect_architecture())
    upstream.publish_file(download.url.format(architecture="s390x"), b"runc", download.checksums)
    with pytest.raises(ImageError, match="no SHA-256 checksum"):
        make_builder().build_binary("runc")
    upstream.publish_file(url, b"runc", download.checksums)
    assert make_builder().build_binary("runc").read_bytes() == b"runc"


def test_only_a_source_cross_build_of_runc_requires_c_packages(make_builder, monkeypatch, tmp_path):
    other = "arm64" if detect_architecture() == "amd64" else "amd64"
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("fairlead_cli.builder.host_tools.require_emulation", lambda *_: None)
    make_builder(source="upstream", platform=other).check_cross_build(["containerd"])
    with pytest.raises(ImageError, match="runc") as caught:
        make_builder(source="source", platform=other).build(["containerd"])
    assert f"libc6-dev-{other}-cross pkg-config libseccomp-dev:{other}" in caught.value.next_step


def test_only_the_named_programs_are_unpacked_from_an_archive(upstream, make_builder, tmp_path):
    [download] = [download for download in make_builder().recipes.downloads if download.module == "cni"]
    url = download.url.format(architecture=detect_architecture())
    upstream.publish_file(url, make_tgz({"./bridge": b"bridge"}))
    with pytest.raises(ImageError, match="does not contain bandwidth"):
        make_builder().build_binary("bridge")
    members = {f"./{name}": name.encode() for name in (*download.programs, "dhcp", "../outside")}
    upstream.publish_file(url, make_tgz(members))
    path = make_builder().build_binary("bridge")
    assert {file.name: file.read_text(encoding="ascii") for file in path.parent.iterdir()} == {
        name: name for name in download.programs
    }
    assert list(tmp_path.rglob("outside")) == []


@pytest.mark.parametrize(("status", "source"), [(0, "upstream"), (401, "upstream"), (429, "upstream"), (403, "source")])
def test_auto_chooses_one_source_for_all_images(upstream, make_builder, status, source):
    upstream.statuses["/v2/"] = status
    builder = make_builder()
    assert builder.choose_source(["etcd"]) == source
    upstream.statuses["/v2/"] = 502 if source == "upstream" else 0
    assert [image.origin for image in builder.plan(["coredns"])] == ["pull" if source == "upstream" else "build"]


def test_source_build_never_contacts_upstream(upstream, make_builder):
    assert {image.origin for image in make_builder(source="source").plan()} == {"build"}
    assert upstream.requests == []


def test_cached_source_build_hides_upstream_only_if_preferred(make_builder):
    builder = make_builder(source="source")
    path = builder.cache.get_image_path("etcd", builder.get_cache_key("etcd"))
    path.parent.mkdir(parents=True)
    path.touch()
    assert make_builder().choose_source(["etcd"]) == "source"
    assert make_builder(prefer_cached=False).choose_source(["etcd"]) == "upstream"


def test_registry_on_closed_port_is_unreachable(upstream):
    assert not is_registry_reachable("http://127.0.0.1:1")


def test_mirror_keeps_the_upstream_host_in_the_path():
    locations = read_locations({REGISTRY_MIRROR_VARIABLE: " mirror.example.com:5000/proxy/ "})
    assert locations.registry_url == "https://mirror.example.com:5000"
    [repository] = list_repositories("nginx:latest", locations, ["https://hub-mirror.example.com"])
    assert (repository.url, repository.name) == (locations.registry_url, "proxy/docker.io/library/nginx")
    assert locations.locate_file(KUBECTL) == KUBECTL


@pytest.mark.parametrize("value", ["file:///etc", "https://user:hunter2@mirror.example.com", "https://a b"])
def test_invalid_mirror_is_refused_without_repeating_it(value):
    with pytest.raises(Invalid, match=REGISTRY_MIRROR_VARIABLE) as caught:
        read_locations({REGISTRY_MIRROR_VARIABLE: value})
    assert value not in caught.value.message


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_pull_selects_the_platform_and_records_the_digest(upstream, make_builder, tmp_path, architecture):
    images = {name: make_image(tmp_path, name) for name in ("amd64", "arm64")}
    digest = upstream.publish_image(NGINX, images)
    built = make_builder(platform=architecture).build(["nginx"])["nginx"]
    assert (built.origin, built.image_id) == ("pull", f"sha256:{images[architecture].config.digest}")
    assert built.provenance == Provenance("pulled", (Source(NGINX, digest),))
    assert [image.names for image in archive.read_images_in_place(built.archive)] == [(NGINX,)]


def test_moving_tag_is_pulled_again_only_on_refresh(upstream, make_builder, tmp_path):
    def publish_and_build(content, **options):
        upstream.publish_image(NGINX, {detect_architecture(): make_image(tmp_path, detect_architecture(), content)})
        return make_builder(**options).build(["nginx"])["nginx"].image_id

    assert publish_and_build(b"old") == publish_and_build(b"fixed") != publish_and_build(b"fixed", refresh=True)


def test_pinned_image_is_not_replaced_by_its_tag_or_by_a_source_build(upstream, make_builder, tmp_path):
    upstream.publish_image(ETCD, {detect_architecture(): make_image(tmp_path, detect_architecture())})
    with pytest.raises(ImageError, match="Cannot pull") as caught:
        make_builder(versions={"etcd": "3.7.3"}).build(["etcd"])
    assert "--from source" in caught.value.next_step
    assert f"/v2/registry.k8s.io/etcd/manifests/{make_builder().recipes.digests[ETCD]}" in upstream.requests
    assert make_builder(versions={"etcd": "3.7.3"}).find(["etcd"]) == {}


def test_unpinned_patch_is_downloaded_without_go(upstream, make_builder):
    upstream.publish_file(KUBECTL.replace("v1.37.2", "v1.37.9"), b"patched kubectl")
    assert make_builder(kubernetes="v1.37.9").build_binary("kubectl", "v1.37.9").read_bytes() == b"patched kubectl"


def test_unpinned_patch_of_a_program_is_verified_against_the_checksum_on_its_site(upstream, make_builder):
    url = f"https://github.com/opencontainers/runc/releases/download/v1.5.99/runc.{detect_architecture()}"
    upstream.publish_file(url, b"patched runc", "runc.sha256sum")
    upstream.serve(url.removeprefix("https:/"), b"tampered")
    with pytest.raises(ImageError, match=r"Checksum mismatch for \S+v1\.5\.99.* published"):
        make_builder(versions={"runc": "1.5.99"}).build_binary("runc")
    upstream.serve(url.removeprefix("https:/"), b"patched runc")
    assert make_builder(versions={"runc": "1.5.99"}).build_binary("runc").read_bytes() == b"patched runc"


def test_unpinned_patch_of_an_image_is_pulled_by_tag(upstream, make_builder, tmp_path):
    reference = "ghcr.io/flannel-io/flannel:v0.28.99"
    digest = upstream.publish_image(reference, {detect_architecture(): make_image(tmp_path, detect_architecture())})
    built = make_builder(versions={"flannel": "0.28.99"}).build(["flannel"])["flannel"]
    assert (built.images, built.provenance) == ((reference,), Provenance("pulled", (Source(reference, digest),)))


@pytest.mark.parametrize("source", ["upstream", "source"])
@pytest.mark.parametrize("name", ["kubelet", "kube-proxy"])
def test_each_patch_has_its_own_cache_keys(make_builder, source, name):
    builders = {patch: make_builder(source=source, kubernetes=patch) for patch in ("v1.37.3", "v1.37.8", "v1.37.9")}
    assert len({builder.get_cache_key(f"{name}@{patch}") for patch, builder in builders.items()}) == 3
    assert len({builder.get_cache_key(name) for builder in builders.values()}) == 1


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_every_default_image_and_download_is_pinned_unless_no_source_is_known(architecture):
    variant = BuildVariant(load_recipes(ROOT), "upstream", architecture)
    assert variant.recipes.release == DEFAULT_VERSION
    unverified = list_unverified(variant, STANDARD_IMAGES, ["kubectl"])
    assert [line for line in unverified if not any(version in line for version in WITHOUT_KNOWN_CHECKSUM)] == []
    assert list_unverified(replace(variant, source="source"), STANDARD_IMAGES, ["kubectl"]) == []


def test_unpinned_base_images_and_patches_are_listed():
    variant = BuildVariant(replace(load_recipes(ROOT, "v1.37.9"), digests={}), "upstream", detect_architecture())
    assert [line.split()[0] for line in list_unverified(variant, ["agent"], ["kubectl"], "v1.37.9")] == [
        "docker.io/library/debian:trixie-slim",
        KUBECTL.replace("v1.37.2", "v1.37.9"),
    ]
    assert len(list_unverified(replace(variant, source="source"), ["kubelet@v1.37.9", "kube-proxy@v1.37.9"])) == 1


@pytest.mark.parametrize("algorithm", ["sha256", "sha512"])
def test_pin_overrides_the_published_checksum_and_an_earlier_download(upstream, make_builder, pins, algorithm):
    upstream.publish_file(KUBECTL, b"changed")
    make_builder().build_binary("kubectl")
    pins[KUBECTL] = f"{algorithm}:{hashlib.new(algorithm, b'released').hexdigest()}"
    with pytest.raises(ImageError, match="Checksum mismatch"):
        make_builder().build_binary("kubectl")
    upstream.serve(KUBECTL_PATH, b"released")
    assert make_builder().build_binary("kubectl").read_bytes() == b"released"


def test_refresh_rebuilds_the_images_on_the_pinned_debian_image_with_its_updates(make_builder):
    builder = make_builder(source="upstream")
    keys = {name: builder.get_cache_key(name) for name in ("agent", "api-proxy", "pause")}
    refreshed = make_builder(source="upstream", refresh=True)
    assert [name for name, key in keys.items() if refreshed.get_cache_key(name) != key] == ["agent", "api-proxy"]
    for name, recipe in builder.recipes.recipes.items():
        if recipe.base == "debian" and not recipe.upstream and not name.startswith("lab-"):
            assert b"apt-get upgrade" in (builder.recipes.get_recipe_dir(name) / "Dockerfile").read_bytes()


def test_containerd_comes_from_the_static_release(upstream, make_builder):
    [download] = [download for download in make_builder().recipes.downloads if download.module == "containerd"]
    content = make_tgz({"ctr": b"other"} | {f"bin/{name}": name.encode() for name in download.programs})
    upstream.publish_file(download.url.format(architecture=detect_architecture()), content, "{file}.sha256sum")
    assert make_builder().build_binary("ctr").read_bytes() == b"ctr"


def test_short_outage_neither_fails_a_download_nor_selects_a_source_build(upstream, make_builder):
    upstream.publish_file(KUBECTL, b"released")
    upstream.outages = {"/v2/": 2, KUBECTL_PATH: 3, f"{KUBECTL_PATH}.sha256": 1}
    builder = make_builder()
    assert builder.choose_source(["etcd"]) == "upstream"
    assert builder.build_binary("kubectl").read_bytes() == b"released"


@pytest.mark.parametrize(("status", "attempts"), [(503, 4), (429, 4), (404, 1), (403, 1)])
def test_only_temporary_failures_are_retried(upstream, make_builder, status, attempts):
    upstream.statuses[KUBECTL_PATH] = status
    with pytest.raises(ImageError, match=str(status)):
        make_builder(source="upstream").build_binary("kubectl")
    assert len(upstream.requests) == attempts


def test_fallback_to_source_is_reported(upstream, make_builder):
    upstream.statuses["/v2/"] = 503
    updates = []
    assert make_builder(report=updates.append).choose_source(["etcd"]) == "source"
    assert upstream.url in updates[0].detail


def test_pull_is_retried(upstream, make_builder, tmp_path):
    upstream.publish_image(NGINX, {detect_architecture(): make_image(tmp_path, detect_architecture())})
    upstream.statuses["/v2/docker.io/"] = 503

    def end_outage(update):
        if update.detail.startswith("retrying"):
            upstream.statuses.clear()

    assert make_builder(report=end_outage).build(["nginx"])["nginx"].origin == "pull"
