"""The resource usage history that the controller keeps for nodes."""

from __future__ import annotations

from fairlead.agent.v1 import session_pb2 as pb
from fairlead_controller.dispatch.usage import UsageCache
from fairlead_wire.protocol.usage import Disk, Usage


def test_history_keeps_one_reading_per_minute_for_an_hour() -> None:
    cache = UsageCache()
    for now in range(0, 7200, 15):
        cache.record("a", pb.Usage(cpu_permille=7, memory_bytes=now), now)
    assert cache.get_latest("a") == Usage(7, 7185, (), 0, 0)
    assert cache.get_history("a", 7190) == [(at, 7, at) for at in range(3600, 7200, 60)]
    cache.clear_latest("a")
    assert (cache.get_latest("a"), cache.get_history("a", 7100 + 3600)) == (None, [(7140, 7, 7140)])
    cache.forget("a")
    assert not cache.get_history("a", 7190)


def test_history_stays_ordered_when_clock_is_set_back() -> None:
    cache = UsageCache()
    for now in (0, 120, 180, 70):
        cache.record("a", pb.Usage(), now)
    assert [at for at, _, _ in cache.get_history("a", 70)] == [0, 70]


def test_implausible_values_are_clamped_or_dropped() -> None:
    cache = UsageCache()
    disks = [pb.DiskUsage(purpose=name, free_bytes=1, total_bytes=2) for name in ("docker", "docker", "other")]
    cache.record("a", pb.Usage(cpu_permille=99999, memory_bytes=-1, disks=[*disks, pb.DiskUsage(purpose="etcd")]), 0)
    assert cache.get_latest("a") == Usage(1000, 0, (Disk("docker", 1, 2),), 0, 0)


def test_failing_tasks_from_an_agent_are_bounded() -> None:
    cache = UsageCache()
    reported = pb.FailingTask(name="\x1b" + "x" * 5000, failures=3, since=float("inf"), error_type="OSError")
    cache.record("a", pb.Usage(failing_tasks=[reported] * 500), 7000)
    tasks = cache.get_latest("a").failing_tasks
    assert len(tasks) < 100
    assert tasks[0].name.isprintable()
    assert len(tasks[0].name) < 100
    assert tasks[0].since == 7000
