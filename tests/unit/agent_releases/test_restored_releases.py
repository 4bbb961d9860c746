"""What an etcd restore does to Helm releases before the cluster starts."""

from base64 import b64decode

from fairlead_agent.components.api_resources import Resource
from fairlead_agent.components.field_ownership import MANAGER
from fairlead_agent.components.restore.object_plan import Effect, ObjectPlanner, RestoredObject
from fairlead_wire.kubernetes.annotations import MANIFESTS, OWNER
from fairlead_wire.kubernetes.helm_releases import (
    RESTORED_KEY,
    Chart,
    HelmRelease,
    HelmReleaseRequest,
    build_helm_release_spec,
)
from fairlead_wire.protocol.actions import Reconciliation


def build_restored(resource, namespace, name):
    ownership = {"annotations": {OWNER: MANIFESTS}, "managedFields": [{"manager": MANAGER}]}
    return RestoredObject(resource, {"metadata": {"namespace": namespace, "name": name, "uid": name, **ownership}})


def build_planner(objects, *releases, **settings):
    desired = [build_helm_release_spec(HelmReleaseRequest(release, Chart(), "helm")) for release in releases]
    return ObjectPlanner(objects, desired, Reconciliation(True, **settings), 0)


def test_every_release_and_removal_is_held_at_its_assigned_change():
    releases = (HelmRelease("shop", "app", "upgrade", digest="new"), HelmRelease("shop", "old", "removal"))
    for is_recovery in (False, True):
        planner = build_planner([], *releases, is_recovery=is_recovery)
        changes = [*planner.plan()]
        assert [(change.method, change.path, change.effect) for change in changes] == [
            ("APPLY", spec.path, Effect.HOLD) for spec in planner.desired
        ]
        marks = [{key: b64decode(value) for key, value in change.body["data"].items()} for change in changes]
        assert marks == [{RESTORED_KEY: b"upgrade"}, {RESTORED_KEY: b"removal"}]


def test_the_pseudo_object_never_overwrites_the_record_of_the_last_run():
    release = HelmRelease("shop", "app", "upgrade", digest="new")
    record = build_restored(Resource("", "v1", "secrets"), "kube-system", release.run_secret_name)
    assert [*build_planner([record], release).list_updates()] == []


def test_objects_from_before_the_move_to_charts_are_not_pruned():
    moved, removed = (build_restored(Resource("apps", "v1", "deployments"), "shop", name) for name in ("web", "old"))
    planner = build_planner(
        [moved, removed], HelmRelease("shop", "app", "move", digest="new", former_paths=(moved.path,))
    )
    assert [change.path for change in planner.plan() if change.method == "DELETE"] == [removed.path]
