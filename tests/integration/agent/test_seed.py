"""The controller's seeding requests and the agent's reports, over real gRPC."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from cryptography import x509

from fairlead.agent.v1 import images_pb2
from fairlead_agent.session.image_sources import SendSeedReport
from fairlead_testing.agent.connected_agent import run_connected_agent
from fairlead_testing.agent.fake_controller import FakeController, run_fake_controller
from fairlead_wire.errors import Unreachable
from fairlead_wire.security.identity import build_csr, generate_key

SEEDING_REQUEST = images_pb2.Seeding(
    wanted=True, image="docker.io/fairlead/registry:3.1.2", port=7073, source="192.0.2.1:7072"
)
SEED_ADDRESS = "192.0.2.7:7073"


@dataclass
class FakeSeed:
    """A seed that reports its address immediately and then runs until it is canceled."""

    started: list[images_pb2.Seeding] = field(default_factory=list)
    stopped: list[images_pb2.Seeding] = field(default_factory=list)
    stop_requested: asyncio.Event = field(default_factory=asyncio.Event)

    async def stop(self) -> None:
        self.stop_requested.set()

    async def reconcile(self, request: images_pb2.Seeding, send_report: SendSeedReport) -> None:
        self.started.append(request)
        try:
            await send_report(images_pb2.SeedReport(at=SEED_ADDRESS if request.wanted else ""))
            await asyncio.Event().wait()
        finally:
            self.stopped.append(request)


def make_image_sources(seeding: images_pb2.Seeding | None) -> images_pb2.ImageSources:
    return images_pb2.ImageSources(seeding=seeding)


async def test_latest_seeding_request_wins_and_an_absent_one_is_ignored(tmp_path: Path) -> None:
    controller, seed = FakeController(), FakeSeed()
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token(), seed=seed),
    ):
        session = await controller.until_session()
        session.send(image_sources=make_image_sources(SEEDING_REQUEST))
        await controller.until(lambda: session.seed_reports)
        assert (session.seed_reports[-1].at, seed.started) == (SEED_ADDRESS, [SEEDING_REQUEST])
        session.send(image_sources=make_image_sources(None))
        session.send(image_sources=make_image_sources(images_pb2.Seeding()))
        await controller.until(lambda: len(session.seed_reports) == 2)
        assert seed.started == [SEEDING_REQUEST, images_pb2.Seeding()]
        assert seed.stopped == [SEEDING_REQUEST]


async def test_seed_stops_on_request(tmp_path: Path) -> None:
    controller, seed = FakeController(), FakeSeed()
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token(), seed=seed),
    ):
        session = await controller.until_session()
        session.send(image_sources=make_image_sources(SEEDING_REQUEST))
        await controller.until(lambda: session.seed_reports)
        assert not seed.stop_requested.is_set()
        session.send(image_sources=images_pb2.ImageSources(stops_seed=True))
        await asyncio.wait_for(seed.stop_requested.wait(), 30)


async def test_seed_state_is_reported_in_each_session(tmp_path: Path) -> None:
    controller, seed = FakeController(), FakeSeed()
    async with (
        run_fake_controller(controller),
        run_connected_agent(controller.enrollment_endpoint, tmp_path, token=controller.token(), seed=seed),
    ):
        for number in (1, 2):
            session = await controller.until_session(number)
            session.send(image_sources=make_image_sources(SEEDING_REQUEST))
            await controller.until(lambda: controller.session.seed_reports)
            session.end()
        await controller.until_session(3)
        assert seed.stopped == [SEEDING_REQUEST, SEEDING_REQUEST], (
            "what runs is Docker's to keep; nobody waits for a session that is over"
        )


async def test_seed_certificate_is_signed_over_the_open_session(tmp_path: Path) -> None:
    controller, request = FakeController(), build_csr(generate_key())
    async with (
        run_fake_controller(controller),
        run_connected_agent(
            controller.enrollment_endpoint, tmp_path, token=controller.token(), seed=FakeSeed()
        ) as agent,
    ):
        await controller.until_session()
        session = controller.session
        session.send(image_sources=make_image_sources(SEEDING_REQUEST))
        await controller.until(lambda: session.seed_reports)
        assert x509.load_pem_x509_certificate((await agent.connection.issue_seed_certificate(request)).encode())
        assert controller.calls["IssueSeedCertificate"] == 1
    with pytest.raises(Unreachable, match="unreachable"):
        await agent.connection.issue_seed_certificate(request)
