"""A full etcd rejects every write and is reported. It accepts writes again automatically after data is deleted."""

from __future__ import annotations

import json
from functools import partial
from typing import Any

from fairlead_testing.lab.fault_lab import FaultLab, Runs
from fairlead_testing.lab.workloads import extend_spec

MIB = 1 << 20
QUOTA = f'  components: {{etcd: {{args: {{quota-backend-bytes: "{48 * MIB}"}}}}}}\n'
LARGE_CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"much": "x" * 900_000}}
QUOTA_ERROR = "database space exceeded"


def test_full_etcd_is_reported_and_recovers_after_data_is_deleted(lab: FaultLab, before: Runs) -> None:
    assert lab.apply(extend_spec(lab.spec, QUOTA)).ok
    lab.wait_for_health()
    last_event = lab.newest_event()
    concerns = lab.until(partial(fill_and_list_concerns, lab), "a concern reports that etcd is full")
    assert "quota-backend-bytes" in concerns[0]["cure"]
    lab.wait_for_event("etcd-full", last_event)
    lab.kubectl("delete", "configmap", "--selector=much=yes", "--timeout=60s", timeout=70)
    lab.wait_for_event("etcd-writes", last_event)  # a defragmentation can free enough space before the deletion
    lab.until(lambda: not lab.concerns(), "no concerns remain")
    assert lab.kubectl.try_run("create", "configmap", "small").ok
    lab.kubectl("delete", "configmap", "small")
    assert lab.apply(lab.spec).ok
    lab.wait_for_health()


def fill_and_list_concerns(lab: FaultLab) -> list[dict[str, Any]]:
    """Write more data, and return the concerns about etcd once it is full.

    Each call writes again because space is reclaimed automatically at first.
    """
    if QUOTA_ERROR not in create_large_objects(lab):
        return []
    return [concern for concern in lab.concerns() if concern["subject"] == "etcd"]


def create_large_objects(lab: FaultLab) -> str:
    """Create ten large ConfigMaps and return kubectl's error output."""
    config_maps = [
        LARGE_CONFIG_MAP | {"metadata": {"generateName": "much-", "labels": {"much": "yes"}}} for _ in range(10)
    ]
    create = partial(lab.kubectl.try_run, "create", "-f", "-", timeout=60)
    return create(stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": config_maps})).errors
