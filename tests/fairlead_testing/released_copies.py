"""Opens the volume copies that a release has stored on a node, through the agent's real `CopyStore`."""

from pathlib import Path
from unittest.mock import Mock

from fairlead.agent.v1 import session_pb2
from fairlead_agent.host.copy_store import CopyStore
from fairlead_controller.backups.storages import FleetSnapshotStorages
from fairlead_controller.model.backups.volumes import get_holder
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog
from fairlead_testing.released import FairleadRelease

CLUSTER = "main"


async def open_released_copies(release: FairleadRelease, directory: Path) -> VolumeCatalog:
    """Write the node's files and the controller's database into `directory`, and return the scanned catalog."""
    state = release.lab.copy_files("holder", directory / "holder")
    [repository] = state.glob(f"copies/*/volumes/{CLUSTER}/*")
    copies = CopyStore(state)

    async def execute(node_id, instruction, timeout):
        """Report an empty disk, because this machine's disk can be fuller than the node's reserve allows."""
        if instruction.copy.HasField("write"):
            instruction.copy.write.required_bytes = 0
        result = copies.execute(instruction.copy)
        result.free_bytes = result.disk_bytes
        return session_pb2.InstructionResult(copy=result)

    store = SqliteStore.open_exclusive(directory, release.lab.write_database(directory))
    try:
        fleet, nodes = await store.read(lambda repositories: (repositories.fleets.get(), repositories.nodes.all()))
        [holder] = (node for node in nodes if node.name == get_holder(str(repository)))
        storages = FleetSnapshotStorages(store, directory, fleet.id, await store.read_backup_key())
        catalog = VolumeCatalog(await storages.open_node_bucket(holder, Mock(execute=execute)))
    finally:
        await store.close()
    await catalog.scan(CLUSTER, 0.0)
    return catalog
