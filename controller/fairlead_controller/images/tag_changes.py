"""Decides which tags and build tags a push, a deletion or garbage collection changes. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, field, replace

from fairlead_controller.model.fleet_image import (
    FleetImage,
    ImageDeletion,
    ImageInventory,
    PlatformImages,
    TaggedImages,
    list_builds,
)
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class TagChanges:
    """The tags to write, in order, and then the tags to remove. A deletion leaves `kept_builds` in place."""

    written: Mapping[str, PlatformImages] = field(default_factory=dict)
    removed: tuple[str, ...] = ()
    kept_builds: tuple[str, ...] = ()


def apply_changes(inventory: ImageInventory, changes: TagChanges) -> ImageInventory:
    """Return the registry as it would be after the changes."""
    stored = {**inventory.stored, **changes.written}
    return ImageInventory({name: images for name, images in stored.items() if name not in changes.removed})


def plan_renewal(inventory: ImageInventory, reference: str, now: float) -> TagChanges:
    """Return the changes that set the push time of a tag, if the tag exists."""
    images = {platform: replace(image, put_at=now) for platform, image in inventory.tags.get(reference, {}).items()}
    return TagChanges({reference: images}) if images else TagChanges()


def plan_put(inventory: ImageInventory, image: FleetImage) -> TagChanges:
    """Return the changes that add an image to its tag and replace only the image of the same platform.

    The builds that this supersedes are written again, which records when they were last current. Raises `Refused` if
    the image would change the content of a build tag.
    """
    reference = image.reference
    if (build := inventory.builds.get(reference)) is not None:
        if image.image_id not in {member.image_id for member in build.values()}:
            raise Refused(
                f"Cannot replace {reference}: a build tag always names the same image.",
                f"Push the image as {strip_build_tag(reference)}.",
            )
        return TagChanges()
    previous = inventory.tags.get(reference, {})
    images = {**previous, image.platform: image}
    return TagChanges({**list_builds(reference, previous), **list_builds(reference, images), reference: images})


def plan_deletion(inventory: ImageInventory, deletion: ImageDeletion, pinned: Set[str]) -> TagChanges:
    """Return the changes that delete a tag with its builds, or one superseded build.

    `pinned` are the build tags that clusters need. Raises `Missing` or `Refused`.
    """
    reference = deletion.reference
    images = inventory.get_platform_images(reference)
    is_platform_missing = bool(deletion.platform) and deletion.platform not in images
    if not images or is_platform_missing:
        suffix = f" for {deletion.platform}" if deletion.platform else ""
        raise Missing(
            f"Image {reference}{suffix} not found in the fleet's registry.",
            "Run `fairlead images ls` to list images. Add --all to include build tags.",
            reason=Reason.IMAGE_NOT_FOUND,
        )
    protected = frozenset() if deletion.force else pinned
    if reference in inventory.builds:
        _check_build_deletion(inventory, deletion, protected)
        return TagChanges(removed=(reference,))
    return _plan_tag_deletion(inventory, deletion, protected)


def plan_prune(inventory: ImageInventory, tags: TaggedImages, pinned: Set[str]) -> TagChanges:
    """Return the changes that delete tags with their builds, except tags that were just pushed again or pinned."""
    needed = set(map(strip_build_tag, pinned))
    unused = (name for name, images in tags.items() if name not in needed and inventory.tags.get(name) == images)
    deletions = (plan_deletion(inventory, ImageDeletion(name), pinned) for name in unused)
    return TagChanges(removed=tuple(name for deletion in deletions for name in deletion.removed))


def plan_expiry(
    inventory: ImageInventory, written_at: Mapping[str, float], before: float, pinned: Set[str]
) -> TagChanges:
    """Return the changes that remove the builds that were superseded before a Unix time and that no cluster needs."""
    superseded = (name for name in inventory.builds if name not in inventory.current_builds)
    return TagChanges(
        removed=tuple(name for name in superseded if name not in pinned and written_at.get(name, 0) < before)
    )


def _plan_tag_deletion(inventory: ImageInventory, deletion: ImageDeletion, protected: Set[str]) -> TagChanges:
    """Return the changes that delete a tag, or one of its platforms, and the builds that are not protected."""
    reference = deletion.reference
    written: dict[str, PlatformImages] = {}
    removed = []
    kept_builds = []
    for name, build in inventory.builds.items():
        has_platform = not deletion.platform or deletion.platform in build
        if strip_build_tag(name) != reference or not has_platform:
            continue
        if name in protected:
            kept_builds.append(name)
            if name not in inventory.stored:  # this build is only derived from the tag, and would disappear with it
                written[name] = build
        elif name in inventory.stored:
            removed.append(name)

    remaining = {}
    if deletion.platform:
        images = inventory.get_platform_images(reference)
        remaining = {platform: image for platform, image in images.items() if platform != deletion.platform}
    written.update(list_builds(reference, remaining))
    if remaining:
        written[reference] = remaining
    else:
        removed.insert(0, reference)
    return TagChanges(written, tuple(removed), tuple(kept_builds))


def _check_build_deletion(inventory: ImageInventory, deletion: ImageDeletion, protected: Set[str]) -> None:
    """Raise `Refused` unless the build tag can be deleted."""
    reference = deletion.reference
    if reference in inventory.current_builds:
        raise Refused(
            f"Cannot delete {reference}: it is the current build of {strip_build_tag(reference)}.",
            f"To delete the image, run `fairlead images rm {strip_build_tag(reference)}`.",
        )
    if deletion.platform and len(inventory.builds[reference]) > 1:
        raise Refused(
            f"Cannot delete one platform of {reference}: a build tag always names the same images.",
            "Omit --platform to delete the build tag.",
        )
    if reference in protected:
        raise Refused(
            f"Cannot delete {reference}: a cluster needs this build to add nodes or to roll back.",
            "To delete the build anyway, add --force.",
            reason=Reason.IMAGE_PINNED,
        )
