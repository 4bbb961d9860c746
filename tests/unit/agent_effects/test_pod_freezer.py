"""The pod freezer on imitated cgroup trees. contract/test_volume_data_path.py uses the kernel's."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.agent.v1.volumes_pb2 import FreezePods, VolumeCommand
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.volumes import freezer as freezer_module
from fairlead_agent.volumes.commands import VolumeCommands
from fairlead_agent.volumes.freezer import CGROUPS, PodFreezer

UID = "0a1b2c3d-0000-4000-8000-123456789abc"
SLICE = f"pod{UID.replace('-', '_')}.slice"
REQUEST = FreezePods(uids=[UID], max_seconds=60)


@pytest.fixture
def freezer(tmp_path):
    async def yield_to_other_tasks(request):
        await asyncio.sleep(0)

    return PodFreezer(HostPaths(str(tmp_path)), Mock(send=AsyncMock(side_effect=yield_to_other_tasks)), str(tmp_path))


@pytest.fixture
def create_cgroup(tmp_path, monkeypatch):
    def read_state_from_kernel(control, is_frozen=freezer_module._is_frozen):
        control.write_text(state := f"{control.read_text().strip()}\n")
        control.with_name("cgroup.events").write_text(f"populated 1\nfrozen {state}")
        return is_frozen(control)

    def create(path=f"kubepods/pod{UID}"):
        root, is_v1 = tmp_path / CGROUPS[1:], path.startswith("freezer/")
        (root / path).mkdir(parents=True)
        (root / ("freezer/cgroup.procs" if is_v1 else "cgroup.procs")).touch()
        (control := root / path / ("freezer.state" if is_v1 else "cgroup.freeze")).write_text(
            "THAWED" if is_v1 else "0"
        )
        return lambda: control.read_text().strip() not in ("0", "THAWED")

    monkeypatch.setattr(freezer_module, "_is_frozen", read_state_from_kernel)
    return create


@pytest.mark.parametrize("hierarchy", ["", "freezer/"], ids=["v2", "v1"])
@pytest.mark.parametrize(
    "path",
    [
        f"kubepods/pod{UID}",
        f"kubepods/besteffort/pod{UID}",
        f"kubelet/kubepods/burstable/pod{UID}",
        f"kubepods.slice/kubepods-{SLICE}",
        f"kubepods.slice/kubepods-burstable.slice/kubepods-burstable-{SLICE}",
        f"k.slice/k-kubepods.slice/k-kubepods-besteffort.slice/k-kubepods-besteffort-{SLICE}",
    ],
)
async def test_only_the_pod_is_frozen_with_each_cgroup_layout(freezer, create_cgroup, hierarchy, path):
    is_frozen, is_other_frozen = (
        create_cgroup(hierarchy + path),
        create_cgroup(hierarchy + path.replace("0a1b", "ffff")),
    )
    await freezer.freeze("data", "restic", REQUEST)

    assert (is_frozen(), is_other_frozen()) == (True, False)
    [watchdog] = [call.args[0].body for call in freezer.docker.send.call_args_list if call.args[0].body]
    assert [mount["Source"] for mount in watchdog["HostConfig"]["Mounts"]] == [f"{CGROUPS}/{hierarchy}{path}"]
    await freezer.thaw("data")
    assert not is_frozen()


@pytest.mark.parametrize("uid", ["*", UID.replace("0a1b", "ffff")])
async def test_unknown_pod_freezes_no_other(freezer, create_cgroup, uid):
    is_frozen = create_cgroup()
    with pytest.raises(HostFailure):
        await freezer.freeze("data", "restic", FreezePods(uids=[UID, uid], max_seconds=60))
    assert not is_frozen()


async def test_restarted_agent_thaws_and_fails_the_backup(freezer, create_cgroup):
    is_frozen = create_cgroup()
    await freezer.freeze("data", "restic", REQUEST)
    restarted = PodFreezer(freezer.paths, freezer.docker)
    restarted.thaw_all()

    assert not is_frozen()
    with pytest.raises(HostFailure):
        await restarted.thaw("data")


async def test_each_volume_of_a_pod_gets_an_uninterrupted_freeze(freezer, create_cgroup):
    is_frozen = create_cgroup()

    async def back_up(name):
        await freezer.freeze(name, "restic", REQUEST)
        await asyncio.sleep(0)
        assert is_frozen()
        await freezer.thaw(name)

    await asyncio.gather(*map(back_up, ("data", "wal", "logs")))
    assert not is_frozen()


async def test_thaw_does_not_overtake_its_freeze(freezer, create_cgroup):
    is_frozen = create_cgroup()
    commands = VolumeCommands(freezer.paths, Mock(), freezer, Mock(), Mock(find_check_refusal=str), AsyncMock())
    steps = VolumeCommand(freeze=REQUEST), VolumeCommand(thaw=True)
    await asyncio.gather(*(commands.execute(step, Mock()) for step in steps))
    assert not is_frozen()


async def test_short_limit_does_not_include_the_start_of_the_watchdog(freezer, create_cgroup, monkeypatch):
    is_frozen = create_cgroup()
    monkeypatch.setattr(
        freezer_module, "start_container", AsyncMock(return_value=asyncio.get_running_loop().time() - 1.1)
    )
    await freezer.freeze("data", "restic", FreezePods(uids=[UID], max_seconds=1))
    assert is_frozen()
    assert freezer._timers["data"].when() <= asyncio.get_running_loop().time() + 1
    await freezer.thaw("data")
