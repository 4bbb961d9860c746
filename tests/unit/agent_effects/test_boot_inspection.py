"""Detection of a Docker that does not start at boot, and of uncoordinated reboots."""

from __future__ import annotations

from pathlib import Path, PurePath

import pytest

from fairlead_agent.host.paths import HostPaths
from fairlead_agent.inspection.boot import find_init_without_docker, has_uncoordinated_reboots

Files = dict[str, str | PurePath]
"""The content of each file, or the target of each symlink."""
ETC, USR = "etc/systemd/system", "usr/lib/systemd/system"
DOCKER, MASKED = PurePath(f"/{USR}/docker.service"), PurePath("/dev/null")
SOCKET_ONLY: Files = {
    "run/systemd/system/marker": "",
    f"{USR}/multi-user.target": "[Unit]\nRequires=basic.target\n",
    f"{USR}/basic.target": "[Unit]\nWants=sockets.target multi-user.target\n",
    f"{USR}/docker.service": "[Unit]\nRequires=docker.socket\n[Install]\nWantedBy=multi-user.target\n",
    f"{USR}/docker.socket": "[Unit]\nPartOf=docker.service\n",
    f"{USR}/sockets.target.wants/docker.socket": PurePath("../docker.socket"),
}
AGENT_UNIT: Files = {
    f"{ETC}/fairlead-agent.service": (Path(__file__).parents[3] / "deploy/systemd/fairlead-agent.service").read_text()
}
OPENRC: Files = {"run/openrc/softlevel": "default", "etc/init.d/docker": "", "etc/runlevels/default/sshd": ""}
BOOT_CASES: dict[str, tuple[Files, str]] = {
    "socket activation": (SOCKET_ONLY, "systemd"),
    "enabled": ({**SOCKET_ONLY, f"{ETC}/multi-user.target.wants/docker.service": DOCKER}, ""),
    "enabled until the reboot": (
        {**SOCKET_ONLY, "run/systemd/system/multi-user.target.wants/docker.service": DOCKER},
        "systemd",
    ),
    "drop-in": ({**SOCKET_ONLY, f"{USR}/multi-user.target.d/docker.conf": "[Unit]\nUpholds=docker.service\n"}, ""),
    "disabled dependent unit": ({**SOCKET_ONLY, **AGENT_UNIT}, "systemd"),
    "enabled dependent unit": (
        {
            **SOCKET_ONLY,
            **AGENT_UNIT,
            f"{ETC}/multi-user.target.wants/fairlead-agent.service": PurePath(f"/{ETC}/fairlead-agent.service"),
        },
        "",
    ),
    "linked directory": (
        {**SOCKET_ONLY, f"{ETC}/multi-user.target.wants": PurePath("/store/wants"), "store/wants/docker.service": ""},
        "",
    ),
    "Docker has another unit name": ({"run/systemd/system/marker": ""}, ""),
    "no init system": ({f"{USR}/docker.service": "", "etc/init.d/docker": ""}, ""),
    "OpenRC": (OPENRC, "openrc"),
    "OpenRC, enabled": ({**OPENRC, "etc/runlevels/boot/docker": PurePath("/etc/init.d/docker")}, ""),
}
FLATCAR: Files = {
    f"{USR}/locksmithd.service": "",
    f"{USR}/update-engine.service": "",
    "usr/share/flatcar/update.conf": "GROUP=stable\n",
}
UPDATE_CONF = "etc/flatcar/update.conf"
REBOOT_CASES: dict[str, tuple[Files, bool]] = {
    "default": (FLATCAR, True),
    "last line wins": ({**FLATCAR, UPDATE_CONF: "REBOOT_STRATEGY=off\nREBOOT_STRATEGY=reboot\n"}, True),
    "comment": ({**FLATCAR, UPDATE_CONF: "#REBOOT_STRATEGY=off\n"}, True),
    "off": ({**FLATCAR, UPDATE_CONF: 'REBOOT_STRATEGY="off"\n'}, False),
    "lock": ({**FLATCAR, UPDATE_CONF: "REBOOT_STRATEGY=etcd-lock\n"}, False),
    "no updates": ({**FLATCAR, UPDATE_CONF: "SERVER=disabled\n"}, False),
    "reboot manager masked": ({**FLATCAR, f"{ETC}/locksmithd.service": MASKED}, False),
    "updater masked": ({**FLATCAR, f"{ETC}/update-engine.service": MASKED}, False),
    "other distribution": (SOCKET_ONLY, False),
}


def create_host(root: Path, files: Files) -> HostPaths:
    for name, content in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, str):
            path.write_text(content)
        else:
            path.symlink_to(content)
    return HostPaths(str(root))


@pytest.mark.parametrize(("files", "init_system"), BOOT_CASES.values(), ids=BOOT_CASES)
def test_init_system_is_reported_if_it_does_not_start_docker(tmp_path: Path, files: Files, init_system: str) -> None:
    assert find_init_without_docker(create_host(tmp_path, files)) == init_system


@pytest.mark.parametrize(("files", "expected"), REBOOT_CASES.values(), ids=REBOOT_CASES)
def test_uncoordinated_flatcar_reboots_are_detected(tmp_path: Path, files: Files, expected: bool) -> None:
    assert has_uncoordinated_reboots(create_host(tmp_path, files)) is expected
