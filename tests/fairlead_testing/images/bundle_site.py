"""An HTTPS server with one file, and a small bundle that has the names of a real release's images."""

import hashlib
import ssl
import threading
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from importlib.metadata import version

from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.bundle import create
from fairlead_cli.bundle.contents import assemble_bundle
from fairlead_cli.bundle.kubernetes_release import STANDARD_IMAGES
from fairlead_cli.bundle.licenses.parts import LicenseScanner
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.images import small_bundle
from fairlead_testing.sso.mock_issuer import write_loopback_certificate


@dataclass
class BundleSite:
    """The next requests fail with `statuses`. A response ends after `max_bytes`. `starts` has the requested offsets."""

    content: bytes = b""
    url: str = ""
    statuses: list[int] = field(default_factory=list)
    max_bytes: int | None = None
    supports_ranges: bool = True
    starts: list[int] = field(default_factory=list)

    @property
    def checksum(self):
        return hashlib.sha256(self.content).hexdigest()


@contextmanager
def serve_bundle(directory, monkeypatch):
    """Yield a site that this process trusts. Downloads get an empty cache, and retry without a delay."""
    site = BundleSite()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            start = int(self.headers["Range"].removeprefix("bytes=").removesuffix("-"))
            site.starts.append(start)
            body = site.content[start:] if site.supports_ranges else site.content
            if site.statuses or not body:
                self.send_error(site.statuses.pop(0) if site.statuses else 416)
                return
            self.send_response(206 if site.supports_ranges else 200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body[: site.max_bytes])

        def log_message(self, *_):
            pass

    ca_file, server_file = write_loopback_certificate(directory)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(server_file)
    monkeypatch.setenv("SSL_CERT_FILE", str(ca_file))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    monkeypatch.setenv("FAIRLEAD_CACHE", str(directory / "cache"))
    monkeypatch.setattr("urllib.request._opener", None)  # it keeps the CAs of its first use
    monkeypatch.setattr("fairlead_cli.builder.retries.DELAYS_SECONDS", (0, 0, 0))
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        site.url = f"https://127.0.0.1:{server.server_port}/fairlead.tar.gz"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield site
        finally:
            server.shutdown()


def write_release_bundle(out, release="v1.37.2", names=STANDARD_IMAGES, versions=None):
    """Write a bundle that `fairlead install` accepts, and return its path."""
    recipes, step = load_recipes(ROOT, release, versions or {}), small_bundle.build_silent_step()
    images = []
    for name in names:
        item = small_bundle.build_image(out.parent / "blobs", name, small_bundle.BASE, key=out.name)
        references = recipes.recipes[recipes.resolve_for_release(name, release)].images
        images.append(replace(item, image=replace(item.image, names=references)))
    create.write_bundle(assemble_bundle(release, version("fairlead"), images, [], LicenseScanner({}), step), out, step)
    return out
