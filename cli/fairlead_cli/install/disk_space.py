"""Checks that new images fit on the controller's server.

The controller refuses an import that would bring its disk close to the kubelet's eviction threshold. An estimate
therefore precedes the prompt for a build, which could itself cause evictions. An upgrade also checks the real size
before it replaces the controller, because the new controller would otherwise be left without its images.
"""

from __future__ import annotations

from functools import partial

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.builder.estimate import IMAGE_MEGABYTES
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import get_config, list_nodes
from fairlead_cli.images.upload import list_fleet_images
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.checks import Failure, require_no_failures
from fairlead_cli.install.facts import Server
from fairlead_cli.install.images import ImageSupply, create_reporter
from fairlead_controller.offline.disk import compute_reserve_bytes
from fairlead_wire.display.formatting import format_size, get_short_name

CHECK = "disk-space"


def require_build_space(images: ImageSupply, access: FleetAccess) -> None:
    """Raise `Refused` unless a build on the controller's server is likely to fit in addition to the disk's reserve."""
    # An upgrade must be able to repair a controller that is down, although its reserve is then unknown.
    if images.bundle or access.context is None or CHECK in access.skipped_checks:
        return
    server = images.server
    if not server.facts.controller_disk_kib:
        return
    total_bytes, free_bytes = (kib * 1024 for kib in server.facts.controller_disk_kib)
    reserve_bytes = _read_reserve_bytes(server, access, total_bytes)
    build_bytes = _estimate_build_bytes(images)
    if free_bytes < build_bytes + reserve_bytes:
        message = (
            f"/var/lib/fairlead-controller has {format_size(free_bytes)} free, but building the images requires about "
            f"{format_size(build_bytes + reserve_bytes)}. Of that, {format_size(reserve_bytes)} must stay free so that "
            "the kubelet evicts no pods. Free disk space, for example with `fairlead images prune`."
        )
        require_no_failures([Failure(server, CHECK, message, is_build_failure=True)])


def _estimate_build_bytes(images: ImageSupply) -> int:
    """Return the space that a build and its import still require on the controller's disk."""
    if images.server.facts.has_build:  # the earlier run may have left everything
        return 0
    import_bytes = len(images.names) * IMAGE_MEGABYTES * 10**6
    if images.server.facts.has_controller_disk:
        return import_bytes
    return import_bytes + images.estimate_build_bytes()


def require_import_space(images: ImageSupply, access: FleetAccess, report: ReportStatus) -> str:
    """Raise StepError unless the obtained images fit in addition to the disk's reserve."""
    host = images.server.host
    import_bytes = _estimate_import_bytes(images, access, report)
    if not import_bytes:
        return "the fleet has all images"
    total_bytes, free_bytes = (int(kib) * 1024 for kib in host.read("read_controller_disk_kib").split())
    reserve_bytes = _read_reserve_bytes(images.server, access, total_bytes)
    if free_bytes < import_bytes + reserve_bytes:
        raise StepError(
            f"{host.name} has {format_size(free_bytes)} free in /var/lib/fairlead-controller, but the upgrade requires "
            f"up to {format_size(import_bytes)} for images, and {format_size(reserve_bytes)} must stay free so that "
            "the kubelet evicts no pods. The controller is unchanged",
            "Free disk space, for example with `fairlead images prune`, and run the command again. If the fleet "
            f"already has most of the images, add `--skip-check {CHECK}`. The new controller still refuses images "
            "that do not fit",
        )
    return f"{format_size(free_bytes)} free"


def _estimate_import_bytes(images: ImageSupply, access: FleetAccess, report: ReportStatus) -> int:
    """Return an upper bound, because the fleet may already have some layers."""
    if images.bundle is None:
        return int(images.server.host.read("read_built_bundle_bytes"))
    document = images.bundle.open(create_reporter(report)).document
    stored = {image.image_id for image in access.run(list_fleet_images).images}
    missing = [entry for entry in document.images if entry.name in images.names and entry.id not in stored]
    return min(sum(entry.size for entry in missing), document.size)


def _read_reserve_bytes(server: Server, access: FleetAccess, total_bytes: int) -> int:
    """Return the reserve of the server's kubelet, or 0 if the server is in no cluster."""
    for node in access.run(list_nodes):
        if node.id == server.facts.node_id and node.cluster:
            config = access.run(partial(get_config, name=get_short_name(node.cluster)))
            is_bounded = access.run(partial(_has_bounded_reserve, cluster=node.cluster))
            return compute_reserve_bytes(config, node.pool, total_bytes, is_bounded)
    return 0


async def _has_bounded_reserve(client: Client, cluster: str) -> bool:
    request = clusters_pb2.GetClusterRequest(name=f"clusters/{get_short_name(cluster)}")
    response: clusters_pb2.GetClusterResponse = await client.call(client.clusters.GetCluster, request)
    return response.has_bounded_disk_reserve
