"""Which newer agent state a restored database adopts, and which it never adopts."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.dispatch.handshake import AgentHello, NewestAssignment, choose_baseline
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.model.node import Claim, EtcdBootstrap, Node, NodeRecovery, NodeRole
from fairlead_controller.reconcile.adoption import (
    adopt_assignment,
    confirm_restore,
    list_differences,
    overlay_reported_assignments,
)
from fairlead_controller.store.assignment_version import AssignmentVersion
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import AheadAgent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.planner.world import FILES, build_spec
from fairlead_wire.protocol.assignment import Assignment, CertificateSpec, FileSpec
from fairlead_wire.protocol.facts import Facts

OLD, NEW = build_service("etcd", "etcd:1"), build_service("etcd", "etcd:2")
CONFIG = FileSpec.from_content("/etc/kubernetes/etcd.yaml", "a: 2")
PLANNED = CertificateSpec("/etc/kubernetes/pki/etcd/peer.crt", "etcd", "node-1")
FORGED = CertificateSpec("/etc/kubernetes/pki/etcd/any.crt", "cluster", "boss", "system:masters", client=True)
STORED = build_assignment(OLD, PLANNED, revision=3)
REPORTED = build_assignment(NEW, CONFIG, PLANNED, FORGED, revision=7)


def test_adopted_assignment_gets_revision_above_both() -> None:
    adopted = adopt_assignment(REPORTED, STORED)
    assert (adopted.tasks, adopted.files, adopted.revision) == (REPORTED.tasks, REPORTED.files, 8)
    assert adopt_assignment(replace(REPORTED, revision=2), STORED).revision == 4


def test_certificate_specs_are_never_adopted_from_agent() -> None:
    assert adopt_assignment(REPORTED, STORED).certificates == (PLANNED,)
    assert adopt_assignment(replace(REPORTED, cluster="other"), STORED).certificates == ()
    assert adopt_assignment(REPORTED, build_assignment()).certificates == ()


def test_differences_name_components_and_kinds() -> None:
    assert list_differences(REPORTED, STORED) == ("etcd", "files")
    assert list_differences(REPORTED, REPORTED) == ()
    assert list_differences(STORED, build_assignment(OLD, build_service("kubelet"))) == ("kubelet",)


def test_plan_uses_assignments_reported_by_agents() -> None:
    ahead = {"n1": AheadAgent("more", assignment=REPORTED), "n2": AheadAgent("more")}
    assignments = overlay_reported_assignments({"n1": STORED, "n2": STORED, "n3": STORED}, ahead)
    assert assignments == {"n1": adopt_assignment(REPORTED, STORED), "n2": STORED, "n3": STORED}


@pytest.fixture
def store() -> MemoryStore:
    store = MemoryStore()

    def work(repositories: Repositories) -> None:
        repositories.fleets.put(FleetRecord("f", 3, "a:1", "a:2", 0.0, restored_at=9.0))
        for name in ("n1", "n2"):
            repositories.nodes.put(Node(name, f"node-{name}", Facts(name)))
            repositories.assignments.put(name, STORED)

    store.now(work)
    return store


def test_confirm_adopts_only_reported_assignments(store: MemoryStore) -> None:
    ahead = {
        "n1": AheadAgent("more", 5, REPORTED),
        "n2": AheadAgent("more", 7),
        "gone": AheadAgent("more", 1, REPORTED),
    }
    result = store.now(lambda repositories: confirm_restore(repositories, ahead))
    assert (result.changed, result.adopted) == (True, ("node-n1",))
    fleet = store.now(lambda repositories: repositories.fleets.get())
    assert fleet is not None
    assert (fleet.restored_at, fleet.generation) == (0.0, 5)
    assert store.now(lambda repositories: repositories.assignments.get("n1")) == adopt_assignment(REPORTED, STORED)
    assert store.now(lambda repositories: repositories.assignments.get("n2")) == STORED


def test_confirming_twice_changes_nothing_more(store: MemoryStore) -> None:
    store.now(lambda repositories: confirm_restore(repositories, {}))
    assert not store.now(lambda repositories: confirm_restore(repositories, {})).changed


def test_implausible_generation_is_ignored(store: MemoryStore) -> None:
    store.now(lambda repositories: confirm_restore(repositories, {"n1": AheadAgent("more", 2**62, REPORTED)}))
    fleet = store.now(lambda repositories: repositories.fleets.get())
    assert fleet is not None
    assert fleet.generation == 3


@pytest.mark.parametrize("revision", [0, 2, 3])
def test_unconfirmed_database_sends_no_assignments(revision: int) -> None:
    hello = AgentHello(Facts("node-1"), "lab", revision, 1)
    newest = NewestAssignment(STORED.cluster, AssignmentVersion(STORED.revision))
    assert choose_baseline(newest, hello, 2, unconfirmed=True).objection
    assert not choose_baseline(newest, hello, 2, unconfirmed=True).ahead
    assert not choose_baseline(newest, hello, 2).objection
    assert choose_baseline(newest, replace(hello, revision=4), 2, unconfirmed=True).ahead


@pytest.mark.parametrize(("reported", "is_joining"), [(Assignment(), True), (REPORTED, False)])
def test_reinstalled_member_cannot_create_an_empty_cluster(
    store: MemoryStore, reported: Assignment, is_joining: bool
) -> None:
    members = "node-n1=https://192.0.2.1:2380"

    def confirm(repositories: Repositories) -> Claim | None:
        repositories.clusters.add_revision(build_spec(), "", FILES, at=0.0)
        facts = Facts("n1", address="192.0.2.1")
        repositories.nodes.put(Node("n1", "node-n1", facts, recovery=NodeRecovery.REENROLLED))
        repositories.claims.add(Claim("n1", "lab", NodeRole.CONTROL_PLANE, 0, EtcdBootstrap(members)))
        confirm_restore(repositories, {"n1": AheadAgent("more", 1, reported)})
        return repositories.claims.get("n1")

    claim = store.now(confirm)
    assert claim is not None
    assert claim.birth == EtcdBootstrap(members, joined=is_joining)
