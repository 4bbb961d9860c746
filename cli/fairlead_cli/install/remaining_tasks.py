"""Remembers the tasks that `fairlead install` left to the user, until each is done or declined.

The list is on the machine that ran the installation, because its commands name that machine's files and SSH hosts.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from fairlead.api.v1 import applications_pb2, clusters_pb2, notifications_pb2, people_pb2, sso_pb2, web_pb2
from fairlead.client.contexts import Context
from fairlead_cli.connection.client import Client
from fairlead_cli.local_state.recovery_files import get_recovery_directory
from fairlead_wire.errors import FairleadError, Invalid, Missing
from fairlead_wire.util.atomic_files import write_private


@dataclass(frozen=True)
class SetupTask:
    """A task with the one command that does it. `nodes` has the nodes that the command names, separated by spaces."""

    key: str
    title: str
    command: str
    cluster: str
    is_declined: bool = False
    nodes: str = ""


async def _has_storage(client: Client, cluster: clusters_pb2.Cluster) -> bool:
    return all(item.state != applications_pb2.OFF_SITE_BACKUP_STATE_NO_STORAGE for item in cluster.off_site_backups)


async def _has_volume_setting(client: Client, cluster: clusters_pb2.Cluster) -> bool:
    return all(item.has_setting for item in cluster.off_site_backups if item.kind == "volumes")


async def _has_acme(client: Client, cluster: clusters_pb2.Cluster) -> bool:
    return any(addon.name == "acme" for addon in cluster.addons)


async def _has_destination(client: Client, cluster: clusters_pb2.Cluster) -> bool:
    request = notifications_pb2.GetNotificationSettingsRequest()
    return bool((await client.call(client.notifications.GetNotificationSettings, request)).destinations)


async def _has_web_session(client: Client, cluster: clusters_pb2.Cluster) -> bool:
    return bool((await client.call(client.web.ListWebSessions, web_pb2.ListWebSessionsRequest())).sessions)


async def _has_second_admin(client: Client, cluster: clusters_pb2.Cluster) -> bool:
    """Return whether two users are admins of the whole fleet, or an identity provider decides who is."""
    users = await client.pages(client.people.ListPeople, people_pb2.ListPeopleRequest(), "people")
    admins = [user for user in users if user.role == "admin" and not (user.clusters or user.is_credential)]
    if sum(user.state in ("active", "invited") for user in admins) > 1:
        return True
    return bool((await client.call(client.sso.GetSsoSettings, sso_pb2.GetSsoSettingsRequest())).HasField("settings"))


_CHECKS: Mapping[str, Callable[[Client, clusters_pb2.Cluster], Awaitable[bool]]] = {
    "backups": _has_storage,
    "volumes": _has_volume_setting,
    "https": _has_acme,
    "notifications": _has_destination,
    "dashboard": _has_web_session,
    "admin": _has_second_admin,
}
_FLEET_CHECKS = ("notifications", "admin")
"""These checks require access to the whole fleet."""


async def list_open_tasks(client: Client, clusters: Sequence[clusters_pb2.Cluster]) -> list[SetupTask]:
    """Return the tasks of these clusters that are neither done nor declined, and forget those that are done."""
    tasks = read_tasks(client.context)
    # An older controller reports no backups, which does not show that their tasks are done.
    by_name = {cluster.name.partition("/")[2]: cluster for cluster in clusters if cluster.off_site_backups}
    candidates = [task for task in tasks if not task.is_declined and task.cluster in by_name and task.key in _CHECKS]

    async def check_task(task: SetupTask) -> bool | None:
        if not _may_check(client.context, task):
            return None
        try:
            return await _CHECKS[task.key](client, by_name[task.cluster])
        except FairleadError:
            return None

    results = dict(zip(candidates, await asyncio.gather(*map(check_task, candidates)), strict=True))
    if any(results.values()):
        with suppress(OSError):
            _write_tasks(client.context, [task for task in tasks if not results.get(task)])
    return [_update_command(task, by_name[task.cluster]) for task, is_done in results.items() if is_done is False]


def _may_check(context: Context, task: SetupTask) -> bool:
    """Return whether the context has the permissions to check a task. A denied call is written to the audit log."""
    if task.key not in _FLEET_CHECKS:
        return True
    # These imports are slow, and most runs of `status` have no task to check.
    from cryptography import x509

    from fairlead_wire.security.identity import Role, parse_principal

    user = parse_principal(x509.load_pem_x509_certificate(context.certificate.encode()))
    return user is not None and not user.clusters and (task.key != "admin" or user.role is Role.ADMIN)


def _update_command(task: SetupTask, cluster: clusters_pb2.Cluster) -> SetupTask:
    """Withdraw a command that would install Fairlead on a server that has left the cluster."""
    return task if {*task.nodes.split()} <= {*cluster.nodes} else replace(task, command="See docs/reference/https.md.")


def store_tasks(context: Context, tasks: Sequence[SetupTask]) -> None:
    """Replace the list. A task that was declined stays declined."""
    declined = {task.key for task in read_tasks(context) if task.is_declined}
    _write_tasks(context, [replace(task, is_declined=task.key in declined) for task in tasks])


def decline_tasks(context: Context, keys: Collection[str]) -> None:
    """Stop listing these tasks. Raises `Missing` for an unknown key."""
    tasks = read_tasks(context)
    if unknown := [key for key in keys if key not in _CHECKS]:
        raise Missing(f"There is no setup task named {unknown[0]!r}.", f"Use one of these: {', '.join(_CHECKS)}.")
    if tasks:
        _write_tasks(context, [replace(task, is_declined=task.is_declined or task.key in keys) for task in tasks])


def read_tasks(context: Context) -> list[SetupTask]:
    """Return the stored tasks. A missing or damaged file has none."""
    try:
        tasks = [SetupTask(**entry) for entry in json.loads(_get_path(context).read_bytes())]
    except (OSError, ValueError, TypeError, RecursionError, Invalid):
        return []
    return [task for task in tasks if all(isinstance(value, str | bool) for value in vars(task).values())]


def format_tasks(tasks: Sequence[SetupTask]) -> str:
    """Format the open tasks, or return "" if there are none."""
    lines = [f"  {task.title} ({task.key}):\n    {task.command}" for task in tasks]
    hint = f"  To remove a task from this list, run `fairlead status --decline {tasks[-1].key}`." if tasks else ""
    return "\n".join(("Still to do:", *lines, hint)) if tasks else ""


def _write_tasks(context: Context, tasks: Sequence[SetupTask]) -> None:
    write_private(_get_path(context), json.dumps([*map(asdict, tasks)], indent=2).encode())


def _get_path(context: Context) -> Path:
    return get_recovery_directory(context.fleet_id) / "tasks.json"
