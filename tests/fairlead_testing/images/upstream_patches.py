"""Publishes patches of runc and Traefik on the upstream stand-in, for `fairlead update` on real servers."""

from __future__ import annotations

import json
import lzma
import os
import shlex
from dataclasses import dataclass, field
from pathlib import Path

from fairlead_cli.builder import layers
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.upstream.locations import DEBIAN_MIRROR_VARIABLE
from fairlead_cli.images import archive
from fairlead_cli.update.debian import SECURITY_SUITE
from fairlead_testing.images.module_proxy import publish_versions
from fairlead_testing.images.upstream_server import UpstreamServer
from fairlead_wire.images.versions import PROGRAMS, format_image

PINNED_RUNC, PINNED_TRAEFIK = PROGRAMS["runc"].version, PROGRAMS["traefik"].version
_PATH = "PATH=/usr/local/bin"


def pull_traefik(checkout: Path) -> None:
    """Make a copy of this checkout pull Traefik, because Go's checksum database cannot verify an invented patch."""
    recipe = checkout / "deploy/images/traefik/recipe.toml"
    recipe.write_text(f"upstream = true\n{recipe.read_text(encoding='utf-8')}", encoding="utf-8")


def add_patches(version: str, count: int) -> str:
    series, _, patch = version.rpartition(".")
    return f"{series}.{int(patch) + count}"


@dataclass
class UpstreamPatches:
    """The version lists of a stand-in that serves the pinned release. At first, no program has a later patch."""

    server: UpstreamServer
    builder: ImageBuilder = field(default_factory=lambda: ImageBuilder(source="source"))

    def __post_init__(self) -> None:
        for name, program in PROGRAMS.items():
            publish_versions(self.server, name, program.version)
        index = f"/debian-security/dists/{SECURITY_SUITE}/main/binary-{self.builder.architecture}/Packages.xz"
        self.server.serve(index, lzma.compress(b""))
        self.server.intercept = self._list_tags

    def format_update(self, options: str, is_build: bool = False) -> str:
        """Return `fairlead update` with the mirror settings. A build needs the real Debian archive."""
        proxies = f"{self.server.url},{os.environ.get('GOPROXY') or 'https://proxy.golang.org'}"
        debian = {} if is_build else {DEBIAN_MIRROR_VARIABLE: self.server.url}
        settings = {**self.server.environment, "GOPROXY": proxies, **debian}
        return f"{shlex.join(f'{name}={value}' for name, value in settings.items())} fairlead update {options}"

    def publish_runc(self, version: str, is_broken: bool = False) -> None:
        """Publish a runc with a unique checksum. A broken one prints a version, but is another program."""
        content = self.builder.build_binary("ctr" if is_broken else "runc").read_bytes() + version.encode()
        [download] = (item for item in self.builder.recipes.downloads if item.module == "runc")
        url = download.url.format(architecture=self.builder.architecture).replace(PINNED_RUNC, version)
        self.server.publish_file(url, content, download.checksums)
        publish_versions(self.server, "runc", PINNED_RUNC, version, f"{add_patches(version, 1)}-rc.1")

    def publish_traefik(self, version: str, is_broken: bool = False) -> None:
        """Publish the pinned program under another tag, for `pull_traefik`. A broken Traefik rejects its flags."""
        directory = self.server.directory
        program = layers.LayerFile(self.builder.build_binary("runc" if is_broken else "traefik"), 0o755)
        layers.write_layer({"/usr/local/bin/traefik": program}, directory / "layer")
        layer = archive.adopt_blob(directory, directory / "layer")
        config = archive.build_image_config({"Env": [_PATH]}, [layer], self.builder.architecture, "upstream")
        image = archive.Image(archive.add_blob(directory, archive.encode_canonical_json(config)), (layer,), ())
        self.server.publish_image(format_image("traefik", {"traefik": version}), {self.builder.architecture: image})
        publish_versions(self.server, "traefik", PINNED_TRAEFIK, version)

    def _list_tags(self, request) -> tuple[int, dict, bytes] | None:
        repository, is_listing, _ = request.path.partition("/tags/list")
        names = (path.removeprefix(f"{repository}/manifests/") for path in self.server.files)
        tags = sorted(name for name in names if not name.startswith(("/", "sha256:")))
        content = json.dumps({"name": repository.removeprefix("/v2/"), "tags": tags}).encode()
        return (200, {"Content-Type": "application/json"}, content) if is_listing else None
