"""The current programs accept every released command and flag."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_testing.cli_inventory import Inventory, collect_inventory, find_breaking_changes, parse_inventory
from fairlead_testing.released import FairleadRelease, each_release


@pytest.fixture(scope="module")
def current() -> Inventory:
    return collect_inventory()


@each_release
def test_released_commands_and_flags_are_accepted(release: FairleadRelease, current: Inventory) -> None:
    assert find_breaking_changes(parse_inventory(release.read_text("calls.yaml")), current) == []


def test_removed_commands_and_changed_flags_are_reported(current: Inventory) -> None:
    changed = {**current, "fairlead new": current["fairlead"]}
    del changed["fairlead status"]
    node_ls, apply = changed["fairlead node ls"], changed["fairlead apply"]
    changed["fairlead node ls"] = replace(node_ls, takes=node_ls.takes - {"-o json"} | {"-o xml"})
    changed["fairlead apply"] = replace(apply, needs=apply.needs | {"--pin"})
    assert find_breaking_changes(current, changed) == [
        "fairlead apply: now needs --pin",
        "fairlead node ls: no longer takes -o json",
        "fairlead status: no such command",
    ]
