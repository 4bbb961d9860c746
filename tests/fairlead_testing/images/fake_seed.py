"""A stand-in for a holder's seed, which copies each requested file from the controller's registry directory."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from fairlead.agent.v1 import images_pb2
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.images.pushed_images import PushedImageKeeper
from fairlead_agent.images.seed_storage import SeedStorage
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.session.image_sources import SendSeedReport
from fairlead_wire.images.layout import StorageLayout


class RoomyStorage(SeedStorage):
    """A seed's volume whose disk is empty, unless it has the file `full`."""

    def measure_used_fraction(self, added_bytes: int) -> float:
        return float((self.layout.root / "full").exists())


class FakeSeed:
    """Implements `SeedManager`. `keeper` is the agent's real code, and `paths` are the requests that it has sent."""

    def __init__(self, root: Path, upstream: Path, address: str = "") -> None:
        root.mkdir(parents=True)
        self.storage = RoomyStorage(StorageLayout(root))
        self.address = address
        self.paths: list[str] = []
        self.ahead = 0.0
        self.on_request: Callable[[str], object] = lambda path: None
        self.keeper = PushedImageKeeper(
            ImageSourcesCache(), self._get_endpoint, self.find_storage, lambda: time.time() + self.ahead
        )
        self._upstream = StorageLayout(upstream)
        seed = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                seed._serve(self)

            def log_message(self, format: str, *args: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()

    async def reconcile(self, request: images_pb2.Seeding, send_report: SendSeedReport) -> None:
        if request.wanted:
            await send_report(images_pb2.SeedReport(at=self.address))
        await asyncio.Event().wait()

    async def stop(self) -> None:
        pass

    async def find_storage(self) -> SeedStorage:
        return self.storage

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    async def _get_endpoint(self) -> Endpoint:
        return Endpoint("127.0.0.1", self._server.server_port, secure=False)

    def _serve(self, handler: BaseHTTPRequestHandler) -> None:
        """Send a blob, and store it only afterward, as the registry does."""
        self.paths.append(handler.path)
        self.on_request(handler.path)
        repository, kind, digest = handler.path.removeprefix("/v2/").rsplit("/", 2)
        if not self._upstream.get_blob_path(digest).exists():
            handler.send_error(404)
            return
        content = self._upstream.get_blob_path(digest).read_bytes()
        handler.send_response(200)
        handler.send_header("Content-Length", str(len(content)))
        handler.end_headers()
        handler.wfile.write(content)
        layout = self.storage.layout
        get_link = layout.get_layer_link if kind == "blobs" else layout.get_revision_link
        for path, data in ((layout.get_blob_path(digest), content), (get_link(repository, digest), digest.encode())):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
