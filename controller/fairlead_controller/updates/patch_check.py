"""Queries the Go module proxy for newer patches once a day, if an admin has enabled that.

The result is stored with the setting, so a restart or a failover neither repeats a check nor forgets its concerns. A
result is discarded if an admin has changed the setting during the lookups.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import replace

from fairlead_controller.api import mutations
from fairlead_controller.api.core import Core
from fairlead_controller.model.notifications import SETTINGS_TOPIC, PatchCheck
from fairlead_controller.store.port import Repositories
from fairlead_controller.updates.decisions.patch_check import is_check_due, list_fleet_versions, record_lookups
from fairlead_controller.volumes.cluster.drill import is_drill
from fairlead_wire.images.patch_listing import LISTING_SECONDS, get_module, list_versions

POLL_SECONDS = 600.0


async def set_patch_check(core: Core, is_enabled: bool) -> None:
    """Enable or disable the check for the current caller. An enabled check keeps its result and runs at once."""

    def store_setting(repositories: Repositories) -> None:
        settings = repositories.notifications.get_settings()
        check = replace(settings.patch_check or PatchCheck(), checked_at=0.0) if is_enabled else None
        repositories.notifications.put_settings(replace(settings, patch_check=check))
        message = f"{'Enabled' if is_enabled else 'Disabled'} the daily check for newer patches."
        mutations.record_event(repositories, core.clock.now(), "patch-check-set", message)

    async def wake_workers(_: None) -> None:
        core.feed.publish(SETTINGS_TOPIC)

    await mutations.commit_change(core, store_setting, wake_workers)


async def check_patches_forever(core: Core) -> None:
    """Run the check whenever it is due, until canceled. A change of the settings starts a round at once."""
    while True:
        version = core.feed.get_version(SETTINGS_TOPIC)
        await check_patches(core)
        with suppress(TimeoutError):
            async with asyncio.timeout(POLL_SECONDS):
                await core.feed.wait_for_change(SETTINGS_TOPIC, version)


async def check_patches(core: Core) -> None:
    """Look up the programs of all clusters and store the result, if the check is enabled and due."""
    previous = await core.store.read(_read_check)
    if previous is None or not is_check_due(previous, core.clock.now()):
        return
    clusters, proxy = await core.store.read(lambda stored: (stored.clusters.all(), stored.registries.get_node_proxy()))
    if not (used := list_fleet_versions(clusters)):
        return
    modules = {program: get_module(program) for program in used}
    found, errors = await asyncio.to_thread(list_versions, modules, LISTING_SECONDS, proxy)
    failures = {program: error.message for program, error in errors.items()}
    result = record_lookups(previous, used, found, failures, core.clock.now())

    def store_result(repositories: Repositories) -> None:
        settings = repositories.notifications.get_settings()
        if settings.patch_check == previous:
            repositories.notifications.put_settings(replace(settings, patch_check=result))

    await core.store.write(store_result)


def _read_check(repositories: Repositories) -> PatchCheck | None:
    """Return the enabled check. A recovery drill gets None, because it must not contact outside services."""
    check = repositories.notifications.get_settings().patch_check
    return None if check is None or is_drill(repositories) else check
