"""The state of a release in the cluster: Helm's own records, and the record of Fairlead's last run of Helm. No I/O."""

from __future__ import annotations

import base64
import gzip
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.manifests import ChartObject, parse_objects
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

DEPLOYED, FAILED, UNINSTALLED = "deployed", "failed", "uninstalled"
"""Some of the statuses that `helm history` shows."""
RUNNING, INTERRUPTED, SUCCEEDED = "running", "interrupted", "succeeded"
"""With `FAILED`, the phases of a `Run`. An interrupted run has left no revision in progress, and can be repeated."""
_GZIP_MAGIC = b"\x1f\x8b"


@dataclass(frozen=True)
class HelmRevision:
    """The metadata of the Secret in which Helm stores one revision. `modified_at` is a Unix time."""

    number: int
    status: str
    uid: str = ""
    path: str = ""
    resource_version: str = ""
    modified_at: float = 0.0

    @property
    def is_in_progress(self) -> bool:
        """Whether a Helm process works on this revision, or was killed while it did."""
        return self.status.startswith("pending-") or self.status == "uninstalling"


@dataclass(frozen=True)
class Run:
    """The latest attempt to perform a change. The first three fields are those of the `HelmRelease`.

    - `message`: why the attempt failed. It can end with a hook's log, as `hook_logs` describes.
    - `base`: the number of Helm's latest revision before the attempt, or 0.
    - `is_installing`: Fairlead has started the first installation, and the release has never been deployed.
    - `deployed`: the UID of the Helm revision for each digest. A rollback returns to these.
    - `adopted_uid`: the UID of the Helm revision that the user had installed before Fairlead managed the release.
    """

    change_id: str
    earlier_ids: tuple[str, ...]
    digest: str
    phase: str
    message: str = ""
    node: str = ""
    attempts: int = 0
    base: int = 0
    is_installing: bool = False
    deployed: Mapping[str, str] = field(default_factory=dict)
    adopted_uid: str = ""

    @property
    def has_ended(self) -> bool:
        return self.phase not in (RUNNING, INTERRUPTED)


@dataclass(frozen=True)
class HelmReleaseState:
    """A release's revisions, oldest first, and the last run.

    `restored_change` is the ID of the change that was assigned during an etcd restore, until the release is up to date.
    """

    history: tuple[HelmRevision, ...] = ()
    run: Run | None = None
    restored_change: str = ""

    @property
    def latest(self) -> HelmRevision | None:
        return self.history[-1] if self.history else None

    @property
    def current(self) -> HelmRevision | None:
        """The revision that Helm upgrades from: the last one that was deployed, or else the latest."""
        return next((item for item in reversed(self.history) if item.status == DEPLOYED), self.latest)

    @property
    def managed_run(self) -> Run | None:
        """The last run, unless it ended Fairlead's management of the release."""
        is_finished = self.run is not None and not self.run.digest and self.run.phase == SUCCEEDED
        return None if is_finished else self.run

    def find_revision(self, uid: str | None) -> HelmRevision | None:
        """Return the revision with this UID. Numbers are not used, because a new installation reuses them."""
        return next((item for item in self.history if item.uid == uid), None)


@dataclass(frozen=True)
class Hook:
    """A hook of a release. `phase` is that of its last execution, such as "Running"."""

    event: str
    target: ChartObject
    phase: str
    delete_policies: tuple[str, ...]


@dataclass(frozen=True)
class HelmRecord:
    """A revision as Helm stores it, and as `helm upgrade --dry-run --output json` prints it."""

    content: Mapping[str, Any] = field(repr=False)

    @property
    def manifest(self) -> str:
        return str(self.content.get("manifest", ""))

    @property
    def values(self) -> Mapping[str, Any]:
        """The values that the user supplied."""
        return get_map(self.content, "config")

    @property
    def chart(self) -> str:
        """The chart's name and version, as `helm list` shows them."""
        metadata = get_map(self.content, "chart", "metadata")
        return f"{metadata.get('name')}-{metadata.get('version')}"

    @property
    def chart_version(self) -> str:
        return str(get_field(self.content, "chart", "metadata", "version"))

    @property
    def uses_server_side_apply(self) -> bool:
        return self.content.get("apply_method") == "ssa"

    @property
    def hook_events(self) -> set[str]:
        """The events that have hooks, such as "pre-install"."""
        return {event for entry in get_list(self.content, "hooks") for event in get_list(entry, "events")}

    def list_objects(self) -> list[ChartObject]:
        return parse_objects(self.manifest, str(self.content.get("namespace")))

    def list_hooks(self, *events: str) -> Iterator[Hook]:
        """Yield the hooks of these events in the order in which Helm runs them."""
        entries = sorted(
            get_list(self.content, "hooks"), key=lambda hook: (hook.get("weight", 0), hook.get("name", ""))
        )
        for event in events:
            for entry in entries:
                if event in get_list(entry, "events"):
                    phase, policies = get_field(entry, "last_run", "phase") or "", get_list(entry, "delete_policies")
                    targets = parse_objects(entry.get("manifest", ""), str(self.content.get("namespace")))
                    yield from (Hook(event, target, phase, tuple(policies)) for target in targets)


def decode_record(data: str) -> HelmRecord:
    """Return the record in the `release` key of Helm's Secret. Raises `HelmReleaseError`."""
    try:
        packed = base64.b64decode(base64.b64decode(data))
        return HelmRecord(json.loads(gzip.decompress(packed) if packed.startswith(_GZIP_MAGIC) else packed))
    except (ValueError, OSError, EOFError):
        raise HelmReleaseError("Helm's record of the release is damaged. Check it with `helm history`") from None


def encode_record(record: HelmRecord) -> str:
    """Return the value for the `release` key of Helm's Secret. Helm and Kubernetes each add one Base64 encoding."""
    text = json.dumps(record.content, separators=(",", ":"), ensure_ascii=False)
    return base64.b64encode(base64.b64encode(gzip.compress(text.encode()))).decode()
