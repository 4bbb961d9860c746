"""The labels and annotations by which the controller recognizes the volumes of a project of `fairlead deploy`.

A *mark* describes a volume's data: the release and the database images that run on it, and the jobs that have
completed on it. The CLI writes it on the claim. The controller stores it with each backup, and puts it back on the
claim with that backup's data.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

MANAGER = "fairlead-deploy"
MANAGER_LABEL = "app.kubernetes.io/managed-by"
MARK_ANNOTATION = "fairlead.dev/data-mark"
RESTORED_ANNOTATION = "fairlead.dev/restored"
"""Is on a claim from the replacement of its data until the next release."""
LOST_NODE_ANNOTATION = "fairlead.dev/lost-node"
"""Names the lost node whose volume a restore has replaced, until a release succeeds or a user restores the volume."""
INCOMPLETE_ANNOTATION = "fairlead.dev/incomplete-copy"
"""Is on a claim while `fairlead app copy` replaces its contents."""
MAX_MARK_LENGTH = 4096


def is_restored_by_user(annotations: Mapping[str, str]) -> bool:
    """Return whether a user has restored a claim since the last release, perhaps to undo a migration."""
    return RESTORED_ANNOTATION in annotations and LOST_NODE_ANNOTATION not in annotations


class CopyPurpose(StrEnum):
    """Why a copy was created. A copy replaces only those with the same purpose."""

    SCHEDULED = "scheduled"
    MANUAL = "manual"
    BEFORE_RELEASE = "before-release"
    BEFORE_REPLACEMENT = "before-replacement"
    AFTER_CHANGE = "after-change"


@dataclass(frozen=True)
class DataMark:
    """The ID of a release, the names of the completed jobs, and the service and the image of each store.

    An empty `release` and empty `stores` are unknown. `serial` is new after each change, even one that is reverted.
    """

    release: str = ""
    jobs: frozenset[str] = frozenset()
    stores: frozenset[tuple[str, str]] = frozenset()
    serial: str = field(default="", compare=False)

    @staticmethod
    def parse(text: str) -> DataMark:
        """Return the mark in an annotation. Users can edit it, so any text is valid."""
        release, jobs, stores, serial = f"{text[:MAX_MARK_LENGTH]};;;".split(";")[:4]
        pairs = (item.partition("=") for item in stores.split())
        return DataMark(release, frozenset(jobs.split()), frozenset((name, image) for name, _, image in pairs), serial)

    def __str__(self) -> str:
        stores = " ".join(sorted(f"{name}={image}" for name, image in self.stores))
        return ";".join((self.release, " ".join(sorted(self.jobs)), stores, self.serial)).rstrip(";")
