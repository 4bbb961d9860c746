"""A local stand-in for upstream's registries and download sites, with the same URL layout and file formats."""

from __future__ import annotations

import base64
import gzip
import hashlib
import http.server
import json
import shutil
import socket
import ssl
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from fairlead_cli.builder import layers
from fairlead_cli.builder.upstream.locations import DOWNLOAD_MIRROR_VARIABLE, REGISTRY_MIRROR_VARIABLE
from fairlead_cli.images import archive
from fairlead_testing.network_namespaces import listen_in_container
from fairlead_wire.images.references import normalize_reference

TOKEN_BYTES = 5000  # more than one atomic write to a pipe
CLEARSIGNED = """-----BEGIN PGP SIGNED MESSAGE-----
Hash: SHA512

{}
-----BEGIN PGP SIGNATURE-----

c3RhbmQtaW4=
-----END PGP SIGNATURE-----
"""


@dataclass
class PullLimits:
    """Docker Hub's tokens and pull limits, as an `intercept`. Every request to the registry requires a token.

    `remaining` has the pulls of each user, or of "" for anonymous callers. Only a GET request for a manifest counts.
    HEAD succeeds even if no pull remains.
    """

    remaining: dict[str, int]
    passwords: dict[str, str] = field(default_factory=dict)

    def __call__(self, request: http.server.BaseHTTPRequestHandler) -> tuple[int, dict, bytes] | None:
        path = urlsplit(request.path).path
        scheme, _, credential = request.headers.get("Authorization", "").partition(" ")
        if path == "/token":
            user, _, password = base64.b64decode(credential).decode().partition(":")
            if self.passwords.get(user, "") != password:
                return 401, {}, b""
            return 200, {}, json.dumps({"token": f"{user}.{'t' * TOKEN_BYTES}"}).encode()
        if not path.startswith("/v2/"):
            return None
        if scheme != "Bearer":
            origin = (
                f"{'https' if isinstance(request.connection, ssl.SSLSocket) else 'http'}://{request.headers['Host']}"
            )
            return 401, {"WWW-Authenticate": f'Bearer realm="{origin}/token",service="registry"'}, b""
        user = credential.partition(".")[0]
        if "/manifests/" in path:
            request.extra_headers = {"RateLimit-Remaining": f"{self.remaining[user]};w=21600"}
            if request.command == "GET":
                if not self.remaining[user]:
                    return 429, {}, b""
                self.remaining[user] -= 1
        return None


@dataclass
class UpstreamServer:
    """The content of the stand-in. `statuses` overrides the response to paths that start with a prefix.

    `outages` has the number of requests for a path that fail before one succeeds. `intercept` receives each request
    first, and may return a status, headers and a body to send instead.
    """

    directory: Path
    url: str = ""
    files: dict[str, tuple[Path, str]] = field(default_factory=dict)
    statuses: dict[str, int] = field(default_factory=dict)
    outages: dict[str, int] = field(default_factory=dict)
    requests: list[str] = field(default_factory=list)
    intercept: Callable[[http.server.BaseHTTPRequestHandler], tuple[int, dict, bytes] | None] = lambda request: None

    @property
    def environment(self) -> dict[str, str]:
        """The variables that direct the image builder to this server."""
        return {REGISTRY_MIRROR_VARIABLE: self.url, DOWNLOAD_MIRROR_VARIABLE: self.url}

    def publish_file(self, url: str, content: bytes, checksums: str = "{file}.sha256") -> str:
        """Serve a released file and its checksum, and return its digest. `checksums` is as in `Download`."""
        parent, _, name = url.partition(":/")[2].rpartition("/")
        digest = self.serve(f"{parent}/{name}", content).digest
        # Kubernetes and Helm publish only the digest, runc a signed list, and the others the output of `sha256sum`.
        text = digest if parent.startswith(("/dl.k8s.io/", "/get.helm.sh")) else f"{digest}  {name}\n"
        if "{file}" not in checksums:
            text = CLEARSIGNED.format(f"{'0' * 64}  {name}le\n{text}{'1' * 64}  source.tar.xz")
        self.serve(f"{parent}/{checksums.format(file=name)}", text.encode())
        return f"sha256:{digest}"

    def publish_image(self, reference: str, images: Mapping[str, archive.Image]) -> str:
        """Serve images by architecture as one multi-platform index with gzip layers, and return its digest."""
        repository, _, tag = normalize_reference(reference).rpartition(":")
        manifests = []
        for architecture, image in images.items():
            config = self._serve_blob(repository, read_blob(image.config), archive.CONFIG_TYPE)
            blobs = [
                self._serve_blob(repository, gzip.compress(read_blob(layer), 1, mtime=0), f"{archive.LAYER_TYPE}+gzip")
                for layer in image.layers
            ]
            manifest = {"mediaType": archive.MANIFEST_TYPE, "config": config, "layers": blobs}
            platform = {"os": "linux", "architecture": architecture}
            manifests.append(self._serve_manifest(repository, manifest) | {"platform": platform})
        digest = self._serve_manifest(repository, {"mediaType": archive.INDEX_TYPE, "manifests": manifests})["digest"]
        self.files[f"/v2/{repository}/manifests/{tag}"] = self.files[f"/v2/{repository}/manifests/{digest}"]
        return digest

    def serve(self, path: str, content: bytes, media_type: str = "application/octet-stream") -> archive.Blob:
        """Serve content at a path."""
        blob = archive.add_blob(self.directory, content)
        self.files[path] = blob.path, media_type
        return blob

    def _serve_blob(self, repository: str, content: bytes, media_type: str) -> dict:
        path = f"/v2/{repository}/blobs/sha256:{hashlib.sha256(content).hexdigest()}"
        return self.serve(path, content).to_descriptor(media_type)

    def _serve_manifest(self, repository: str, document: dict) -> dict:
        content = archive.encode_canonical_json({"schemaVersion": 2, **document})
        path = f"/v2/{repository}/manifests/sha256:{hashlib.sha256(content).hexdigest()}"
        return self.serve(path, content, document["mediaType"]).to_descriptor(document["mediaType"])


