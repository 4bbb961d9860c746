"""The default limits of members, on virtual time."""

import asyncio
from collections import Counter

from fairlead_controller.api import member_limits
from fairlead_controller.api.access import RULES, CallContext
from fairlead_controller.api.member_limits import MemberLimiter, identify_member
from fairlead_controller.concurrency.shared_runs import SharedRuns
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.errors import Unreachable
from fairlead_wire.security.identity import Principal, Role

METHODS = {path.rpartition("/")[2]: path for path in RULES}


async def call(limiter, method, name="ci", role=Role.TENANT_DEVELOPER, is_credential=False, seconds=0.0, size=0):
    """Return the seconds for which a call waited, or None if it was refused."""
    principal = Principal(name, role, ("lab/shop",))
    context = CallContext(principal, METHODS[method], "", "", 0, request_bytes=size)
    started_at = asyncio.get_running_loop().time()
    try:
        async with limiter.admit(identify_member(principal, is_credential), context):
            waited = asyncio.get_running_loop().time() - started_at
            await asyncio.sleep(seconds)
    except Unreachable:
        return None
    return waited


async def upload(limiter):
    """Repeat a refused upload, as the CLI does. Return the seconds for which it waited, or None after 2 minutes."""
    for seconds in range(120):
        if (waited := await call(limiter, "UploadBlob", seconds=0.02)) is not None:
            return seconds + waited
        await asyncio.sleep(1)
    return None


async def push(limiter, layers):
    waits = [await call(limiter, method, seconds=0.02) for method in ("ListFleetImages", "FindMissingBlobs")]
    waits += [await upload(limiter) for _ in range(layers)]
    return waits + [await call(limiter, method, seconds=0.02) for method in ("PutFleetImage", "VerifyFleetImage")]


def test_a_day_of_frequent_pushes_never_waits():
    async def run():
        limiter = MemberLimiter()
        for layers in [127, *[1] * 287]:
            assert not any(wait != 0 for waits in [await push(limiter, layers) for _ in range(3)] for wait in waits)
            await asyncio.sleep(300)

    run_virtual(run())


def test_a_hundred_parallel_pushes_are_delayed_but_succeed():
    async def run():
        limiter = MemberLimiter()
        waits = [wait for job in await asyncio.gather(*(push(limiter, 30) for _ in range(100))) for wait in job]
        assert None not in waits
        assert ("lab", "shop", "delayed") in limiter.count_limited_calls()

    run_virtual(run())


def test_many_credentials_get_the_groups_changes_and_leave_the_admins():
    async def run():
        limiter = MemberLimiter()
        admitted = 0
        for _ in range(60):
            for number in range(100):
                admitted += await call(limiter, "CreateWebSession", f"ci-{number}", Role.TENANT_ADMIN, True) is not None
            await asyncio.sleep(60)
        minutes = asyncio.get_running_loop().time() / 60
        assert 2000 < admitted <= 2000 + 2 * minutes
        assert await call(limiter, "RevokePerson", "alice", Role.TENANT_ADMIN) == 0

    run_virtual(run())


def test_one_admin_leaves_half_of_each_limit_to_the_others():
    async def run():
        limiter = MemberLimiter()
        while await call(limiter, "CreateWebSession", "loop", Role.TENANT_ADMIN) is not None:
            pass
        flood = [asyncio.create_task(call(limiter, "GetWeb", "loop", Role.TENANT_ADMIN, seconds=9)) for _ in range(999)]
        await asyncio.sleep(0)
        assert await call(limiter, "RevokePerson", "alice", Role.TENANT_ADMIN) == 0
        assert None in await asyncio.gather(*flood)

    run_virtual(run())


def test_large_requests_and_work_on_the_whole_cluster_have_lower_rates():
    async def count_in_a_minute(method, size=0):
        limiter = MemberLimiter()
        count = 0
        while asyncio.get_running_loop().time() < 60:
            if await call(limiter, method, size=size) is None:
                await asyncio.sleep(1)
            else:
                count += 1
        return count

    assert run_virtual(count_in_a_minute("FindMissingBlobs", member_limits.MAX_REQUEST_BYTES)) <= 8
    for method in ("ListVolumes", "WatchVolumeOperations", "VerifyFleetImage"):
        assert run_virtual(count_in_a_minute(method)) in (260, 261)


def test_memory_does_not_grow_with_names_or_canceled_calls():
    async def run():
        limiter = MemberLimiter()
        tasks = [asyncio.create_task(call(limiter, "GetWeb", f"user-{number}", seconds=9)) for number in range(5000)]
        await asyncio.sleep(1)
        [state] = limiter._tenants.values()
        assert len(state.full_at) <= 501
        for task in tasks:
            task.cancel()
        await asyncio.sleep(2 * member_limits.CLEANUP_INTERVAL_SECONDS)
        await call(limiter, "GetWeb")
        assert (len(state.full_at), limiter._open_counts) == (2, Counter())

    run_virtual(run())


def test_a_shared_run_starts_after_its_callers_and_survives_their_cancellation():
    starts = []

    async def work():
        starts.append(started_at := round(asyncio.get_running_loop().time()))
        await asyncio.sleep(10)
        return started_at

    async def run():
        runs = SharedRuns()
        callers = []
        for _ in range(5):
            callers.append(asyncio.create_task(runs.run("lab", work)))
            await asyncio.sleep(1)
        for caller in callers[:3]:
            caller.cancel()
        assert await asyncio.gather(*callers[3:]) == [10, 10]
        assert await runs.run("lab", work) == 20

    run_virtual(run())
    assert starts == [0, 10, 20]
