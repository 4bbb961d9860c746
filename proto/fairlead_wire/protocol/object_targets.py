"""The targets of an assignment's objects, and the only code that encodes them in names. No I/O.

Most objects are Kubernetes objects. The others are pseudo-objects: requests that travel as objects, and that a reserved
first segment of the name identifies. Names are stored in journals and reports, so the encoding must not change.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar, TypeAlias


@dataclass(frozen=True, slots=True)
class AppliedObject:
    """A Kubernetes object that is maintained with server-side apply. `name` is "KIND/[NAMESPACE/]NAME"."""

    kind: ClassVar[str] = ""
    name: str


@dataclass(frozen=True, slots=True)
class PatchedObject:
    """A Kubernetes object that another program creates and Fairlead only patches, such as the kubelet's Node."""

    kind: ClassVar[str] = "patch"
    object_name: str

    @property
    def name(self) -> str:
        return f"{self.kind}/{self.object_name}"


@dataclass(frozen=True, slots=True)
class NodeDrain:
    """A Node that stays cordoned and drained until the pseudo-object is removed."""

    kind: ClassVar[str] = "drain"
    node: str

    @property
    def name(self) -> str:
        return f"{self.kind}/node/{self.node}"

    @property
    def path(self) -> str:
        return f"/{self.name}"

    @staticmethod
    def from_path(path: str) -> NodeDrain:
        """Return the drain that has this path in an object or a removal."""
        return NodeDrain(path.rpartition("/")[2])


@dataclass(frozen=True, slots=True)
class HelmTarget:
    """A Helm release. `key` is "NAMESPACE/NAME"."""

    kind: ClassVar[str] = "release"
    key: str

    @property
    def name(self) -> str:
        return f"{self.kind}/{self.key}"


@dataclass(frozen=True, slots=True)
class EtcdMembership:
    """The member list of the cluster's etcd."""

    kind: ClassVar[str] = "etcd"
    name: ClassVar[str] = "etcd/members"


@dataclass(frozen=True, slots=True)
class WorkloadReadiness:
    """The ready pods of the workloads on the nodes of the current wave."""

    kind: ClassVar[str] = "workloads"
    name: ClassVar[str] = "workloads/readiness"


ObjectTarget: TypeAlias = AppliedObject | PatchedObject | NodeDrain | HelmTarget | EtcdMembership | WorkloadReadiness


def decode_target(name: str) -> ObjectTarget:
    """Return the target that has this name in an assignment or a status report."""
    match name.split("/", 1):
        case [PatchedObject.kind, object_name]:
            return PatchedObject(object_name)
        case [NodeDrain.kind, object_name]:
            return NodeDrain(object_name.removeprefix("node/"))
        case [HelmTarget.kind, key]:
            return HelmTarget(key)
    if name == WorkloadReadiness.name:
        return WorkloadReadiness()
    return EtcdMembership() if name == EtcdMembership.name else AppliedObject(name)
