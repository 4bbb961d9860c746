"""Go builds fit into the machine's memory."""

import pytest

from fairlead_cli.builder.go.memory import plan_memory


@pytest.mark.parametrize(("total", "cpus", "processes"), [(2000, 2, 1), (3800, 2, 1), (7800, 4, 4), (16000, 64, 9)])
def test_machine_with_little_memory_per_cpu_builds_one_module_within_its_memory(total, cpus, processes):
    plan = plan_memory(total, cpus)
    assert (plan.processes, plan.allows_parallel_modules) == (processes, False)
    assert plan.processes * plan.limit_mib < total


def test_machine_with_much_memory_builds_modules_in_parallel():
    assert plan_memory(24000, 2).allows_parallel_modules


@pytest.mark.parametrize(
    ("total", "cpus", "only_at_limit", "threads"),
    [(3800, 2, False, 2), (7800, 2, False, 1), (24000, 2, True, 1), (16000, 4, True, 4)],
)
def test_cpu_time_is_saved_only_if_memory_suffices_and_no_cpu_would_be_idle(total, cpus, only_at_limit, threads):
    plan = plan_memory(total, cpus)
    assert (plan.collects_only_at_limit, plan.threads) == (only_at_limit, threads)
