"""Lists the requests that show whether a server can download the inputs of a build. No I/O.

A probe fails only on a response with which the build would fail too. A file's probe sends no credentials.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from fairlead_cli.builder.go import toolchain
from fairlead_cli.builder.plan import plan_builds
from fairlead_cli.builder.upstream.docker_settings import DaemonSettings
from fairlead_cli.builder.upstream.locations import (
    DEBIAN_MIRROR_VARIABLE,
    DOWNLOAD_MIRROR_VARIABLE,
    REGISTRY_MIRROR_VARIABLE,
    read_locations,
)
from fairlead_cli.builder.upstream.routes import Repository, list_repositories
from fairlead_cli.builder.variant import BuildVariant
from fairlead_wire.images import go_proxy
from fairlead_wire.images.references import normalize_reference

PYTHON_INDEX = "https://pypi.org/simple"
DEBIAN_REPOSITORY = "http://deb.debian.org/debian"
DEFAULT_ROUTE = "default"
DIRECT_ROUTE = "direct"
_SUCCESS = "2..|429"
"""A pattern for HTTP statuses. A rate limit may end before the build."""
_REPOSITORY_RESPONDS = f"{_SUCCESS}|401|404|410"
_ANY_RESPONSE = "[234].."
_CONTAINER_PROXY_ADVICE = (
    "The build's containers use a proxy for Debian's packages only if /root/.docker/config.json sets `proxies`."
)


class Request(NamedTuple):
    """A URL, and whether to request it with the server's proxy settings or directly."""

    url: str
    proxy: str = DEFAULT_ROUTE


@dataclass(frozen=True)
class FileProbe:
    """A file or package repository. It is available if any of the `requests` has a status that matches `accepted`.

    `setting` names the variable that selects a mirror. `advice` is an additional sentence for a failure.
    """

    requests: Sequence[Request]
    accepted: str
    setting: str
    advice: str = ""


@dataclass(frozen=True)
class ImageProbe:
    """An image, which is available if any of the `repositories` has the tag or digest `version`.

    `pulls` is the number of images that the build pulls from the same upstream registry.
    """

    repositories: Sequence[Repository]
    version: str
    pulls: int
    setting: str = REGISTRY_MIRROR_VARIABLE
    advice: str = ""


@dataclass(frozen=True)
class DownloadSettings:
    """The mirror variables of a build, and the other settings of its server. `daemon` is None without Docker.

    The `has_` fields mark settings that a probe cannot follow, so the affected downloads are not tested. Without
    `has_public_cas`, a TLS failure is not reported, because the build installs the CAs.
    """

    variables: Mapping[str, str] = field(default_factory=dict)
    daemon: DaemonSettings | None = None
    has_go_settings: bool = False
    has_pip_settings: bool = False
    has_container_proxy: bool = False
    has_public_cas: bool = True


def list_probes(
    variant: BuildVariant, names: Collection[str], settings: DownloadSettings
) -> Iterator[FileProbe | ImageProbe]:
    """Yield a probe for each image, file and package repository that a build of these recipes needs."""
    planned = plan_builds(variant, names, lambda _: False)
    built = [image.name for image in planned if image.origin == "build"]
    recipes = variant.recipes.recipes
    locations = read_locations(settings.variables)
    yield from _probe_images(variant, [image.name for image in planned if image.origin == "pull"], settings)
    for url in dict.fromkeys(download.url for name in built for download in variant.list_downloads(name)):
        yield FileProbe([Request(locations.locate_file(url))], _SUCCESS, DOWNLOAD_MIRROR_VARIABLE)
    if any(variant.list_compiled_binaries(name) or recipes[name].source_modules for name in built):
        yield from _probe_go_proxies(variant.architecture, settings)
    if any(recipes[name].kind != "static" for name in built):
        yield from _probe_debian(variant, settings)
    if not settings.has_pip_settings:  # every build starts with a virtual environment
        yield FileProbe(
            [Request(f"{PYTHON_INDEX}/pip/")], _REPOSITORY_RESPONDS, "index-url in the server's /etc/pip.conf"
        )


def _probe_images(variant: BuildVariant, names: Sequence[str], settings: DownloadSettings) -> Iterator[ImageProbe]:
    references = {name: normalize_reference(variant.recipes.recipes[name].images[0]) for name in names}
    pulls = Counter(reference.partition("/")[0] for reference in references.values())
    hub_mirrors = settings.daemon.hub_mirrors if settings.daemon else ()
    for name, reference in references.items():
        repositories = list_repositories(reference, read_locations(settings.variables), hub_mirrors)
        version = variant.get_pinned_digest(name) or reference.rpartition(":")[2]
        yield ImageProbe(repositories, version, pulls[reference.partition("/")[0]])


def _probe_go_proxies(architecture: str, settings: DownloadSettings) -> Iterator[FileProbe]:
    value = settings.variables.get("GOPROXY", "")
    if settings.has_go_settings and not value:
        return
    entries = go_proxy.parse_proxy_setting(value or go_proxy.DEFAULT_PROXY)
    proxies = [entry for entry in entries if entry not in go_proxy.PROXY_KEYWORDS]
    if proxies and all(map(_is_http, proxies)):
        path = f"{toolchain.MODULE}/@v/v0.0.1-{toolchain.GO_VERSION}.linux-{architecture}.mod"
        accepted = _ANY_RESPONSE if value else _REPOSITORY_RESPONDS  # a private proxy may hide its modules
        yield FileProbe([Request(f"{proxy}/{path}") for proxy in proxies], accepted, "GOPROXY")


def _probe_debian(variant: BuildVariant, settings: DownloadSettings) -> Iterator[FileProbe]:
    repository = DEBIAN_REPOSITORY
    setting = ""
    if variant.source == "source":  # upstream's base image has its own list of repositories
        repository = settings.variables.get(DEBIAN_MIRROR_VARIABLE, repository).rstrip("/")
        setting = DEBIAN_MIRROR_VARIABLE
    if _is_http(repository) and not settings.has_container_proxy:
        url = f"{repository}/dists/{variant.recipes.recipes['debian'].suite}/InRelease"
        yield FileProbe([Request(url, DIRECT_ROUTE)], _REPOSITORY_RESPONDS, setting, _CONTAINER_PROXY_ADVICE)


def _is_http(url: str) -> bool:
    return bool(re.fullmatch(r"https?://\S+", url))
