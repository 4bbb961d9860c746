"""`fairlead images sbom` and the check for Debian security updates, against a controller with a real image store."""

from __future__ import annotations

import gzip
import hashlib
import json
import lzma
import socket
import threading
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from fairlead.api.v1 import images_pb2
from fairlead_cli.builder.upstream.locations import locate_security_archive
from fairlead_cli.connection.client import Client, run_with_client
from fairlead_cli.images import archive
from fairlead_cli.update import debian
from fairlead_cli.update.debian import DebianUpdates
from fairlead_controller.images import installed_packages
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_controller.plan import catalog
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.images.fleet_images import SmallImage, upload_image
from fairlead_testing.images.small_bundle import build_image
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.layout import StorageLayout
from fairlead_wire.security.identity import Role

pytestmark = pytest.mark.slow

RELEASE = catalog.get_kubernetes_release("v1.37.2")
KUBELET = RELEASE.get_image(catalog.KUBELET)
OLD, NEW = "3.5.1-1", "3.5.1-1+deb13u1"
BASE = {"/etc/os-release": b"ID=debian\nVERSION_ID=13\n", "/filler": bytes(600_000)}


def list_packages(**versions: str) -> bytes:
    return "".join(f"Package: {name}\nVersion: {version}\n\n" for name, version in versions.items()).encode()


def install(**versions: str) -> dict[str, bytes]:
    return {"/var/lib/dpkg/status": list_packages(**versions)}


@dataclass
class Registry:
    """Stores images in the fleet's registry."""

    controller: ThreadedServer
    directory: Path

    def add(
        self, reference: str, *layers: Mapping[str, bytes], key: str = "key", architecture: str = "amd64"
    ) -> archive.Image:
        """Store an image. Only images that Fairlead built have a `key`."""
        image = build_image(self.directory, "image", BASE, *layers, key=key, architecture=architecture).image
        return self.store(reference, image)

    def store(self, reference: str, image: archive.Image) -> archive.Image:
        blobs = {f"sha256:{blob.digest}": blob.path.read_bytes() for blob in (image.config, *image.layers)}
        manifest = archive.encode_canonical_json(archive.build_manifest(image))
        self.controller.do(upload_image(self.controller.server.images, reference, SmallImage(manifest, blobs)))
        return image


@pytest.fixture
def registry(beside: ThreadedServer, tmp_path: Path) -> Registry:
    async def enable_registry() -> None:
        beside.server.images.set_registry_endpoint("192.0.2.10:7072")

    beside.do(enable_registry())
    return Registry(beside, tmp_path / "blobs")


@pytest.fixture
def kubelet(registry: Registry) -> archive.Image:
    """The kubelet's image. Request this fixture before `cluster`, so that the cluster pins the build."""
    return registry.add(KUBELET, install(libssl=OLD, bash="4"), install(libssl=OLD, bash="5"), {"/kubelet": b"1"})


