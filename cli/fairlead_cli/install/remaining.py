"""Lists the remaining setup tasks of an installation, each with one command."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from pathlib import Path

from fairlead.api.v1 import backups_pb2, people_pb2, sso_pb2, web_pb2
from fairlead_cli import contexts
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.plans import Plan
from fairlead_cli.lookup import get_config
from fairlead_controller.offline.specs import ClusterConfig, get_acme_settings, list_new_cluster_addons

_S3_OPTIONS = "s3://BUCKET/fairlead --endpoint https://S3_HOST --credentials-file FILE --include-images"


def add_remaining_tasks(plan: Plan, access: FleetAccess, spec_file: Path, has_web_port: bool) -> None:
    """Add the tasks that are not done yet to a plan's notes and result."""
    tasks = list(_list_tasks(access, spec_file, has_web_port))
    plan.result["remaining"] = {key: command for key, _, command in tasks}
    if tasks:
        plan.notes.append("\n".join(("Still to do:", *(f"  {title}:\n    {command}" for _, title, command in tasks))))


def _list_tasks(access: FleetAccess, spec_file: Path, has_web_port: bool) -> Iterator[tuple[str, str, str]]:
    """Yield the key, title and command of each task."""
    name = access.get_context().name
    program = "fairlead" if name == contexts.current_name() else f"fairlead --context {name}"
    backups = access.call(lambda client: client.backups.GetBackupSettings, backups_pb2.GetBackupSettingsRequest())
    if not backups.settings.HasField("s3"):
        yield "backups", "Store backups off-site", f"{program} backup set-s3 {_S3_OPTIONS}"
    config = access.run(lambda client: get_config(client, access.cluster))
    if _needs_volume_backups(config):
        title = f"Back up volumes, which are lost with their server. Add `backups: {{volumes: true}}` to {spec_file}"
        yield "volumes", title, f"{program} apply -f {shlex.quote(str(spec_file))}"
    if get_acme_settings(config) is None:
        install = shlex.join(word for word in shlex.split(access.retry_command) if word not in ("-y", "--yes"))
        yield "https", "Get HTTPS certificates for Ingresses from Let's Encrypt", f"{install} --acme EMAIL"
    sessions = access.call(lambda client: client.web.ListWebSessions, web_pb2.ListWebSessionsRequest()).sessions
    if not has_web_port and not sessions:
        yield "dashboard", "Open the dashboard", f"{program} web"
    if not _has_second_admin(access):
        yield (
            "admin",
            "Add a second admin, who must reach the controller's TCP ports 7070 and 7071",
            f"{program} user invite NAME --role admin",
        )


def _needs_volume_backups(config: ClusterConfig) -> bool:
    """Return whether a cluster can have volumes, and its spec neither enables nor declines their backups."""
    has_storage = not list_new_cluster_addons(config).isdisjoint(("localStorage", "sharedStorage"))
    return has_storage and (config.backups is None or config.backups.volumes is None)


def _has_second_admin(access: FleetAccess) -> bool:
    """Return whether two users are admins of the whole fleet, or an identity provider decides who is."""
    users = access.run(lambda client: client.pages(client.people.ListPeople, people_pb2.ListPeopleRequest(), "people"))
    admins = [user for user in users if user.role == "admin" and not user.clusters]
    if sum(user.state in ("active", "invited") for user in admins) > 1:
        return True
    sso = access.call(lambda client: client.sso.GetSsoSettings, sso_pb2.GetSsoSettingsRequest())
    return bool(sso.HasField("settings"))
