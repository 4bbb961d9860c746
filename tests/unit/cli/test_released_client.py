"""The `fairlead` Python client keeps the public names and signatures of each release."""

from __future__ import annotations

import pytest

import fairlead
from fairlead.client.services import NodeService
from fairlead_testing.client_inventory import collect_inventory, find_breaking_changes
from fairlead_testing.released import FairleadRelease, each_release_with


@each_release_with("client.yaml")
def test_released_names_and_signatures_are_kept(release: FairleadRelease) -> None:
    assert find_breaking_changes(release.read_yaml("client.yaml"), collect_inventory()) == []


def test_removed_names_and_changed_signatures_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    before = collect_inventory()
    monkeypatch.delattr(fairlead.Client, "close")
    monkeypatch.delattr(NodeService, "get_node")
    monkeypatch.setattr(fairlead.Client, "wait", lambda self, change, optional=None: None)
    assert find_breaking_changes(before, collect_inventory()) == [
        "Client.close: removed",
        "Client.nodes: lost get_node: Call GetNode",
        "Client.wait: lost argument 1 is operation",
        "Client.wait: lost keyword operation",
        "Client.wait: now requires change",
    ]
