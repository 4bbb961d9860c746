"""A read-only registry with one image on 127.0.0.1, which Docker trusts without TLS."""

from __future__ import annotations

import json
import socket
import threading
from base64 import b64encode
from collections.abc import Sequence
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from fairlead_cli.builder.variant import detect_architecture

MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
CONFIG = "application/vnd.docker.container.image.v1+json"
TOKEN = "small-token"
LAYER = "application/vnd.docker.image.rootfs.diff.tar"


class SmallRegistry:
    """A registry that serves one single-layer image as `reference`.

    While `gate` is clear, the layer download stalls after its first bytes. If `login` is set to "USER:PASSWORD", it is
    required, in exchange for a token if `uses_tokens` is set. `authorizations` records each Authorization header.
    """

    def __init__(self, layer: bytes, listener: socket.socket | None = None) -> None:
        self.gate = threading.Event()
        self.gate.set()
        self.layer_requested = threading.Event()
        self.login = ""
        self.uses_tokens = False
        self.authorizations: list[str] = []
        self.paths: list[str] = []
        self.blobs = {_compute_digest(layer): layer}
        self._layer = layer
        self._manifest = self._build_manifest([_compute_digest(layer)])
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), self._build_handler(), bind_and_activate=False)
        self._server.socket.close()
        self._server.socket = listener or socket.create_server(("127.0.0.1", 0))
        self.port = self._server.socket.getsockname()[1]
        self._server.daemon_threads = True
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    @property
    def reference(self) -> str:
        return f"{self.address}/fairlead/small:1"

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def digest(self) -> str:
        """The digest of the manifest."""
        return _compute_digest(self._manifest)

    @property
    def image_id(self) -> str:
        return str(json.loads(self._manifest)["config"]["digest"])

    @property
    def ids(self) -> tuple[str, str]:
        """The IDs that Docker may assign to the image. With the containerd image store, it is the manifest digest."""
        return self.image_id, self.digest

    @property
    def authorization(self) -> str:
        """The expected Authorization header."""
        return f"Basic {b64encode(self.login.encode()).decode()}"

    def corrupt(self) -> None:
        """Serve a layer that has the correct size but does not match its digest."""
        digest = _compute_digest(self._layer)
        self.blobs[digest] = self._layer[:-1] + bytes([self._layer[-1] ^ 1])

    def set_layers(self, *diff_ids: str) -> None:
        """Serve an image with these layers, whether or not `blobs` has them. All have the same size."""
        self._manifest = self._build_manifest(diff_ids)

    def close(self) -> None:
        self.gate.set()
        self._server.shutdown()
        self._server.server_close()

    def _build_manifest(self, diff_ids: Sequence[str]) -> bytes:
        rootfs = {"type": "layers", "diff_ids": diff_ids}
        config = json.dumps(
            {"architecture": detect_architecture(), "os": "linux", "config": {}, "rootfs": rootfs}
        ).encode()
        self.blobs[_compute_digest(config)] = config
        return json.dumps(
            {
                "schemaVersion": 2,
                "mediaType": MANIFEST,
                "config": {"mediaType": CONFIG, "size": len(config), "digest": _compute_digest(config)},
                "layers": [{"mediaType": LAYER, "size": len(self._layer), "digest": digest} for digest in diff_ids],
            }
        ).encode()

    def _build_handler(self) -> type[BaseHTTPRequestHandler]:
        registry = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            # Send a status line for non-HTTP requests too. Docker 29 needs it to detect that the registry has no TLS.
            default_request_version = "HTTP/1.0"

            def do_HEAD(self) -> None:
                self._respond(body=False)

            def do_GET(self) -> None:
                self._respond(body=True)

            def do_POST(self) -> None:
                """Reject OAuth, so that the client requests its token with GET."""
                self.rfile.read(int(self.headers["Content-Length"]))
                self.send_error(404)

            def log_message(self, format: str, *args: object) -> None:
                pass

            def _respond(self, body: bool) -> None:
                registry.paths.append(self.path)
                registry.authorizations += self.headers.get_all("Authorization", [])
                needs_token = registry.uses_tokens and not self.path.startswith("/token")
                expected = f"Bearer {TOKEN}" if needs_token else registry.authorization
                if registry.login and self.headers["Authorization"] != expected:
                    challenge = (
                        f'Bearer realm="http://{registry.address}/token"' if needs_token else 'Basic realm="small"'
                    )
                    self.send_response(401)
                    self.send_header("WWW-Authenticate", challenge)
                    self.send_header("Content-Length", "0")
                    self.end_headers()
                    return
                media_type, content = registry.content(self.path)
                self.send_response(200 if content else 404)
                self.send_header("Content-Type", media_type)
                self.send_header("Content-Length", str(len(content)))
                self.send_header("Docker-Content-Digest", _compute_digest(content))
                self.end_headers()
                if body and content:
                    registry.write(self, content)

        return Handler

    def content(self, path: str) -> tuple[str, bytes]:
        if path == "/v2/":
            return "application/json", b"{}"
        if path.startswith("/token"):
            return "application/json", json.dumps({"token": TOKEN}).encode()
        if "/manifests/" in path:
            return MANIFEST, self._manifest
        return "application/octet-stream", self.blobs.get(path.rpartition("/")[2], b"")

    def write(self, handler: BaseHTTPRequestHandler, content: bytes) -> None:
        """Send the content. For the layer, wait for `gate` after the first part."""
        first = 1024 if content is self._layer else len(content)
        try:
            handler.wfile.write(content[:first])
            if first < len(content):
                self.layer_requested.set()
                self.gate.wait(30)
                handler.wfile.write(content[first:])
        except OSError:
            pass  # the Engine disconnected, as it does when a pull is canceled


def _compute_digest(content: bytes) -> str:
    return f"sha256:{sha256(content).hexdigest()}"
