"""`fairlead node replace` with a spec that refers to the old server."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from fairlead_cli.commands.node import replace
from fairlead_wire.errors import FairleadError

NODES = "  controlPlane:\n    nodes:  # lab-1 is the oldest\n      - lab-1\n  workers: {match: {}}\n"
REPLACE = ("node", "replace", "lab-1", "--with", "lab-10", "-y", "--no-wait")


@pytest.fixture
def agents(beside, fairlead, spec):
    by_name = {name: beside.agent(name, wanted_cluster="lab") for name in ("lab-1", "lab-10")}
    spec.write_text(spec.read_text() + NODES)
    assert fairlead("apply", "-f", str(spec)).code == 0
    return by_name


def test_stored_spec_and_file_list_the_successor(fairlead, spec, agents):
    outdated = spec.with_name("outdated.yaml")
    outdated.write_text(spec.read_text())
    expected = spec.read_text().replace("- lab-1", "- lab-10")

    result = fairlead(*REPLACE, "-f", str(spec))

    assert (result.code, spec.read_text()) == (0, expected), result
    assert fairlead("cluster", "show", "lab", "--spec").out.strip() == expected.strip()
    assert fairlead("plan", "-f", str(spec)).code in (0, 2)
    fairlead("apply", "-f", str(outdated)).expect_error("lab-10 has replaced lab-1")


def test_spec_of_another_cluster_is_not_changed(fairlead, spec, agents):
    spec.write_text(other := spec.read_text().replace("name: lab", "name: other"))
    result = fairlead(*REPLACE, "-f", str(spec))
    assert (result.code, spec.read_text(), "controlPlane.nodes" in result.err) == (0, other, True), result


def test_a_started_replacement_succeeds_if_the_spec_cannot_be_read(fairlead, spec, agents, monkeypatch):
    monkeypatch.setattr(replace, "get_config", AsyncMock(side_effect=FairleadError("The connection was lost.")))
    result = fairlead(*REPLACE, "-f", str(spec))
    assert (result.code, "controlPlane.nodes" in result.err) == (0, True), result


def test_settings_with_the_old_address_are_reported(fairlead, spec, agents):
    address = agents["lab-1"].facts.address
    spec.write_text(f"{spec.read_text()}  endpoint: {address}:6443\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    assert "spec.endpoint" in fairlead(*REPLACE, "--dry-run").out


def test_undo_skips_the_replacement_and_keeps_the_successor(fairlead, spec, agents):
    expected = spec.read_text().replace("- lab-1", "- lab-10")
    spec.write_text(f"{spec.read_text()}  endpoint: api.example.com:6443\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    assert fairlead(*REPLACE, "-f", str(spec)).code == 0

    result = fairlead("rollout", "undo", "lab", "-y", "--no-wait")

    assert (result.code, "lab-10" in result.out + result.err) == (0, True), result
    assert fairlead("cluster", "show", "lab", "--spec").out.strip() == expected.strip()
