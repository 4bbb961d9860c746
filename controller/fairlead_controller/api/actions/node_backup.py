"""Makes a change of access survive a takeover, which restores the controller's newest backup on the nodes."""

from __future__ import annotations

import asyncio

from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_wire.errors import FairleadError

WAIT_SECONDS = 5.0
"""Shorter than a client's timeout. The backup continues after the wait."""
NOT_BACKED_UP = (
    "Warning: No other server has a backup of this change yet. If the controller's server is lost before the next "
    "backup, repeat the change after the takeover."
)


async def wait_for_node_backup(deps: ApiDependencies) -> list[str]:
    """Wait until a holder has a backup of the current database, and return a warning if none has.

    Without holders, no takeover can undo a change. The warning names no node, because a tenant's member can see it.
    """
    if deps.back_up_to_nodes is None or not deps.endpoints.holders:
        return []
    try:
        await asyncio.wait_for(deps.back_up_to_nodes(), WAIT_SECONDS)
    except (FairleadError, TimeoutError):
        return [NOT_BACKED_UP]
    return []
