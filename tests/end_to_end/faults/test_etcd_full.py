"""A full etcd rejects every write and is reported. It accepts writes again automatically after data is deleted."""

from __future__ import annotations

import json
from functools import partial
from typing import Any

from fairlead_testing.lab.cluster import LabCluster, Runs
from fairlead_testing.lab.workloads import eventually

MIB = 1 << 20
SMALL_ETCD = {"etcd": {"args": {"quota-backend-bytes": str(48 * MIB)}}}
LARGE_CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"much": "x" * 900_000}}
QUOTA_ERROR = "database space exceeded"


def test_full_etcd_is_reported_and_recovers_after_data_is_deleted(lab: LabCluster, before: Runs) -> None:
    lab.apply(components=SMALL_ETCD)
    lab.wait_for_health()
    last_event = lab.newest_event()
    concerns = eventually(partial(fill_and_list_concerns, lab), "a concern reports that etcd is full")
    assert "quota-backend-bytes" in concerns[0]["cure"]
    lab.wait_for_event("etcd-full", last_event)
    lab.kubectl("delete", "configmap", "--selector=much=yes", "--timeout=60s")
    lab.wait_for_event("etcd-writes", last_event)  # a defragmentation can free enough space before the deletion
    eventually(lambda: not lab.get_cluster()["concerns"], "no concerns remain")
    assert lab.kubectl.try_run("create", "configmap", "small").ok
    lab.kubectl("delete", "configmap", "small")
    lab.apply()
    lab.wait_for_health()


def fill_and_list_concerns(lab: LabCluster) -> list[dict[str, Any]]:
    """Write more data, and return the concerns about etcd once it is full.

    Each call writes again because space is reclaimed automatically at first.
    """
    if QUOTA_ERROR not in create_large_objects(lab):
        return []
    return [concern for concern in lab.get_cluster()["concerns"] if concern["subject"] == "etcd"]


def create_large_objects(lab: LabCluster) -> str:
    """Create ten large ConfigMaps and return kubectl's error output."""
    config_maps = [
        LARGE_CONFIG_MAP | {"metadata": {"generateName": "much-", "labels": {"much": "yes"}}} for _ in range(10)
    ]
    return lab.kubectl.try_run("create", "-f", "-", stdin="".join(map(json.dumps, config_maps))).errors
