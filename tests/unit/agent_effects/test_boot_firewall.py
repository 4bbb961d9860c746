"""The files with which systemd loads the node firewall at boot."""

from __future__ import annotations

import shlex
import subprocess
from ipaddress import ip_address

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.firewall import boot_firewall
from fairlead_agent.firewall.boot_firewall import DROP_IN_FILE, RULES_FILE, UNIT_FILE, BootFirewall
from fairlead_agent.firewall.node_firewall import NodeFirewallReconciler
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.journal import Journal
from fairlead_agent.machine.view import PersistentState
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.node_firewall import (
    NodeAddresses,
    NodeFirewall,
    encode_node_addresses,
    encode_node_firewall,
)


@pytest.fixture
def paths(tmp_path):
    paths = HostPaths(str(tmp_path / "root"))
    for directory in ("/run/systemd/system", "/etc/systemd/system", "/usr/bin"):
        paths.resolve(directory).mkdir(parents=True)
    paths.resolve("/usr/bin/nft").touch()
    return paths


def start_agent(paths, monotonic=lambda: 0.0):
    host = LinuxHost(
        facts=FactsReader(controller="", agent_version=""),
        guard=lambda path: "",
        paths=paths,
        state=paths.resolve("/var/lib/fairlead"),
    )
    return BootFirewall(host, paths, monotonic)


def list_settings(paths):
    return set(paths.resolve("/etc").rglob("*"))


def read_unit(paths):
    return dict(line.split("=", 1) for line in paths.resolve(UNIT_FILE).read_text().splitlines() if "=" in line)


def is_loaded_at_boot(paths):
    """Run the unit's condition on the files below the test's root."""
    command = read_unit(paths)["ExecCondition"].replace("$$", "$")
    for path in (RULES_FILE, "/var/lib/fairlead"):
        command = command.replace(path, str(paths.resolve(path)))
    return subprocess.run(shlex.split(command), check=False).returncode == 0


def build_state(*files):
    return PersistentState(Assignment(revision=1, files=files))


RULES = encode_node_firewall(NodeFirewall((), (), (), None, None, ()))
ADDRESSES = encode_node_addresses(NodeAddresses())
MORE_ADDRESSES = encode_node_addresses(NodeAddresses(frozenset([ip_address("203.0.113.4")])))


@pytest.mark.parametrize(
    ("files", "is_loaded"),
    [((RULES, ADDRESSES), True), ((RULES, MORE_ADDRESSES), False), ((ADDRESSES,), False), ((), False)],
    ids=["unchanged", "new node", "other rules", "disabled"],
)
async def test_rules_are_not_loaded_after_an_older_agent_has_journaled_a_change(paths, files, is_loaded):
    reconciler = NodeFirewallReconciler(lambda: build_state(RULES, ADDRESSES), lambda name, message: None)
    await reconciler.save(start_agent(paths))
    Journal(paths.resolve("/var/lib/fairlead")).save(build_state(*files))
    assert is_loaded_at_boot(paths) is is_loaded


async def test_latest_rules_are_saved_and_a_restarted_agent_removes_all_files(paths):
    before = list_settings(paths)
    firewall = start_agent(paths)
    await firewall.ensure("first\n")
    await firewall.ensure("second\n")
    assert "second" in paths.resolve(RULES_FILE).read_text()
    unit = read_unit(paths)
    assert unit["ExecStart"] == f"/usr/bin/nft --file {RULES_FILE}"
    assert paths.resolve(unit["ConditionPathExists"]).exists()

    await start_agent(paths).remove()

    assert list_settings(paths) == before
    assert not paths.resolve(unit["ConditionPathExists"]).exists()


async def test_same_rules_are_saved_again_after_a_removal(paths):
    firewall = start_agent(paths)
    await firewall.ensure("rules\n")
    await firewall.remove()
    await firewall.ensure("rules\n")
    assert paths.resolve(RULES_FILE).exists()


async def test_deleted_file_is_restored(paths):
    now = 0.0
    firewall = start_agent(paths, lambda: now)
    await firewall.ensure("rules\n")
    paths.resolve(DROP_IN_FILE).unlink()
    now += boot_firewall.CHECK_INTERVAL_SECONDS
    await firewall.ensure("rules\n")
    assert paths.resolve(DROP_IN_FILE).exists()


async def test_host_without_systemd_is_unchanged(paths):
    paths.resolve("/run/systemd/system").rmdir()
    before = list_settings(paths)
    await start_agent(paths).ensure("rules\n")
    assert list_settings(paths) == before


async def test_missing_nft_is_an_error_until_it_is_installed(paths):
    paths.resolve("/usr/bin/nft").unlink()
    firewall = start_agent(paths)
    with pytest.raises(HostFailure):
        await firewall.ensure("rules\n")
    paths.resolve("/usr/bin/nft").touch()
    await firewall.ensure("rules\n")
    assert paths.resolve(UNIT_FILE).exists()
