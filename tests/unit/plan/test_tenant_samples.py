"""A tenant's sample has only known values, and the time between samples is counted once."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.backups.volumes import Volume, VolumeInventory
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.tenant_usage import DAY_SECONDS, Amounts, DailyUsage, TenantSample, add_span
from fairlead_controller.model.volume_usage import VolumeDirectory
from fairlead_controller.tenants.decisions.usage_samples import Reading, build_samples, to_number

SPEC = ClusterConfig.model_validate({"kubernetes": "v1.37.2", "tenants": {"shop": {}}})
QUOTA = Reading("shop", Amounts(1, 2, 3))
VOLUME = Volume("shop/data", "pvc-1", "lab-1", "/volumes/pvc-1_shop_data")
DIRECTORY = VolumeDirectory("lab-1", "/volumes", "pvc-1_shop_data", "volumes", 700)
SHARED = Volume("shop/files", "pvc-2", "", "/shared/pvc-2_shop_files")


@pytest.mark.parametrize(
    ("volumes", "directories", "expected"),
    [
        ((VOLUME, replace(SHARED, claim="shop-2/files")), (DIRECTORY,), 700),
        ((VOLUME, SHARED), (DIRECTORY,), None),
        ((VOLUME,), (replace(DIRECTORY, is_partial=True),), None),
        ((VOLUME,), (replace(DIRECTORY, measured_at=-DAY_SECONDS),), None),
        ((), (), None),
    ],
)
def test_used_storage_is_known_only_if_every_volume_was_measured(volumes, directories, expected):
    inventory = VolumeInventory(volumes, directories=directories)

    assert build_samples(SPEC, [QUOTA], [], inventory, 0.0)["shop"].used_storage == expected


def test_a_tenant_without_pods_uses_nothing_only_if_metrics_server_has_data():
    def read_used(*pods):
        return build_samples(SPEC, [QUOTA], pods, VolumeInventory(), 0.0)["shop"].used

    assert read_used() is None
    assert read_used(Reading("kube-system", Amounts(1, 1))) == Amounts()


def test_pods_without_metrics_are_a_gap():
    pods = [Reading("kube-system", Amounts(1, 1))]
    assert build_samples(SPEC, [QUOTA._replace(pods=2)], pods, VolumeInventory(), 0.0)["shop"].used is None


def test_no_metrics_and_no_quota_are_a_gap():
    pods = [Reading("kube-system", Amounts(1, 1))]
    assert build_samples(SPEC, [], pods, VolumeInventory(), 0.0)["shop"].used is None


def test_a_span_is_divided_at_midnight_and_is_counted_once():
    span = TenantSample(DAY_SECONDS - 20, Amounts(cpu=1)), TenantSample(DAY_SECONDS + 40, Amounts(cpu=3))

    days = [add_span(DailyUsage(1, day), *span) for day in (0, 1)]

    assert [(day.totals.requested_seconds, day.totals.cpu_requested) for day in days] == [(20, 40), (40, 80)]
    assert [add_span(day, *span) for day in days] == days


@pytest.mark.parametrize(("text", "number"), [("250m", 0.25), ("1e999999999", 2**63), ("-1", 0), (None, 0)])
def test_any_quantity_is_a_finite_number(text, number):
    assert to_number(text) == number
