"""The pure decisions of `fairlead backup` and `fairlead restore`."""

import pytest

from fairlead.api.v1 import applications_pb2, backups_pb2, clusters_pb2, nodes_pb2, snapshots_pb2
from fairlead_cli import recovery_choices as choices
from fairlead_cli.backup_coverage import BackupFacts, assess_coverage
from fairlead_cli.render.backup_coverage import format_coverage

S3 = backups_pb2.S3Storage(url="s3://b/p", endpoint="https://s3.test", has_private_ca=True, use_proxy=True)
SETTINGS = backups_pb2.BackupSettings(s3=S3)
SCHEDULED = applications_pb2.OFF_SITE_BACKUP_STATE_SCHEDULED
NOT_SCHEDULED = applications_pb2.OFF_SITE_BACKUP_STATE_NOT_SCHEDULED


def assess(kind, settings=SETTINGS, **cluster):
    facts = BackupFacts(settings, [clusters_pb2.Cluster(name="clusters/main", **cluster)])
    return next(item for item in assess_coverage(facts) if item.kind == kind)


@pytest.mark.parametrize(
    ("volumes", "codes"),
    [
        ({"state": NOT_SCHEDULED}, ["volumes-not-scheduled"]),
        ({"state": NOT_SCHEDULED, "has_setting": True}, ["volumes-disabled"]),
        ({"state": SCHEDULED, "total_items": 2, "backed_up_items": 1}, ["volumes-not-backed-up"]),
        ({"state": SCHEDULED, "total_items": 2, "backed_up_items": 2}, []),
    ],
)
def test_volume_gaps(volumes, codes):
    assert [gap.code for gap in assess("volumes", off_site_backups=[{"kind": "volumes", **volumes}]).gaps] == codes


@pytest.mark.parametrize(("backed_up", "is_verified"), [(1, False), (3, True)])
def test_volumes_are_verified_only_if_all_are(backed_up, is_verified):
    summary = {"kind": "volumes", "total_items": 3, "backed_up_items": backed_up, "backup_time": {"seconds": 10}}
    volumes = assess("volumes", off_site_backups=[summary])
    assert volumes.is_verified is is_verified
    assert ("yes" in format_coverage([volumes], 20).split()) is is_verified


def test_volumes_of_an_older_controller_are_unknown():
    volumes = assess("volumes")
    assert (volumes.backup_time, volumes.off_site) == (None, None)


def test_newest_controller_backup_is_not_mistaken_for_the_off_site_one():
    settings = backups_pb2.BackupSettings(
        s3=S3,
        latest_backup={"url": "s3://b/p/1", "create_time": {"seconds": 10}},
        node_backups=[{"node": "nodes/web-2", "file": "f", "create_time": {"seconds": 20}}, {"node": "nodes/web-3"}],
    )
    controller = assess("controller", settings)
    assert (controller.locations, controller.off_site.backup_time.seconds) == (["nodes/web-2"], 10)


def test_command_that_adds_images_keeps_the_other_settings():
    [gap] = assess("images").gaps
    assert all(word in gap.next_step for word in (S3.url, S3.endpoint, "--ca-file", "--use-proxy", "--include-images"))


def test_damaged_and_unreachable_snapshots_are_not_offered():
    listing = snapshots_pb2.ListSnapshotsResponse(unreachable_nodes=["nodes/web-1"])
    listing.snapshots.add(name="snapshots/damaged", verification={"failure": "bad"})
    listing.snapshots.add(name="snapshots/lost", copies=[{"location": "node", "node": "nodes/web-1"}])
    listing.snapshots.add(name="snapshots/good", copies=[{"location": "s3"}])
    assert [choice.command[-1] for choice in choices.list_snapshot_choices(listing, 0)] == ["good"]


def test_step_after_a_manual_edit_is_never_run():
    [choice] = choices.list_repair_choices(["fairlead cluster recover main", "# edit", "fairlead apply"], "main")
    assert choice.next_steps[:2] == ["# edit", "apply"]


def test_only_a_cluster_without_a_reachable_node_is_rebuilt():
    nodes = [
        nodes_pb2.Node(cluster="clusters/a", state=nodes_pb2.NODE_STATE_REACHABLE),
        nodes_pb2.Node(cluster="clusters/b", state=nodes_pb2.NODE_STATE_UNREACHABLE),
    ]
    situation = choices.Situation([clusters_pb2.Cluster(name=node.cluster) for node in nodes], nodes)
    assert [choice.command[-1] for choice in choices.list_rebuild_choices(situation)] == ["b"]
