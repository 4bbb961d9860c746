"""The agent replaces component certificates from a wrong clock, without a loop and without breaking working ones."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
from cryptography import x509

from fairlead_agent.machine.renewal import CLOCK_RETRY_SECONDS, can_replace
from fairlead_testing.agent.harness import EPOCH, AgentHarness, run_agent
from fairlead_testing.agent.tasks import build_assignment
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import CertificateSpec, Observation, ObservationReason, Subject
from fairlead_wire.protocol.task import TaskState

DAY = 86_400
SPEC = CertificateSpec("/etc/kubernetes/pki/kubelet/client.crt", "cluster", "system:node:a", client=True)
ROTATED = replace(SPEC, serial_suffix="00c0ffee00c0ffee")


def read_certificate(agent: AgentHarness) -> x509.Certificate:
    return x509.load_pem_x509_certificate(agent.host.files[SPEC.path].content)


def get_report(agent: AgentHarness) -> Observation:
    return agent.get_observation(SPEC.path, Subject.FILE) or Observation(Subject.FILE, SPEC.path)


def is_reported_healthy(agent: AgentHarness, spec: CertificateSpec) -> bool:
    report = get_report(agent)
    return (report.hash, report.state) == (spec.digest, TaskState.HEALTHY)


def set_controller_clock(agent: AgentHarness, ahead: float) -> None:
    agent.issuer.wall = lambda: EPOCH + ahead + agent.steady()


@asynccontextmanager
async def run_with_certificate(ahead: float = 0.0) -> AsyncIterator[AgentHarness]:
    """Run an agent that got its certificate while both clocks were `ahead`. The clocks are correct afterward."""
    async with run_agent() as agent:
        agent.ahead = ahead
        await agent.assign(build_assignment(SPEC))
        await agent.until(lambda: is_reported_healthy(agent, SPEC))
        agent.ahead = 0.0
        set_controller_clock(agent, 0.0)
        agent.issuer.issued.clear()
        yield agent


def test_certificate_from_the_future_is_replaced() -> None:
    async def main() -> None:
        async with run_with_certificate(ahead=200 * DAY) as agent:
            await agent.until(lambda: read_certificate(agent).not_valid_before_utc.timestamp() < agent.wall(), step=1)

    run_virtual(main())


@pytest.mark.parametrize("days", [-1, 200, 400])
def test_node_with_a_wrong_clock_reports_it_and_renews_rarely(days: int) -> None:
    async def main() -> None:
        async with run_with_certificate() as agent:
            agent.ahead = days * DAY
            await agent.advance_time(1.5 * CLOCK_RETRY_SECONDS)
            assert (len(agent.issuer.issued), get_report(agent).reason) == (2, ObservationReason.CLOCK_SKEW)
            agent.ahead = 0.0
            await agent.until(lambda: is_reported_healthy(agent, SPEC) and not get_report(agent).reason, step=1)

    run_virtual(main())


@pytest.mark.parametrize("ahead", [0, 1800], ids=["same second", "valid, but issued later"])
def test_rotation_is_reported_only_after_the_serial_number_has_changed(ahead: int) -> None:
    async def main() -> None:
        async with run_with_certificate(ahead) as agent:
            old = read_certificate(agent).serial_number
            agent.offline()
            await agent.assign(build_assignment(ROTATED, revision=2))
            await agent.advance_time(0.5)
            assert not is_reported_healthy(agent, ROTATED)
            await agent.online()
            await agent.until(lambda: is_reported_healthy(agent, ROTATED))
            assert read_certificate(agent).serial_number != old

    run_virtual(main())


@pytest.mark.parametrize("days", [2, -400])
def test_controller_with_a_wrong_clock_cannot_replace_a_working_certificate(days: int) -> None:
    async def main() -> None:
        async with run_with_certificate() as agent:
            old = read_certificate(agent)
            set_controller_clock(agent, days * DAY)
            await agent.assign(build_assignment(ROTATED, revision=2))
            await agent.until(lambda: get_report(agent).reason is ObservationReason.CLOCK_SKEW, step=1)
            assert (read_certificate(agent), get_report(agent).state) == (old, TaskState.PREPARING)
            set_controller_clock(agent, 0.0)
            await agent.until(lambda: is_reported_healthy(agent, ROTATED), 2 * CLOCK_RETRY_SECONDS, step=10)

    run_virtual(main())


def test_node_whose_clock_is_behind_still_renews_before_the_expiry() -> None:
    assert can_replace((-345 * DAY, 20 * DAY), (DAY, 366 * DAY), now=0)
