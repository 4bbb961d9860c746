"""A control plane that was away writes no old object over what the others have written since."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_testing.agent_bench import agent
from fairlead_testing.tasks import assignment, service
from fairlead_testing.virtual_time import virtually
from fairlead_wire.assignment import ObjectSpec

API = service("kube-apiserver", port=6443)
OLD, NEW = (ObjectSpec.of("patch/node/a", "/api/a", f'{{"age":"{age}"}}') for age in ("old", "new"))
# Revisions that the welcome is ahead, if there is one; seconds without any object; whether a newer assignment comes
# then; seconds within which objects are applied.
CONTROLLERS = {
    "has a newer one": (1, 60, True, 1),
    "makes a newer one": (0, 2, True, 1),
    "has the same": (0, 2, False, 2),
    "is away": (None, 9, False, 2),
}


@pytest.mark.parametrize(("ahead", "quiet", "is_newer", "within"), CONTROLLERS.values(), ids=CONTROLLERS)
def test_objects_of_the_journal_wait_for_what_the_controller_says(ahead, quiet, is_newer, within):
    async def main():
        async with agent("kube-apiserver:1") as bench:
            await bench.hold(held := assignment(API, OLD))
            await bench.until(lambda: bench.objects.applied)
            await bench.stop()
            bench.start()
            bench.objects.applied.clear()
            await bench.live(5)
            assert not bench.objects.applied
            if ahead is not None:
                await bench.online(revision=held.revision + ahead)
            await bench.live(quiet)
            assert not bench.objects.applied
            if is_newer:
                await bench.hold(replace(assignment(API, NEW), revision=held.revision + 1))
            await bench.until(lambda: bench.objects.applied, seconds=within)

    virtually(main())
