"""The fleet's images and mirrors, as containerd's image service reads them for each pull. No I/O.

The file outlasts the agent, so pods keep their sources while the controller is unreachable.
deploy/images/go/image-service/pull_sources.go has the same format.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any
from urllib.parse import urlsplit

from fairlead_agent.images.sources import FleetImage, ImageSources
from fairlead_agent.pod_runtime.settings import DockerSettings
from fairlead_wire.images.references import DOCKER_HUB

_DOCKER_HUB_SERVER = "registry-1.docker.io"


@dataclass(frozen=True)
class PullSources:
    """`fleet_images` is keyed by full image name, and `mirrors` by registry."""

    fleet_registries: Sequence[str] = ()
    fleet_images: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    mirrors: Mapping[str, Sequence[Mapping[str, Any]]] = field(default_factory=dict, repr=False)

    @classmethod
    def parse(cls, content: bytes) -> PullSources:
        """Read the result of `render`. A missing or damaged file has no sources."""
        try:
            return cls(**json.loads(content))
        except (ValueError, TypeError):
            return cls()

    def render(self) -> str:
        """Return the file's content, which includes passwords."""
        return json.dumps(asdict(self), sort_keys=True)

    def list_hosts(self) -> set[str]:
        """Return the "HOST[:PORT]" of every source."""
        prefixes = (mirror["prefix"] for mirrors in self.mirrors.values() for mirror in mirrors)
        return {*self.fleet_registries, *map(_get_host, prefixes)}


def build_pull_sources(sources: ImageSources, docker: DockerSettings) -> PullSources:
    """Select the sources for pods. A registry that the user has configured for containerd gets no mirrors."""
    prefixes = {registry: list(access.mirrors) for registry, access in sources.accesses.items()}
    # containerd tries Docker's mirrors itself, but cannot give each one its own credentials.
    for url in map(urlsplit, docker.mirrors):
        if url.netloc in sources.pod_logins:
            prefixes.setdefault(DOCKER_HUB, []).append(url.netloc + url.path.rstrip("/"))
    mirrors = {
        registry: [_build_mirror(prefix, sources) for prefix in dict.fromkeys(prefixes[registry])]
        for registry in prefixes
        if prefixes[registry] and not docker.is_configured_by_user(registry)
    }
    images = {**sources.unavailable_images, **sources.images}
    entries = {name: _build_entry(image, sources) for name, image in images.items()}
    return PullSources(sources.pod_registries, entries, mirrors)


def _build_entry(image: FleetImage, sources: ImageSources) -> dict[str, object]:
    """Describe an image. A holder has no public images, and would wait for a lost controller before it fails."""
    if image.is_public and sources.holders:
        return asdict(image) | {"registries": sources.registries}
    return asdict(image)


def _build_mirror(prefix: str, sources: ImageSources) -> dict[str, object]:
    host = _get_host(prefix)
    login = sources.pod_logins.get(host)
    if login is None:
        return {"prefix": prefix}
    server = f"https://{_DOCKER_HUB_SERVER if host == DOCKER_HUB else host}"
    return {"prefix": prefix, "login": {"server": server, "username": login.username, "password": login.password}}


def _get_host(prefix: str) -> str:
    return prefix.partition("/")[0]
