"""The agent detects an overload of its server, and extends its timeouts while that lasts."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from fairlead_agent.host.overload import HOLD_SECONDS, SAMPLE_SECONDS, OverloadMonitor, read_cpu_times
from fairlead_agent.timeouts import extend_timeouts_while, timeout_unless_overloaded
from fairlead_testing.virtual_time import run_virtual


@pytest.mark.parametrize(
    ("running_ms", "waiting_ms", "pressure", "expected"),
    [
        pytest.param(23, 45, 5, False, id="busy server"),
        pytest.param(1, 20, 0, False, id="idle agent"),
        pytest.param(24, 923, 0, True, id="CPU quota"),
        pytest.param(24, 0, 60, True, id="throttled disk"),
    ],
)
def test_overload_is_detected_and_ends(
    tmp_path: Path, running_ms: int, waiting_ms: int, pressure: int, expected: bool
) -> None:
    for directory in ("thread-self", "pressure"):
        (tmp_path / directory).mkdir()
    (tmp_path / "thread-self/schedstat").write_text(f"{running_ms}000000 {waiting_ms}000000 50\n")
    (tmp_path / "pressure/io").write_text(f"some avg10={pressure}.00 avg60=1.00\nfull avg10=0.00 avg60=0.00\n")

    async def test() -> None:
        monitor, reports = OverloadMonitor(asyncio.get_running_loop().time, tmp_path), []
        task = asyncio.create_task(monitor.run(reports.append))
        await asyncio.sleep(1)
        (tmp_path / "pressure/io").unlink()
        await asyncio.sleep(SAMPLE_SECONDS)
        assert (monitor.is_overloaded(), bool(reports)) == (expected, expected)
        await asyncio.sleep(HOLD_SECONDS)
        assert not monitor.is_overloaded()
        task.cancel()

    run_virtual(test())


def test_kernel_without_scheduler_statistics_is_never_starved(tmp_path: Path) -> None:
    assert not read_cpu_times(tmp_path).is_starved_since(read_cpu_times(tmp_path))


@pytest.mark.parametrize(("start", "end", "expires_at"), [(0, 0, 10), (9, 25, 30), (0, 1000, 100)])
def test_timeout_is_extended_during_an_overload_up_to_a_limit(start: float, end: float, expires_at: float) -> None:
    async def test() -> None:
        loop = asyncio.get_running_loop()
        with extend_timeouts_while(lambda: start <= loop.time() < end), pytest.raises(TimeoutError):
            async with timeout_unless_overloaded(10):
                await asyncio.sleep(1000)
        assert loop.time() == pytest.approx(expires_at)

    run_virtual(test())
