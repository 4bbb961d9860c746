"""The registries and images that the controller last announced.

Kept only in memory, since each session resends them.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Protocol

from fairlead.agent.v1 import images_pb2
from fairlead_agent.runtime.port import Login
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.proxy import ProxySettings, list_proxy_problems
from fairlead_wire.images.references import get_registry_host, normalize_reference
from fairlead_wire.protocol.codec import from_message

# A registry address becomes a directory name and part of an image name, so it is validated strictly.
_REGISTRY_PATTERN = re.compile(r"(?:[A-Za-z0-9](?:[A-Za-z0-9.-]*[A-Za-z0-9])?|\[[0-9a-fA-F:]+\]):[0-9]{1,5}")
_HOST_PATTERN = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9.-]*[A-Za-z0-9])?(?::[0-9]{1,5})?")
_MIRROR_PATTERN = re.compile(r"[A-Za-z0-9][A-Za-z0-9.:-]*(/[a-z0-9._-]+)*")
_DIGEST_PATTERN = re.compile(r"sha256:[0-9a-f]{64}")
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class FleetImage:
    """An image in the fleet's registry.

    `digest` is the manifest digest, by which it is pulled. `image_id` is the digest of its configuration.
    `is_public` is set for a bundle's copy of a public image. `is_deleted` is set for a tenant's deleted tag.
    """

    digest: str
    image_id: str
    is_public: bool = False
    is_deleted: bool = False

    def matches_id(self, docker_id: str) -> bool:
        """Return whether a Docker image ID refers to this image.

        Docker's two image stores use different digests as IDs.
        """
        return docker_id in (self.image_id, self.digest)


@dataclass(frozen=True)
class ExternalRegistry:
    """The mirrors and credentials for a registry outside the fleet.

    `mirrors` are "HOST[:PORT][/PATH]" and are tried in order before the registry. `pods` is whether pods also get the
    login. `ca_bundle` has the PEM certificates that Docker must trust for the registry.
    """

    mirrors: tuple[str, ...] = ()
    login: Login | None = None
    pods: bool = False
    ca_bundle: str = ""


@dataclass(frozen=True)
class ImageSources:
    """The registries from which the node can pull images.

    `registries` are the fleet's, as "HOST:PORT" and nearest first. Each serves all of `images`, which is keyed by full
    reference. `accesses` has the settings of external registries by host. `proxy` is the HTTP proxy for those.
    `spares` are the images to keep for a takeover, or None if unknown. The fleet will soon serve those in `recovering`.
    `unavailable_images` are the fleet's other images. Their digests are empty if they are for another platform.
    `holders` are the seeds that keep the pushed images. `own_seed` is the one on this node, if any.
    """

    registries: tuple[str, ...] = ()
    images: Mapping[str, FleetImage] = field(default_factory=dict)
    accesses: Mapping[str, ExternalRegistry] = field(default_factory=dict)
    proxy: ProxySettings | None = None
    spares: tuple[str, ...] | None = None
    recovering: frozenset[str] = frozenset()
    unavailable_images: Mapping[str, FleetImage] = field(default_factory=dict)
    holders: tuple[str, ...] = ()
    own_seed: str = ""

    @property
    def pod_registries(self) -> tuple[str, ...]:
        """The fleet's registries for pods, in the order in which to try them.

        The node's own seed is first, because a controller without power takes half a minute to time out.
        """
        return tuple(dict.fromkeys(filter(None, (self.own_seed, *self.registries, *self.holders))))

    def find_fleet_image(self, reference: str) -> FleetImage | None:
        """Return the fleet's image for a reference, or None if the fleet does not have it."""
        return self.images.get(normalize_reference(reference))

    def is_awaited(self, reference: str) -> bool:
        """Return whether the fleet does not serve an image yet, but is recovering it."""
        return self.find_fleet_image(reference) is None and normalize_reference(reference) in self.recovering

    def list_mirror_references(self, reference: str) -> tuple[str, ...]:
        """Return an image's references at the mirrors of its registry, in the order in which to try them."""
        qualified = normalize_reference(reference)
        registry, _, path = qualified.partition("/")
        return tuple(f"{mirror}/{path}" for mirror in self.accesses.get(registry, ExternalRegistry()).mirrors)

    def find_login(self, name: str) -> Login | None:
        """Return the credentials for the registry of the image `name`, or None."""
        return self.logins.get(get_registry_host(name))

    @cached_property
    def logins(self) -> Mapping[str, Login]:
        """The credentials by registry host."""
        return {host: access.login for host, access in self.accesses.items() if access.login}

    @property
    def ca_bundles(self) -> Mapping[str, str]:
        """The PEM certificates of private CAs, by registry host."""
        return {host: access.ca_bundle for host, access in self.accesses.items() if access.ca_bundle}

    @property
    def pod_logins(self) -> Mapping[str, Login]:
        """The credentials that pods also get, by registry host."""
        return {host: login for host, login in self.logins.items() if self.accesses[host].pods}


