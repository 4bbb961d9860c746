"""Tests of an etcd snapshot in temporary containers. `verification.proto` and `rehearsal.proto` describe each field."""

from __future__ import annotations

from dataclasses import dataclass, field

from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.protocol.workload_images import WorkloadImages


@dataclass(frozen=True)
class VerificationReport:
    """The number of objects that were read from a snapshot, or the reason that it cannot be restored."""

    objects: int = 0
    failure: str = ""


@dataclass(frozen=True)
class ObjectGroup:
    """The objects of one resource type that a restore changes in the same way. `names` may be truncated."""

    resource: str
    count: int
    names: tuple[str, ...] = ()


@dataclass(frozen=True)
class SnapshotComparison:
    """The objects that restoring a snapshot would change, or the reason that it cannot be restored."""

    failure: str = ""
    is_complete: bool = False
    deleted: tuple[ObjectGroup, ...] = ()
    reverted: tuple[ObjectGroup, ...] = ()
    recreated: tuple[ObjectGroup, ...] = ()
    effects: tuple[str, ...] = ()
    service_cidr: str = ""
    workload_images: WorkloadImages = field(default_factory=WorkloadImages)


@dataclass(frozen=True)
class RehearsalRequest:
    """A snapshot, and the control plane to start on it. The fields are those of `RehearseSnapshot`."""

    name: str
    sha256: str
    tasks: tuple[TaskSpec, ...]
    files: tuple[FileSpec, ...] = ()
    emulated_version: str = ""


@dataclass(frozen=True)
class RehearsalProblem:
    """A component that did not start or, if `resource` is set, objects that it cannot read."""

    component: str
    message: str
    resource: str = ""
    emulated_version: str = ""

    def __str__(self) -> str:
        emulation = f" with --emulated-version={self.emulated_version}" if self.emulated_version else ""
        failure = f"cannot read {self.resource}" if self.resource else "does not start"
        return f"{self.component} {failure}{emulation}: {self.message}"


@dataclass(frozen=True)
class RehearsalReport:
    """The number of objects that a rehearsal read, and its problems. It passed if there are none."""

    objects: int = 0
    problems: tuple[RehearsalProblem, ...] = ()
