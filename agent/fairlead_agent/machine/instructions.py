"""The instructions that the state machine sends to the worker. Their results are defined in `outcomes`.

Every instruction has a `lane`. Instructions of one lane run one at a time, and lanes run concurrently. Everything that
changes a component's containers uses the lane `task/COMPONENT`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from typing import ClassVar

from fairlead_wire.protocol.actions import Action
from fairlead_wire.protocol.assignment import CertificateSpec, FileSpec, ObjectSpec, Question, Removal
from fairlead_wire.protocol.task import Probe, TaskSpec

PROBE_TIMEOUT_SECONDS = 2.0
SLOW_PROBE_TIMEOUT_SECONDS = 15.0
"""The same as in kubeadm's probes."""


@dataclass(frozen=True)
class Instruction:
    """Base class of the actions on Docker, the host or Kubernetes that the agent decides on and its worker runs.

    `deadline` is the timeout in seconds, which is extended while the server is overloaded.
    """

    deadline: ClassVar[float] = 30.0

    @property
    def lane(self) -> str:
        """The mutual exclusion key of this action: at most one action with the same key runs at a time."""
        raise NotImplementedError


def get_certificate_lane(spec: CertificateSpec) -> str:
    """Return the instruction lane for a certificate, which is shared by all certificates in its directory."""
    return f"certificates/{spec.path.rpartition('/')[0]}"


@dataclass(frozen=True)
class ListContainers(Instruction):
    """Lists Fairlead's containers and returns them as a tuple.

    `sequence` is the number of instructions that had completed when the listing started.
    """

    sequence: int

    @property
    def lane(self) -> str:
        """The key that allows only one container listing at a time."""
        return "containers"


@dataclass(frozen=True)
class InspectFiles(Instruction):
    """Reads the state of these files and certificates on the host and returns a `view.Inspection`."""

    started_at: float
    files: tuple[str, ...]
    certificates: tuple[CertificateSpec, ...]

    @property
    def lane(self) -> str:
        """The key that allows only one inspection of the managed files at a time."""
        return "inspection"


@dataclass(frozen=True)
class WriteFile(Instruction):
    """Writes a managed file to the host."""

    cluster: str
    file: FileSpec

    @property
    def lane(self) -> str:
        """The key that allows only one write of this file at a time."""
        return self.file.key


@dataclass(frozen=True)
class IssueCertificates(Instruction):
    """Creates keys for the certificates of one directory, has the controller sign them, and writes both.

    Returns a `view.Inspection` of the result.
    """

    cluster: str
    specs: tuple[CertificateSpec, ...]

    @property
    def lane(self) -> str:
        """The key that allows only one issuance of certificates in this directory at a time."""
        return get_certificate_lane(self.specs[0])


@dataclass(frozen=True)
class EnsureImage(Instruction):
    """Pulls the image unless it is already present."""

    reference: str
    deadline: ClassVar[float] = 1800.0

    @property
    def lane(self) -> str:
        """The key that allows only one pull of this image at a time."""
        return f"image/{self.reference}"


@dataclass(frozen=True)
class TaskInstruction(Instruction):
    """Base class of the instructions that change the containers of one component."""

    component: str
    deadline: ClassVar[float] = 120.0

    @property
    def lane(self) -> str:
        """The key that allows only one change to this component's containers at a time."""
        return f"task/{self.component}"


@dataclass(frozen=True)
class LaunchContainer(TaskInstruction):
    """Creates a task's directories and container, starts the container, and returns its ID.

    See `SignalContainer` for `fingerprint`.
    """

    cluster: str
    task: TaskSpec
    fingerprint: str = ""


@dataclass(frozen=True)
class StartContainer(TaskInstruction):
    """Creates a task's directories and starts its stopped container."""

    cluster: str
    task: TaskSpec
    container_id: str
    fingerprint: str = ""


@dataclass(frozen=True)
class RestartContainer(StartContainer):
    """Stops a container that is running or that Docker is about to restart, and starts it again."""


@dataclass(frozen=True)
class ResumeContainer(StartContainer):
    """Gives a container that `StopComponent` stopped its restart policy back, and starts it."""


@dataclass(frozen=True)
class StopComponent(TaskInstruction):
    """Stops a component's containers and sets their restart policy to `no`, so that Docker does not start them.

    The containers of pods that have one of `pod_labels` are stopped afterward.
    """

    container_ids: tuple[str, ...]
    stop_seconds: int
    pod_labels: tuple[str, ...] = ()


@dataclass(frozen=True)
class RetireContainer(TaskInstruction):
    """Stops an old container and keeps it for a rollback while its replacement starts.

    The container gets the restart policy `no` and is renamed to `name`. The replacement's `image` must be present.
    """

    container_id: str
    name: str
    stop_seconds: int
    image: str


@dataclass(frozen=True)
class RestoreContainer(TaskInstruction):
    """Rolls back to an old container: renames it to `name`, sets the restart policy `always`, and starts it."""

    container_id: str
    name: str


