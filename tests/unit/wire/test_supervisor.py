"""The supervisor restarts a failed background task with backoff, and lists it while it keeps failing."""

import asyncio
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest

from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.util.failing_task import FailingTask
from fairlead_wire.util.supervisor import MAX_RESTART_DELAY_SECONDS, RECOVERY_SECONDS, Supervisor, delay_first_round

EPOCH = 1_800_000_000.0


class FlakyTask:
    """A loop that sleeps before each round, and raises `error` in each round while that is set."""

    def __init__(self, error, interval=0.0):
        self.error = error
        self.interval = interval
        self.starts = []
        self.logged = []
        now = asyncio.get_running_loop().time
        self.supervisor = Supervisor(lambda _, failure: self.logged.append(failure), lambda: EPOCH + now())

    async def run(self):
        self.starts.append(asyncio.get_running_loop().time())
        await delay_first_round(self.interval)
        while True:
            if self.error:
                raise self.error
            await asyncio.sleep(self.interval + 1)

    @asynccontextmanager
    async def supervise(self, work=None):
        task = asyncio.create_task(self.supervisor.run("cleanup", work or self.run))
        try:
            yield task
        finally:
            task.cancel()
            _, pending = await asyncio.wait([task], timeout=60)
            assert not pending


@pytest.mark.parametrize("error", [KeyError("hunter2"), asyncio.CancelledError()])
def test_task_is_restarted_with_backoff_and_listed_until_it_has_recovered(error):
    async def run():
        flaky = FlakyTask(error)
        async with flaky.supervise():
            await asyncio.sleep(20)
            assert len(flaky.starts) > 3
            assert not flaky.supervisor.list_failing_tasks(), "a short outage is only logged"

            await asyncio.sleep(600)
            delays = [round(later - earlier, 3) for earlier, later in pairwise(flaky.starts)]
            assert delays == sorted(delays)
            assert delays[0] < 1 < delays[-1] == MAX_RESTART_DELAY_SECONDS
            expected = FailingTask("cleanup", len(flaky.starts), EPOCH, type(error).__name__)
            assert flaky.supervisor.list_failing_tasks() == (expected,)
            assert 1 < len(flaky.logged) < 5

            flaky.error = None
            await asyncio.sleep(RECOVERY_SECONDS / 2)
            assert flaky.supervisor.list_failing_tasks() == (expected,)
            await asyncio.sleep(RECOVERY_SECONDS)
            assert not flaky.supervisor.list_failing_tasks()

            flaky.error = error
            flaky.starts.clear()
            await asyncio.sleep(2)
            assert flaky.starts, "the backoff starts again"

    run_virtual(run())


def test_task_that_sleeps_for_an_hour_before_each_failure_is_listed():
    async def run():
        flaky = FlakyTask(OSError(), interval=3600)
        async with flaky.supervise():
            await asyncio.sleep(3.9 * 3600)
            assert flaky.supervisor.list_failing_tasks()
            flaky.error = None
            await asyncio.sleep(2 * 3600)
            assert not flaky.supervisor.list_failing_tasks()

    run_virtual(run())


def test_failures_after_minutes_of_work_are_not_consecutive():
    async def serve():
        await asyncio.sleep(600)
        raise OSError

    async def run():
        flaky = FlakyTask(None)
        async with flaky.supervise(serve):
            await asyncio.sleep(5 * 600 + 30)
            assert len(flaky.logged) == 5
            assert not flaky.supervisor.list_failing_tasks()

    run_virtual(run())


def test_task_that_returns_is_neither_restarted_nor_listed():
    async def run():
        flaky = FlakyTask(OSError())

        async def finish_after_failures():
            if not flaky.supervisor.list_failing_tasks():
                await flaky.run()

        await asyncio.wait_for(flaky.supervisor.run("refill", finish_after_failures), 600)
        assert not flaky.supervisor.list_failing_tasks()

    run_virtual(run())


def test_failure_in_a_task_group_is_listed_with_its_own_type():
    async def run():
        flaky = FlakyTask(TypeError(), interval=1)

        async def run_group():
            async with asyncio.TaskGroup() as group:
                group.create_task(flaky.run())

        async with flaky.supervise(run_group):
            await asyncio.sleep(60)
            assert [task.error_type for task in flaky.supervisor.list_failing_tasks()] == ["TypeError"]

    run_virtual(run())


def test_error_during_the_shutdown_causes_no_restart():
    async def run():
        flaky = FlakyTask(None)

        async def fail_in_cleanup():
            try:
                await flaky.run()
            finally:
                raise OSError

        async with flaky.supervise(fail_in_cleanup) as task:
            await asyncio.sleep(5)
        assert isinstance(task.exception(), OSError)
        assert len(flaky.starts) == 1

    run_virtual(run())


def test_system_exit_stops_the_program():
    async def run():
        flaky = FlakyTask(SystemExit(75))
        await asyncio.wait_for(flaky.supervisor.run("lease", flaky.run), 60)

    with pytest.raises(SystemExit):
        run_virtual(run())
