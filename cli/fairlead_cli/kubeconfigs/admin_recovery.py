"""Saves the files with which an invited fleet admin can replace a lost controller.

They are the encryption key, and a read-only emergency kubeconfig for each cluster, which shows the lost node. The login
leaves a marker, so that the daily check adds what the login could not get, and the files of later clusters.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from fairlead.api.v1 import backups_pb2
from fairlead_cli.connection.client import Client, run_with_client
from fairlead_cli.connection.lookup import list_clusters
from fairlead_cli.kubeconfigs import emergency_kubeconfig
from fairlead_cli.local_state.contexts import Context
from fairlead_cli.local_state.recovery_files import get_key_path, get_login_marker
from fairlead_cli.render.console import print_err
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.atomic_files import write_private


def save_after_login(context: Context) -> None:
    """Save the recovery files if a new context is a fleet admin's. The login has succeeded, so a failure only warns."""
    if emergency_kubeconfig.is_fleet_admin(context):
        with _warn_of_failure("the files for `fairlead restore --lost`"):
            write_private(get_login_marker(context), b"")
            run_with_client(context.name, _add_missing_files)


async def maintain_recovery_files(client: Client) -> None:
    """Renew the emergency kubeconfigs, and add the missing files of an invited admin. A failure is only a warning."""
    await emergency_kubeconfig.refresh_all(client)
    if emergency_kubeconfig.is_fleet_admin(client.context) and get_login_marker(client.context).exists():
        with _warn_of_failure("the files for `fairlead restore --lost`"):
            await _add_missing_files(client)


@contextmanager
def _warn_of_failure(subject: str) -> Iterator[None]:
    try:
        yield
    except (FairleadError, OSError) as error:
        print_err(f"Warning: Cannot save {subject}. Later commands try again once a day. {error}")


async def _add_missing_files(client: Client) -> None:
    await _save_key(client)
    for name in [get_short_name(cluster.name) for cluster in await list_clusters(client)]:
        with _warn_of_failure(f"the emergency kubeconfig of cluster {name}"):
            await emergency_kubeconfig.create_if_missing(client, name)


async def _save_key(client: Client) -> None:
    path = get_key_path(client.context.fleet_id)
    if path.exists():
        return
    response = await client.call(client.backups.ExportEncryptionKey, backups_pb2.ExportEncryptionKeyRequest())
    if response.key_file:
        write_private(path, response.key_file)
        print_err(f"Saved the encryption key, which decrypts all backups, to {path}. A revocation cannot withdraw it.")
