"""A Node patch removes only the labels and taints that Fairlead has set."""

from __future__ import annotations

from typing import Any

from fairlead_agent.components.objects import complete_node_patch
from fairlead_wire.kubernetes.managed_keys import MANAGED_KEYS

GPU = {"key": "dedicated", "value": "gpu", "effect": "NoExecute"}
OTHER = {"key": "dedicated", "effect": "NoSchedule"}
RECORD = "team,dedicated:NoExecute"
PATCH = {"metadata": {"labels": {"team": "ml"}, "annotations": {MANAGED_KEYS: RECORD}}, "spec": {"taints": [GPU]}}


def build_live_node(record: str, *taints: dict[str, str]) -> dict[str, Any]:
    metadata = {"resourceVersion": "7", "labels": {"team": "ml", "owner": "other"}}
    return {"metadata": {**metadata, "annotations": {MANAGED_KEYS: record}}, "spec": {"taints": list(taints)}}


def test_keys_that_are_no_longer_listed_are_removed() -> None:
    assert complete_node_patch({"spec": {}}, build_live_node(RECORD, GPU, OTHER)) == {
        "metadata": {"labels": {"team": None}, "annotations": {MANAGED_KEYS: None}, "resourceVersion": "7"},
        "spec": {"taints": [OTHER]},
    }


def test_renamed_label_is_replaced() -> None:
    metadata = complete_node_patch(PATCH, build_live_node("group,dedicated:NoExecute", GPU))["metadata"]
    assert (metadata["labels"], metadata["annotations"]) == ({"group": None, "team": "ml"}, {MANAGED_KEYS: RECORD})


def test_changed_taint_value_is_replaced() -> None:
    patch = complete_node_patch(PATCH, build_live_node(RECORD, {**GPU, "value": "old"}, OTHER))
    assert (patch["spec"]["taints"], patch["metadata"]["resourceVersion"]) == ([OTHER, GPU], "7")


def test_current_node_keeps_its_taints_and_cannot_conflict() -> None:
    live = build_live_node(RECORD, {**GPU, "timeAdded": "2026-01-01T00:00:00Z"}, OTHER)
    assert complete_node_patch(PATCH, live) == {"metadata": PATCH["metadata"], "spec": {}}
