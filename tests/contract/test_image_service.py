"""The image service between a gRPC client, a real containerd, and a stand-in for Docker with the containerd store."""

from __future__ import annotations

import hashlib
import http.server
import io
import json
import os
import socketserver
import subprocess
import tarfile
import tempfile
import threading
from pathlib import Path

import grpc
import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.variant import detect_architecture
from fairlead_cli.images import archive

pytestmark = [pytest.mark.root, pytest.mark.external, pytest.mark.timeout(1800)]  # compiles containerd

CONFIG = """version = 3
imports = []
disabled_plugins = ["io.containerd.internal.v1.opt"]
"""
START = """mount -t tmpfs run /run && mount -t tmpfs etc /etc && ln -s "$PWD/docker.sock" /run/docker.sock &&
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


class Node:
    """Docker's responses by path, and a connection to the image service."""

    def __init__(self, channel: grpc.Channel) -> None:
        self.responses: dict[str, bytes] = {}
        self.channel = channel

    def call(self, method: str, image: str) -> bytes:
        request = bytes([0x0A, len(image) + 2, 0x0A, len(image)]) + image.encode()
        return self.channel.unary_unary(f"/runtime.v1.ImageService/{method}")(request, timeout=120, wait_for_ready=True)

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
    programs = [str(builder.build_binary(name).parent) for name in ("image-service", "containerd", "ctr")]
    with (
        tempfile.TemporaryDirectory() as directory,  # a socket's path must be short
        socketserver.UnixStreamServer(f"{directory}/docker.sock", Docker) as docker,
        grpc.insecure_channel(f"unix://{directory}/images.sock", [("grpc.default_authority", "localhost")]) as channel,
    ):
        node = Node(channel)
        Path(directory, "config.toml").write_text(CONFIG, encoding="utf-8")
        threading.Thread(target=docker.serve_forever, daemon=True).start()
        environment = {"PATH": os.pathsep.join([*programs, os.environ["PATH"]])}
        process = subprocess.Popen(["unshare", "--mount", "--net", "sh", "-c", START], cwd=directory, env=environment)
        try:
            yield node
            process.terminate()
            assert process.wait(timeout=60) == 0
        finally:
            process.kill()
            docker.shutdown()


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
