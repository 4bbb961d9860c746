"""One volume during a backup."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from fairlead_controller.model.backups.volumes import Volume, VolumeBackup
from fairlead_controller.volumes.capture.consistency import list_writers
from fairlead_controller.volumes.cluster.objects import VolumeUser
from fairlead_controller.volumes.repositories.repository import ResticRepository


@dataclass
class BackupSource:
    """A volume with its open repository. `parent` is the latest snapshot that has all its files."""

    repository: ResticRepository
    volume: Volume
    node: str
    writers: Sequence[VolumeUser]
    generation: int
    parent: VolumeBackup | None
    signature: str = ""
    pod_group: str = ""
    details: Mapping[str, Any] = field(default_factory=dict)
    """Further fields of the new backup."""
    on_capture: Callable[[], Awaitable[None]] | None = None
    """Runs once later writes cannot reach the backup. It can raise `FairleadError` to reject the captured data."""

    @staticmethod
    async def open(repository: ResticRepository, volume: Volume, node: str) -> BackupSource:
        """Prepare the repository. A shared volume is read on a writer's node, if it has one."""
        writers = await list_writers(repository.access, volume)
        node = next((pod.node for pod in writers), node)
        record = await repository.prepare(node, volume)
        # After a repair, restic reports an error for each file whose data the parent has lost.
        parent = None if record.is_suspect else next(iter(record.backups), None)
        generation = (await repository.access.run_step(node, volume)).generation
        return BackupSource(repository, volume, node, writers, generation, parent)

    def list_partners(self, sources: Iterable[BackupSource]) -> tuple[str, ...]:
        """Return the other claims of this volume's pods."""
        return tuple(item.volume.claim for item in sources if item is not self and item.pod_group == self.pod_group)

    @property
    def has_remote_writers(self) -> bool:
        """Whether timestamps can miss a change. A network file system caches those of other nodes' writes."""
        return any(pod.node != self.node for pod in self.writers)

    @property
    def trusted_parent(self) -> VolumeBackup | None:
        return None if self.has_remote_writers else self.parent
