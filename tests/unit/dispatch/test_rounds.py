"""One reconcile round with the real planner and an in-memory store, including interruptions and concurrent writes."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import pytest

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Claim, Fleet, Node, NodeRole
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.pki.cluster import read_cluster_pki
from fairlead_controller.reconcile.operations import CONNECTIVITY_TIMEOUT_SECONDS
from fairlead_controller.reconcile.round import plan_round
from fairlead_controller.reconcile.round_storage import OutdatedError, RoundResult, write_round
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.controller.lab_cluster import accept_deletion, accept_revision, build_lab_spec
from fairlead_testing.controller.memory_store import MemoryStore, create_deterministic_random
from fairlead_testing.planner.terms import assert_mentions
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.task import TaskState

CLOCK = Clock(lambda: 1000.0, create_deterministic_random())
Observations = Mapping[tuple[Subject, str], Observation]


@pytest.fixture
def store() -> MemoryStore:
    store = MemoryStore()
    facts = Facts("node-1", address="192.0.2.1", docker_api="1.45", asks_questions=True)
    store.now(lambda repositories: repositories.nodes.put(Node("n1", "node-1", facts, wanted_cluster="lab")))
    store.now(lambda repositories: accept_revision(repositories, build_lab_spec(), CLOCK))
    return store


def read_state(store: MemoryStore, observed: Observations | None = None, name: str = "lab") -> ClusterState:
    def work(repositories: Repositories) -> ClusterState:
        cluster = repositories.clusters.get(name)
        assert cluster is not None
        fleet = Fleet(repositories.nodes.all(), repositories.claims.all(), frozenset({"n1"}))
        assignments = {node.id: repositories.assignments.get(node.id) for node in fleet.nodes}
        return ClusterState(cluster, fleet, read_cluster_pki(repositories, name), assignments, {"n1": observed or {}})

    return store.now(work)


def observe_all_healthy(store: MemoryStore) -> Observations:
    assignment = store.now(lambda repositories: repositories.assignments.get("n1"))
    return {item.identity: item for item in report_all_healthy(assignment)}


def store_observations(store: MemoryStore, observed: Observations) -> None:
    store.now(lambda repositories: repositories.observations.put("n1", tuple(observed.values())))


def run_round(store: MemoryStore, observed: Observations | None = None) -> RoundResult:
    planned = plan_round(read_state(store, observed))
    return store.now(lambda repositories: write_round(repositories, planned, 0, 1000.0))


def list_event_kinds(store: MemoryStore) -> list[str]:
    return [event.kind for event in store.now(lambda repositories: repositories.events.list_page(limit=1000))]


def test_first_round_claims_node_places_components_and_logs_cause(store: MemoryStore) -> None:
    result = run_round(store)
    assert result.touched == {"n1"}
    assert {item.move.component for item in result.started_moves} >= {"", "etcd", "kubelet"}
    [claim] = store.now(lambda repositories: repositories.claims.all())
    assert (claim.node_id, claim.role) == ("n1", NodeRole.CONTROL_PLANE)
    events = store.now(lambda repositories: repositories.events.list_page(limit=1000))
    accepted_id = next(event.id for event in events if event.kind == "revision-accepted")
    assert {event.cause_id for event in events if event.kind == "move-begun"} == {accepted_id}


def test_a_round_that_changes_nothing_leaves_no_trace(store: MemoryStore) -> None:
    run_round(store)
    before = list_event_kinds(store)
    again = run_round(store)
    assert (again.touched, again.started_moves) == (frozenset(), ())
    assert list_event_kinds(store) == before


def test_operation_succeeds_only_when_everything_is_healthy(store: MemoryStore) -> None:
    run_round(store)
    observed = observe_all_healthy(store)
    for identity in observed:
        without = {key: item for key, item in observed.items() if key != identity}
        result = run_round(store, without)
        assert result.operation is not None
        assert result.operation.state is OperationState.RUNNING, f"{identity} was not seen"
    result = run_round(store, observed)
    assert result.operation is not None
    assert result.operation.state is OperationState.SUCCEEDED


def test_operation_fails_when_connectivity_checks_time_out(store: MemoryStore) -> None:
    run_round(store)
    observed = dict(observe_all_healthy(store))
    apiserver = Subject.QUESTION, "apiserver"
    observed[apiserver] = replace(observed[apiserver], state=TaskState.UNHEALTHY, message="no answer")
    planned = plan_round(read_state(store, observed))
    assert planned.is_waiting_for_connectivity

    def write_round_after(seconds: float) -> Operation:
        at = 1000.0 + seconds
        result = store.now(lambda repositories: write_round(repositories, planned, 0, at, awaited_since=900.0))
        assert result.operation is not None
        return result.operation

    assert write_round_after(CONNECTIVITY_TIMEOUT_SECONDS - 1).state is OperationState.RUNNING, (
        "each operation has its time"
    )
    operation = write_round_after(CONNECTIVITY_TIMEOUT_SECONDS)
    assert operation.state is OperationState.FAILED
    assert_mentions(operation.error, "running ... node-1 ... API server")


@pytest.mark.parametrize("change", ["revision", "phase", "claim", "assignment"])
def test_concurrent_write_rolls_back_outdated_round(store: MemoryStore, change: str) -> None:
    planned = plan_round(read_state(store))

    def write_concurrently(repositories: Repositories) -> None:
        if change == "revision":
            accept_revision(repositories, build_lab_spec(dns={"forward": ["192.0.2.53"]}), CLOCK)
        elif change == "phase":
            accept_deletion(repositories, "lab", CLOCK)
        elif change == "claim":
            accept_revision(repositories, build_lab_spec("other"), CLOCK)
            repositories.claims.add(Claim("n1", "other", NodeRole.WORKER, 0))
        else:
            repositories.assignments.put("n1", replace(planned.changes.assignments["n1"], revision=9, tasks=()))

    store.now(write_concurrently)
    before = list_event_kinds(store)
    with pytest.raises(OutdatedError):
        store.now(lambda repositories: write_round(repositories, planned, 0, 1000.0))
    assert list_event_kinds(store) == before
    assert not [claim for claim in store.now(lambda repositories: repositories.claims.all()) if claim.cluster == "lab"]


def test_node_revisions_continue_across_clusters(store: MemoryStore) -> None:
    run_round(store)
    first = store.now(lambda repositories: repositories.assignments.get("n1"))
    store.now(lambda repositories: repositories.claims.remove("n1"))
    store.now(lambda repositories: repositories.clusters.remove("lab"))
    store.now(lambda repositories: accept_revision(repositories, build_lab_spec("new"), CLOCK))
    store.now(lambda repositories: repositories.nodes.put(replace(_get_node(repositories), wanted_cluster="new")))
    planned = plan_round(read_state(store, name="new"))
    store.now(lambda repositories: write_round(repositories, planned, 0, 1000.0))
    second = store.now(lambda repositories: repositories.assignments.get("n1"))
    assert (second.cluster, second.revision) == ("new", first.revision + 1)


def _get_node(repositories: Repositories) -> Node:
    node = repositories.nodes.get("n1")
    assert node is not None
    return node


def test_failure_ends_operation_with_remedy(store: MemoryStore) -> None:
    run_round(store)
    observed = dict(observe_all_healthy(store))
    etcd = observed[Subject.TASK, "etcd"]
    observed[Subject.TASK, "etcd"] = replace(etcd, state=TaskState.FAILED, message="no space left; free some")
    result = run_round(store, observed)
    assert result.operation is not None
    assert result.operation.state is OperationState.FAILED
    assert "etcd on node-1 failed: no space left; free some" in result.operation.error
    assert list_event_kinds(store)[-1] == "operation-failed"


def test_reapplying_same_spec_retries_failure_once(store: MemoryStore) -> None:
    """Without a retry, a failure that the spec did not cause would be reported as failed forever."""
    run_round(store)
    observed = dict(observe_all_healthy(store))
    etcd = Subject.TASK, "etcd"
    failed = observed | {etcd: replace(observed[etcd], state=TaskState.FAILED, message="no space left; free some")}
    run_round(store, failed)
    before = store.now(lambda repositories: repositories.assignments.get("n1"))

    store.now(lambda repositories: accept_revision(repositories, build_lab_spec(), CLOCK))
    result = run_round(store, failed)
    after = store.now(lambda repositories: repositories.assignments.get("n1"))
    assert after == replace(before, revision=before.revision + 1), "at a new revision agents try again"
    assert result.forgotten == {"n1": {etcd}}
    assert result.operation is not None
    assert result.operation.state is OperationState.RUNNING

    result = run_round(store, failed)
    assert result.operation is not None
    assert result.operation.state is OperationState.FAILED, "one more chance, not endless ones"
    assert store.now(lambda repositories: repositories.assignments.get("n1")) == after


def test_removal_observations_are_discarded_when_no_longer_needed(store: MemoryStore) -> None:
    run_round(store)
    store.now(lambda repositories: accept_deletion(repositories, "lab", CLOCK))
    run_round(store, observe_all_healthy(store))
    removal_names: set[str] = set()
    observed = dict(observe_all_healthy(store))
    for _ in range(100):  # one removal a round, each observed before the next
        removal_names |= {
            removal.name for removal in store.now(lambda repositories: repositories.assignments.get("n1")).removals
        }
        store_observations(store, observed)
        if (result := run_round(store, observed)).forgotten:
            break
        observed |= observe_all_healthy(store)
        observed = {
            key: item for key, item in observed.items() if key != (Subject.TASK, key[1]) or key[1] not in removal_names
        }
    assert result.forgotten == {"n1": {(Subject.REMOVAL, name) for name in removal_names}}, "the node is let go"
    remaining = {
        item.identity for item in store.now(lambda repositories: repositories.observations.list_for_node("n1"))
    }
    assert not remaining & result.forgotten["n1"]


def test_deletion_removes_all_cluster_records(store: MemoryStore) -> None:
    run_round(store)
    store.now(lambda repositories: accept_deletion(repositories, "lab", CLOCK))
    observed: dict[tuple[Subject, str], Observation] = dict(observe_all_healthy(store))
    for _ in range(100):  # one removal a round, each observed before the next
        result = run_round(store, observed)
        if result.is_cluster_deleted:
            break
        assignment = store.now(lambda repositories: repositories.assignments.get("n1"))
        removal_names = {removal.name for removal in assignment.removals}
        observed = {
            key: item for key, item in observed.items() if key != (Subject.TASK, key[1]) or key[1] not in removal_names
        }
        observed |= observe_all_healthy(store)
    assert result.is_cluster_deleted
    assert result.released == {"n1"}
    assert result.operation is not None
    assert result.operation.state is OperationState.SUCCEEDED
    assert store.now(lambda repositories: repositories.clusters.all()) == ()
    assert store.now(lambda repositories: repositories.claims.all()) == ()
    assert store.now(lambda repositories: repositories.cas.get("lab", "cluster")) is None
