"""Lists the copies of volumes on a node, and takes outdated directories out of use."""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from posixpath import split

from fairlead.agent.v1.session_pb2 import Instruction
from fairlead.agent.v1.volumes_pb2 import VolumeCommand
from fairlead_controller.model.backups.volumes import PREVIOUS_PREFIX, VolumeCopy, get_directory_id
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Node
from fairlead_controller.plan.operations.restore.volumes import VolumeDirectory
from fairlead_controller.plan.operations.volume_locations import list_superseded
from fairlead_controller.wiring.ports import Instructions
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.facts import Capability

TIMEOUT_SECONDS = 30.0


async def list_copies_on_node(instructions: Instructions, node: Node, root: str, is_shared: bool) -> list[VolumeCopy]:
    """Return the directories and copies in a storage add-on's directory. Raises `FairleadError`."""
    command = VolumeCommand(path=root, is_shared=is_shared, list_copies=True)
    result = await instructions.execute(node.id, Instruction(volume=command), TIMEOUT_SECONDS)
    owner = "" if is_shared else node.name
    return [
        VolumeCopy(get_directory_id(root, item.name), owner, item.copy, item.generation, item.changed_at)
        for item in result.volume.copies
    ]


async def set_aside(instructions: Instructions, node: Node, path: str, directory: VolumeCopy) -> None:
    """Turn a volume's directory into a copy, on which no pod can start. Raises `FairleadError`."""
    name = PREVIOUS_PREFIX + hashlib.sha256(repr(directory).encode()).hexdigest()[:12]
    await instructions.execute(node.id, Instruction(volume=VolumeCommand(path=path, rename_to=name)), TIMEOUT_SECONDS)


async def set_aside_superseded(
    instructions: Instructions, state: ClusterState, directories: Iterable[VolumeDirectory]
) -> list[VolumeDirectory]:
    """Set aside each directory that has a newer one on another node, and return the others.

    A restored PersistentVolume can point to such a directory, so this runs before the API servers start.
    """
    nodes = {node.name: node for node in state.fleet.nodes if Capability.VOLUME_COPIES in node.facts.capabilities}
    holders = defaultdict[str, dict[str, VolumeDirectory]](dict)
    for directory in directories:
        holders[directory.path][directory.node] = directory
    for path, by_node in holders.items():
        if len(by_node) == 1 or not by_node.keys() <= nodes.keys():
            continue
        with suppress(FairleadError):  # the restore must not wait for a worker, and a later survey reports the volume
            copies = [await _inspect(instructions, nodes[name], directory) for name, directory in by_node.items()]
            for outdated in list_superseded(copies):
                await set_aside(instructions, nodes[outdated.node], path, outdated)
                del by_node[outdated.node]
    return [directory for by_node in holders.values() for directory in by_node.values()]


async def _inspect(instructions: Instructions, node: Node, directory: VolumeDirectory) -> VolumeCopy:
    result = await instructions.execute(
        node.id, Instruction(volume=VolumeCommand(path=directory.path)), TIMEOUT_SECONDS
    )
    directory_id = get_directory_id(*split(directory.path))
    return VolumeCopy(directory_id, node.name, "", result.volume.generation, directory.changed_at)
