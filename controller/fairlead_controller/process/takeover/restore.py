"""Runs `fairlead-controller take-over`, which restores the controller from a backup on the node of this server."""

from __future__ import annotations

import asyncio
import zlib
from collections.abc import Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from pathlib import Path

from fairlead_controller.backups.objects.directory import DirectoryStore
from fairlead_controller.backups.objects.encrypted import EncryptedStore, read_header
from fairlead_controller.process import backup_restore
from fairlead_controller.process.address import check_host
from fairlead_controller.process.s3_restore import find_backup_key
from fairlead_controller.process.setup import get_default_key_source
from fairlead_controller.process.takeover.state import TakeoverState, write_state
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.sqlite.restore import use_scratch_dir
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import FairleadError, Invalid, Missing, Refused
from fairlead_wire.protocol import agent_files
from fairlead_wire.protocol.copies import CONTROLLER_DIR, COPIES_DIR, CopyName, parse_copy_names
from fairlead_wire.protocol.endpoints import Endpoint, remove_duplicates
from fairlead_wire.protocol.takeover import query_controllers
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import Credentials

_GZIP_WINDOW_BITS = 31


@dataclass(frozen=True)
class _LocalNode:
    """The knowledge of this server's agent, which can be newer than any backup."""

    id: str
    trust: Credentials
    generation: int
    controllers: tuple[Endpoint, ...]
    holders: tuple[Endpoint, ...]


async def take_over(
    data_dir: Path, agent_dir: Path, key: KeySource | None, address: str, clock: Clock, report: Callable[[str], None]
) -> None:
    """Restore the newest readable backup in an agent's state directory, and pass each line of output to `report`.

    The default `address` is that of the node. Raises `Refused` while a controller of the fleet is serving.
    """
    if address:
        check_host(address)
    key = key or get_default_key_source(data_dir)
    node = _read_local_node(agent_dir)
    copies = DirectoryStore(agent_dir / COPIES_DIR / node.trust.fleet_id)
    names = parse_copy_names(await copies.list_names(CONTROLLER_DIR))
    if serving := await query_controllers([*node.controllers, *node.holders], node.trust):
        raise Refused(
            f"The fleet's controller is still serving at {next(iter(serving)).fleet}. Nothing was changed.",
            "To move the controller, first run `docker stop fairlead-controller` on its server.",
            reason=Reason.CONTROLLER_SERVING,
        )
    with backup_restore.lock_data_dir(data_dir), use_scratch_dir(data_dir, "downloading") as directory:
        name, path = await _decrypt_newest(copies, names, key, directory, report)
        takeover = backup_restore.TakeoverTarget(node.id, node.generation)
        result = await backup_restore.restore_with_lock_held(data_dir, path, key, clock, address, takeover=takeover)
        # Until this controller has chosen its own holders, another takeover can start on the old ones.
        holders = {holder.host: holder for holder in node.holders}
        write_state(data_dir, TakeoverState(holders, str(name), result.fleet.addresses.takeover_host))
    report(f"Restored fleet {result.fleet.id} from the backup of {name.time_text}.")
    report(f"The controller's address is now {result.fleet.fleet_endpoint}.")
    report("Repeat any change that you made after that time.")
    for line in result.describe_revoked_tokens():
        report(line)


def _read_local_node(agent_dir: Path) -> _LocalNode:
    generation = 0
    with suppress(OSError, ValueError):  # the backup has a generation too
        journal = agent_files.decode_versioned((agent_dir / agent_files.JOURNAL_FILE).read_bytes())
        generation = int(journal.get("generation") or 0)
    try:
        identity = agent_files.decode_identity((agent_dir / agent_files.IDENTITY_FILE).read_bytes())
        _, saved = agent_files.decode_endpoints((agent_dir / agent_files.ENDPOINTS_FILE).read_bytes())
    except (OSError, ValueError):
        raise Missing(
            f"{agent_dir} is not the readable state directory of a node's agent.",
            "Run the command on a node, and mount that directory into the container.",
        ) from None
    controllers = remove_duplicates(filter(None, (saved.last, *saved.listed)))
    trust = Credentials(identity.fleet_id, identity.authority.encode())
    return _LocalNode(identity.node_id, trust, generation, controllers, saved.holders)


async def _decrypt_newest(
    copies: DirectoryStore, names: Sequence[CopyName], key: KeySource, directory: Path, report: Callable[[str], None]
) -> tuple[CopyName, Path]:
    """Decrypt the newest undamaged backup into a directory, and return its name and path."""
    failure: FairleadError = Missing(
        "This node has no backup of the controller.", "Run the command on another node, or restore from S3 or a file."
    )
    for name in reversed(names):
        path = directory / str(name).removesuffix(".gz.enc")
        try:
            await _decrypt_copy(copies, name, key, path)
        except Invalid as error:
            report(f"Warning: {error.message}")
            failure = error
        else:
            return name, path
    raise failure


async def _decrypt_copy(copies: DirectoryStore, name: CopyName, key: KeySource, target: Path) -> None:
    header = await read_header(copies, name.path)
    backup_key = await asyncio.to_thread(find_backup_key, key, header.salt, header.key_id)
    if backup_key is None:
        raise Invalid(
            f"The encryption key does not match the backup of {name.time_text}.",
            "Specify the original controller's key with --key-file, or its passphrase with --passphrase-file.",
        )
    decompressor = zlib.decompressobj(_GZIP_WINDOW_BITS)
    with target.open("xb") as file:
        async with aclosing(EncryptedStore(copies, backup_key).read(name.path)) as chunks:
            async for chunk in chunks:
                file.write(decompressor.decompress(chunk))
