"""Keeps volumes consistent while they are read, with pre-backup commands and a freeze of the other writers."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from fairlead.agent.v1 import volumes_pb2
from fairlead_controller.model.backups.volumes import Volume
from fairlead_controller.volumes.cluster.cluster_access import STEP_TIMEOUT_SECONDS, ClusterAccess
from fairlead_controller.volumes.cluster.concurrency import run_all
from fairlead_controller.volumes.cluster.objects import COMMAND_ANNOTATION, VolumeUser, parse_command
from fairlead_controller.volumes.cluster.tenant_errors import ClaimRefused
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.reasons import Reason

COMMAND_TIMEOUT_SECONDS = 3600
FREEZE_ADVICE = (
    "Store the volumes on XFS or Btrfs with free space, which shortens the freeze, or give the pod the annotation "
    f"{COMMAND_ANNOTATION}."
)


@dataclass(frozen=True)
class FreezeLimit:
    """The longest allowed freeze. `pod` is set if that pod's liveness probe allows less than the spec."""

    seconds: int
    pod: str = ""

    @property
    def remedies(self) -> str:
        setting = "the probe's failureThreshold" if self.pod else "spec.backups.volumes.maxFreezeSeconds"
        return f"{FREEZE_ADVICE} To allow a longer freeze, raise {setting}. See docs/reference/volume-backups.md."

    def build_error(self, estimate: float, cause: str = "") -> Refused:
        """Return the error for a freeze that is not attempted."""
        origin = f"the liveness probe of pod {self.pod}" if self.pod else "the spec"
        return Refused(
            f"The freeze would take about {estimate:.0f} s, but {origin} allows {self.seconds} s. {cause}".rstrip(),
            self.remedies,
            reason=Reason.FREEZE_TOO_LONG,
        )


def compute_freeze_limit(max_seconds: int, pods: Iterable[VolumeUser]) -> FreezeLimit:
    """Return the limit for freezing these pods."""
    limits = [FreezeLimit(pod.probe_seconds, pod.name) for pod in pods if pod.probe_seconds is not None]
    return min([FreezeLimit(max_seconds), *limits], key=lambda limit: limit.seconds)


async def list_writers(access: ClusterAccess, volume: Volume) -> list[VolumeUser]:
    """Return the pods that can write to a volume."""
    return [user for user in await access.list_users(volume) if user.can_write and volume.node in ("", user.node)]


async def run_commands(access: ClusterAccess, volume: Volume, writers: Iterable[VolumeUser]) -> set[str]:
    """Run the pre-backup commands, and return the UIDs of their pods. A pod whose container is down is frozen."""
    prepared = [user for user in writers if user.command and user.container_id]
    deadline = access.deps.clock.now() + COMMAND_TIMEOUT_SECONDS
    for user in prepared:
        seconds = max(1, int(deadline - access.deps.clock.now()))
        hook = volumes_pb2.ExecInContainer(
            container_id=user.container_id, command=parse_command(user.command), timeout_seconds=seconds
        )
        if code := (await access.run_step(user.node, volume, seconds + 60, run_hook=hook)).code:
            raise ClaimRefused(
                f"The pre-backup command of pod {user.name} exited with code {code}.",
                "Run the command with `kubectl exec` to see its output.",
            )
    return {user.uid for user in prepared}


@dataclass
class Freeze:
    """The freeze around the final pass. `exempt` has the UIDs of the pods whose pre-backup command has run."""

    access: ClusterAccess
    volumes: Sequence[Volume]
    exempt: Collection[str]
    limit: FreezeLimit
    after_thaw: Callable[[], Awaitable[None]] | None = None
    pods: list[VolumeUser] | None = None
    seconds: float = 0.0
    is_complete: bool = False
    _has_ended: bool = False
    _started_at: float = 0.0
    _frozen_nodes: set[str] = field(default_factory=set)

    @property
    def volume(self) -> Volume:
        """The volume that names the freeze. A shared one is preferred, because the agents then flush their writes."""
        return min(self.volumes, key=lambda volume: volume.node)

    async def __aenter__(self) -> None:
        """Enter a block after which no pod stays frozen."""

    async def __aexit__(self, *_: object) -> None:
        with suppress(FairleadError):
            await self.thaw()

    async def start(self) -> None:
        """Freeze the current writers."""
        if self.pods is not None:
            return
        pods = await self._list_pods()
        if self._has_ended:  # canceling a backup does not cancel restic's request
            raise Refused("The backup has ended.")
        if compute_freeze_limit(self.limit.seconds, pods).pod:
            raise Unreachable("A pod with a stricter liveness probe has started.", "Run the backup again.")
        self._frozen_nodes = {pod.node for pod in pods}
        requests = {
            node: volumes_pb2.FreezePods(
                uids=[pod.uid for pod in pods if pod.node == node], max_seconds=self.limit.seconds
            )
            for node in self._frozen_nodes
        }
        seconds = STEP_TIMEOUT_SECONDS + self.limit.seconds  # a pod can be frozen for another of its volumes
        await run_all(self.access.run_step(node, self.volume, seconds, freeze=item) for node, item in requests.items())
        self.pods, self._started_at = pods, self.access.deps.clock.now()

    async def finish(self) -> None:
        """Thaw the pods. Raises `FairleadError` unless no pod could write since `start`."""
        if self.is_complete:
            return
        if self.pods and not self._frozen_nodes:
            raise Unreachable("The end of the freeze was interrupted.", "Run the backup again.")
        self.seconds = self.access.deps.clock.now() - self._started_at if self.pods else 0.0
        try:
            await self.thaw()
        except Refused as error:
            raise Refused(error.message, self.limit.remedies) from None
        await self.check_no_new_writers()
        if self.after_thaw:
            await self.after_thaw()
        self.is_complete = True

    async def check_no_new_writers(self) -> None:
        """Raise `Unreachable`, which repeats the backup, if a pod can write that was not frozen."""
        if {pod.uid for pod in await self._list_pods()} - {pod.uid for pod in self.pods or ()}:
            raise Unreachable("A pod started to use the volume during the final pass.", "Run the backup again.")

    async def thaw(self) -> None:
        """Thaw the pods that are still frozen."""
        nodes, self._frozen_nodes, self._has_ended = self._frozen_nodes, set(), True
        await run_all(self.access.run_step(node, self.volume, thaw=True) for node in nodes)

    async def _list_pods(self) -> list[VolumeUser]:
        pods = {pod.uid: pod for volume in self.volumes for pod in await list_writers(self.access, volume)}
        return [pod for pod in pods.values() if pod.uid not in self.exempt]
