"""The exact output of `fairlead why` for each kind of fault, stored in golden/why.txt.

After an intended change, run `UPDATE_GOLDEN=1 .venv/bin/pytest tests/unit/plan/test_why.py` and review the diff.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_cli.render.explanations import format_explanations
from fairlead_controller.api.views.messages import build_explanation_message
from fairlead_controller.model.cluster_state import NodeImages
from fairlead_controller.model.event import Event
from fairlead_controller.model.explanation import Explanation
from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.plan.status.blockers import ExplainScope, find_blocking_concerns
from fairlead_controller.plan.status.causes import EventHistory, RequestedChange
from fairlead_controller.plan.status.explain import build_explanations, list_places_to_explain
from fairlead_controller.plan.status.spec_changes import list_changed_paths
from fairlead_controller.plan.status.unassigned_nodes import explain_unassigned_node
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Observation, ObservationReason, Subject
from fairlead_wire.protocol.task import TaskState

GOLDEN = Path(__file__).parent / "golden" / "why.txt"
NOW, MINUTE = 7200.0, 60.0
RUNNING, SUCCEEDED, FAILED = OperationState.RUNNING, OperationState.SUCCEEDED, OperationState.FAILED
INVALID_MAX_PODS = {"components": {"kubelet": {"config": {"maxPods": 0}}}}


def minutes_ago(minutes: float) -> float:
    return NOW - minutes * MINUTE


class Scene:
    """A converged two-node cluster and its event log. Alice applied the spec 100 minutes ago."""

    def __init__(self) -> None:
        nodes = tuple(build_node(number, asks_questions=True, resolvers=("192.0.2.53",)) for number in (1, 2))
        self.world = World(nodes, build_cluster(workers={"match": {}}))
        self.world.run()
        self.events: list[Event] = []
        self.changes: list[RequestedChange] = []
        self.unconfirmed = False
        self._record_change("alice", 100, SUCCEEDED)
        for node in nodes:
            for task in self.world.assignments[node.id].tasks:
                self.log_event("move-begun", 99, node.name, task.component)
                self.log_event("task-healthy", 98, node.name, task.component)

    def log_event(self, kind: str, minutes: float, node: str = "", component: str = "", message: str = "") -> Event:
        """Append an event to the log. The cause of a move is the newest change."""
        cause = self.changes[-1].event.id if kind == "move-begun" else 0
        principal = message if kind == "revision-accepted" else "fairlead"
        event = Event(
            kind, message, "lab", node, component, cause, principal, len(self.events) + 1, minutes_ago(minutes)
        )
        self.events.append(event)
        return event

    def apply(
        self, state: OperationState = RUNNING, minutes: float = 4, error: str = "", **spec_fields: object
    ) -> None:
        """Apply the next revision as Bob, and start the moves that are ready."""
        before = self.world.cluster
        self.world.apply(**{"workers": {"match": {}}, **spec_fields})
        self._record_change("bob", minutes, state, paths=list_changed_paths(before, self.world.cluster), error=error)
        self._start_moves(minutes)

    def delete(self, minutes: float) -> None:
        self.world.delete()
        self._record_change("bob", minutes, RUNNING, OperationKind.DELETE)
        self._start_moves(minutes)

    def _record_change(
        self,
        principal: str,
        minutes: float,
        state: OperationState,
        kind: OperationKind = OperationKind.APPLY,
        paths: tuple[str, ...] = (),
        error: str = "",
    ) -> None:
        event = self.log_event("revision-accepted", minutes, message=principal)
        ended = 0.0 if state is RUNNING else minutes_ago(minutes - 1)
        revision = self.world.cluster.revision
        operation = Operation("op", "lab", kind, revision, state, error, created_at=event.at, ended_at=ended)
        self.changes.append(RequestedChange(operation, event, paths))

    def _start_moves(self, minutes: float) -> None:
        ready = self.world.ready()
        for move in ready:
            self.log_event("move-begun", minutes, move.node, move.component)
        self.world.perform(ready)

    def report_task(
        self,
        node: str,
        component: str,
        state: TaskState,
        message: str,
        minutes: float = 3,
        reason: ObservationReason = ObservationReason.UNSPECIFIED,
    ) -> None:
        task = self.world.assignments[f"id-{node}"].find_task(component)
        assert task is not None
        observation = Observation(
            Subject.TASK,
            component,
            task.hash,
            state,
            message,
            observed_ms=int(minutes_ago(minutes) * 1000),
            reason=reason,
        )
        self.world.record_observation(f"id-{node}", observation)
        self.log_event(f"task-{state.word}", minutes, node, component, message)

    def fail_checks(self, minutes: float, **failed_checks: set[str]) -> None:
        """Fail the given connectivity checks of each node."""
        self.world.silent = {name.replace("_", "-"): checks for name, checks in failed_checks.items()}
        self.world.ticks = int(minutes_ago(minutes) * 1000)
        self.world.settle_all()

    def explain(self, scope: ExplainScope) -> tuple[Explanation, ...]:
        state, newest = self.world.snapshot(), self.changes[-1].operation
        state = replace(state, fleet=replace(state.fleet, unconfirmed=self.unconfirmed))
        concerns = list_concerns(state, newest, {"id-lab-2": minutes_ago(15)})
        blocking = find_blocking_concerns(state, newest, concerns, self.world.progress().steps, scope)
        events = {place: self._list_events(*place) for place in list_places_to_explain(state, blocking, scope)}
        changes = {change.event.id: change for change in self.changes}
        return build_explanations(state, blocking, scope, EventHistory(events, changes, self.changes[-1]))

    def _list_events(self, node: str, component: str) -> tuple[Event, ...]:
        return tuple(
            event for event in reversed(self.events) if event.node == node and event.component in ("", component)
        )


def rejected_setting(scene: Scene) -> None:
    scene.apply(FAILED, **INVALID_MAX_PODS)
    message = "exited with code 1: maxPods must not be 0 (rolled back to the previous container)"
    scene.report_task("lab-1", "kubelet", TaskState.FAILED, message, reason=ObservationReason.CONTAINER_EXITED)


def firewall(scene: Scene) -> None:
    scene.fail_checks(3, lab_2={"apiserver", "node/lab-1"}, lab_1={"node/lab-2"})


def unreachable_node(scene: Scene) -> None:
    scene.world.away.add("lab-2")


def three_control_planes(scene: Scene, *offline: str) -> None:
    nodes = tuple(build_node(number, asks_questions=True) for number in (1, 2, 3))
    scene.world = World(nodes, build_cluster(controlPlane={"count": 3}))
    scene.world.run()
    scene.world.away.update(offline)


def failed_control_plane_node(scene: Scene) -> None:
    three_control_planes(scene, "lab-2")


def lost_quorum(scene: Scene) -> None:
    three_control_planes(scene, "lab-2", "lab-3")
    for component in ("etcd", "kube-apiserver", "kubelet"):
        scene.report_task("lab-1", component, TaskState.UNHEALTHY, "no leader")


def change_with_unreachable_node(scene: Scene) -> None:
    unreachable_node(scene)
    scene.apply(minutes=12, **INVALID_MAX_PODS)
    scene.world.settle_all()


def unavailable_image(scene: Scene) -> None:
    scene.world.images = {}
    image = "registry.k8s.io/kube-apiserver:v1.37.3"
    message = f"lab-1 cannot pull image {image}, so its components were not replaced: not found in any registry"
    scene.apply(FAILED, kubernetes="v1.37.3", error=message)
    scene.world.images = {"id-lab-1": NodeImages(failed=image, error="not found in any registry")}


def full_disk(scene: Scene) -> None:
    scene.apply(**INVALID_MAX_PODS)
    scene.log_event("journal-failed", 3, "lab-1")


def slow_start(scene: Scene) -> None:
    scene.apply(**INVALID_MAX_PODS)
    scene.report_task(
        "lab-1", "kubelet", TaskState.STARTING, "waiting for the control plane to assign a pod CIDR to the Node"
    )


def removed_container(scene: Scene) -> None:
    scene.log_event("container-missing", 5, "lab-1", "etcd")
    scene.log_event("task-healthy", 4, "lab-1", "etcd")


def docker_outage(scene: Scene) -> None:
    scene.log_event("docker-away", 4, "lab-2")
    scene.report_task(
        "lab-2", "kubelet", TaskState.UNHEALTHY, "Docker is not responding", reason=ObservationReason.DOCKER_UNREACHABLE
    )


def crashes(scene: Scene) -> None:
    message = "Container fairlead-etcd exited with code 137 (restarted 3 times so far)."
    scene.log_event("container-died", 4, "lab-1", "etcd", message)
    scene.report_task("lab-1", "etcd", TaskState.UNHEALTHY, "connection refused")


def unhealthy_without_a_change(scene: Scene) -> None:
    scene.report_task("lab-2", "flannel", TaskState.UNHEALTHY, "no such interface")


def rejected_dns_configuration(scene: Scene) -> None:
    scene.apply(FAILED, dns={"zones": scene.world.cluster.spec.spec.dns.zones, "forward": ["192.0.2.1"]})
    scene.world.settle_all()
    scene.log_event("task-healthy", 3.5, "lab-1", "coredns")
    scene.fail_checks(3, lab_1={"dns-configuration"})


def full_etcd(scene: Scene) -> None:
    scene.fail_checks(3, lab_1={"etcd"})


def too_many_control_planes(scene: Scene) -> None:
    scene.apply(controlPlane={"count": 5})


def restored_database(scene: Scene) -> None:
    scene.apply(**INVALID_MAX_PODS)
    scene.unconfirmed = True


def deletion_with_unreachable_node(scene: Scene) -> None:
    unreachable_node(scene)
    scene.delete(3)


def nothing(scene: Scene) -> None:
    """Inject no fault."""


ALL, KUBELET, ETCD = ExplainScope(), ExplainScope(component="kubelet"), ExplainScope(component="etcd")
CASES: tuple[tuple[Callable[[Scene], None], ExplainScope], ...] = (
    (rejected_setting, ALL),
    (rejected_setting, ExplainScope(node="lab-2", component="kubelet")),
    (firewall, ALL),
    (unreachable_node, ALL),
    (unreachable_node, ExplainScope(component="flannel")),
    (unreachable_node, ETCD),
    (failed_control_plane_node, ALL),
    (lost_quorum, ALL),
    (lost_quorum, ExplainScope(component="kube-apiserver")),
    (change_with_unreachable_node, ALL),
    (change_with_unreachable_node, KUBELET),
    (unavailable_image, ALL),
    (full_disk, ALL),
    (slow_start, ALL),
    (slow_start, ExplainScope(node="lab-2")),
    (removed_container, ETCD),
    (docker_outage, ALL),
    (crashes, ALL),
    (unhealthy_without_a_change, ALL),
    (rejected_dns_configuration, ALL),
    (full_etcd, ETCD),
    (too_many_control_planes, ALL),
    (restored_database, ALL),
    (deletion_with_unreachable_node, ALL),
    (nothing, ALL),
    (nothing, ExplainScope(node="lab-1")),
    (nothing, KUBELET),
    (nothing, ETCD),
    (nothing, ExplainScope(component="pods")),
    (nothing, ExplainScope(node="lab-2", component="etcd")),
)


def render_cases() -> Mapping[str, str]:
    """Return the output for each fault and command."""
    outputs = {}
    for fault, scope in CASES:
        scene = Scene()
        fault(scene)
        command = " ".join(filter(None, ("fairlead why", scope.node, scope.component)))
        outputs[f"# {fault.__name__.replace('_', ' ')}\n$ {command}"] = render_explanations(scene.explain(scope))
    for description, node, is_connected in UNASSIGNED_CASES:
        outputs[f"# {description}\n$ fairlead why lab-3"] = render_explanations(
            [explain_unassigned_node(node, CLUSTERS, is_connected, minutes_ago(15))]
        )
    return outputs


UNASSIGNED_CASES = (
    ("token for a cluster that does not exist", build_node(3, cluster="shop"), True),
    ("token without a cluster", build_node(3, cluster=""), True),
    ("cluster without workers", build_node(3, cluster="lab"), True),
    ("cluster whose workers have a label", build_node(3, cluster="ssd"), True),
    ("unreachable node outside any cluster", build_node(3, cluster=""), False),
)
CLUSTERS = (build_cluster(), replace(build_cluster(workers={"match": {"disk": "ssd"}}), name="ssd"))


def render_explanations(explanations: Iterable[Explanation]) -> str:
    return format_explanations([build_explanation_message(explanation) for explanation in explanations], NOW)


def test_explanations_match_golden_file() -> None:
    actual = "\n\n".join(f"{heading}\n{output}" for heading, output in render_cases().items()) + "\n"
    if os.environ.get("UPDATE_GOLDEN"):
        GOLDEN.write_text(actual)
    assert actual.split("\n\n# ") == GOLDEN.read_text().split("\n\n# "), "see the head of this file"


def test_changed_spec_paths_are_listed() -> None:
    before, after = (
        build_cluster(),
        build_cluster(2, components={"etcd": {"args": {"quota-backend-bytes": "1"}}}, workers={"match": {"a": "b"}}),
    )
    after = replace(after, files={"zones/example.internal.zone": "other"})
    assert list_changed_paths(before, after) == (
        "spec.workers.match.a",
        "spec.components.etcd.args.quota-backend-bytes",
        "zones/example.internal.zone",
    )


@pytest.mark.parametrize("kind", ["task-healthy", "move-begun"])
def test_change_is_not_blamed_if_component_was_healthy_since(kind: str) -> None:
    scene = Scene()
    scene.log_event(kind, 10, "lab-2", "flannel")
    unhealthy_without_a_change(scene)
    [explanation] = scene.explain(ALL)
    assert any("alice" in fact.message for fact in explanation.facts) == (kind == "move-begun")


def test_a_revision_that_succeeded_is_not_blamed_for_a_later_fault() -> None:
    scene = Scene()
    scene.apply(SUCCEEDED, minutes=5, components={"kubelet": {"config": {"maxPods": 50}}})
    scene.world.run()
    scene.log_event("task-healthy", 4.6, "lab-2", "kubelet")
    scene.log_event("move-begun", 4.5, "lab-2")
    scene.report_task("lab-2", "kubelet", TaskState.UNHEALTHY, "not Ready", minutes=3)
    [explanation] = scene.explain(ALL)
    assert not any("maxPods" in fact.message for fact in explanation.facts)


def test_docker_outage_without_an_end_event_is_not_blamed_later() -> None:
    scene = Scene()
    scene.log_event("docker-away", 20, "lab-2")  # a shutdown, after which the agent started again
    scene.report_task("lab-2", "kubelet", TaskState.UNHEALTHY, "connection refused")
    [explanation] = scene.explain(ExplainScope())
    assert (explanation.code, len(explanation.facts)) == ("component-unhealthy", 1)
