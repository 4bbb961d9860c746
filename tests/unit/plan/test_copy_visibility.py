"""What users see of volume copies: in listings, the status, metrics, tenant usage and the message about a lost node."""

from dataclasses import replace

import pytest

from fairlead.api.v1 import applications_pb2, clusters_pb2, tenants_pb2, volumes_pb2
from fairlead_cli.render import applications, volumes
from fairlead_controller.api.views.applications import summarize_volume_copies
from fairlead_controller.api.views.metrics import collect_fleet_metrics
from fairlead_controller.api.views.volume_messages import VolumeMessages
from fairlead_controller.model.backups import volumes as model
from fairlead_controller.model.backups.volume_coverage import NoBackupReason
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.notifications.decisions.messages import MAX_CAUSE_LENGTH, describe_controller_loss
from fairlead_controller.plan.status.facts import HealthFacts
from fairlead_controller.plan.status.node_concerns import check_reachable
from fairlead_controller.plan.status.volume_copy_health import CopyHealth
from fairlead_controller.plan.status.volume_health import VolumeStatus, assess_volumes
from fairlead_controller.plan.status.volumes_at_risk import describe_volumes_at_risk, list_volumes_at_risk
from fairlead_controller.tenants.decisions.usage_samples import build_samples
from fairlead_controller.web.html import load_macros
from fairlead_testing.planner.concerns import list_volume_concerns
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.display.fleet_summary import FleetSummary
from fairlead_wire.display.tenants import list_quota_rows

NOW = 1_800_000_000.0  # 2027-01-15 08:00 UTC
DATA = model.Volume("shop/db", "pvc-1", "lab-4", "/volumes/db")
CACHE = model.Volume("shop/cache", "pvc-2", "lab-4", "/volumes/cache")
COPY = model.VolumeBackup("c" * 64, NOW - 600, model.BackupMethod.FREEZE, 2048, 4096, verified_at=NOW)
BACKUP = replace(COPY, id="b" * 64, created_at=NOW - 7200)
ON_NODE = model.VolumeRepository(
    "volumes/lab/lab-2+abc", DATA, (COPY, replace(COPY, id="d" * 64, created_at=NOW - 4200))
)
INVENTORY = model.VolumeInventory((DATA, CACHE), (ON_NODE, model.VolumeRepository("volumes/lab/db", DATA, (BACKUP,))))
HEALTH = (CopyHealth(DATA, COPY, "lab-2"), CopyHealth(CACHE, None, "", "has no copy"))


def list_volumes(is_for_member=False):
    volume = VolumeMessages(None, {}, is_for_member).build_volume(INVENTORY, DATA.claim, True, NoBackupReason.NO_S3)
    return volumes_pb2.ListVolumesResponse(volumes=[volume])


def test_listing_separates_copies_from_backups():
    summary, _, copies, backups = volumes.format_backups(list_volumes(), NOW, wide=True).split("\n\n")
    assert "10 min ago on lab-2" in summary
    assert "2 h ago" in summary
    assert ("cccccccc" in copies, "lab-2" in copies, "bbbbbbbb" in copies) == (True, True, False)
    assert ("cccccccc" in backups, "bbbbbbbb" in backups) == (False, True)


def test_copy_is_not_called_a_backup_and_hides_no_failed_backup():
    copy = volumes_pb2.VolumeOperation(id="2", claim="shop/db", action="backup", phase="succeeded", uses_copy=True)
    preview = "".join(volumes.describe_change(volumes_pb2.VolumeChange(operations=[copy]), NOW))
    assert "back" not in f"{preview} {volumes.format_progress(copy)}".lower()
    listing = list_volumes()
    listing.volumes[0].operations.add(id="1", action="backup", phase="failed", error="Bucket full.")
    listing.volumes[0].operations.append(copy)
    assert "Bucket full." in volumes.format_volumes(listing, NOW)


