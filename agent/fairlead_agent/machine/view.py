"""The state machine's input: an immutable view of the desired state, the observed state and running instructions."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from math import inf

from fairlead_agent.machine.instructions import Instruction, Queue
from fairlead_agent.machine.outcomes import NodeStatus
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_wire.protocol.assignment import (
    Assignment,
    CertificateSpec,
    FileSpec,
    ObjectSpec,
    ObservationReason,
    Removal,
    RemovalKind,
)
from fairlead_wire.protocol.slowness import extend_timeout
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import TaskSpec, TaskState, get_container_name

PREVIOUS_SUFFIX = "-previous"
FORMER_MEMBER_COMPONENTS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "keepalived")
"""The components that must not run on a former etcd member."""


@dataclass(frozen=True)
class Moment:
    """A point in time on two clocks: `monotonic` seconds for all timers, and `wall` as a Unix timestamp."""

    monotonic: float
    wall: float

    def compute_next_tick(self, period: float) -> float:
        """Return when periodic work runs next: the next multiple of `period` on the monotonic clock.

        Aligning periodic work lets the agent wake once for all of it and sleep in between.
        """
        return (self.monotonic // period + 1) * period


@dataclass(frozen=True)
class Fallback:
    """The task and files of an old container, kept so that its replacement can be rolled back."""

    task: TaskSpec
    hash: str
    files: tuple[FileSpec, ...] = ()


@dataclass(frozen=True)
class FailedReplacement:
    """A container replacement that failed and was rolled back.

    It is not retried while the assignment stays at `revision`, unless it is `transient`. In that case Docker was at
    fault, and a later attempt may succeed.
    """

    hash: str
    revision: int
    message: str
    transient: bool = False


@dataclass(frozen=True)
class PersistentState:
    """The state that must survive a restart of the agent, stored in the journal.

    The fields are named like the journal's keys.

    - `generation`: the highest fleet generation seen.
    - `fallbacks`, `failed`: rollback data and failed replacements, by component.
    - `finished`: the hash of each successfully completed job, by component.
    - `signalled`: the fingerprint of the files that each process has loaded, by container ID.
    - `misled`: the start time (`Container.started_ms`) at which a container read an edited file, by container ID.
    - `halted`: the components that had to be stopped, and that the agent has not started since.
    - `completed_actions`: the result of each completed action, by the key from `restore.actions.get_action_key`.
    - `former_member`: the evidence that this node's etcd member no longer belongs to the cluster, or "".
    - `witnesses`: the peer URLs of the etcd quorum that has omitted this node's member.
    - `removed`: the evidence that the whole node no longer belongs to the cluster, or "".
    - `departure_proven`: that evidence outweighs a controller that only confirms the old assignment.
    """

    assignment: Assignment = field(default_factory=Assignment)
    generation: int = 0
    fallbacks: Mapping[str, Fallback] = field(default_factory=dict)
    failed: Mapping[str, FailedReplacement] = field(default_factory=dict)
    finished: Mapping[str, str] = field(default_factory=dict)
    signalled: Mapping[str, str] = field(default_factory=dict)
    misled: Mapping[str, int] = field(default_factory=dict)
    halted: frozenset[str] = frozenset()
    completed_actions: Mapping[str, tuple[Snapshot, ...]] = field(default_factory=dict)
    former_member: str = ""
    witnesses: tuple[str, ...] = ()
    removed: str = ""
    departure_proven: bool = False

    @property
    def stopped(self) -> tuple[str, ...]:
        """The components that must not run now."""
        stopped = self.assignment.stopped
        if self.former_member:
            stopped += FORMER_MEMBER_COMPONENTS
        if self.removed:
            # The cluster may need this member's vote to remove the member, so only `former_member` stops etcd.
            stopped += tuple(task.component for task in self.assignment.tasks if task.component != "etcd")
        return stopped


@dataclass(frozen=True)
class FileState:
    """The state of a file on the host, as of the monotonic time `observed_at`.

    `digest` is empty if the file does not exist. `changed_ms` is its change time (ctime) in Unix milliseconds, or 0 if
    it has not been inspected since the agent wrote it.
    """

    digest: str
    mode: int
    observed_at: float
    changed_ms: int = 0


@dataclass(frozen=True)
class CertificateState:
    """The state of a certificate on the host.

    `present` means that the certificate and its key exist. `valid` means that it also matches `spec` and has not
    expired. `not_before` and `not_after` are Unix timestamps.
    """

    valid: bool
    present: bool = False
    not_before: float = 0.0
    not_after: float = 0.0
    digest: str = ""
    observed_at: float = 0.0
    spec: CertificateSpec | None = None


@dataclass(frozen=True)
class Inspection:
    """The states of files and certificates that were read from the host, by path.

    `clock_skew` is a message if the controller has just issued a certificate that is already due for renewal.
    """

    files: Mapping[str, FileState] = field(default_factory=dict)
    certificates: Mapping[str, CertificateState] = field(default_factory=dict)
    clock_skew: str = ""


@dataclass(frozen=True)
class ObjectState:
    """The result of the last attempt to apply the object with this digest.

    `attempted_at` and `due` are the monotonic times of that result and of the next attempt. An object counts as failed
    if an attempt after `ready_deadline` finds it unready. See `outcomes.ApplyResult` for `payload`, and for
    `updated_pods`, of which this is the highest value so far.
    """

    digest: str
    applied: bool
    retry: bool
    message: str
    due: float
    failures: int = 0
    payload: str = ""
    ready_deadline: float = inf
    was_healthy: bool = False
    reason: ObservationReason = ObservationReason.UNSPECIFIED
    attempted_at: float = -inf
    updated_pods: int = 0

    @property
    def has_failed(self) -> bool:
        """Whether the Kubernetes object was rejected permanently or did not become ready in time."""
        return not self.applied and (not self.retry or self.attempted_at >= self.ready_deadline)


@dataclass(frozen=True)
class RemovalState:
    """The record that a component, Kubernetes object or a cluster's host changes were removed.

    `message` describes anything that was left behind.
    """

    removal: Removal
    message: str = ""


@dataclass(frozen=True)
class Liveness:
    """The results of one process's liveness probes. Times are monotonic seconds.

    - `has_passed`: a probe has succeeded since the process started.
    - `failing_since`: the start of the current series of failures, if there is one.
    - `was_overloaded`: the node was overloaded during that series.
    - `overrides_readiness`: the readiness probe cannot detect this failure, so its success does not end the series.
    - `excuse`: why the latest failure does not count.
    """

    checked_at: float = -inf
    has_passed: bool = False
    failing_since: float | None = None
    was_overloaded: bool = False
    overrides_readiness: bool = False
    excuse: str = ""


@dataclass(frozen=True)
class LivenessRestarts:
    """How often a container was restarted because it hung, and the monotonic time and cause of the latest restart.

    `recent` counts the restarts since the backoff was reset.
    """

    total: int
    recent: int
    at: float
    message: str


@dataclass(frozen=True)
class ContainerHealth:
    """The probe history and health of one container. Times are monotonic seconds.

    - `since`: its latest start.
    - `first_seen`: when the agent created, adopted or started it. The start timeout counts from here.
    - `due`: when the next probe runs.
    - `confirmed`: it has been healthy at least once.
    - `probed`: a probe has completed.
    - `responded`: it has responded since its latest start, healthy or not.
    - `adopted`: it was running before this agent started.
    - `misses`: the number of consecutive failed probes.
    - `timeouts`: how many of the latest probes in a row got no response in time.
    - `exit_code`: its last exit code, which Docker forgets once it runs again.
    - `node_uid`: the Node that its process has registered with.
    - `needs_restart`: another part of the agent has requested a restart of its process.
    - `ready_at`: when a probe last succeeded.
    """

    since: float
    first_seen: float
    due: float
    healthy: bool = False
    confirmed: bool = False
    probed: bool = False
    responded: bool = False
    adopted: bool = False
    misses: int = 0
    timeouts: int = 0
    message: str = ""
    exit_code: int = 0
    node_uid: str = ""
    needs_restart: bool = False
    ready_at: float = -inf
    liveness: Liveness = Liveness()


@dataclass(frozen=True)
class CheckStatus:
    """The accumulated results of the connectivity check with this digest.

    - `started_at`: the monotonic time of the first run.
    - `detail`: the message of the last success.
    - `misses`, `failing_since`: the number of consecutive failures and the Unix time of the first.
    - `first_miss_at`: the monotonic time of the first failure.
    - `reason`: the failure reason that is reported.
    - `latest_reason`, `repeats`: the most recent failure reason and how often it has occurred in a row.
    """

    digest: str
    started_at: float
    state: TaskState = TaskState.STARTING
    detail: str = ""
    misses: int = 0
    failing_since: float = 0.0
    first_miss_at: float = 0.0
    reason: str = ""
    latest_reason: str = ""
    repeats: int = 0


@dataclass(frozen=True)
class ExitReason:
    """The error that a container logged before it exited, read at restart count `restarts`.

    `text` is empty if the log has no error. `first_restart` is the restart count since which the reason has been the
    same.
    """

    restarts: int
    text: str
    first_restart: int

    @property
    def occurrences(self) -> int:
        """The number of consecutive exits that were observed with this reason."""
        return self.restarts - self.first_restart + 1


@dataclass(frozen=True)
class Backoff:
    """The number of consecutive failures, the monotonic time of the next retry, and the last error."""

    failures: int
    not_before: float
    message: str = ""
    is_clock_skew: bool = False


@dataclass(frozen=True)
class ActionFailure:
    """The last error of an action. `attempts` counts the failures that were not caused by an outage."""

    message: str
    attempts: int
    is_permanent: bool


@dataclass(frozen=True)
class View:
    """An immutable snapshot of the node's desired state, its observed state and the agent's running actions.

    Times are monotonic seconds.

    - `hashes`: the hash of each assigned task, by component.
    - `refusals`: why the node policy forbids a task or file, by its key.
    - `online`: a session with a trusted controller is open.
    - `announced_revision`: the controller's latest revision, according to its last welcome.
    - `hold_until`: until when objects are not applied while the agent waits for a welcome.
    - `docker_up`: Docker responds.
    - `listed`: containers have been listed at least once.
    - `health`, `exit_reasons`, `liveness_restarts`: by container ID.
    - `backoffs`: by lane, by `start/COMPONENT`, and by `again/COMPONENT` for replacements that Docker failed to start.
    - `settled`: the number of completed instructions.
    - `last_changed`: the value of `settled` when a component's containers were last changed, by component.
    - `uncertain`: components whose last change failed, perhaps halfway, with no listing started since.
    - `assigned_at`: when the latest assignment arrived, if that was after the agent's start.
    - `fetched_at`: when the last image arrived for a component without a container.
    - `overloads`: the start and end of each recent period in which the server was short of CPU, memory or disk I/O.
    - `first_attempt_at`: when an object from the cluster spec last got the first result for its digest.
    - `queue_limits`: how many instructions of each object queue may be in flight.
    - `check_statuses`: the results of connectivity checks, by name.
    - `pod_address`: the agent's addresses in the pod network, separated by commas, or "" if it has none.
    - `node`: the Node object as last read.
    - `conditions`: messages by the names in `fairlead_wire.protocol.conditions`.
    - `stopped_ids`: the containers of stopped components that this agent has stopped, so that Docker cannot start them.
    - `action_failures`: the last error of each action, by its key.
    """

    persistent: PersistentState = field(default_factory=PersistentState)
    hashes: Mapping[str, str] = field(default_factory=dict)
    refusals: Mapping[str, str] = field(default_factory=dict)
    online: bool = False
    announced_revision: int = 0
    hold_until: float = 0.0
    docker_up: bool = False
    listed: bool = False
    containers: Mapping[str, Container] = field(default_factory=dict)
    images: frozenset[str] = frozenset()
    files: Mapping[str, FileState] = field(default_factory=dict)
    certificates: Mapping[str, CertificateState] = field(default_factory=dict)
    objects: Mapping[str, ObjectState] = field(default_factory=dict)
    removals: Mapping[str, RemovalState] = field(default_factory=dict)
    health: Mapping[str, ContainerHealth] = field(default_factory=dict)
    exit_reasons: Mapping[str, ExitReason] = field(default_factory=dict)
    liveness_restarts: Mapping[str, LivenessRestarts] = field(default_factory=dict)
    backoffs: Mapping[str, Backoff] = field(default_factory=dict)
    in_flight: Mapping[str, Instruction] = field(default_factory=dict)
    settled: int = 0
    last_changed: Mapping[str, int] = field(default_factory=dict)
    uncertain: frozenset[str] = frozenset()
    assigned_at: float = -inf
    fetched_at: float = -inf
    overloads: tuple[tuple[float, float], ...] = ()
    first_attempt_at: float = -inf
    queue_limits: Mapping[Queue, int] = field(default_factory=dict)
    listing_due: float = 0.0
    inspection_due: float = 0.0
    check_statuses: Mapping[str, CheckStatus] = field(default_factory=dict)
    pod_address: str = ""
    checks_due: float = 0.0
    node: NodeStatus | None = None
    conditions: Mapping[str, str] = field(default_factory=dict)
    stopped_ids: frozenset[str] = frozenset()
    action_failures: Mapping[str, ActionFailure] = field(default_factory=dict)

    @property
    def assignment(self) -> Assignment:
        """The node's current assignment."""
        return self.persistent.assignment

    @property
    def is_leaving(self) -> bool:
        """Whether the node is leaving its cluster, so that the host is restored and no files are maintained."""
        return any(removal.kind is RemovalKind.HOST for removal in self.assignment.removals)

    @property
    def is_restoring(self) -> bool:
        """Whether a restore keeps the cluster's controllers stopped, which start last."""
        return "kube-controller-manager" in self.assignment.stopped

    def is_stopped(self, component: str) -> bool:
        """Return whether a component must not run now."""
        return component in self.persistent.stopped

    def is_halted(self, component: str) -> bool:
        """Return whether a component must not run, or has not been started since it may run again."""
        return component in self.persistent.halted or self.is_stopped(component)

    def get_task_hash(self, task: TaskSpec) -> str:
        """Return the cached hash of an assigned component's container spec."""
        return self.hashes[task.component]

    def get_current_container(self, component: str) -> Container | None:
        """Return the container that has the component's regular name, if it exists."""
        return self.containers.get(get_container_name(component))

    def get_previous_container(self, component: str) -> Container | None:
        """Return the component's retired container, which is kept during a replacement."""
        return self.containers.get(get_container_name(component) + PREVIOUS_SUFFIX)

    def get_failed_replacement(self, task: TaskSpec) -> FailedReplacement | None:
        """Return why the update to this task's container was rolled back in the current revision, or None."""
        failure = self.persistent.failed.get(task.component)
        if failure is None or failure.hash != self.get_task_hash(task) or failure.revision != self.assignment.revision:
            return None
        return failure

    def get_object_state(self, spec: ObjectSpec) -> ObjectState | None:
        """Return the last apply result of this version of a Kubernetes object, if there is one."""
        state = self.objects.get(spec.name)
        return state if state is not None and state.digest == spec.digest else None

    def is_overloaded(self, now: Moment) -> bool:
        """Return whether the server is short of CPU, memory or disk I/O."""
        return bool(self.overloads) and now.monotonic < self.overloads[-1][1]

    def compute_deadline(self, started_at: float, seconds: float) -> float:
        """Return when a timeout expires. It pauses while the server is overloaded, up to a limit."""
        deadline = started_at + seconds
        for since, until in self.overloads:
            if since < deadline and until > started_at:
                deadline += until - max(since, started_at)
        return min(deadline, started_at + extend_timeout(seconds))

    def is_lane_free(self, lane: str, now: Moment) -> bool:
        """Return whether an action may start in this lane (mutual exclusion key): none is running or backing off."""
        return lane not in self.in_flight and self.has_backoff_expired(lane, now)

    def has_backoff_expired(self, key: str, now: Moment) -> bool:
        """Return whether the operation with this key, such as "task/etcd", has no retry delay left."""
        backoff = self.backoffs.get(key)
        return backoff is None or backoff.not_before <= now.monotonic

    def count_failures(self, key: str) -> int:
        """Return how often in a row the operation with this key, such as "task/etcd", has failed."""
        backoff = self.backoffs.get(key)
        return backoff.failures if backoff is not None else 0


def is_up(container: Container) -> bool:
    """Return whether the container is running, paused, or about to be restarted by Docker."""
    return container.status in (ContainerStatus.RUNNING, ContainerStatus.RESTARTING, ContainerStatus.PAUSED)
