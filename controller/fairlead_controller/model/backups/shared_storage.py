"""Decides whether images and snapshot copies are available after a failover."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.backups.s3_settings import S3Settings

_SHARE_STEP = "Mount one directory on all controllers and pass it to `serve --shared-dir`"


def describe_unshared_storage(ids_by_controller: Mapping[str, str], s3: S3Settings | None) -> tuple[str, str] | None:
    """Return a warning and its next step if a failover would lose access to images or snapshot copies.

    `ids_by_controller` has the ID of each controller's shared directory, or an empty string if it is unknown.
    """
    groups: dict[str, list[str]] = {}
    for name, directory_id in sorted(ids_by_controller.items()):
        if directory_id:
            groups.setdefault(directory_id, []).append(name)
    if len(groups) < 2 or (s3 is not None and s3.include_images):
        return None
    first, second, *_ = (names[0] for names in groups.values())
    content = "the registry's images" if s3 else "the registry's images and the controller's snapshot copies"
    return (
        f"Controllers {first} and {second} do not share a directory, so {content} are unavailable after a failover.",
        f"{_SHARE_STEP}, or run `fairlead backup set-s3` with --include-images.",
    )
