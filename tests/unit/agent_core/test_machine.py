"""The agent's decision table from task phase to action. Each row checks one rule of the design."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

import pytest

from fairlead_agent.machine.decide import choose_instructions, compute_sleep_seconds, mark_in_flight
from fairlead_agent.machine.events import record_assignment
from fairlead_agent.machine.health import create_health
from fairlead_agent.machine.host_results import record_object_apply
from fairlead_agent.machine.instructions import (
    AbortReplacement,
    ApplyObject,
    DiscardContainer,
    EnsureImage,
    Instruction,
    LaunchContainer,
    ListContainers,
    RemoveTask,
    RestoreContainer,
    RetireContainer,
    RunChecks,
    StartContainer,
    WriteFile,
)
from fairlead_agent.machine.outcomes import ApplyResult, Failed, FailureKind, ProbeResult, Succeeded
from fairlead_agent.machine.results import apply_outcome, compute_backoff
from fairlead_agent.machine.view import FailedReplacement, Fallback, Moment, View
from fairlead_agent.runtime.port import Container, ContainerStatus
from fairlead_testing.agent.invariants import validate_instructions, validate_view
from fairlead_testing.agent.tasks import CLUSTER, build_assignment, build_service
from fairlead_wire.protocol.assignment import (
    DOCKER_UNREACHABLE_MESSAGE,
    FileSpec,
    ObjectSpec,
    Question,
    QuestionKind,
    Removal,
    RemovalKind,
)

NOW = Moment(1_000.0, 1_800_000_000.0)
NEW = build_service("etcd", "etcd:2", port=2379)
OLD = build_service("etcd", "etcd:1", port=2379)
OLDER = build_service("etcd", "etcd:0", port=2379)
RUNNING, EXITED, CREATED = ContainerStatus.RUNNING, ContainerStatus.EXITED, ContainerStatus.CREATED


def build_container(task: object, status: ContainerStatus = RUNNING, previous: bool = False) -> Container:
    spec = task if task is not None else NEW
    name = "fairlead-etcd-previous" if previous else "fairlead-etcd"
    return Container(f"id-{spec.image}", name, CLUSTER, "etcd", spec.hash, spec.image, status)  # type: ignore[attr-defined]


@dataclass(frozen=True)
class Case:
    """One row of the decision table.

    `expected` is None if the task needs no instruction. `target_image` is the image of the container that the
    instruction must apply to. `container_age` and `assignment_age` are the seconds since the containers were first
    observed and since the assignment arrived.
    """

    description: str
    containers: tuple[Container, ...]
    expected: type[Instruction] | None
    target_image: str = ""
    online: bool = True
    images: frozenset[str] = frozenset({"etcd:0", "etcd:1", "etcd:2"})
    failed: bool = False
    healthy_images: tuple[str, ...] = ()
    container_age: float = 0.0
    assignment_age: float = 60.0
    overrides: dict[str, object] = field(default_factory=dict)


CASES = (
    Case("what is missing is made", (), LaunchContainer),
    Case("also with the controller away", (), LaunchContainer, online=False),
    Case("but not without its image", (), None, images=frozenset()),
    Case("what runs is left alone", (build_container(NEW),), None),
    Case("what was made and not started is started", (build_container(NEW, CREATED),), StartContainer),
    Case("what Docker gave up is started", (build_container(NEW, EXITED),), StartContainer),
    Case("what Docker restarts is left to it", (build_container(NEW, ContainerStatus.RESTARTING),), None),
    Case("what is dead is removed", (build_container(NEW, ContainerStatus.DEAD),), DiscardContainer),
    Case("an old one is set aside once the new one can start", (build_container(OLD),), RetireContainer, "etcd:1"),
    Case("but not with the controller away", (build_container(OLD),), None, online=False),
    Case("nor before the image is there", (build_container(OLD),), None, images=frozenset()),
    Case("nor if this change has failed", (build_container(OLD),), None, failed=True),
    Case(
        "an old one that is down is brought back meanwhile",
        (build_container(OLD, EXITED),),
        RestoreContainer,
        online=False,
    ),
    Case("and after the change has failed", (build_container(OLD, EXITED),), RestoreContainer, "etcd:1", failed=True),
    Case("beside the old one the new one is made", (build_container(OLD, EXITED, True),), LaunchContainer),
    Case(
        "also with the controller away: it has begun",
        (build_container(OLD, EXITED, True),),
        LaunchContainer,
        online=False,
    ),
    Case(
        "the old one comes back if the change failed",
        (build_container(OLD, EXITED, True),),
        RestoreContainer,
        "etcd:1",
        failed=True,
    ),
    Case("the wanted one is never made again", (build_container(NEW, EXITED, True),), RestoreContainer, "etcd:2"),
    Case(
        "a healthy new one sends the old one away",
        (build_container(NEW), build_container(OLD, EXITED, True)),
        DiscardContainer,
        "etcd:1",
        healthy_images=("etcd:2",),
    ),
    Case(
        "one that starts is waited for",
        (build_container(NEW), build_container(OLD, EXITED, True)),
        None,
        container_age=9.9,
    ),
    Case(
        "but not longer than its start timeout",
        (build_container(NEW), build_container(OLD, EXITED, True)),
        AbortReplacement,
        container_age=10.0,
    ),
    Case(
        "which begins anew with a revision",
        (build_container(NEW), build_container(OLD, EXITED, True)),
        None,
        container_age=10.0,
        assignment_age=9.0,
    ),
    Case(
        "a failed new one is removed",
        (build_container(NEW), build_container(OLD, EXITED, True)),
        DiscardContainer,
        "etcd:2",
        failed=True,
    ),
    Case(
        "one between two changes is removed",
        (build_container(OLD), build_container(OLDER, EXITED, True)),
        DiscardContainer,
        "etcd:1",
    ),
    Case(
        "unless it was confirmed: then the oldest is",
        (build_container(OLD), build_container(OLDER, EXITED, True)),
        DiscardContainer,
        "etcd:0",
        healthy_images=("etcd:1",),
    ),
    Case("another cluster's is not touched", (replace(build_container(OLD), cluster="other"),), None),
)


def build_view(row: Case) -> View:
    first_observed = Moment(NOW.monotonic - row.container_age, NOW.wall)
    assigned_at = Moment(NOW.monotonic - row.assignment_age, NOW.wall)
    view = record_assignment(
        View(docker_up=True, listed=True, online=row.online), build_assignment(NEW), {}, assigned_at
    )
    health = {
        item.id: replace(create_health(first_observed), due=2_000.0, healthy=item.image in row.healthy_images)
        for item in row.containers
    }
    state = view.persistent
    if row.failed:
        state = replace(state, failed={"etcd": FailedReplacement(NEW.hash, 1, "it crashed")})
    return replace(
        view,
        persistent=state,
        images=row.images,
        containers={item.name: item for item in row.containers},
        health=health,
        listing_due=2_000.0,
        **row.overrides,  # type: ignore[arg-type]
    )


@pytest.mark.parametrize("row", CASES, ids=lambda row: row.description)
def test_each_task_phase_yields_expected_instruction(row: Case) -> None:
    view = build_view(row)
    validate_view(view)
    instructions = choose_instructions(view, NOW)
    validate_instructions(view, instructions)
    task_instructions = [item for item in instructions if item.lane == "task/etcd"]
    assert [type(item) for item in task_instructions] == ([row.expected] if row.expected else [])
    if row.target_image:
        assert getattr(task_instructions[0], "container_id", "") == f"id-{row.target_image}"


@pytest.mark.parametrize("row", CASES, ids=lambda row: row.description)
def test_pending_instruction_is_not_issued_again(row: Case) -> None:
    view = build_view(row)
    instructions = choose_instructions(view, NOW)
    assert choose_instructions(mark_in_flight(view, instructions, NOW), NOW) == ()


@pytest.mark.parametrize("row", CASES, ids=lambda row: row.description)
def test_only_container_listing_is_issued_while_docker_is_down(row: Case) -> None:
    view = replace(build_view(row), docker_up=False, listing_due=0.0)
    assert [type(item) for item in choose_instructions(view, NOW) if not item.lane.startswith("probe/")] == [
        ListContainers
    ]


def test_a_missing_image_is_fetched_while_the_old_container_runs() -> None:
    view = build_view(Case("", (build_container(OLD),), None, images=frozenset()))
    assert EnsureImage("etcd:2") in choose_instructions(view, NOW)


def test_listing_started_before_launch_finished_is_ignored_for_that_container() -> None:
    view = build_view(Case("", (), LaunchContainer))
    listing = ListContainers(view.settled)
    (launch,) = [item for item in choose_instructions(view, NOW) if isinstance(item, LaunchContainer)]
    view = mark_in_flight(view, (listing, launch), NOW)
    view = apply_outcome(view, Succeeded(launch, "id-new"), NOW, 0.5)
    view = apply_outcome(view, Succeeded(listing, ()), NOW, 0.5)
    assert "fairlead-etcd" in view.containers
    view = apply_outcome(view, Succeeded(ListContainers(view.settled), ()), NOW, 0.5)
    assert "fairlead-etcd" not in view.containers


def test_containers_are_listed_before_retrying_a_failure() -> None:
    view = build_view(Case("", (), LaunchContainer))
    (launch,) = [item for item in choose_instructions(view, NOW) if isinstance(item, LaunchContainer)]
    view = apply_outcome(mark_in_flight(view, (launch,), NOW), Failed(launch, "the port is taken"), NOW, 0.0)
    later = Moment(NOW.monotonic + 60, NOW.wall)
    assert [type(item) for item in choose_instructions(view, later)] == [ListContainers]


def test_docker_outage_does_not_count_as_failed_attempt() -> None:
    view = build_view(Case("", (), LaunchContainer))
    (launch,) = [item for item in choose_instructions(view, NOW) if isinstance(item, LaunchContainer)]
    failure = Failed(launch, DOCKER_UNREACHABLE_MESSAGE, FailureKind.ENGINE_AWAY)
    view = apply_outcome(mark_in_flight(view, (launch,), NOW), failure, NOW, 0.5)
    assert not view.docker_up
    assert not view.backoffs


def test_rolled_back_change_is_retried_only_with_new_revision() -> None:
    view = build_view(Case("", (build_container(OLD),), None, failed=True))
    reassigned = record_assignment(view, build_assignment(NEW, revision=2), {}, NOW)
    assert any(isinstance(item, RetireContainer) for item in choose_instructions(reassigned, NOW))


def test_rollback_target_is_running_task_not_last_assigned() -> None:
    view = record_assignment(View(docker_up=True, listed=True, online=True), build_assignment(OLDER), {}, NOW)
    view = replace(view, containers={"fairlead-etcd": build_container(OLDER)})
    view = record_assignment(view, build_assignment(OLD, revision=2), {}, NOW)
    view = record_assignment(view, build_assignment(NEW, revision=3), {}, NOW)
    assert view.persistent.fallbacks == {"etcd": Fallback(OLDER, OLDER.hash)}


def test_backoff_grows_to_30_seconds_and_is_never_zero() -> None:
    assert [compute_backoff(failures, 1.0) for failures in (1, 2, 3, 20)] == [0.5, 1.0, 2.0, 30.0]
    assert compute_backoff(1, 0.0) > 0


def test_loop_sleeps_until_next_deadline() -> None:
    view = build_view(Case("", (build_container(NEW),), None))
    view = replace(view, inspection_due=1_400.0)
    health = {key: replace(item, due=1_003.0, confirmed=True) for key, item in view.health.items()}
    assert compute_sleep_seconds(replace(view, health=health), Moment(1_001.0, 0.0)) == 2.0


FILE = FileSpec.from_content("/etc/etcd.conf", "a")
ROLE = ObjectSpec.from_manifest("clusterrole/x", "/apis/x", "{}")
CHECK = Question("dns", QuestionKind.RESOLVE, "", "10.0.0.10", 53)
REMOVAL = Removal(RemovalKind.TASK, "kubelet", "hash", "not wanted any more")


@pytest.mark.parametrize(
    ("instruction", "value"),
    [
        (WriteFile(CLUSTER, FILE), None),
        (ApplyObject(ROLE), ApplyResult(applied=True)),
        (RemoveTask("kubelet", REMOVAL, (), clean=True), ()),
        (RunChecks((CHECK,)), {"dns": ProbeResult(healthy=True)}),
    ],
    ids=lambda item: type(item).__name__,
)
def test_late_result_for_unassigned_item_leaves_no_state(instruction: Instruction, value: object) -> None:
    """If the item is assigned again, the work must be repeated, perhaps for another cluster."""
    assignment = replace(build_assignment(NEW, FILE, ROLE, CHECK), removals=(REMOVAL,))
    view = mark_in_flight(
        record_assignment(View(docker_up=True, listed=True, online=True), assignment, {}, NOW), (instruction,), NOW
    )
    view = apply_outcome(
        record_assignment(view, build_assignment(NEW, revision=2), {}, NOW), Succeeded(instruction, value), NOW, 0.5
    )
    validate_view(view)
    assert [*view.files, *view.objects, *view.removals, *view.check_statuses] == []


@pytest.mark.parametrize(("counts", "has_failed"), [((1, 2, 3, 4), False), ((1, 1, 1, 1), True), ((2, 1, 2, 1), True)])
def test_rollout_fails_only_without_progress(counts, has_failed) -> None:
    view = record_assignment(View(docker_up=True, listed=True, online=True), build_assignment(ROLE), {}, NOW)
    for step, count in enumerate(counts):
        now = replace(NOW, monotonic=NOW.monotonic + 200 * step)
        result = ApplyResult(False, True, unready=True, updated_pods=count)
        view = record_object_apply(view, ApplyObject(ROLE), result, now)
    assert view.objects[ROLE.name].has_failed == has_failed
