"""The image service between a gRPC client, a real containerd, and stand-ins for Docker and for registries."""

from __future__ import annotations

import ctypes
import hashlib
import http.server
import io
import json
import os
import secrets
import shutil
import socket
import socketserver
import struct
import subprocess
import tarfile
import tempfile
import threading
from contextlib import closing, contextmanager
from pathlib import Path

import grpc
import pytest

from fairlead.agent.v1 import images_pb2
from fairlead_agent.images.sources import ExternalRegistry, FleetImage, ImageSources, parse_image_sources
from fairlead_agent.pod_runtime.pull_sources import build_pull_sources
from fairlead_agent.pod_runtime.settings import DockerSettings
from fairlead_agent.runtime.port import Login
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.variant import detect_architecture
from fairlead_cli.images import archive
from fairlead_testing.images.fleet_images import compute_digest
from fairlead_testing.images.small_registry import SmallRegistry
from fairlead_testing.network_namespaces import listen_in_process
from fairlead_wire.images.tenant_names import PRIVATE_LAYER_TRAILER
from fairlead_wire.protocol.pod_runtimes import (
    CONTAINERD_HOME,
    CONTAINERD_HOSTS,
    CONTAINERD_PREFERRED_HOSTS,
    CONTAINERD_PULL_SOURCES,
    CONTAINERD_SOURCES_MARKER,
)

pytestmark = [pytest.mark.root, pytest.mark.external, pytest.mark.timeout(1800)]  # compiles containerd

SO_ATTACH_FILTER, SO_DETACH_FILTER = 26, 27
UNREACHABLE = "127.0.0.1:1"
PRIVATE = "lab.fairlead.internal/shop/web"
CONFIG = f"""version = 3
imports = []
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.cri.v1.images"]
use_local_image_pull = true
registry.config_path = "{CONTAINERD_PREFERRED_HOSTS}:{CONTAINERD_HOSTS}"
"""
CTR = f"""#!/bin/sh
[ -e {CONTAINERD_HOME}/ctr-hangs ] && exec sleep 600
exec "%s" "$@"
"""
START = f"""ip link set lo up && mount -t tmpfs opt /opt && ln -s "$PWD" {CONTAINERD_HOME} &&
mount -t tmpfs run /run && mount -t tmpfs etc /etc && ln -s "$PWD/docker.sock" /run/docker.sock &&
exec image-service --config config.toml --root /run/root --address /run/containerd/containerd.sock \
    --image-address "$PWD/images.sock" --pod-infra-container-image pause:1
"""


