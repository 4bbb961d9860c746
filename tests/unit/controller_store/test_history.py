from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import partial

from hypothesis import given
from hypothesis import strategies as st

from fairlead_controller.model.event import Event
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.store.repositories.assignment_parts import encode_base, encode_patch, join_parts
from fairlead_wire.protocol.assignment import (
    Assignment,
    CertificateSpec,
    FileSpec,
    ObjectSpec,
    Observation,
    Question,
    QuestionKind,
    Removal,
    RemovalKind,
    Subject,
)
from fairlead_wire.protocol.task import (
    Footprint,
    Input,
    Mount,
    OnChange,
    Probe,
    ProbeKind,
    TaskSpec,
    TaskState,
    Variable,
)

ASSIGNMENT = Assignment(
    "lab",
    "lab-1",
    7,
    (
        TaskSpec(
            "etcd",
            "registry.k8s.io/etcd:3.7.3",
            args=("--name=lab-1",),
            env=(Variable("A", "b"),),
            mounts=(Mount("/var/lib/etcd", "/var/lib/etcd"),),
            inputs=(Input("/etc/x", OnChange.SIGNAL, signal="SIGHUP"),),
            probe=Probe(ProbeKind.HTTPS, "127.0.0.1", 2379),
            footprint=Footprint(data_directories=("/var/lib/etcd",)),
        ),
    ),
    (FileSpec.from_content("/etc/kubernetes/sa.key", b"\x00secret\xff", secret=True),),
    (CertificateSpec("/etc/kubernetes/a.crt", "etcd", "lab-1", dns_names=("lab-1",), server=True),),
    (ObjectSpec.from_manifest("role", "/apis/x", '{"a":1}'),),
    (Removal(RemovalKind.TASK, "old", "hash", "replaced", True, Footprint(files=("/etc/old",)), "/p"),),
    (Question("dns", QuestionKind.RESOLVE, "10.244.0.254", "10.96.0.10", 53, "kubernetes.default"),),
)
OPERATION = Operation("o1", "lab", OperationKind.APPLY, 1, request_id="r1", cause_id=3, created_at=10.0)
MOVE = Move(MoveAction.PLACE, "n1", "lab-1", "etcd", "", "hash", True, "waits", ("a", "b"))


async def test_node_without_assignment_gets_empty_one(store: Store) -> None:
    assert await store.read(lambda r: r.assignments.get("n1")) == Assignment()


async def test_newest_assignment_round_trips(store: Store) -> None:
    await store.write(lambda r: r.assignments.put("n1", ASSIGNMENT))
    assert await store.read(lambda r: r.assignments.get("n1")) == ASSIGNMENT
    newer = replace(ASSIGNMENT, revision=8, files=())
    await store.write(lambda r: r.assignments.put("n1", newer))
    assert await store.read(lambda r: r.assignments.get("n1")) == newer


async def test_rolled_back_assignment_is_not_cached(store: Store) -> None:
    await store.write(lambda r: r.assignments.put("n1", ASSIGNMENT))

    def put_and_fail(r: Repositories) -> None:
        r.assignments.put("n1", replace(ASSIGNMENT, revision=8))
        assert r.assignments.get("n1").revision == 8
        raise ValueError

    with suppress(ValueError):
        await store.write(put_and_fail)
    assert await store.read(lambda r: r.assignments.get("n1")) == ASSIGNMENT


@given(st.binary(max_size=50), st.text(max_size=20), st.integers(0, 2**40))
def test_any_assignment_round_trips(content: bytes, name: str, revision: int) -> None:
    varied = replace(ASSIGNMENT, node=name, revision=revision, files=(FileSpec.from_content(f"/{name}", content),))
    assert join_parts(encode_base(varied), encode_patch(varied, frozenset()), ()) == varied


async def test_only_newest_observation_per_subject_is_kept(store: Store) -> None:
    first = Observation(Subject.TASK, "etcd", "h", TaskState.STARTING, "starts", 1, 1, 1_795_000_000_000)
    second = replace(first, state=TaskState.HEALTHY, sequence=2)
    file = Observation(Subject.FILE, "/etc/x", sequence=3)
    await store.write_relaxed(lambda r: r.observations.put("n1", [first, second, file]))
    await store.write_relaxed(lambda r: r.observations.put("n2", [first]))
    await store.write_relaxed(lambda r: r.observations.put("n2", []))
    assert await store.read(lambda r: r.observations.list_for_node("n1")) == (second, file)
    restarted = replace(first, sequence=1, restarts=2)
    await store.write_relaxed(lambda r: r.observations.put("n1", [restarted]))
    assert await store.read(lambda r: r.observations.list_for_node("n1")) == (restarted, file)
    await store.write_relaxed(lambda r: r.observations.clear("n1"))
    assert await store.read(lambda r: (r.observations.list_for_node("n1"), r.observations.list_for_node("n2"))) == (
        (),
        (first,),
    )


