"""Lists the image builds that the fleet runs, and downloads their layers from the controller."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable
from contextlib import aclosing
from typing import IO

from fairlead.api.v1 import images_pb2
from fairlead_cli.connection.client import Client
from fairlead_wire.errors import Invalid, Unreachable

IDLE_TIMEOUT_SECONDS = 60.0


async def list_running_images(
    client: Client, cluster: str, *, show_debian_packages: bool = False
) -> list[images_pb2.RunningImage]:
    """Return the images of the cluster with this name, or of all clusters, with those of agents and the controller."""
    request = images_pb2.ListRunningImagesRequest(
        cluster=_format_cluster(cluster), show_debian_packages=show_debian_packages
    )
    response: images_pb2.ListRunningImagesResponse = await client.call(client.images.ListRunningImages, request)
    return list(response.images)


async def download_layer(
    client: Client, cluster: str, layer: images_pb2.BlobHead, out: IO[bytes], on_chunk: Callable[[int], None]
) -> None:
    """Write a layer of a running image to `out`, and pass the size of each chunk to `on_chunk`.

    Raises `Invalid` if the content does not match the layer's digest, and `Unreachable` if the download stalls.
    """
    request = images_pb2.GetRunningLayerRequest(cluster=_format_cluster(cluster), digest=layer.digest)
    checksum = hashlib.sha256()
    received = 0
    try:
        async with (
            asyncio.timeout(IDLE_TIMEOUT_SECONDS) as timeout,
            aclosing(client.stream(client.images.GetRunningLayer, request)) as responses,
        ):
            async for response in responses:
                checksum.update(response.data)
                received += len(response.data)
                if received > layer.size_bytes:
                    break
                out.write(response.data)
                on_chunk(len(response.data))
                timeout.reschedule(asyncio.get_running_loop().time() + IDLE_TIMEOUT_SECONDS)
    except TimeoutError:
        raise Unreachable(
            f"The layer download stalled: no data received for {IDLE_TIMEOUT_SECONDS:.0f} seconds.",
            "Check the connection to the controller and try again.",
        ) from None
    if f"sha256:{checksum.hexdigest()}" != layer.digest:
        raise Invalid(
            f"Image layer {layer.digest} in the fleet's registry is corrupted: its content has another digest.",
            "Check the disk of the controller's server. To skip this image, name the other images.",
        )


def _format_cluster(name: str) -> str:
    return f"clusters/{name}" if name else ""
