"""Seeds over real gRPC: selection, announcement to other nodes, and certificate signing."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial

import grpc
import pytest
from cryptography import x509

from fairlead.agent.v1 import images_pb2, session_pb2
from fairlead.agent.v1.session_pb2_grpc import CertificateServiceStub
from fairlead_controller.model.fleet_image import ImageDeletion, ImageInventory
from fairlead_controller.model.node import Node
from fairlead_controller.plan.catalog import REGISTRY_IMAGE
from fairlead_controller.store.port import Repositories
from fairlead_testing.controller.fake_agent import AgentSession, FakeAgent
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.controller.restartable_controller import wait_until
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_testing.planner.terms import assert_mentions
from fairlead_wire.errors import Refused
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.platforms import AMD64, ARM64
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.grpc_status import from_rpc_error
from fairlead_wire.security.channels import open_channel
from fairlead_wire.security.identity import build_csr, generate_key, parse_principal

CONTROLLER_REGISTRY, SEED_REGISTRY = "192.0.2.1:7072", "127.0.0.1:7073"
SEED_IMAGE = add_build_tag(REGISTRY_IMAGE, [build_fleet_image(REGISTRY_IMAGE).image_id])
Sources = images_pb2.ImageSources


@dataclass
class SeedHarness:
    """A controller whose fleet has the registry image, and its agents with their zones and sessions."""

    server: FleetServer
    exit_stack: AsyncExitStack
    agents: dict[str, FakeAgent] = field(default_factory=dict)
    sessions: dict[str, AgentSession] = field(default_factory=dict)
    session_stacks: dict[str, AsyncExitStack] = field(default_factory=dict)

    def enroll(self, *names: str, zone: str = "a") -> None:
        for name in names:
            node, credentials = self.server.node(name)
            labeled = replace(node, labels=(("zone", zone),))
            self.server.store.now(partial(_put_node, node=labeled))
            self.agents[name] = FakeAgent(self.server.fleet_endpoint, credentials, Facts(name, address="127.0.0.1"))

    async def connect(self, *names: str) -> None:
        for name in names:
            self.session_stacks[name] = await self.exit_stack.enter_async_context(AsyncExitStack())
            self.sessions[name] = await self.session_stacks[name].enter_async_context(self.agents[name].session())
            await self.sessions[name].hello(self.agents[name].facts)

    async def wait_for_sources(self, name: str, predicate: Callable[[Sources], bool]) -> Sources:
        """Return the next image sources message for the agent that matches `predicate`."""
        while not predicate(message := await self.sessions[name].image_sources()):
            pass
        return message

    async def send_seed_report(self, name: str, at: str = "", reason: str = "", is_restricted: bool = False) -> None:
        report = images_pb2.SeedReport(at=at, reason=reason, is_restricted=is_restricted)
        await self.sessions[name].send(session_pb2.SessionRequest(seed_report=report))

    async def request_seed_certificate(self, name: str) -> str:
        key = generate_key()
        async with open_channel(self.server.fleet_endpoint, self.agents[name].credentials) as channel:
            response = await CertificateServiceStub(channel).IssueSeedCertificate(
                session_pb2.IssueSeedCertificateRequest(csr=build_csr(key)), timeout=10
            )
        return str(response.certificate_chain)


def _put_node(repositories: Repositories, node: Node) -> None:
    repositories.nodes.put(node)


@asynccontextmanager
async def run_zone(*names: str) -> AsyncIterator[SeedHarness]:
    images = FakeFleetImages()
    images.open(CONTROLLER_REGISTRY)
    images.add_images(build_fleet_image(REGISTRY_IMAGE, program=10))
    async with run_fleet_server(FleetServer(fake_images=images)) as server, AsyncExitStack() as exit_stack:
        harness = SeedHarness(server, exit_stack)
        harness.enroll(*names)
        yield harness


def is_seeding_requested(message: Sources) -> bool:
    return message.seeding.wanted


def includes_seed(message: Sources) -> bool:
    return list(message.registries) == [SEED_REGISTRY, CONTROLLER_REGISTRY]


def has_only_controller(message: Sources) -> bool:
    return list(message.registries) == [CONTROLLER_REGISTRY]


async def test_first_node_of_a_zone_becomes_seed_and_is_announced() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        fleet.enroll("far", zone="b")
        await fleet.connect("n1", "n2", "n3", "far")
        seeding = (await fleet.wait_for_sources("n1", is_seeding_requested)).seeding
        assert (seeding.image, seeding.address, seeding.port) == (SEED_IMAGE, "127.0.0.1", 7073)
        assert seeding.source == CONTROLLER_REGISTRY
        first = await fleet.sessions["n2"].image_sources()
        assert list(first.registries) == [CONTROLLER_REGISTRY]
        assert not first.seeding.wanted
        await fleet.send_seed_report("n1", SEED_REGISTRY)
        for name in ("n1", "n2", "n3"):
            assert [image.reference for image in (await fleet.wait_for_sources(name, includes_seed)).images] == [
                REGISTRY_IMAGE,
                SEED_IMAGE,
            ]
        event = await fleet.server.event("seed-serves")
        assert_mentions(event.message, "n1 ... zone a ... 127.0.0.1:7073")
        await fleet.sessions["far"].heartbeat()
        assert not any(map(includes_seed, fleet.sessions["far"].sources)), "another zone has nothing of it"


async def test_failed_seed_is_reported_and_the_next_node_is_selected() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        await fleet.connect("n1", "n2", "n3")
        await fleet.wait_for_sources("n1", is_seeding_requested)
        await fleet.send_seed_report("n1", reason="port 7073 is in use.")
        assert (await fleet.wait_for_sources("n1", lambda sources: not sources.seeding.wanted)).HasField("seeding")
        await fleet.wait_for_sources("n2", is_seeding_requested)
        event = await fleet.server.event("seed-failed")
        assert_mentions(event.message, "n1 ... zone a ... port 7073 is in use")
        await fleet.session_stacks["n1"].aclose()
        await fleet.connect("n1")
        await fleet.wait_for_sources("n1", is_seeding_requested)


async def test_seed_gets_the_nodes_that_joined_during_its_start_and_afterward() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        await fleet.connect("n1")
        first = await fleet.wait_for_sources("n1", is_seeding_requested)
        assert first.seeding.allowed_node_ids == ["id-n1", "id-n2", "id-n3"]
        fleet.enroll("n4", zone="b")
        await fleet.connect("n4")
        await fleet.send_seed_report("n1", SEED_REGISTRY, is_restricted=True)
        await fleet.wait_for_sources("n1", lambda sources: "id-n4" in sources.seeding.allowed_node_ids)
        fleet.enroll("n5")
        await fleet.connect("n5")
        await fleet.wait_for_sources("n1", lambda sources: "id-n5" in sources.seeding.allowed_node_ids)
        assert not (await fleet.sessions["n5"].image_sources()).seeding.allowed_node_ids


async def test_seed_of_an_older_agent_is_listed_until_it_is_restricted() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        sessions = fleet.server.dispatch.sessions
        await fleet.connect("n1", "n2", "n3")
        await fleet.wait_for_sources("n1", is_seeding_requested)
        await fleet.send_seed_report("n1", SEED_REGISTRY)
        await fleet.wait_for_sources("n2", includes_seed)
        assert list(sessions.list_unrestricted_seeds()) == ["id-n1"]
        await fleet.send_seed_report("n1", SEED_REGISTRY, is_restricted=True)
        await wait_until(lambda: not sessions.list_unrestricted_seeds())


async def test_former_holder_stops_its_seed_but_keeps_the_copy_of_a_lost_image() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        images = fleet.server.fake_images
        assert images is not None
        image = build_fleet_image("docker.io/library/shop:1")
        images.add_images(image)
        images.lost = {image.reference: {AMD64: image}}
        await fleet.connect("n2")
        assert not (await fleet.sessions["n2"].image_sources()).stops_seed, "the node may still become a holder"
        await fleet.connect("n1")
        fleet.server.dispatch.sessions.seeds.set_spare_images({}, ["id-n1", "id-n2"])
        assert not (await fleet.wait_for_sources("n2", lambda sources: sources.stops_seed)).HasField("seeding")


async def test_lost_seed_is_no_longer_announced() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        await fleet.connect("n1", "n2", "n3")
        await fleet.wait_for_sources("n1", is_seeding_requested)
        await fleet.send_seed_report("n1", SEED_REGISTRY)
        await fleet.wait_for_sources("n2", includes_seed)
        await fleet.session_stacks["n1"].aclose()
        fleet.server.dispatch.sessions.seeds.on_node_lost("id-n1")
        await fleet.wait_for_sources("n2", has_only_controller)


@pytest.mark.parametrize("name", ["n2", "far"])
async def test_seed_certificate_is_signed_only_for_the_seed(name: str) -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        fleet.enroll("far", zone="b")
        await fleet.connect("n1", "n2", "n3", "far")
        await fleet.wait_for_sources("n1", is_seeding_requested)
        with pytest.raises(grpc.RpcError) as caught:
            await fleet.request_seed_certificate(name)
        assert isinstance(from_rpc_error(caught.value), Refused)
        certificate = x509.load_pem_x509_certificate((await fleet.request_seed_certificate("n1")).encode())
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert [str(address) for address in names.get_values_for_type(x509.IPAddress)] == ["127.0.0.1"]
    assert names.get_values_for_type(x509.DNSName) == []
    assert parse_principal(certificate) is None, "what a seed serves with is nobody's identity"


async def test_no_seed_is_selected_without_a_registry_or_its_image() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        assert fleet.server.fake_images is not None
        await fleet.server.fake_images.delete(ImageDeletion(REGISTRY_IMAGE))
        await fleet.connect("n1", "n2", "n3")
        assert not (await fleet.sessions["n1"].image_sources()).seeding.wanted
        fleet.server.fake_images.add_images(build_fleet_image(REGISTRY_IMAGE, program=10))
        await fleet.wait_for_sources("n1", is_seeding_requested)
        fleet.server.fake_images.open("")
        without_registry = await fleet.wait_for_sources("n1", lambda sources: not sources.registries)
        assert not without_registry.HasField("seeding"), "a registry that is started again finds the seeds as they were"


async def test_restarted_controller_changes_no_seed_until_it_knows_the_holders() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        assert fleet.server.fake_images is not None
        fleet.server.fake_images.add_images(build_fleet_image("docker.io/library/shop:1"))
        await fleet.connect("n1", "n2", "n3")
        assert not (await fleet.sessions["n2"].image_sources()).HasField("seeding")
        fleet.server.dispatch.sessions.seeds.set_spare_images({"id-n2": ()}, ["id-n1", "id-n2", "id-n3"])
        assert (await fleet.wait_for_sources("n2", is_seeding_requested)).seeding.keeps_images
        assert not (await fleet.wait_for_sources("n1", is_seeding_requested)).seeding.keeps_images


async def test_observe_only_agent_gets_no_seeding_request() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        fleet.agents["n1"].assigned = Assignment("lab", "n1", 7)
        await fleet.connect("n1", "n2", "n3")
        await fleet.wait_for_sources("n2", is_seeding_requested)
        sources = await fleet.sessions["n1"].image_sources()
        assert (sources.HasField("seeding"), sources.stops_seed) == (False, False)


async def test_seed_certificate_is_never_issued_for_the_registry_address() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        assert fleet.server.fake_images is not None
        fleet.server.fake_images.open("127.0.0.1:7072")
        await fleet.connect("n1", "n2", "n3")
        assert not (await fleet.sessions["n1"].image_sources()).seeding.wanted
        with pytest.raises(grpc.RpcError):
            await fleet.request_seed_certificate("n1")


async def test_seed_needs_the_registry_image_of_its_own_platform() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        fleet.agents["n1"].facts = replace(fleet.agents["n1"].facts, architecture="arm64")
        await fleet.connect("n1", "n2", "n3")
        assert (await fleet.wait_for_sources("n2", is_seeding_requested)).seeding.image == SEED_IMAGE
        arm_image = build_fleet_image(REGISTRY_IMAGE, platform=ARM64)
        assert fleet.server.fake_images is not None
        fleet.server.fake_images.add_images(arm_image)
        seeding = (await fleet.wait_for_sources("n1", is_seeding_requested)).seeding
        assert seeding.image == add_build_tag(REGISTRY_IMAGE, [arm_image.image_id])


async def test_seed_is_replaced_by_a_new_build_but_not_by_a_controller_upgrade() -> None:
    async with run_zone("n1", "n2", "n3") as fleet:
        images = fleet.server.fake_images
        assert images is not None
        images.inventory = ImageInventory({REGISTRY_IMAGE: {AMD64: build_fleet_image(REGISTRY_IMAGE)}})
        await fleet.connect("n1", "n2", "n3")
        assert (await fleet.wait_for_sources("n1", is_seeding_requested)).seeding.image == REGISTRY_IMAGE
        rebuilt = build_fleet_image(REGISTRY_IMAGE, build="2")
        images.add_images(rebuilt)
        message = await fleet.wait_for_sources("n1", lambda message: message.seeding.image != REGISTRY_IMAGE)
        assert message.seeding.image == add_build_tag(REGISTRY_IMAGE, [rebuilt.image_id])