@dataclass(frozen=True)
class DiscardContainer(TaskInstruction):
    """Stops and removes a container that has been replaced or has failed as a replacement."""

    container_id: str
    stop_seconds: int


@dataclass(frozen=True)
class AbortReplacement(TaskInstruction):
    """Reads the last log lines of a failed replacement before it is marked as failed and rolled back.

    Returns "" if the replacement has no container.
    """

    container_id: str
    hash: str
    reason: str


@dataclass(frozen=True)
class SignalContainer(TaskInstruction):
    """Sends signals to PID 1 from inside a container, so that it reloads its files.

    `fingerprint` identifies the file contents that the process has loaded afterward.
    """

    container_id: str
    signals: tuple[str, ...]
    fingerprint: str


@dataclass(frozen=True)
class RunProbe(Instruction):
    """Runs the health probe of a container and returns an `outcomes.ProbeResult` within `seconds`."""

    component: str
    container_id: str
    probe: Probe
    seconds: float = PROBE_TIMEOUT_SECONDS

    @property
    def lane(self) -> str:
        """The key that allows only one health probe of this component at a time."""
        return f"probe/{self.component}"


@dataclass(frozen=True)
class RunLivenessProbe(Instruction):
    """Tests whether the process that started at `since` hangs, and returns an `outcomes.LivenessResult`."""

    component: str
    container_id: str
    since: float
    probe: Probe

    @property
    def lane(self) -> str:
        """The key that allows only one liveness probe of this component at a time."""
        return f"liveness/{self.component}"


@dataclass(frozen=True)
class ReadLogs(Instruction):
    """Returns the last log lines of a container. `restarts` is its restart count at that time."""

    component: str
    container_id: str
    restarts: int
    deadline: ClassVar[float] = 10.0

    @property
    def lane(self) -> str:
        """The key that allows only one read of this component's log at a time."""
        return f"logs/{self.component}"


class Queue(StrEnum):
    """A group of Kubernetes objects that share an HTTP client, and a limit on the instructions in flight."""

    CORE = "core"
    """The objects that every cluster has, such as Node patches, and deletions other than the pruning of manifests."""
    SPEC = "spec"
    """The objects of add-ons, tenants and manifests."""
    DRAINS = "drains"


@dataclass(frozen=True)
class Slot:
    """An instruction's place in its queue, counted from 1, and the monotonic time at which the instruction started."""

    queue: Queue
    position: int
    started_at: float


@dataclass(frozen=True)
class ObjectInstruction(Instruction):
    """Base class of the instructions for one Kubernetes object. `slot` is None if the object has no queue."""

    slot: Slot | None = field(default=None, compare=False, kw_only=True)


@dataclass(frozen=True)
class ApplyObject(ObjectInstruction):
    """Applies a Kubernetes object and returns an `outcomes.ApplyResult`."""

    spec: ObjectSpec

    @property
    def lane(self) -> str:
        return self.spec.key


@dataclass(frozen=True)
class JoinPodNetwork(Instruction):
    """Attaches the agent to the pod network with this address, like a pod. An empty address detaches it."""

    address: str
    LANE: ClassVar[str] = "pod-network"

    @property
    def lane(self) -> str:
        """The key that allows only one change of the agent's pod network address at a time."""
        return self.LANE


@dataclass(frozen=True)
class RunChecks(Instruction):
    """Runs connectivity checks concurrently and returns an `outcomes.ProbeResult` for each, by name."""

    checks: tuple[Question, ...]
    deadline: ClassVar[float] = 10.0
    LANE: ClassVar[str] = "questions"

    @property
    def lane(self) -> str:
        """The key that allows only one run of connectivity checks at a time."""
        return self.LANE


@dataclass(frozen=True)
class RemoveTask(TaskInstruction):
    """Stops and removes a task's containers, and cleans up its footprint on the host if `clean` is set.

    `clean` is false while a task with the same name is assigned.
    """

    removal: Removal
    container_ids: tuple[str, ...]
    clean: bool
    deadline: ClassVar[float] = 300.0


@dataclass(frozen=True)
class RemoveObject(ObjectInstruction):
    """Deletes a Kubernetes object and returns an `outcomes.ApplyResult`."""

    removal: Removal

    @property
    def lane(self) -> str:
        """The key that allows only one attempt to delete this Kubernetes object at a time."""
        return self.removal.key


@dataclass(frozen=True)
class UndoHost(Instruction):
    """Reverts all changes to the host that are recorded in a cluster's undo log (ledger)."""

    removal: Removal
    deadline: ClassVar[float] = 120.0

    @property
    def lane(self) -> str:
        """The key that allows only one attempt to undo the cluster's host changes at a time."""
        return self.removal.key


@dataclass(frozen=True)
class PerformAction(Instruction):
    """Performs an action of the assignment on the etcd data of `node`, and returns a tuple of snapshots."""

    cluster: str
    node: str
    action: Action
    deadline: ClassVar[float] = 7200.0
    LANE: ClassVar[str] = "actions"

    @property
    def lane(self) -> str:
        """The key that allows only one action at a time."""
        return self.LANE