def add_operation(repositories: Repositories, operation: Operation) -> None:
    repositories.operations.add(operation)


async def test_operations_are_queried_by_id_request_and_cluster(store: Store) -> None:
    later = replace(OPERATION, id="o2", request_id="", created_at=20.0)
    other = replace(OPERATION, id="o3", cluster="b", request_id="", created_at=30.0)
    for operation in (OPERATION, later, other):
        await store.write(partial(add_operation, operation=operation))
    assert await store.read(lambda r: r.operations.get_by_request("r1")) == OPERATION
    assert await store.read(lambda r: r.operations.get_by_request("")) is None
    assert await store.read(lambda r: r.operations.get_running("lab")) == later
    done = replace(later, state=OperationState.SUCCEEDED, ended_at=25.0)
    await store.write(lambda r: r.operations.put(done))
    assert await store.read(lambda r: r.operations.get("o2")) == done
    assert await store.read(lambda r: r.operations.get_running("lab")) == OPERATION
    assert await store.read(lambda r: r.operations.all()) == (other, done, OPERATION)
    assert await store.read(lambda r: r.operations.all("lab", limit=1)) == (done,)
    assert await store.read(lambda r: r.operations.all("lab", before=20.0)) == (OPERATION,)


def _list_page(repositories: Repositories, at: float, last: str) -> tuple[Operation, ...]:
    return repositories.operations.all("", 1, at, last)


async def test_operations_with_same_timestamp_are_paged_once(store: Store) -> None:
    simultaneous = [replace(OPERATION, id=name, request_id="") for name in ("o1", "o2", "o3")]
    for operation in simultaneous:
        await store.write(partial(add_operation, operation=operation))
    at = OPERATION.created_at
    for last, expected in (("o1", simultaneous[1:2]), ("o2", simultaneous[2:]), ("o3", [])):
        page = partial(_list_page, at=at, last=last)
        assert await store.read(page) == tuple(expected)


async def test_moves_come_back_in_order(store: Store) -> None:
    second = replace(MOVE, component="kubelet", waits_for="", details=())
    await store.write(lambda r: r.moves.record("lab", "o1", [MOVE, second], 10.0))
    await store.write(lambda r: r.moves.record("lab", "o2", [second], 11.0))
    assert await store.read(lambda r: r.moves.list_for_operation("o1")) == (MOVE, second)
    assert await store.read(lambda r: r.moves.list_for_operation("o3")) == ()


async def test_the_event_log_is_paged_backwards_and_followed_forwards(store: Store) -> None:
    def append_events(r: Repositories) -> list[Event]:
        return [r.events.append(Event("k", f"m{n}", "lab" if n % 2 else "b", f"n{n}"), float(n)) for n in range(6)]

    assert await store.read(lambda r: r.events.get_newest_id()) == 0
    written = await store.write(append_events)
    ids = [event.id for event in written]
    assert ids == sorted(set(ids))
    assert await store.read(lambda r: r.events.get_newest_id()) == ids[-1]
    assert await store.read(lambda r: r.events.list_page(limit=2)) == tuple(written[-2:])
    assert await store.read(lambda r: r.events.list_page(limit=2, before_id=ids[4])) == tuple(written[2:4])
    assert await store.read(lambda r: r.events.list_page("lab")) == (written[1], written[3], written[5])
    assert await store.read(lambda r: r.events.list_page("lab", "n3")) == (written[3],)
    assert await store.read(lambda r: r.events.list_after(ids[3])) == tuple(written[4:])
    assert await store.read(lambda r: r.events.list_after(ids[0], "b", limit=1)) == (written[2],)


async def test_component_events_include_node_events(store: Store) -> None:
    places = (("a", "etcd"), ("a", ""), ("b", "etcd"), ("a", "kubelet"))

    def append_events(r: Repositories) -> list[Event]:
        return [r.events.append(Event("k", "m", "lab", node, component), 1.0) for node, component in places]

    written = await store.write(append_events)
    assert await store.read(lambda r: r.events.list_for_component("a", "etcd")) == (written[1], written[0])
    assert await store.read(lambda r: r.events.list_for_component("a", "etcd", limit=1)) == (written[1],)
    assert await store.read(lambda r: r.events.get(written[2].id)) == written[2]
    assert await store.read(lambda r: r.events.get(99)) is None


async def test_pruned_event_ids_are_not_reused(store: Store) -> None:
    last = await store.write(lambda r: [r.events.append(Event("k", "m"), float(n)) for n in range(3)][-1])
    assert await store.write(lambda r: r.events.prune(2.5, 100)) == 3
    assert (await store.write(lambda r: r.events.append(Event("k", "m"), 9.0))).id == last.id + 1