def make_image(directory: Path, architecture: str, content: bytes = b"") -> archive.Image:
    """Create an image with one layer and one file."""
    layers.write_layer({"/program": layers.LayerFile(architecture.encode() + content)}, directory / "layer")
    layer = archive.adopt_blob(directory, directory / "layer")
    config = archive.build_image_config({"Cmd": ["/program"]}, [layer], architecture, "upstream")
    return archive.Image(archive.add_blob(directory, archive.encode_canonical_json(config)), (layer,), ())


def read_blob(blob: archive.Blob) -> bytes:
    """Return the content of a blob."""
    with blob.path.open("rb") as stream:
        stream.seek(blob.offset)
        return stream.read(blob.size)


@contextmanager
def run_upstream_server(directory: Path, tls: ssl.SSLContext | None = None) -> Iterator[UpstreamServer]:
    """Serve on the loopback interface."""
    directory.mkdir(parents=True, exist_ok=True)
    upstream = UpstreamServer(directory)
    upstream.serve("/v2/", b"{}", "application/json")
    listener = socket.create_server(("127.0.0.1", 0))
    with _serve(upstream, tls.wrap_socket(listener, server_side=True) if tls else listener) as port:
        upstream.url = f"{'https' if tls else 'http'}://127.0.0.1:{port}"
        yield upstream


@contextmanager
def forward_into(upstream: UpstreamServer, container: str) -> Iterator[None]:
    """Also serve at the same URL on a lab server's loopback interface, until that server restarts. Requires root."""
    listener = listen_in_container(container, int(upstream.url.rpartition(":")[2]))
    with _serve(upstream, listener):
        yield


@contextmanager
def _serve(upstream: UpstreamServer, listener: socket.socket) -> Iterator[int]:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if path := self.do_HEAD():
                with path.open("rb") as stream:
                    shutil.copyfileobj(stream, self.wfile, archive.CHUNK_BYTES)

        def do_POST(self) -> None:
            self.do_GET()

        def do_HEAD(self) -> Path | None:
            upstream.requests.append(self.path)
            if response := upstream.intercept(self):
                self.send_response(response[0], "")
                for name, value in response[1].items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(response[2])
                return None
            status = next((code for prefix, code in upstream.statuses.items() if self.path.startswith(prefix)), None)
            if upstream.requests.count(self.path) <= upstream.outages.get(self.path, 0):
                status = 503
            if status or self.path not in upstream.files:
                self.send_error(status or 404)
                return None
            path, media_type = upstream.files[self.path]
            self.send_response(200)
            for name, value in getattr(self, "extra_headers", {}).items():
                self.send_header(name, value)
            self.send_header("Content-Type", media_type)
            self.send_header("Content-Length", str(path.stat().st_size))
            self.send_header("Docker-Content-Digest", f"sha256:{path.name}")
            self.end_headers()
            return path

        def log_message(self, format: str, *args: object) -> None:
            """Suppress request logging."""

    with http.server.ThreadingHTTPServer(listener.getsockname(), Handler, bind_and_activate=False) as server:
        server.socket.close()
        server.socket = listener
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield listener.getsockname()[1]
        finally:
            server.shutdown()
            thread.join()
