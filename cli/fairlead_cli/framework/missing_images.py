"""Queries the images that nodes would have to fetch for a spec.

The query runs in parallel with a plan. It never fails the plan or delays it for long.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from fairlead.client.connection import NODE_CALL_SECONDS
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.errors import FairleadError

if TYPE_CHECKING:
    from fairlead.api.v1 import clusters_pb2, images_pb2
    from fairlead_cli.connection.client import Client

# The controller waits five seconds for nodes, or longer for a slow one.
FIND_TIMEOUT_SECONDS = NODE_CALL_SECONDS
# The status code from a controller that predates the fleet's image registry.
_UNIMPLEMENTED = "UNIMPLEMENTED"


@dataclass(frozen=True)
class MissingImagesResult:
    """The result of a query for missing images.

    `response` is None if the query failed. `reason` then explains why, and is empty if the controller does not support
    the query.
    """

    response: images_pb2.FindMissingImagesResponse | None = None
    reason: str = ""

    @property
    def document(self) -> dict[str, Any] | None:
        """The controller's list of missing images, as plain data for `-o json`, or None without a response."""
        return to_plain(self.response) if self.response is not None else None


async def find_missing_images(client: Client, source: clusters_pb2.ClusterSource) -> MissingImagesResult:
    """Query the images that nodes are missing for a spec. A failure is returned in the result instead of raised."""
    from fairlead.api.v1 import images_pb2

    request = images_pb2.FindMissingImagesRequest(source=source)
    try:
        return MissingImagesResult(await client.call(client.images.FindMissingImages, request, FIND_TIMEOUT_SECONDS))
    except FairleadError as error:
        return MissingImagesResult(reason="" if error.code == _UNIMPLEMENTED else error.message)
