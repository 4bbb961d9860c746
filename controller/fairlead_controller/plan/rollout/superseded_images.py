"""Selects the images of old Kubernetes and Fairlead releases that the fleet's registry no longer needs.

An image is superseded only if it is older than the version that every cluster runs. A bundle for a future upgrade
therefore stays, even if only one cluster has yet to reach it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Set
from dataclasses import dataclass

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.fleet_image import PlatformImages, TaggedImages
from fairlead_controller.plan import catalog
from fairlead_wire.images.labels import KEY_LABEL
from fairlead_wire.images.own_images import is_own_image
from fairlead_wire.images.references import get_repository, normalize_reference

MIN_AGE_SECONDS = 30 * 86_400
"""A user may import an old release to create a cluster with it."""
FAIRLEAD_REPOSITORIES = (catalog.AGENT_REPOSITORY, catalog.CONTROLLER_REPOSITORY)
_KUBELET_REPOSITORY = "docker.io/fairlead/kubelet"
_VERSION = re.compile(r"v?\d+(\.\d+)+(-\d+)?(-runc\d+(\.\d+)+)?")


@dataclass(frozen=True)
class ImageUse:
    """Full references of tags. Clusters and the controller run `current`. Rollbacks and agents need `retained`.

    `recorded` has the tags of all stored revisions, which distinguishes a cluster's patch from a user's image.
    `token_times` has the creation time of each valid pool token, whose join command names the agent of that time.
    """

    current: Set[str]
    retained: Set[str]
    recorded: Set[str] = frozenset()
    token_times: Collection[float] = ()


def select_superseded(tags: TaggedImages, use: ImageUse) -> TaggedImages:
    """Return the tags that `fairlead images prune` deletes."""
    catalog_tags = {
        tag
        for version in catalog.RELEASES
        for edition in Edition
        for tag in list_kubernetes_release_tags(catalog.get_kubernetes_release(version, edition))
    }.union(use.recorded)
    # Users often push these themselves.
    catalog_tags = {tag for tag in catalog_tags if not tag.startswith("docker.io/library/")}
    candidates = [
        name
        for name, images in tags.items()
        if name in catalog_tags or _is_bundled(name, tags) or all(KEY_LABEL in item.labels for item in images.values())
    ]
    return _select_unused(candidates, tags, use)


def select_expired(tags: TaggedImages, use: ImageUse, now: float) -> TaggedImages:
    """Return the superseded tags that are deleted automatically, unless a workload uses them."""
    candidates = [name for name, images in tags.items() if _is_bundled(name, tags) and _is_aged(images, now)]
    return _select_unused(candidates, tags, use)


def list_kubernetes_release_tags(release: catalog.KubernetesRelease) -> set[str]:
    """Return the full references of a release's images."""
    return set(map(normalize_reference, release.images.values()))


def _select_unused(candidates: Collection[str], tags: TaggedImages, use: ImageUse) -> TaggedImages:
    unused = {name for name in candidates if _is_older(name, use.current) and name not in use.retained}
    unused -= {*_list_rollback_tags(tags, use), *_list_join_tags(tags, use)}
    for name in tags.keys() - unused:
        repository, _, version = name.rpartition(":")
        if repository == _KUBELET_REPOSITORY and catalog.is_supported(version):  # a release that stays is complete
            unused -= list_kubernetes_release_tags(catalog.get_kubernetes_release(version))
    return {name: tags[name] for name in sorted(unused)}


def _list_rollback_tags(tags: TaggedImages, use: ImageUse) -> Iterator[str]:
    """Yield the previous Fairlead release's images, which a rollback of the controller needs."""
    for repository in (*FAIRLEAD_REPOSITORIES, *map(get_repository, (catalog.REGISTRY_IMAGE, catalog.RESTIC_IMAGE))):
        if older := [name for name in tags if get_repository(name) == repository and _is_older(name, use.current)]:
            yield max(older, key=_parse_tag)


def _list_join_tags(tags: TaggedImages, use: ImageUse) -> Iterator[str]:
    """Yield the agent images that were the newest when each pool token was created."""
    agents = {name: images for name, images in tags.items() if get_repository(name) == catalog.AGENT_REPOSITORY}
    for created_at in use.token_times:
        if older := [
            name for name, images in agents.items() if any(item.put_at <= created_at for item in images.values())
        ]:
            yield max(older, key=_parse_tag)


def _is_bundled(reference: str, tags: TaggedImages) -> bool:
    """Return whether an image is Fairlead's own, or a Kubernetes component that came with Fairlead's kubelet."""
    repository, _, version = reference.rpartition(":")
    is_kubernetes = repository.removeprefix("registry.k8s.io/") in catalog.VERSIONED_COMPONENTS
    return is_own_image(reference) or (is_kubernetes and f"{_KUBELET_REPOSITORY}:{version}" in tags)


def _is_aged(images: PlatformImages, now: float) -> bool:
    return all(now - image.put_at >= MIN_AGE_SECONDS for image in images.values())


def _is_older(reference: str, current: Set[str]) -> bool:
    """Return whether an image's repository is in use, and only with higher versions."""
    version = _parse_tag(reference)
    used = [_parse_tag(name) for name in current if get_repository(name) == get_repository(reference)]
    return bool(version and used) and version < min(used)


def _parse_tag(reference: str) -> tuple[int, ...]:
    """Return the numbers of a tag such as v1.37.2 or 3.7.3-0, or nothing for any other tag."""
    tag = reference.rpartition(":")[2]
    return tuple(map(int, re.findall(r"\d+", tag))) if _VERSION.fullmatch(tag) else ()
