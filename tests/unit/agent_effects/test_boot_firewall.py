"""The files with which systemd loads the node firewall at boot."""

from __future__ import annotations

import pytest

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.facts import FactsReader
from fairlead_agent.host.linux_host import LinuxHost
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.pod_network import boot_firewall
from fairlead_agent.pod_network.boot_firewall import DROP_IN_FILE, RULES_FILE, UNIT_FILE, BootFirewall


@pytest.fixture
def paths(tmp_path):
    paths = HostPaths(str(tmp_path / "root"))
    for directory in ("/run/systemd/system", "/etc/systemd/system", "/usr/bin"):
        paths.resolve(directory).mkdir(parents=True)
    paths.resolve("/usr/bin/nft").touch()
    return paths


def start_agent(paths, monotonic=lambda: 0.0):
    host = LinuxHost(FactsReader("", ""), lambda path: "", paths, state=paths.resolve("/var/lib/fairlead"))
    return BootFirewall(host, paths, monotonic)


def list_settings(paths):
    return set(paths.resolve("/etc").rglob("*"))


async def test_latest_rules_are_saved_and_a_restarted_agent_removes_all_files(paths):
    before = list_settings(paths)
    firewall = start_agent(paths)
    await firewall.ensure("first\n")
    await firewall.ensure("second\n")
    assert "second" in paths.resolve(RULES_FILE).read_text()
    unit = dict(line.split("=", 1) for line in paths.resolve(UNIT_FILE).read_text().splitlines() if "=" in line)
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