def build_tar(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


def build_layer(trailer: bytes = b"") -> bytes:
    return build_tar({"file": secrets.token_bytes()}) + trailer


def encode_field(number: int, value: bytes) -> bytes:
    """Encode a protobuf field of up to 16 KiB."""
    return bytes([number << 3 | 2, len(value) & 0x7F | 0x80, len(value) >> 7]) + value


class Node:
    """Docker's responses by path, and a connection to the image service."""

    def __init__(self, channel: grpc.Channel, home: Path) -> None:
        self.responses: dict[str, bytes] = {}
        self.channel = channel
        self.home = home
        self.pid = 0

    def call(self, method: str, image: str, login: str = "") -> bytes:
        request = encode_field(1, encode_field(1, image.encode()))
        if login:
            username, password = login.encode().split(b":")
            request += encode_field(2, encode_field(1, username) + encode_field(2, password))
        return self.channel.unary_unary(f"/runtime.v1.ImageService/{method}")(request, timeout=120, wait_for_ready=True)

    def locate(self, path: str) -> Path:
        return self.home / Path(path).relative_to(CONTAINERD_HOME)

    def write(self, path: str, text: str = "") -> Path:
        file = self.locate(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text, encoding="utf-8")
        return file

    def set_sources(self, sources: ImageSources) -> None:
        self.write(CONTAINERD_SOURCES_MARKER)
        self.write(CONTAINERD_PULL_SOURCES, build_pull_sources(sources, DockerSettings({})).render())

    def pull(self, name: str, login: str = "") -> str:
        """Return the reference from which the kubelet creates the container, and under which it records the pull."""
        return self.call("PullImage", name, login)[2:].decode()

    def describe_in_fleet(self, name: str, image_id: bytes) -> FleetImage:
        """Return the fleet's entry for an image in Docker, whose ID for it is the digest."""
        return FleetImage(json.loads(self.responses[f"/images/{name}/json"])["Id"], image_id.decode())

    def add_to_docker(self, name: str, content: bytes, *, has_layer: bool = True) -> bytes:
        """Add an image whose index also lists platforms that were not pulled, and return its ID."""
        files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

        def add(media_type: str, value: bytes | dict) -> dict:
            blob = value if isinstance(value, bytes) else json.dumps({"schemaVersion": 2, **value}).encode()
            digest = hashlib.sha256(blob).hexdigest()
            if has_layer or media_type != archive.LAYER_TYPE:
                files[f"blobs/sha256/{digest}"] = blob
            return {"mediaType": media_type, "digest": f"sha256:{digest}", "size": len(blob)}

        platform = {"os": "linux", "architecture": detect_architecture()}
        layer = add(archive.LAYER_TYPE, build_tar({"file": content}))
        config = add(archive.CONFIG_TYPE, platform | {"rootfs": {"type": "layers", "diff_ids": [layer["digest"]]}})
        manifest = add(archive.MANIFEST_TYPE, {"config": config, "layers": [layer]}) | {"platform": platform}
        absent = [
            manifest | {"digest": f"sha256:{'0' * 64}", "platform": platform | {"architecture": architecture}}
            for architecture in ("386", "arm")
        ]
        index = add(archive.INDEX_TYPE, {"manifests": [*absent, manifest]})
        index["annotations"] = {"io.containerd.image.name": name}
        files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": [index]}).encode()
        self.responses[f"/images/{name}/get"] = build_tar(files)
        inspected = {"Id": index["digest"], "Os": "linux", "Architecture": detect_architecture()}
        self.responses[f"/images/{name}/json"] = json.dumps(inspected).encode()
        return config["digest"].encode()


@pytest.fixture(scope="module")
def node():
    class Docker(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(200 if self.path in node.responses else 404)
            self.end_headers()
            self.wfile.write(node.responses.get(self.path, b""))

    builder = ImageBuilder(source="source")
    programs = [str(builder.build_binary(name).parent) for name in ("image-service", "containerd")]
    with (
        tempfile.TemporaryDirectory() as directory,  # a socket's path must be short
        socketserver.UnixStreamServer(f"{directory}/docker.sock", Docker) as docker,
        grpc.insecure_channel(f"unix://{directory}/images.sock", [("grpc.default_authority", "localhost")]) as channel,
    ):
        node = Node(channel, Path(directory))
        Path(directory, "config.toml").write_text(CONFIG, encoding="utf-8")
        node.write(f"{CONTAINERD_HOME}/ctr", CTR % builder.build_binary("ctr")).chmod(0o700)
        threading.Thread(target=docker.serve_forever, daemon=True).start()
        environment = {"PATH": os.pathsep.join([directory, *programs, os.environ["PATH"]])}
        process = subprocess.Popen(["unshare", "--mount", "--net", "sh", "-c", START], cwd=directory, env=environment)
        node.pid = process.pid
        try:
            node.call("ImageStatus", "started")
            yield node
            process.terminate()
            assert process.wait(timeout=60) == 0
        finally:
            process.kill()
            docker.shutdown()


@pytest.fixture
def start_registry(node):
    """A function that starts a registry with a new image, in containerd's network."""
    registries = []

    def start(login="", layer=b""):
        registries.append(SmallRegistry(layer or build_layer(), listen_in_process(node.pid)))
        registries[-1].login = login
        return registries[-1]

    yield start
    node.set_sources(ImageSources())
    shutil.rmtree(node.locate(CONTAINERD_PREFERRED_HOSTS), ignore_errors=True)
    for registry in registries:
        registry.close()


@contextmanager
def drop_packets(listener):
    """Attach a socket filter whose only instruction is "return 0"."""
    instruction = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
    listener.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", 1, ctypes.addressof(instruction)))
    yield
    listener.setsockopt(socket.SOL_SOCKET, SO_DETACH_FILTER, 0)


def assert_pulls_from(node, name, registry, login=""):
    for reference in (node.pull(name, login), name):
        assert registry.image_id.encode() in node.call("ImageStatus", reference)


def test_first_call_after_a_change_in_docker_returns_the_new_image(node):
    assert node.call("ImageStatus", "app:1") == b""
    first = node.add_to_docker("docker.io/library/app:1", b"first")
    assert first in node.call("ImageStatus", "app:1")
    second = node.add_to_docker("docker.io/library/app:1", b"second")
    assert second in node.call("ImageStatus", "app:1")
    assert first in node.call("ImageStatus", first.decode())


def test_removed_image_is_copied_again(node):
    image_id = node.add_to_docker("docker.io/library/removed:1", b"removed")
    node.call("ImageStatus", "removed:1")
    assert node.call("RemoveImage", "removed:1") == b""
    assert image_id in node.call("ImageStatus", "removed:1")


def test_image_with_a_missing_layer_is_left_to_the_kubelet_to_pull(node):
    node.add_to_docker("docker.io/library/broken:1", b"broken", has_layer=False)
    assert node.call("ImageStatus", "broken:1") == b""


def test_sandbox_image_keeps_its_tag_when_the_image_in_docker_changes(node):
    name = "docker.io/library/pause:1"
    image_id = node.add_to_docker(name, b"pause")
    assert image_id in node.call("ImageStatus", name)
    for has_layer in (False, True):
        node.add_to_docker(name, b"rebuilt pause", has_layer=has_layer)
        assert image_id in node.call("ImageStatus", name)


def test_errors_keep_their_code_and_text(node):
    with pytest.raises(grpc.RpcError, match="Invalid Name"):
        node.call("PullImage", "Invalid Name")
    with pytest.raises(grpc.RpcError) as caught:
        node.call("FutureMethod", "")
    assert caught.value.code() is grpc.StatusCode.UNIMPLEMENTED


@pytest.mark.parametrize("uses_tokens", [False, True])
def test_each_host_gets_only_its_own_credentials(node, start_registry, uses_tokens):
    upstream, private, mirror = start_registry("pod:secret"), start_registry("a:b"), start_registry("robot:new")
    mirror.uses_tokens = uses_tokens
    name = f"{upstream.address}/team/app:1"
    accesses = {
        upstream.address: ExternalRegistry((private.address, f"{mirror.address}/cache")),
        private.address: ExternalRegistry(login=Login("a", "b")),
        mirror.address: ExternalRegistry(login=Login("robot", "old"), pods=True),
    }
    node.set_sources(ImageSources(accesses=accesses))
    assert_pulls_from(node, name, upstream, "pod:secret")

    accesses[mirror.address] = ExternalRegistry(login=Login("robot", "new"), pods=True)
    node.set_sources(ImageSources(accesses=accesses))
    assert_pulls_from(node, name, mirror, "pod:secret")
    assert_pulls_from(node, f"{name}@{mirror.digest}", mirror)

    assert "/v2/cache/team/app/manifests/1" in mirror.paths
    assert private.paths
    assert private.authorizations == []
    assert set(upstream.authorizations) == {upstream.authorization}
    assert upstream.authorization not in mirror.authorizations


def test_fleet_image_precedes_mirrors_and_cannot_be_substituted_by_a_seed(node, start_registry):
    seed, fleet, mirror = start_registry(), start_registry(), start_registry()
    images = {"docker.io/library/shop:1": FleetImage(fleet.digest, fleet.image_id)}
    accesses = {"docker.io": ExternalRegistry((mirror.address,))}
    node.set_sources(ImageSources((seed.address, fleet.address), images, accesses))
    assert_pulls_from(node, "shop:1", fleet)
    assert_pulls_from(node, f"shop@{fleet.digest}", fleet)
    assert f"/v2/docker.io/library/shop/manifests/{fleet.digest}" in seed.paths
    assert_pulls_from(node, "shop:2", mirror)
    assert_pulls_from(node, f"shop:1@{mirror.digest}", mirror)


def test_own_images_come_only_from_the_fleet(node, start_registry):
    fleet, mirror = start_registry(), start_registry()
    images = {"docker.io/fairlead/tool:1": FleetImage(fleet.digest, fleet.image_id)}
    node.set_sources(ImageSources((fleet.address,), images, {"docker.io": ExternalRegistry((mirror.address,))}))
    assert_pulls_from(node, "fairlead/tool:1", fleet)
    with pytest.raises(grpc.RpcError, match="bundle import"):
        node.call("PullImage", "index.docker.io/fairlead/tool:2")
    assert mirror.paths == []


@pytest.fixture
def cache_private_image(node, start_registry):
    """A function that pulls a tenant's image with the given layers, and returns the fleet's registry."""

    def cache(*layers):
        fleet = start_registry(layer=layers[0])
        fleet.blobs |= {compute_digest(layer): layer for layer in layers}
        fleet.set_layers(*map(compute_digest, layers))
        node.set_sources(ImageSources((fleet.address,), {f"{PRIVATE}:1": FleetImage(fleet.digest, fleet.image_id)}))
        assert_pulls_from(node, f"{PRIVATE}:1", fleet)
        return fleet

    return cache


def assert_is_refused(node, name):
    with pytest.raises(grpc.RpcError, match="fairlead images ls"):
        node.pull(name)
    assert node.call("ImageStatus", name) == b""


def test_tenant_image_comes_only_from_the_fleet(node, start_registry):
    other = start_registry()
    node.set_sources(ImageSources(accesses={"lab.fairlead.internal": ExternalRegistry((other.address,))}))
    for name in (f"{PRIVATE}:2", f"{PRIVATE}@{other.digest}"):
        assert_is_refused(node, name)
    assert other.paths == []


@pytest.mark.parametrize("reference", ["same manifest", "diff ID", "chain ID", "blob"])
@pytest.mark.parametrize("path", ["app", "lab.fairlead.internal/blog/app"])
def test_tenant_layers_are_refused_in_another_image(node, start_registry, cache_private_image, reference, path):
    layers = [build_layer(PRIVATE_LAYER_TRAILER), build_layer(PRIVATE_LAYER_TRAILER)]
    base, top = map(compute_digest, layers)
    fleet = cache_private_image(*layers)
    other = start_registry(layer=build_layer(PRIVATE_LAYER_TRAILER))
    chain_id = compute_digest(f"{base} {top}".encode())
    diff_ids = {"same manifest": [base, top], "diff ID": [base], "chain ID": [chain_id], "blob": [top]}
    other.set_layers(*diff_ids[reference])
    assert_is_refused(node, f"{other.address}/{path}:1")
    assert_is_refused(node, f"{other.address}/{path}@{other.digest}")
    for name in (f"{PRIVATE}:1", f"{PRIVATE}@{fleet.digest}", f"{fleet.address}/{PRIVATE}:1"):
        assert_pulls_from(node, name, fleet)


def test_tenant_layer_stays_private_until_its_last_snapshot_is_deleted(node, start_registry, cache_private_image):
    layer = build_layer(PRIVATE_LAYER_TRAILER)
    digest = compute_digest(layer)
    root = Path(f"/proc/{node.pid}/root/run/root")
    fleet = cache_private_image(layer)
    next(root.glob(f"*/blobs/{digest.replace(':', '/')}")).unlink()  # as with `discard_unpacked_layers`
    cache_private_image(build_layer(PRIVATE_LAYER_TRAILER))
    assert_is_refused(node, fleet.reference)

    assert (root / "private-layers" / digest).exists()
    node.call("RemoveImage", fleet.image_id)
    cache_private_image(build_layer(PRIVATE_LAYER_TRAILER))
    assert not (root / "private-layers" / digest).exists()


@pytest.mark.parametrize("trailer", [PRIVATE_LAYER_TRAILER, b""], ids=["member", "admin without the CLI"])
def test_tenant_copy_does_not_block_the_public_image(node, start_registry, cache_private_image, trailer):
    layer = build_layer()
    cache_private_image(layer + trailer)
    upstream = start_registry(layer=layer)
    assert_pulls_from(node, upstream.reference, upstream)


@pytest.mark.parametrize("listed", ["", "docker.io/library/other:1", f"{PRIVATE}:1"])
def test_tenant_image_on_the_node_runs_if_the_fleet_does_not_list_it(node, cache_private_image, listed):
    """A restored controller does not know the images and platforms that were pushed after its backup."""
    fleet = cache_private_image(build_layer(PRIVATE_LAYER_TRAILER))
    names = (f"{PRIVATE}:1", f"{PRIVATE}@{fleet.digest}")
    for name in names:
        assert_pulls_from(node, name, fleet)
    node.set_sources(ImageSources((UNREACHABLE,), {listed: FleetImage("", "")} if listed else {}))
    for name in names:
        assert fleet.image_id.encode() in node.call("ImageStatus", name)
        assert_pulls_from(node, name, fleet)  # `imagePullPolicy: Always`
        assert node.pull(name) != fleet.image_id  # The kubelet would require the recorded name.
    for name in (f"lab.fairlead.internal/blog/web@{fleet.digest}", f"{fleet.address}/{PRIVATE}@{fleet.digest}"):
        assert_is_refused(node, name)


def test_deleted_tenant_tag_cannot_run_from_the_cache(node, cache_private_image):
    fleet = cache_private_image(build_layer(PRIVATE_LAYER_TRAILER))
    deleted = images_pb2.FleetImage(reference=f"{PRIVATE}:1", is_deleted=True)
    node.set_sources(parse_image_sources(images_pb2.ImageSources(unavailable_images=[deleted])))
    assert_is_refused(node, f"{PRIVATE}:1")
    assert node.call("ImageStatus", fleet.image_id) != b""  # for running containers and garbage collection


def test_pinned_tenant_image_still_runs_after_a_push_to_its_tag(node, cache_private_image):
    old = cache_private_image(build_layer(PRIVATE_LAYER_TRAILER))
    pinned = f"{PRIVATE}:1@{old.digest}"
    assert_pulls_from(node, pinned, old)
    new = cache_private_image(build_layer(PRIVATE_LAYER_TRAILER))
    assert_pulls_from(node, pinned, old)
    assert_pulls_from(node, f"{PRIVATE}:1", new)


def test_failed_pull_reports_the_error_of_every_source(node, start_registry):
    mirror = start_registry("robot:secret")
    node.set_sources(ImageSources(accesses={"localhost:1": ExternalRegistry((mirror.address,))}))
    with pytest.raises(grpc.RpcError, match=f"connection refused.*{mirror.address}/app:1.*no basic auth credentials"):
        node.call("PullImage", "localhost:1/app:1")


@pytest.mark.parametrize("state", ["unreachable", "not running", "other platform"])
def test_public_image_never_replaces_a_pushed_one(node, start_registry, state):
    fleet, mirror, upstream = start_registry(), start_registry(), start_registry()
    name = f"{upstream.address}/shop:1"
    images = {name: FleetImage("", "") if state == "other platform" else FleetImage(fleet.digest, fleet.image_id)}
    accesses = {upstream.address: ExternalRegistry((mirror.address,))}
    if state == "unreachable":
        node.set_sources(ImageSources((UNREACHABLE,), images, accesses))
    else:
        node.set_sources(ImageSources(accesses=accesses, unavailable_images=images))
    with pytest.raises(grpc.RpcError, match="fairlead images ls"):
        node.pull(name)
    assert node.call("ImageStatus", name) == b""
    assert mirror.paths == upstream.paths == []


@pytest.mark.parametrize("is_pinned", [False, True])
def test_bundled_or_pinned_image_comes_from_its_registry_if_the_fleet_is_unreachable(node, start_registry, is_pinned):
    fleet, upstream = start_registry(), start_registry()
    name = f"{upstream.address}/busybox:1"
    bundled = FleetImage(fleet.digest, fleet.image_id, is_public=True)
    image = FleetImage(upstream.digest, upstream.image_id) if is_pinned else bundled
    node.set_sources(ImageSources((UNREACHABLE,), {name: image}))
    assert_pulls_from(node, f"{name}@{upstream.digest}" if is_pinned else name, upstream)


def test_image_on_the_node_is_pulled_without_a_request(node, start_registry):
    fleet = start_registry()
    images = {f"docker.io/library/local:{tag}": FleetImage(fleet.digest, fleet.image_id) for tag in (1, 2)}
    node.set_sources(ImageSources((fleet.address,), images))
    assert_pulls_from(node, "local:1", fleet)
    fleet.paths.clear()
    for name in ("local:1", "local:2", f"local@{fleet.digest}"):
        assert_pulls_from(node, name, fleet)
    assert fleet.paths == []


@pytest.mark.parametrize("is_public", [False, True])
def test_tag_is_reported_as_missing_after_a_push_of_another_image(node, start_registry, is_public):
    """With `IfNotPresent`, the kubelet pulls only a missing image."""
    upstream, fleet = start_registry(), start_registry()
    name = f"docker.io/library/replaced:{is_public}"
    node.set_sources(ImageSources(accesses={"docker.io": ExternalRegistry((upstream.address,))}))
    assert_pulls_from(node, name, upstream)
    node.set_sources(ImageSources((fleet.address,), {name: FleetImage(fleet.digest, fleet.image_id, is_public)}))
    assert (node.call("ImageStatus", name) != b"") == is_public
    assert upstream.image_id.encode() in node.call("ImageStatus", upstream.image_id)
    assert_pulls_from(node, name, fleet)


@pytest.mark.parametrize("is_public", [False, True])
def test_only_a_pushed_image_comes_from_a_holder_while_the_controller_is_down(node, start_registry, is_public):
    holder, upstream = start_registry(), start_registry()
    name = f"docker.io/library/held:{is_public}"
    accesses = {"docker.io": ExternalRegistry((upstream.address,))}
    images = {name: FleetImage(holder.digest, holder.image_id, is_public)}
    node.set_sources(ImageSources((UNREACHABLE,), images, accesses, holders=(holder.address,)))
    assert_pulls_from(node, name, upstream if is_public else holder)


def test_incomplete_image_on_the_node_does_not_satisfy_a_pull(node):
    name = "docker.io/library/incomplete:1"
    image_id = node.add_to_docker(name, b"incomplete", has_layer=False)
    node.set_sources(ImageSources((UNREACHABLE,), {name: node.describe_in_fleet(name, image_id)}))
    assert node.call("ImageStatus", name) == b""
    with pytest.raises(grpc.RpcError, match="connection refused"):
        node.pull(name)


def test_addon_image_in_docker_satisfies_a_pull_and_still_returns_after_its_removal(node):
    name = "docker.io/fairlead/addon:1-build.0123456789ab"
    image_id = node.add_to_docker(name, b"add-on")
    node.set_sources(ImageSources((UNREACHABLE,), {name: node.describe_in_fleet(name, image_id)}))
    assert image_id in node.call("ImageStatus", node.pull(name))
    node.call("RemoveImage", image_id.decode())
    assert image_id in node.call("ImageStatus", name)


def test_kubelet_records_no_pull_under_the_id_of_a_fleet_image(node, start_registry):
    """With such a record, the kubelet would deny the image to add-ons, which use another name and no credentials."""
    fleet, private = start_registry(), start_registry("pod:secret")
    images = {"docker.io/library/traefik:v3": FleetImage(fleet.digest, fleet.image_id, is_public=True)}
    node.set_sources(ImageSources((fleet.address,), images))
    for name in ("traefik:v3", f"{fleet.address}/any/name:1"):
        reference = node.pull(name, "pod:secret")
        assert reference != fleet.image_id
        assert fleet.image_id.encode() in node.call("ImageStatus", reference)
    assert node.pull(private.reference, "pod:secret") == private.image_id


def test_mirror_that_dropped_packets_is_tried_last(node, start_registry):
    upstream = start_registry()
    listener = listen_in_process(node.pid)
    mirror_address = f"127.0.0.1:{listener.getsockname()[1]}"
    settings = f'server = "http://{mirror_address}"\ndial_timeout = "3s"'
    node.write(f"{CONTAINERD_PREFERRED_HOSTS}/{mirror_address}/hosts.toml", settings)
    node.set_sources(ImageSources(accesses={upstream.address: ExternalRegistry((mirror_address,))}))
    with drop_packets(listener):
        assert_pulls_from(node, f"{upstream.address}/app:1", upstream)

    with closing(SmallRegistry(build_tar({"file": b"mirror"}), listener)) as mirror:
        assert_pulls_from(node, f"{upstream.address}/app:2", upstream)
        assert mirror.paths == []
        upstream.login = "nobody:knows"
        assert_pulls_from(node, f"{upstream.address}/app:3", mirror)
        upstream.login = ""
        assert_pulls_from(node, f"{upstream.address}/app:4", mirror)


def test_pull_continues_if_ctr_hangs(node, start_registry):
    """Tagging the mirror's image hangs, and then the cleanup after that failure."""
    mirror, upstream = start_registry(), start_registry()
    node.set_sources(ImageSources(accesses={upstream.address: ExternalRegistry((mirror.address,))}))
    switch = node.write(f"{CONTAINERD_HOME}/ctr-hangs")
    try:
        assert_pulls_from(node, f"{upstream.address}/app:1", upstream)
    finally:
        switch.unlink()


def test_sources_are_deleted_after_a_rollback_of_the_agent(node, start_registry):
    mirror, upstream = start_registry(), start_registry()
    node.set_sources(ImageSources(accesses={upstream.address: ExternalRegistry((mirror.address,))}))
    hosts = node.write(
        f"{CONTAINERD_PREFERRED_HOSTS}/{upstream.address}/hosts.toml", f'server = "http://{UNREACHABLE}"'
    )
    node.locate(CONTAINERD_SOURCES_MARKER).unlink()
    assert_pulls_from(node, f"{upstream.address}/app:1", upstream)
    assert not hosts.exists()
    assert not node.locate(CONTAINERD_PULL_SOURCES).exists()
