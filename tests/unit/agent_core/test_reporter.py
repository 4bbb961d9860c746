"""The reporter sends only changes, in batches, with the newest observation per subject.

A new session receives everything.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from fairlead_agent.session.reporter import Reporter
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState

ETCD = Observation(Subject.TASK, "etcd", "h", TaskState.STARTING)
API = Observation(Subject.TASK, "kube-apiserver", "h", TaskState.STARTING)
ORPHAN = Observation(Subject.ORPHAN, "fairlead-x", "h", TaskState.STARTING)


def test_changes_are_batched_and_newest_observation_wins() -> None:
    async def main() -> None:
        reporter = Reporter()
        reporter.update(1, (ETCD, API), 10.0)
        batch_task = asyncio.create_task(reporter.next_batch())
        await asyncio.sleep(0.01)
        reporter.update(2, (replace(ETCD, state=TaskState.HEALTHY), API), 10.0)
        revision, batch = await batch_task
        assert revision == 2
        assert [(item.name, item.state, item.sequence) for item in batch] == [
            ("etcd", TaskState.HEALTHY, 1),
            ("kube-apiserver", TaskState.STARTING, 2),
        ]

    run_virtual(main())


def test_unchanged_observation_is_not_reported() -> None:
    async def main() -> None:
        reporter = Reporter()
        reporter.update(1, (ETCD,), 10.0)
        await reporter.next_batch()
        reporter.update(1, (ETCD,), 20.0)
        try:
            async with asyncio.timeout(60):
                raise AssertionError(f"told {await reporter.next_batch()}")
        except TimeoutError:
            pass
        assert reporter.latest[(Subject.TASK, "etcd")].observed_ms == 10_000, "it was seen then"

    run_virtual(main())


def test_new_session_receives_all_observations_from_sequence_one() -> None:
    async def main() -> None:
        reporter = Reporter()
        reporter.update(1, (ETCD, API), 10.0)
        await reporter.next_batch()
        reporter.begin_session()
        _, batch = await reporter.next_batch()
        assert [item.sequence for item in batch] == [1, 2]

    run_virtual(main())


def test_vanished_orphan_is_reported_as_removed() -> None:
    async def main() -> None:
        reporter = Reporter()
        reporter.update(1, (ORPHAN,), 10.0)
        await reporter.next_batch()
        reporter.update(1, (), 20.0)
        _, batch = await reporter.next_batch()
        assert [item.state for item in batch] == [TaskState.REMOVED]

    run_virtual(main())


@pytest.mark.parametrize(
    ("state", "waits"), [(TaskState.STARTING, True), (TaskState.HEALTHY, False), (TaskState.FAILED, False)]
)
def test_only_progress_updates_are_delayed_for_batching(state: TaskState, waits: bool) -> None:
    async def main() -> None:
        reporter = Reporter()
        reporter.update(1, (ETCD, API), 10.0)
        await reporter.next_batch()
        batch_task, updated_api = asyncio.create_task(reporter.next_batch()), replace(API, message="answered 500")
        reporter.update(1, (ETCD, updated_api), 10.0)
        await asyncio.sleep(0.1)
        reporter.update(1, (replace(ETCD, state=state, message="has a leader"), updated_api), 10.1)
        await asyncio.sleep(0.1)
        assert batch_task.done() is not waits
        _, batch = await asyncio.wait_for(batch_task, 0.5)
        assert [item.message for item in batch] == ["has a leader", "answered 500"]

    run_virtual(main())


def test_undecodable_bytes_in_a_report_are_replaced() -> None:
    async def main() -> None:
        reporter = Reporter()
        reporter.update(1, (replace(ETCD, message="cannot read /etc/\udcff"),), 10.0)
        _, (report,) = await reporter.next_batch()
        assert report.message == "cannot read /etc/\ufffd"

    run_virtual(main())
