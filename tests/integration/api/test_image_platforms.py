"""Preflight refuses a node for which the fleet has no usable images, before anything starts."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import grpc
import pytest

from fairlead.api.v1 import clusters_pb2, images_pb2, nodes_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead.api.v1.images_pb2_grpc import ImageServiceStub
from fairlead.api.v1.nodes_pb2_grpc import NodeServiceStub
from fairlead_controller.model.fleet_image import FleetImage
from fairlead_controller.plan.validation.preflight.images import IMAGE_CHECKS
from fairlead_testing.controller.api_server import add_ready_node, run_api_server, run_responsive_agent, wait_on_feed
from fairlead_testing.controller.cluster_client import SPEC, build_source
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_wire.images.labels import NEEDS_GLIBC_LABEL
from fairlead_wire.images.platforms import ARM64
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.reasons import Reason

KUBELET, NEXT_KUBELET = "docker.io/fairlead/kubelet:v1.37.2", "docker.io/fairlead/kubelet:v1.37.3"
AMD_KUBELET, ARM_KUBELET = build_fleet_image(KUBELET), build_fleet_image(KUBELET, platform=ARM64)
UPSTREAM_KUBELET = replace(AMD_KUBELET, labels={NEEDS_GLIBC_LABEL: "true"})


@pytest.fixture
async def server() -> AsyncIterator[FleetServer]:
    """A controller with fake images that the test adds."""
    images = FakeFleetImages()
    images.open("192.0.2.1:7072")
    async with run_api_server(FleetServer(fake_images=images)) as controller:
        yield controller


def add_images(server: FleetServer, *images: FleetImage) -> None:
    assert server.fake_images is not None
    server.fake_images.add_images(*images)


def add_node(server: FleetServer, name: str, **facts: Any) -> None:
    """Store a node without an agent. The image checks need only its facts."""
    node, _ = add_ready_node(server, name, wanted_cluster="lab")
    server.store.now(lambda repositories: repositories.nodes.put(replace(node, facts=replace(node.facts, **facts))))


async def apply(admin: grpc.aio.Channel, spec: str = SPEC) -> None:
    request = clusters_pb2.ApplyClusterRequest(source=build_source(spec), skip_checks=["reachable"])
    await ClusterServiceStub(admin).ApplyCluster(request, timeout=20)


async def list_plan_findings(admin: grpc.aio.Channel, spec: str = SPEC) -> list[nodes_pb2.Finding]:
    request = clusters_pb2.PlanClusterRequest(source=build_source(spec))
    response = await ClusterServiceStub(admin).PlanCluster(request, timeout=20)
    return [finding for finding in response.findings if finding.check in IMAGE_CHECKS]


async def list_node_findings(admin: grpc.aio.Channel) -> list[tuple[str, str]]:
    response = await NodeServiceStub(admin).CheckNodes(nodes_pb2.CheckNodesRequest(), timeout=20)
    findings = (finding for check in response.checks for finding in check.findings)
    return [(finding.node, finding.check) for finding in findings if finding.check in IMAGE_CHECKS]


@pytest.mark.parametrize(
    ("facts", "images", "expected"),
    [
        ({"architecture": "arm64"}, [AMD_KUBELET], ["platform"]),
        ({"architecture": "arm64"}, [AMD_KUBELET, ARM_KUBELET], []),
        ({"architecture": "arm64"}, [], []),
        ({"architecture": "armv7l"}, [], ["platform"]),
        ({"libc": "musl"}, [UPSTREAM_KUBELET], ["kubelet-glibc"]),
        ({"libc": "none"}, [UPSTREAM_KUBELET], ["kubelet-glibc"]),
        ({"libc": "glibc"}, [UPSTREAM_KUBELET], []),
        ({"libc": ""}, [UPSTREAM_KUBELET], []),
        ({"libc": "musl", "architecture": "arm64"}, [UPSTREAM_KUBELET, ARM_KUBELET], []),
    ],
)
async def test_plan_and_node_check_report_unusable_images(
    server: FleetServer, admin: grpc.aio.Channel, facts: dict[str, str], images: list[FleetImage], expected: list[str]
) -> None:
    add_node(server, "lab-1", **facts)
    add_images(server, *images)
    assert [finding.check for finding in await list_plan_findings(admin)] == expected
    assert await list_node_findings(admin) == [("lab-1", check) for check in expected]


async def test_apply_is_refused_until_the_platform_is_imported(server: FleetServer, admin: grpc.aio.Channel) -> None:
    add_node(server, "lab-1", architecture="arm64")
    add_images(server, AMD_KUBELET)
    with pytest.raises(grpc.RpcError) as caught:
        await apply(admin)
    assert from_rpc_error(caught.value).reason == Reason.CHECKS_FAILED
    [finding] = await list_plan_findings(admin)
    assert "`fairlead images bundle create --platform linux/arm64 --kubernetes v1.37.2 -o bundle.tar`" in finding.cure
    add_images(server, ARM_KUBELET)
    await apply(admin)


async def test_member_is_checked_only_for_the_images_that_a_plan_adds(
    server: FleetServer, admin: grpc.aio.Channel
) -> None:
    def has_kubelet() -> bool:
        assignment = server.store.now(lambda repositories: repositories.assignments.get("id-lab-1"))
        return assignment.find_task("kubelet") is not None

    async with run_responsive_agent(server, "lab-1", architecture="arm64"):
        await apply(admin)
        await wait_on_feed(server.feed, "events", has_kubelet)
        add_images(server, AMD_KUBELET, build_fleet_image(NEXT_KUBELET))
        assert await list_plan_findings(admin) == []
        [finding] = await list_plan_findings(admin, SPEC.replace("v1.37.2", "v1.37.3"))
        assert (finding.check, "fairlead/kubelet:v1.37.3" in finding.reason) == ("platform", True)
        assert await list_node_findings(admin) == [("lab-1", "platform")]


async def test_missing_images_are_looked_up_for_the_platform_of_the_node(
    server: FleetServer, admin: grpc.aio.Channel
) -> None:
    add_images(server, AMD_KUBELET, build_fleet_image("fairlead/api-proxy:3.0", platform=ARM64, haproxy=7))
    async with run_responsive_agent(server, "lab-1", architecture="arm64", images=set()):
        request = images_pb2.FindMissingImagesRequest(source=build_source())
        response = await ImageServiceStub(admin).FindMissingImages(request, timeout=20)
    assert [(image.platform, image.size_bytes) for image in response.images if image.in_fleet] == [(ARM64, 107)]
