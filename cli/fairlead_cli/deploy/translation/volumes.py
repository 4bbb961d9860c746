"""Decides which mounts are persistent volumes, and builds their PersistentVolumeClaims."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Document, PathKind, Project, Target
from fairlead_cli.deploy.translation.locations import resolve_path
from fairlead_cli.deploy.translation.objects import build_object, to_object_name
from fairlead_cli.deploy.translation.process import format_bytes
from fairlead_wire.kubernetes.object_fields import get_field, get_map

DEFAULT_VOLUME_BYTES = 10 * 2**30
STORAGE_QUOTA_PARTS = 5
_SIZE = re.compile(r"[1-9][0-9]{0,5}[MGT]i?")
_FILE_NAME = re.compile(r"[^./]\.[A-Za-z]{2,6}$|[a-z]file$")
_HOME = re.compile(r"/((home|Users)/[^/]+|root)(?=/)")
_STORAGE_CLASS = re.compile(r"([a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?)?")


class DirectoryUse(StrEnum):
    """A value in `x-fairlead.directories`."""

    VOLUME = "volume"
    FILES = "files"
    IMAGE = "image"


@dataclass(frozen=True)
class Claim:
    """A persistent volume. `origin` is its key in Compose, and `settings` has its `x-fairlead`."""

    name: str
    origin: str
    is_external: bool = False
    settings: Mapping[str, str] | None = None


def choose_default_size(storage_quota_bytes: int) -> str:
    """Return the size of a new volume. Only the quota limits a local volume, so the size is mostly nominal."""
    return format_bytes(min(storage_quota_bytes // STORAGE_QUOTA_PARTS or DEFAULT_VOLUME_BYTES, DEFAULT_VOLUME_BYTES))


def build_claim(namespace: str, name: str, size: str, storage_class: str = "") -> Document:
    """Return a PersistentVolumeClaim."""
    spec: Document = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    if storage_class:
        spec["storageClassName"] = storage_class
    return build_object("PersistentVolumeClaim", namespace, name, spec=spec)


def name_directory_volume(written: str) -> str:
    """Return the name of the volume for a directory. It depends on the path as written, which no checkout changes."""
    return to_object_name(f"dir-{posixpath.normpath(written)}")


class Volumes:
    """The persistent volumes of one project. A volume exists from the first request for its claim."""

    def __init__(self, project: Project, findings: Findings) -> None:
        self._project = project
        self._findings = findings
        self.claims: dict[str, Claim] = {}
        self._directories: dict[str, tuple[str, DirectoryUse]] = {}
        entries = get_map(project.document, "x-fairlead", "directories").items()
        # Version 0.6.0 ignored a key with `~`. Another key for the same path therefore names the volume with the data.
        for written, use in sorted(entries, key=lambda entry: not entry[0].startswith("~")):
            if str(use).lower() in tuple(DirectoryUse):
                self._classify(written, DirectoryUse(use.lower()))
            else:
                findings.refuse(f"x-fairlead.directories.{written}", "Use `volume`, `files` or `image`.")
        for path, (written, use) in self._directories.items():
            # `image` also permits an env file in an image, and no service needs to mount that file.
            if use is not DirectoryUse.IMAGE and not self._is_mounted(path, use):
                message = f"`x-fairlead.directories` has no effect for {written}, because no service mounts it."
                findings.add_note("no-effect", "", message)

    def _classify(self, written: str, use: DirectoryUse) -> None:
        path = resolve_path(self._project, written)
        # Version 0.6.0 required the key /home/ann/data for the mount ~/data. Other users must get the same volume.
        if use is DirectoryUse.VOLUME and not self._is_mounted(path, use) and (home := _HOME.match(written)):
            path = resolve_path(self._project, f"~{written[home.end() :]}")
        other = self._directories.get(path, (written,))[0]
        has_other_name = not other.startswith("~") and name_directory_volume(other) != name_directory_volume(written)
        if use is DirectoryUse.VOLUME and has_other_name:
            message = f"{other} is the same directory. Keep only the key whose volume has the data (`fairlead app ls`)."
            self._findings.refuse(f"x-fairlead.directories.{written}", message)
        self._directories[path] = (written, use)

    def _is_mounted(self, path: str, use: DirectoryUse) -> bool:
        sources = set(map(posixpath.normpath, self._project.paths))
        return path in sources or (use is DirectoryUse.VOLUME and any(item.startswith(f"{path}/") for item in sources))

    def get_directory_use(self, path: str) -> DirectoryUse | None:
        """Return the user's classification of a mounted path. Only `volume` also applies to the paths below it."""
        if entry := self._directories.get(posixpath.normpath(path)):
            return entry[1]
        return DirectoryUse.VOLUME if self._find_volume_root(path) else None

    def _find_volume_root(self, path: str) -> str:
        keys = {root: written for root, (written, use) in self._directories.items() if use is DirectoryUse.VOLUME}
        roots = (root for root in keys if f"{path}/".startswith(f"{root}/"))
        return min(roots, key=lambda root: (keys[root].startswith("~"), len(root)), default="")

    def add_directory(self, path: str) -> tuple[str, str]:
        """Return the claim for a directory that is a volume, and the directory's path in that volume."""
        is_missing = path not in self._project.paths or self._project.paths[path].kind is PathKind.MISSING
        if is_missing and _FILE_NAME.search(path):
            message = f"{posixpath.basename(path)} is mounted as a directory. If it is a file, create it first."
            self._findings.add_note("directory-not-file", "", message)
        path = posixpath.normpath(path)
        root = self._find_volume_root(path)
        written = self._directories[root][0]
        claim = self._add(Claim(name_directory_volume(written), f"x-fairlead.directories.{written}"))
        return claim, path.removeprefix(root).lstrip("/")

    def add_named(self, key: str) -> str:
        """Return the claim of a named volume. As in Docker, `name` identifies the volume if it is set."""
        spec = get_map(self._project.document, "volumes", key)
        name = str(spec.get("name") or key).removeprefix(f"{self._project.name}_")
        settings = get_map(spec, "x-fairlead")
        return self._add(Claim(to_object_name(name), f"volumes.{key}", bool(spec.get("external")), settings))

    def add_anonymous(self, service: str, target: str) -> str:
        """Return the claim of a volume without a name, which Compose also keeps when it replaces the container."""
        return self._add(Claim(to_object_name(f"{service}-{target}"), f"services.{service}.volumes ({target})"))

    def _add(self, claim: Claim) -> str:
        if (first := self.claims.setdefault(claim.name, claim)).origin != claim.origin:
            self._findings.refuse(claim.origin, f"It has the same name in Kubernetes as {first.origin}. Rename one.")
        return claim.name

    def build_claims(self, namespace: str, target: Target) -> Iterator[Document]:
        """Yield the claims, except those of external volumes."""
        for claim in self.claims.values():
            size = str(get_field(claim.settings, "size") or choose_default_size(target.storage_quota_bytes))
            if get_field(claim.settings, "size") and not _SIZE.fullmatch(size):
                self._findings.refuse(f"{claim.origin}.x-fairlead.size", "Use a size such as 500Mi or 20Gi.")
            storage_class = str(get_field(claim.settings, "storage_class") or "")
            if not _STORAGE_CLASS.fullmatch(storage_class):
                message = "It is not a valid name. Use a name from `kubectl get storageclass`."
                self._findings.refuse(f"{claim.origin}.x-fairlead.storage_class", message)
            if not claim.is_external:
                yield build_claim(namespace, claim.name, size, storage_class)


def group_shared_claims(claims_by_pod: Sequence[Sequence[str]]) -> list[list[str]]:
    """Return the groups of claims that must be on one node, although they would not be created together."""
    groups: list[set[str]] = []
    for claims in filter(None, claims_by_pod):
        joined = [group for group in groups if not group.isdisjoint(claims)]
        groups = [*(group for group in groups if group not in joined), set(claims).union(*joined)]
    return [sorted(group) for group in groups if any(set() < set(claims) < group for claims in claims_by_pod)]
