"""The pure decisions of `fairlead backup` and `fairlead restore`."""

import pytest
from google.protobuf.timestamp_pb2 import Timestamp

from fairlead.api.v1 import applications_pb2, backups_pb2, clusters_pb2, nodes_pb2, snapshots_pb2, volumes_pb2
from fairlead_cli.commands.backups import format_settings
from fairlead_cli.recovery import choices
from fairlead_cli.recovery.backup_coverage import BackupFacts, Coverage, assess_coverage
from fairlead_cli.recovery.backup_table import format_coverage
from fairlead_cli.recovery.steps import CommandStep, ManualStep
from fairlead_cli.render.volumes import format_progress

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
    steps = [CommandStep(("cluster", "recover", "main")), ManualStep("edit"), CommandStep(("apply",))]
    [choice] = choices.list_repair_choices(steps, "main")
    assert [step.format() for step in choice.next_steps[:2]] == ["# edit", "fairlead apply"]


def test_only_a_cluster_without_a_reachable_node_is_rebuilt():
    nodes = [
        nodes_pb2.Node(cluster="clusters/a", state=nodes_pb2.NODE_STATE_REACHABLE),
        nodes_pb2.Node(cluster="clusters/b", state=nodes_pb2.NODE_STATE_UNREACHABLE),
    ]
    situation = choices.Situation([clusters_pb2.Cluster(name=node.cluster) for node in nodes], nodes)
    assert [choice.command[-1] for choice in choices.list_rebuild_choices(situation)] == ["b"]


def test_images_that_nodes_may_store_are_not_reported_as_missing():
    with_holder = backups_pb2.BackupSettings(node_backups=[{"node": "nodes/web-2", "file": "f"}])
    assert assess("images", with_holder).backup_time is None
    assert assess("images", backups_pb2.BackupSettings()).backup_time.seconds == 0


@pytest.mark.parametrize(("kind", "cell"), [("controller", "-"), ("images", "-"), ("etcd", "no")])
def test_only_data_that_fairlead_verifies_is_shown_as_unverified(kind, cell):
    item = Coverage(kind, backup_time=Timestamp(seconds=10))
    assert format_coverage([item], 20).split()[-2] == cell


def test_settings_add_only_what_the_table_omits():
    settings = backups_pb2.BackupSettings(s3=S3, latest_backup={"url": "s3://b/p/1", "create_time": {"seconds": 10}})
    settings.node_backups.add(node="nodes/current", file="f", create_time={"seconds": 20})
    settings.node_backups.add(node="nodes/failing", file="f", create_time={"seconds": 20}, failure="Disk full.")
    settings.node_backups.add(node="nodes/behind", file="f", create_time={"seconds": 5})
    text = format_settings(settings, assess("controller", settings).locations)
    words = ("current", "Latest backup", "Disk full.", "behind", "s3://b/p/1")
    assert [word for word in words if word in text] == ["Disk full.", "behind", "s3://b/p/1"]


def test_empty_backup_is_offered_with_its_size():
    listing = volumes_pb2.ListVolumesResponse(volumes=[{"claim": "a/b", "backups": [{"id": "1"}, {"id": "2"}]}])
    choice = choices.Choice("a/b", ("volume", "restore", "a/b"))
    assert "(0 B, " in choices.list_backup_choices(listing, choice, 0)[0].label


@pytest.mark.parametrize(("phase", "is_named"), [("back-up", False), ("stop-pods", False), ("from-the-future", True)])
def test_progress_names_only_unknown_phases(phase, is_named):
    operation = volumes_pb2.VolumeOperation(claim="a/b", action="backup", phase=phase, running=True)
    assert (phase in format_progress(operation)) is is_named