@pytest.fixture
def mirror(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The path of the amd64 index on a Debian mirror, whose security archive has a newer libssl."""
    index = tmp_path / "mirror/debian-security/dists/trixie-security/main/binary-amd64/Packages.xz"
    index.parent.mkdir(parents=True)
    index.write_bytes(lzma.compress(list_packages(libssl=NEW, bash="5") + list_packages(libssl=OLD)))
    with ThreadingHTTPServer(
        ("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path / "mirror")
    ) as site:
        threading.Thread(target=site.serve_forever, args=[0.01], daemon=True).start()
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        monkeypatch.setenv("FAIRLEAD_DEBIAN_MIRROR", f"http://127.0.0.1:{site.server_port}/debian/")
        yield index
        site.shutdown()


@pytest.fixture(autouse=True)
def patient_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(debian, "TIMEOUT_SECONDS", 60.0)


def find_updates(context: str = "test", cluster: str = "lab") -> DebianUpdates:
    return run_with_client(context, lambda client: debian.find_debian_updates(client, cluster))


def read_versions(sbom: str) -> dict[str, str]:
    return {component["name"]: component["version"] for component in json.loads(sbom)["components"]}


def test_sbom_describes_the_pinned_build_and_not_a_newer_import(registry, kubelet, cluster, fairlead: Run) -> None:
    registry.add(KUBELET, install(libssl=NEW))
    result = fairlead("images", "sbom", KUBELET, "--cluster", cluster)
    assert read_versions(result.out) == {"libssl": OLD, "bash": "5", "debian": "13"}
    assert add_build_tag(KUBELET, [kubelet.config.digest]).endswith(
        json.loads(result.out)["metadata"]["component"]["version"]
    )


def test_sbom_names_missing_images_and_omits_pushed_images(registry, kubelet, cluster, fairlead: Run) -> None:
    registry.add("fairlead/agent:0.1.0", install(python3="3.13"))
    registry.add("shop:1", install(shop="1"))
    result = fairlead("images", "sbom")
    names = read_versions(result.out).keys()
    assert result.code == 0
    assert names == {"docker.io/fairlead/agent", "docker.io/fairlead/kubelet", "bash", "debian", "libssl", "python3"}
    assert (RELEASE.get_image(catalog.ETCD) in result.err, catalog.CONTROLLER_REPOSITORY in result.err) == (True, True)
    assert registry.controller.server.calls.methods.count("/fairlead.api.v1.ImageService/GetRunningLayer") == 5


def test_sbom_has_one_file_for_each_build(registry, kubelet, cluster, spec: Path, fairlead: Run) -> None:
    rebuilt = registry.add(KUBELET, install(libssl=NEW))
    registry.controller.agent("two-1")
    spec.write_text(spec.read_text().replace("lab", "two"))
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    paths = fairlead("images", "sbom", "--out-dir", "all").out.split()
    assert {path: read_versions(Path(path).read_text())["libssl"] for path in paths} == {
        f"all/kubelet-{kubelet.config.digest[:12]}.linux-amd64.cdx.json": OLD,
        f"all/kubelet-{rebuilt.config.digest[:12]}.linux-amd64.cdx.json": NEW,
    }
    assert (
        fairlead("images", "sbom", "--cluster", "two", "--out-dir", "two").out == "two/kubelet.linux-amd64.cdx.json\n"
    )


def test_sbom_rejects_a_selection_without_images(kubelet, cluster, fairlead: Run) -> None:
    for arguments in (["shop"], ["etcd"], ["--platform", "arm64", "kubelet"], ["--cluster", "other"]):
        result = fairlead("images", "sbom", *arguments)
        assert (result.code, result.out) == (1, ""), arguments


def test_sbom_fails_for_a_corrupted_layer(registry, kubelet, cluster, fairlead: Run) -> None:
    digest = f"sha256:{kubelet.layers[2].digest}"
    path = StorageLayout(registry.controller.server.images.directory).get_blob_path(digest)
    path.write_bytes(path.read_bytes().replace(b"bash", b"dash"))
    result = fairlead("images", "sbom")
    assert (result.code, result.out, digest in result.err) == (1, "", True)


def test_a_compressed_layer_is_reported(registry, kubelet, cluster, fairlead: Run, mirror) -> None:
    layer = archive.add_blob(registry.directory, gzip.compress(kubelet.layers[1].path.read_bytes()))
    registry.store("fairlead/agent:0.1.0", replace(kubelet, layers=(layer,)))
    result = fairlead("images", "sbom", "agent")
    assert (result.code, "Warning" in result.err) == (0, True)
    assert layer.digest in find_updates().failure


def test_only_layers_of_running_images_are_sent(registry, kubelet, cluster) -> None:
    pushed = registry.add("shop:1", {"/private": b"1"})
    registry.controller.context("viewer", Role.VIEWER)

    async def download(client: Client, digest: str) -> bytes:
        request = images_pb2.GetRunningLayerRequest(digest=f"sha256:{digest}")
        return b"".join([response.data async for response in client.stream(client.images.GetRunningLayer, request)])

    base = kubelet.layers[0].digest
    assert hashlib.sha256(run_with_client("viewer", partial(download, digest=base))).hexdigest() == base
    for digest in (pushed.layers[1].digest, pushed.config.digest, "0" * 64, "invalid"):
        with pytest.raises(Missing):
            run_with_client("viewer", partial(download, digest=digest))


def test_updates_are_found_until_a_rebuild_is_applied(registry, kubelet, cluster, mirror, fairlead: Run) -> None:
    registry.controller.context("viewer", Role.VIEWER)
    registry.add(RELEASE.get_image(catalog.KUBE_PROXY), install(libssl=OLD), key="")
    registry.add(KUBELET, install(libssl=NEW))
    assert find_updates("viewer") == DebianUpdates({"kubelet": ("libssl",)})
    assert "/fairlead.api.v1.ImageService/GetRunningLayer" not in registry.controller.server.calls.methods
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert find_updates("viewer") == DebianUpdates()


def test_updates_come_from_the_index_of_the_nodes_architecture(registry, spec, mirror: Path, fairlead: Run) -> None:
    for reference in RELEASE.images.values():
        registry.add(reference, architecture="arm64")
    registry.add(KUBELET, install(libssl=OLD, bash="5"), architecture="arm64")
    registry.controller.agent("lab-1", architecture="arm64")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    index = mirror.parent.with_name("binary-arm64") / mirror.name
    index.parent.mkdir()
    index.write_bytes(lzma.compress(list_packages(bash="6")))
    assert find_updates() == DebianUpdates({"kubelet": ("bash",)})


def test_an_unusable_index_is_a_failure(kubelet, cluster, mirror: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(debian, "MAX_INDEX_BYTES", 1000)
    for content in (b"<html>not an index</html>", mirror.read_bytes()[:-20], lzma.compress(bytes(2000)), None):
        mirror.unlink()
        if content:
            mirror.write_bytes(content)
        updates = find_updates()
        assert (updates.packages, "Packages.xz" in updates.failure) == ({}, True)


def test_a_silent_mirror_is_a_failure(kubelet, cluster, mirror, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(debian, "TIMEOUT_SECONDS", 0.5)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        monkeypatch.setenv("FAIRLEAD_DEBIAN_MIRROR", f"http://127.0.0.1:{listener.getsockname()[1]}/debian")
        assert find_updates().failure


def test_unreadable_builds_are_a_failure(registry, kubelet, cluster, mirror, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(installed_packages, "MAX_STATUS_BYTES", 10)
    assert kubelet.layers[2].digest in find_updates().failure
    registry.controller.do(registry.controller.server.images.delete(ImageDeletion(KUBELET, force=True)))
    assert "kubelet" in find_updates().failure
    assert "other" in find_updates(cluster="other").failure


def test_the_security_archive_is_next_to_the_mirror() -> None:
    assert locate_security_archive({}) == "http://deb.debian.org/debian-security"
    for mirror in ("https://example.com", "https://example.com/debian/"):
        location = locate_security_archive({"FAIRLEAD_DEBIAN_MIRROR": mirror})
        assert location == "https://example.com/debian-security"
    with pytest.raises(Invalid) as caught:
        locate_security_archive({"FAIRLEAD_DEBIAN_MIRROR": "https://anna:secret@example.com/debian"})
    assert "secret" not in str(caught.value)