def test_status_lists_unprotected_volumes_first_and_counts_only_those():
    off_site = {"kind": "volumes", "state": applications_pb2.OFF_SITE_BACKUP_STATE_NO_STORAGE, "total_items": 2}
    cluster = clusters_pb2.Cluster(volume_copies=summarize_volume_copies(HEALTH), off_site_backups=[off_site])
    _, first, second = applications.format_volume_copies_table([cluster], NOW).splitlines()
    assert first.split()[:3] == ["shop/cache", "lab-4", "none"]
    assert second.split() == ["shop/db", "lab-4", "10", "min", "ago", "lab-2"]
    assert " 1 volume " in applications.format_off_site_table([cluster], NOW)


def test_dashboard_names_the_server_of_a_copy_only_to_admins():
    status = replace(assess_volumes(build_cluster(), INVENTORY, {}, 0.0, NOW), copies=HEALTH)
    assert "on lab-2" in load_macros("backups").volumes("lab", status, NoBackupReason.NO_S3, 10)
    card = load_macros("tenants").volumes(list_volumes(is_for_member=True), 10)
    assert (card.count("<time"), "lab-2" in card) == (2, False)


def test_metrics():
    families = collect_fleet_metrics(FleetSummary({}, [], [], [], {}), {}, {"lab": VolumeStatus(copies=HEALTH)})
    samples = {(item.name, *item.labels.values()): item.value for family in families for item in family.samples}
    assert {key: value for key, value in samples.items() if "volume_copy" in key[0]} == {
        ("fairlead_volume_copy_timestamp_seconds", "lab", "shop/db", "lab-2"): COPY.created_at,
        ("fairlead_volume_copy_problem", "lab", "shop/db"): 0,
        ("fairlead_volume_copy_problem", "lab", "shop/cache"): 1,
    }


def test_tenant_usage_counts_the_newest_copy_but_no_backup():
    spec = ClusterConfig.model_validate({"kubernetes": "v1.37.2", "tenants": {"shop": {}, "blog": {}}})
    samples = build_samples(spec, [], [], INVENTORY, NOW)
    assert (samples["shop"].copy_bytes, samples["blog"].copy_bytes) == (4096, 0)
    assert list_quota_rows(tenants_pb2.Tenant(volume_copy_bytes=4096))[-1][-1] == "4 KiB"


@pytest.mark.parametrize(
    ("away", "source"),
    [({"lab-4"}, "copy on lab-2 from 2027-01-15 07:50"), ({"lab-4", "lab-2"}, "S3 from 2027-01-15 06:00")],
)
def test_lost_node_concern_has_the_newest_available_data(away, source):
    world = World(tuple(map(build_node, range(1, 5))), build_cluster(controlPlane={"count": 3}, workers={}))
    world.run()
    world.away = away
    (concern,) = check_reachable(HealthFacts(world.snapshot(), volumes_at_risk=list_volumes_at_risk(INVENTORY, away)))
    assert source in concern.reason
    assert concern.reason.index(CACHE.claim) < concern.reason.index(DATA.claim)
    assert len(concern.reason) <= MAX_CAUSE_LENGTH
    assert f"`fairlead restore --lost {'NODE' if away - {'lab-4'} else 'lab-4'}`" in concern.cure


def test_message_about_a_lost_controller_has_its_volumes():
    _, body = describe_controller_loss(
        "lab-4", "", describe_volumes_at_risk(list_volumes_at_risk(INVENTORY, {"lab-4"}))
    )
    assert all(term in body for term in (DATA.claim, "lab-2", "`fairlead restore --lost lab-4`"))


@pytest.mark.parametrize(("operation_id", "commands"), [("abc", ["undo", "confirm"]), ("staged-abc", ["confirm"])])
def test_returned_server_offers_only_complete_data(operation_id, commands):
    action, phase = model.VolumeAction.RECOVERY, model.VolumePhase.AWAIT_CONFIRMATION
    operation = model.VolumeOperation(operation_id, "lab", action, phase, DATA, "lab-2", source=DATA, has_previous=True)
    (concern,) = list_volume_concerns(build_cluster(), VolumeStatus(replace(INVENTORY, operations=(operation,))), NOW)
    assert [command.split()[2] for command in concern.cure.split("`")[1::2]] == commands
    assert all(term in concern.cause for term in ("lab-4", "/volumes/.fairlead/db."))
