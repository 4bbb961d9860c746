"""The Helm releases of `spec.charts`, as the controller stores them and as agents receive them. No I/O.

A revision has two files for each entry: the `Chart` that the client uploaded, and the `HelmRelease` that the controller
derived when it accepted the revision. A removed entry keeps its `HelmRelease`, which then requests the uninstallation.

Every control plane agent receives both as a pseudo-object. The path of that object is the Secret in which agents record
their runs of Helm. An assignment that omits the object therefore deletes only that record, and never the release.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, fields
from enum import StrEnum
from typing import Any, TypeVar
from weakref import WeakKeyDictionary

from fairlead_wire.kubernetes.annotations import OWNER
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.object_targets import HelmTarget
from fairlead_wire.protocol.task import to_canonical_json

CHARTS = "charts"
"""The `OWNER` value of the pseudo-objects."""
CHART_FILE_PREFIX, RELEASE_FILE_PREFIX = "chart:", "release:"
RUN_SECRETS_PATH = "/api/v1/namespaces/kube-system/secrets"
RUN_KEY, RESTORED_KEY = "run", "restored"
"""The keys of that Secret. An etcd restore writes the second, with the ID of the change that is assigned."""
RUN_HOOKS, SKIP_HOOKS = "run", "skip"
"""A user's decision about hooks that need consent."""

T = TypeVar("T")


class HelmReleaseAction(StrEnum):
    """The Helm command that brings a release to its desired state. The values are part of the API."""

    NONE = "none"
    INSTALL = "install"
    UPGRADE = "upgrade"
    ROLLBACK = "rollback"
    UNINSTALL = "uninstall"


@dataclass(frozen=True)
class Chart:
    """A chart's archive in Base64, and the text of its values files. The controller derives the other fields.

    `digest` covers the files in the archive and the values. `has_cni` is set if the chart appears to install a CNI.
    """

    archive: str = field(default="", repr=False)
    values: tuple[str, ...] = field(default=(), repr=False)
    name: str = ""
    version: str = ""
    digest: str = ""
    has_cni: bool = False


@dataclass(frozen=True)
class HelmRelease:
    """The desired state of a Helm release.

    - `change_id`: identifies the accepted change, which agents perform at most once. `revision` accepted it.
    - `earlier_ids`: the changes that this one supersedes, newest first. Agents never perform them afterward.
    - `digest`: that of the `Chart`, or empty if the release is to be uninstalled.
    - `hooks`: `RUN_HOOKS` or `SKIP_HOOKS` if the user has decided about hooks that need consent.
    - `former_paths`: the API paths of the objects that the chart had while it was in `spec.manifests`.
    - `former_version`: the chart's version when it moved.
    - `position`: releases change in ascending order.
    """

    namespace: str
    name: str
    change_id: str = ""
    revision: int = 0
    earlier_ids: tuple[str, ...] = ()
    digest: str = ""
    is_undo: bool = False
    hooks: str = ""
    former_paths: tuple[str, ...] = ()
    former_version: str = ""
    position: int = 0
    waits: bool = True
    timeout_seconds: int = 600

    @property
    def key(self) -> str:
        """The name that users see: "NAMESPACE/NAME"."""
        return f"{self.namespace}/{self.name}"

    @property
    def is_removal(self) -> bool:
        return not self.digest

    @property
    def run_secret_name(self) -> str:
        """The name of the Secret that records the last run of Helm."""
        return f"fairlead-release.{self.namespace}.{self.name}"


@dataclass(frozen=True)
class HelmReleaseRequest:
    """The content of a release's pseudo-object. `image` is Helm's. A removal has an empty `chart`."""

    release: HelmRelease
    chart: Chart
    image: str


def encode_fields(value: Any) -> str:
    """Return a dataclass instance as canonical JSON."""
    return to_canonical_json(asdict(value))


def decode_fields(value_type: type[T], content: Mapping[str, Any]) -> T:
    """Return the dataclass instance for parsed JSON. Fields that only a newer version knows are ignored."""
    names = {item.name for item in fields(value_type)}  # type: ignore[arg-type]
    values = {key: tuple(value) if isinstance(value, list) else value for key, value in content.items() if key in names}
    return value_type(**values)


def build_helm_release_spec(request: HelmReleaseRequest) -> ObjectSpec:
    """Return the pseudo-object that makes control plane agents maintain a release."""
    release = request.release
    manifest = to_canonical_json({"metadata": {"annotations": {OWNER: CHARTS}}, **asdict(request)})
    path = f"{RUN_SECRETS_PATH}/{release.run_secret_name}"
    return ObjectSpec.from_manifest(HelmTarget(release.key).name, path, manifest)


def build_restore_mark(release: HelmRelease) -> dict[str, Any]:
    """Return the part of a release's Secret that keeps agents from performing the assigned change."""
    data = {RESTORED_KEY: base64.b64encode(release.change_id.encode()).decode()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": release.run_secret_name}, "data": data}


def parse_request(manifest: str) -> HelmReleaseRequest:
    """Return the content of a release's pseudo-object."""
    content = json.loads(manifest)
    release, chart = decode_fields(HelmRelease, content["release"]), decode_fields(Chart, content["chart"])
    return HelmReleaseRequest(release, chart, content["image"])


_RELEASES: WeakKeyDictionary[ObjectSpec, HelmRelease] = WeakKeyDictionary()


def get_helm_release(spec: ObjectSpec) -> HelmRelease:
    """Return the release in a pseudo-object. The result is cached, because the object includes a whole chart."""
    release = _RELEASES.get(spec)
    if release is None:
        release = _RELEASES[spec] = parse_request(spec.manifest).release
    return release


def encode_chart_upload(archive: bytes, values: Iterable[str]) -> str:
    """Return a chart's .tgz file and the texts of its values files as one of the files of a spec."""
    return json.dumps({"archive": base64.b64encode(archive).decode(), "values": list(values)})