class ImageSourcesReceiver(Protocol):
    """Receives the image sources that the controller announces."""

    def update_sources(self, message: images_pb2.ImageSources) -> None: ...

    async def sync_registry_trust(self) -> None:
        """Make Docker trust the most recently announced registries. Raises HostFailure.

        This takes minutes and is cancelled when a newer announcement arrives.
        """
        ...

    async def remove_registry_settings(self) -> None:
        """Remove the certificates and proxy settings that were installed for Docker. Raises HostFailure."""
        ...


class ImageSourcesCache:
    """Stores the image sources from the controller's most recent message.

    `allowed` is whether the node policy permits the fleet's registries at all.
    """

    def __init__(self, allowed: bool = True) -> None:
        self.allowed = allowed
        self.current = ImageSources()
        self._announced = self.current
        self._is_loaded = not allowed

    def update_sources(self, message: images_pb2.ImageSources) -> None:
        """Replace the stored sources, unless the node policy forbids the fleet's registries."""
        previous = self._announced
        self._announced = parse_image_sources(message)
        if self._announced.spares is None:  # a restarted controller has not chosen the holders yet
            self._announced = replace(self._announced, holders=previous.holders, own_seed=previous.own_seed)
        if self.allowed:
            self.current = self._announced
            self._is_loaded = True

    def is_same_build(self, reference: str, docker_id: str) -> bool:
        """Return whether a Docker image ID is the build that a build tag names.

        This needs no registry, so it also uses the announced image IDs if the node policy forbids the fleet's.
        """
        if fleet_image := self._announced.find_fleet_image(reference):
            return fleet_image.matches_id(docker_id)
        return add_build_tag(reference, [docker_id]) == reference

    def get_if_loaded(self) -> ImageSources | None:
        """Return the sources, or None until the controller has sent them.

        None lets pods keep their current sources and credentials while the agent restarts.
        """
        return self.current if self._is_loaded else None

    def get_pod_logins(self) -> Mapping[str, Login] | None:
        """Return the credentials for pods, or None until the controller has sent them."""
        return self.current.pod_logins if self._is_loaded else None


def parse_image_sources(message: images_pb2.ImageSources) -> ImageSources:
    """Convert the controller's message, dropping invalid entries so that they never become a path or an image name."""
    _log_invalid_entries(message)
    holders = tuple(filter(_REGISTRY_PATTERN.fullmatch, message.spares.holders))
    return ImageSources(
        registries=tuple(dict.fromkeys(filter(_REGISTRY_PATTERN.fullmatch, message.registries))),
        images=_parse_images(filter(_is_valid_image, message.images)),
        accesses={access.registry: _parse_external_registry(access) for access in message.accesses if access.registry},
        proxy=_parse_proxy(message.proxy) if message.HasField("proxy") else None,
        spares=tuple(message.spares.references) if message.HasField("spares") else None,
        recovering=frozenset(message.recovering),
        unavailable_images=_parse_images(message.unavailable_images),
        holders=holders,
        own_seed=message.spares.own_seed if message.spares.own_seed in holders else "",
    )


def _log_invalid_entries(message: images_pb2.ImageSources) -> None:
    invalid_names = [name for name in message.registries if not _REGISTRY_PATTERN.fullmatch(name)]
    invalid_names += [image.reference for image in message.images if not _is_valid_image(image)]
    if invalid_names:
        _log.warning(
            "ignoring invalid registries or images from the controller: %s",
            ", ".join(repr(name[:80]) for name in invalid_names[:5]),
        )


def _parse_images(images: Iterable[images_pb2.FleetImage]) -> dict[str, FleetImage]:
    """Return the images by their full references."""
    return {normalize_reference(image.reference): _parse_image(image) for image in images}


def _parse_image(message: images_pb2.FleetImage) -> FleetImage:
    if not _is_valid_image(message):
        return FleetImage("", "", message.is_public, message.is_deleted)
    return FleetImage(message.digest, message.image_id, message.is_public)


def _parse_proxy(message: images_pb2.HttpProxy) -> ProxySettings | None:
    """Return the proxy, or None if it is invalid. A line break in a value could set any variable for Docker."""
    proxy = from_message(message, ProxySettings)
    if (problem := next(list_proxy_problems(proxy), None)) is not None:
        _log.warning("ignoring an invalid HTTP proxy from the controller: %s", problem)
        return None
    return proxy


def _parse_external_registry(message: images_pb2.RegistryAccess) -> ExternalRegistry:
    login = Login(message.username, message.password) if message.username else None
    mirrors = tuple(mirror for mirror in message.mirrors if _MIRROR_PATTERN.fullmatch(mirror))
    ca_bundle = message.ca_bundle if _HOST_PATTERN.fullmatch(message.registry) else ""
    return ExternalRegistry(mirrors, login, message.pods, ca_bundle)


def _is_valid_image(image: images_pb2.FleetImage) -> bool:
    """Return whether an announced image has a reference and well-formed digests."""
    return bool(
        image.reference and _DIGEST_PATTERN.fullmatch(image.digest) and _DIGEST_PATTERN.fullmatch(image.image_id)
    )
