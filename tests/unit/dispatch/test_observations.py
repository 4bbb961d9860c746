"""The observation cache keeps the newest reports, writes in batches, and survives a brief database outage."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest
from structlog.testing import capture_logs

from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch import observations as observations_module
from fairlead_controller.dispatch.observations import ObservationCache
from fairlead_controller.fleet_state.events import CauseTracker
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_controller.plan.rollout.schedule import StateChanges
from fairlead_controller.reconcile.retries import discard_observations, find_dropped_removals
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.controller.lab_cluster import accept_revision, build_lab_spec
from fairlead_testing.controller.memory_store import MemoryStore, create_deterministic_random
from fairlead_wire.protocol.assignment import Assignment, Observation, Removal, RemovalKind, Subject
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.task import TaskState

CLOCK = Clock(lambda: 1000.0, create_deterministic_random())


class FlakyStore(MemoryStore):
    """A store whose next `failures` relaxed writes fail."""

    failures = 0
    write_count = 0

    async def write_relaxed(self, work: Callable[[Any], Any]) -> Any:
        self.write_count += 1
        if self.failures:
            self.failures -= 1
            raise OSError("no space left on device")
        return await super().write_relaxed(work)


@pytest.fixture
def store() -> FlakyStore:
    store = FlakyStore()
    store.now(lambda repositories: repositories.nodes.put(Node("n1", "node-1", Facts("node-1"))))
    store.now(lambda repositories: accept_revision(repositories, build_lab_spec(), CLOCK))
    store.now(lambda repositories: repositories.claims.add(Claim("n1", "lab", NodeRole.WORKER, 0)))
    return store


def create_cache(store: MemoryStore, causes: CauseTracker | None = None) -> ObservationCache:
    return ObservationCache(store, ChangeFeed(), CLOCK, causes or CauseTracker(), batch_seconds=0.0)


def observe_etcd(state: TaskState, sequence: int, message: str = "") -> Observation:
    return Observation(Subject.TASK, "etcd", "h", state, message, sequence=sequence)


async def test_many_reports_cause_one_write_and_one_wakeup(store: FlakyStore) -> None:
    woken: list[str] = []
    cache = create_cache(store)
    cache.wake = woken.append
    cache.on_session_started("n1", 1)
    for sequence, state in enumerate((TaskState.PENDING, TaskState.STARTING, TaskState.HEALTHY), 1):
        cache.add_observations("n1", 1, [observe_etcd(state, sequence)])
    await cache.flush()
    assert (store.write_count, woken) == (1, ["lab"])
    [stored] = store.now(lambda repositories: repositories.observations.list_for_node("n1"))
    assert stored.state is TaskState.HEALTHY
    await cache.close()


async def test_unchanged_observation_is_not_written(store: FlakyStore) -> None:
    cache = create_cache(store)
    cache.add_observations("n1", 1, [observe_etcd(TaskState.HEALTHY, 1)])
    await cache.flush()
    cache.add_observations("n1", 1, [observe_etcd(TaskState.HEALTHY, 2)])
    await cache.close()
    assert store.write_count == 1


async def test_failed_write_is_retried(store: FlakyStore, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(observations_module, "RETRY_SECONDS", 0.0)
    cache, woken = create_cache(store), asyncio.Event()
    cache.wake = lambda cluster: woken.set()
    store.failures = 2
    cache.add_observations("n1", 1, [observe_etcd(TaskState.HEALTHY, 1)])
    async with asyncio.timeout(5):
        await woken.wait()
    [stored] = store.now(lambda repositories: repositories.observations.list_for_node("n1"))
    assert stored.state is TaskState.HEALTHY
    await cache.close()


async def test_reports_from_replaced_session_are_ignored(store: FlakyStore) -> None:
    cache = create_cache(store)
    cache.on_session_started("n1", 2)
    cache.add_observations("n1", 1, [observe_etcd(TaskState.FAILED, 99)])
    assert cache.get_for_node("n1") == {}
    cache.add_observations("n1", 2, [observe_etcd(TaskState.HEALTHY, 1)])
    await cache.flush()
    assert cache.get_for_node("n1")[Subject.TASK, "etcd"].state is TaskState.HEALTHY
    await cache.close()


async def test_observations_survive_controller_restart(store: FlakyStore) -> None:
    cache = create_cache(store)
    cache.add_observations("n1", 1, [observe_etcd(TaskState.HEALTHY, 7)])
    await cache.close()
    restarted = create_cache(store)
    await restarted.load()
    assert restarted.get_for_node("n1")[Subject.TASK, "etcd"].state is TaskState.HEALTHY
    restarted.on_session_started("n1", 2)
    restarted.add_observations("n1", 2, [observe_etcd(TaskState.UNHEALTHY, 1)])
    await restarted.flush()
    assert restarted.get_for_node("n1")[Subject.TASK, "etcd"].state is TaskState.UNHEALTHY
    await restarted.close()


async def test_returned_observations_are_not_changed_by_later_reports(store: FlakyStore) -> None:
    cache = create_cache(store)
    cache.add_observations("n1", 1, [observe_etcd(TaskState.STARTING, 1)])
    assert cache.get_for_node("n1") == {}, "an observation is not visible before it is stored"
    await cache.flush()
    before = cache.get_for_node("n1")
    cache.add_observations("n1", 1, [observe_etcd(TaskState.HEALTHY, 2)])
    await cache.flush()
    assert before[Subject.TASK, "etcd"].state is TaskState.STARTING
    await cache.close()


async def test_events_reference_their_cause(store: FlakyStore) -> None:
    causes, accepted_id = CauseTracker(), store.now(lambda repositories: repositories.events.get_newest_id())
    causes.record("n1", "etcd", 41)
    cache = create_cache(store, causes)
    cache.add_observations(
        "n1", 1, [observe_etcd(TaskState.PREPARING, 1), observe_etcd(TaskState.FAILED, 2, "no space")]
    )
    cache.add_event("n1", "container-died", "kubelet", "Container exited with code 1.")
    cache.add_event("n1", "Not A Kind!", "", "odd")
    await cache.close()
    events = store.now(lambda repositories: repositories.events.list_after(accepted_id))
    assert [(event.kind, event.cause_id, event.message) for event in events] == [
        ("task-failed", 41, "etcd has failed: no space"),
        ("container-died", 41, "Container exited with code 1."),
        ("node-told", 41, "odd"),
    ]
    assert {event.cluster for event in events} == {"lab"}


async def test_a_node_that_left_is_forgotten(store: FlakyStore) -> None:
    cache = create_cache(store)
    cache.add_observations("n1", 1, [observe_etcd(TaskState.HEALTHY, 1)])
    await cache.flush()
    store.now(lambda repositories: repositories.observations.clear("n1"))
    cache.add_observations("n1", 1, [observe_etcd(TaskState.UNHEALTHY, 2)])
    cache.forget("n1")
    await cache.close()
    assert cache.get_for_node("n1") == {}
    assert store.now(lambda repositories: repositories.observations.list_for_node("n1")) == ()


@pytest.mark.parametrize("written", [True, False])
async def test_recovery_is_not_discarded_with_earlier_failure(store: FlakyStore, written: bool) -> None:
    """The agent reports a recovery only once. If the report were discarded, an operation would wait forever."""
    cache, identity = create_cache(store), observe_etcd(TaskState.FAILED, 1).identity
    cache.add_observations("n1", 1, [observe_etcd(TaskState.FAILED, 1)])
    await cache.flush()
    cache.add_observations("n1", 1, [observe_etcd(TaskState.HEALTHY, 2)])
    if written:
        await cache.flush()
    store.now(lambda repositories: discard_observations(repositories, {"n1": frozenset({identity})}))
    cache.forget_subjects("n1", frozenset({identity}))
    await cache.flush()
    assert cache.get_for_node("n1")[identity].state is TaskState.HEALTHY
    [stored] = store.now(lambda repositories: repositories.observations.list_for_node("n1"))
    assert stored.state is TaskState.HEALTHY


async def test_retried_failure_is_discarded(store: FlakyStore) -> None:
    cache, identity = create_cache(store), observe_etcd(TaskState.FAILED, 1).identity
    cache.add_observations("n1", 1, [observe_etcd(TaskState.FAILED, 1)])
    await cache.flush()
    store.now(lambda repositories: discard_observations(repositories, {"n1": frozenset({identity})}))
    cache.forget_subjects("n1", frozenset({identity}))
    assert identity not in cache.get_for_node("n1")
    assert not store.now(lambda repositories: repositories.observations.list_for_node("n1"))


async def test_pruned_object_leaves_no_report_unless_it_was_applied_again(store: FlakyStore) -> None:
    removals = tuple(Removal(RemovalKind.OBJECT, name, "r1", "") for name in ("pruned", "node/a", "returned"))
    retracted = [Observation(Subject.OBJECT, name, sequence=1) for name in ("pruned", "patch/node/a")]
    applied = Observation(Subject.OBJECT, "returned", "hash", TaskState.HEALTHY, sequence=2)
    store.now(lambda r: r.assignments.put("n1", Assignment(revision=1, removals=removals)))
    store.now(lambda r: r.observations.put("n1", [*retracted, applied]))
    changes = StateChanges(assignments={"n1": Assignment(revision=2)})
    store.now(lambda r: discard_observations(r, find_dropped_removals(r, changes)))
    assert store.now(lambda r: r.observations.list_for_node("n1")) == (applied,)


def observe_files(count: int) -> list[Observation]:
    return [Observation(Subject.FILE, f"/f{n}", "h", TaskState.HEALTHY, sequence=n + 1) for n in range(count)]


@pytest.mark.parametrize("fault", [{"message": "\udcff"}, {"observed_ms": 2**63}])
async def test_rejected_report_is_dropped_without_blocking_others(store: FlakyStore, fault: dict[str, Any]) -> None:
    cache, reports = create_cache(store), observe_files(200)
    bad = reports[77] = replace(reports[77], **fault)
    cache.add_observations("n1", 1, reports)
    with capture_logs() as logs:
        await cache.flush()
    reports.remove(bad)
    assert list(cache.get_for_node("n1").values()) == reports
    assert set(store.now(lambda repositories: repositories.observations.list_for_node("n1"))) == set(reports)
    assert [(line["node"], line["subject"]) for line in logs] == [("n1", bad.name)]
    assert (cache.get_dropped_counts()["status"], store.write_count < 30) == (1, True)
    await cache.close()


async def test_outage_drops_no_report(store: FlakyStore) -> None:
    cache, store.failures = create_cache(store), 1
    cache.add_observations("n1", 1, observe_files(1))
    with pytest.raises(OSError, match="no space"):
        await cache.flush()
    await cache.close()
    assert (len(cache.get_for_node("n1")), any(cache.get_dropped_counts().values())) == (1, False)


async def test_large_backlog_is_written_in_limited_transactions(store: FlakyStore) -> None:
    cache = create_cache(store)
    cache.add_observations("n1", 1, observe_files(observations_module.MAX_BATCH_UPDATES + 1))
    await cache.close()
    assert (store.write_count, len(cache.get_for_node("n1"))) == (2, observations_module.MAX_BATCH_UPDATES + 1)


async def test_return_to_the_written_state_is_not_lost_behind_a_pending_change(store: FlakyStore) -> None:
    cache = create_cache(store)
    cache.add_observations("n1", 1, [observe_etcd(TaskState.HEALTHY, 1)])
    await cache.flush()
    cache.add_observations("n1", 1, [observe_etcd(TaskState.FAILED, 2)])
    cache.forget_subjects("n1", frozenset({(Subject.TASK, "etcd")}))
    cache.add_observations("n1", 1, [observe_etcd(TaskState.HEALTHY, 3)])
    await cache.close()
    assert cache.get_for_node("n1")[Subject.TASK, "etcd"].state is TaskState.HEALTHY
