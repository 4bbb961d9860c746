"""Stores a project's latest releases in its namespace, one immutable Secret for each.

A record is written before its release changes anything, and a label gets the outcome later. The newest `deployed`
record is therefore the release to return to, even after a killed command. A record names its Secrets without their
data. They stay for as long as the record does.
"""

from __future__ import annotations

import base64
import gzip
import json
import re
import secrets
import time
import zlib
from collections.abc import Mapping
from dataclasses import asdict, fields, replace
from typing import Any

from fairlead_cli.deploy.decisions.format_1 import add_roles
from fairlead_cli.deploy.decisions.releases import (
    CLAIM,
    PRUNED_KINDS,
    ProjectRelease,
    Releases,
    ReleaseState,
    strip_data,
)
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.translation.inputs import Document, Image, Inputs
from fairlead_cli.deploy.translation.objects import MANAGED, build_object, compute_hash, get_label, get_name
from fairlead_cli.deploy.translation.writers import add_labels
from fairlead_wire.errors import Refused

RECORD_FORMAT = 2
RECORD_LABEL = "fairlead.dev/release"
STATE_LABEL = "fairlead.dev/state"
KEPT_RELEASES = 5
"""Applies separately to the deployed releases and the others, so that failures never displace a working release."""
IMAGE_HOLDER = "fairlead-release-images"
"""A ReplicaSet without pods. Image retention keeps the images in its template."""
_SOURCE_LABEL = "fairlead.dev/source"
_OBJECT_NAME = re.compile(r"[a-z0-9][a-z0-9.-]*")
_KINDS_WITH_SPEC = (*PRUNED_KINDS, CLAIM, "Job")


class History(Releases):
    """The records in a project's namespace."""

    def __init__(self, namespace: Namespace) -> None:
        stored = namespace.list_objects("Secret", f"{MANAGED},{RECORD_LABEL}")
        super().__init__(sorted(map(_decode_record, stored), key=lambda release: release.number))
        self._namespace = namespace
        self.salt = self.releases[-1].salt if self.releases else secrets.token_hex(16)

    def begin(self, release: ProjectRelease) -> None:
        """Record a release as unfinished, unless it continues an interrupted one."""
        if self.latest is None or self.latest.number != release.number:
            stages = [list(map(strip_data, stage)) for stage in release.stages]
            release = replace(release, stages=stages, state=ReleaseState.UNFINISHED, created_at=time.time())
            self._namespace.apply(_encode_record(self._namespace.name, release))
            self.releases.append(release)
        self._hold_images()

    def finish(self, release: ProjectRelease, state: ReleaseState) -> None:
        """Record the outcome of a release."""
        self._namespace.patch("Secret", _name_record(release), {"metadata": {"labels": {STATE_LABEL: state.value}}})
        self.releases = [
            replace(item, state=state) if item.number == release.number else item for item in self.releases
        ]
        self._hold_images()

    def trim(self, kept: int = KEPT_RELEASES) -> None:
        """Delete the oldest records."""
        others = [release for release in self.releases if release.state is not ReleaseState.DEPLOYED]
        # Only its record allows a later release to delete the objects of an unfinished one.
        needed = self.active if self.is_interrupted else ()
        expired = [item for item in (*self.deployed[:-kept], *others[:-KEPT_RELEASES]) if item not in needed]
        for release in expired:
            self._namespace.delete("Secret", _name_record(release))
            self.releases.remove(release)
        if expired:
            self._hold_images()

    def _hold_images(self) -> None:
        labels = {"fairlead.dev/holds": "images"}
        containers = [
            {"name": f"image-{index}", "image": name} for index, name in enumerate(sorted(self.list_images()))
        ]
        template = {"metadata": {"labels": labels}, "spec": {"containers": containers}}
        spec = {"replicas": 0, "selector": {"matchLabels": labels}, "template": template}
        holder = build_object("ReplicaSet", self._namespace.name, IMAGE_HOLDER, spec=spec)
        # Users who cannot read Secrets get the number from this label.
        holder["metadata"]["labels"][RECORD_LABEL] = str(self.current.number if self.current else "")
        holder["metadata"]["labels"][_SOURCE_LABEL] = compute_hash((self.inputs or Inputs()).source)
        self._namespace.apply(holder)


def find_projects(session: Session, source: str) -> list[str]:
    """Return the projects that a user can see, and whose latest release came from this source."""
    scopes = (Namespace(session.api, name) for name in session.own_namespaces or [""])
    selector = f"{MANAGED},{_SOURCE_LABEL}={compute_hash(source)}"
    return sorted(
        item["metadata"]["namespace"] for scope in scopes for item in scope.list_objects("ReplicaSet", selector)
    )


def _name_record(release: ProjectRelease) -> str:
    return f"fairlead-release.{release.number}"


def _encode_record(namespace: str, release: ProjectRelease) -> Document:
    content = gzip.compress(json.dumps({"format": RECORD_FORMAT, **asdict(release)}).encode())
    data = {"release": base64.b64encode(content).decode()}
    record = build_object("Secret", namespace, _name_record(release), immutable=True, data=data)
    return add_labels(record, {RECORD_LABEL: str(release.number)})


def _decode_record(record: Document) -> ProjectRelease:
    try:
        stored = json.loads(gzip.decompress(base64.b64decode(record["data"]["release"])))
        is_ordinary = all(_is_ordinary(item) for stage in stored["stages"] for item in stage)
        if stored["format"] in (1, RECORD_FORMAT) and is_ordinary:
            values = _select_fields(ProjectRelease, stored)
            values["images"] = {name: Image(**_select_fields(Image, item)) for name, item in stored["images"].items()}
            values["inputs"] = Inputs.from_json(stored.get("inputs", {}))
            values["state"] = ReleaseState(get_label(record, STATE_LABEL) or stored["state"])
            release = ProjectRelease(**values)
            return add_roles(release) if stored["format"] == 1 else release
    except (LookupError, AttributeError, TypeError, ValueError, OSError, EOFError, zlib.error):
        pass
    raise Refused(
        f"Cannot read the release in Secret {get_name(record)}, which is damaged or from a newer version of Fairlead.",
        "Upgrade the CLI. If it is current, delete that Secret with kubectl.",
    )


def _is_ordinary(document: Document) -> bool:
    """Return whether a translation can contain an object.

    A tenant's member can write a record, and an admin's rollback applies it. It must not change the tenant's limits.
    """
    fields_by_kind = dict.fromkeys(_KINDS_WITH_SPEC, "spec") | {"Secret": "immutable"}
    has_own_fields = document.keys() == {"apiVersion", "kind", "metadata", fields_by_kind[document["kind"]]}
    return has_own_fields and _OBJECT_NAME.fullmatch(get_name(document)) is not None


def _select_fields(kind: type, values: Mapping[str, Any]) -> dict[str, Any]:
    """Omit the fields that a later version has added."""
    return {item.name: values[item.name] for item in fields(kind) if item.name in values}
