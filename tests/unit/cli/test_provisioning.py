"""The output of `fairlead node provision` joins a server exactly once, whatever happens during its first boot."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from fairlead_cli.render.provisioning import JOIN_SCRIPT_PATH, JOIN_UNIT, ProvisioningFormat, render_first_boot_config
from fairlead_controller.api.actions.join_command import AgentImageSource, build_join_command
from fairlead_controller.model.fleet_image import FleetImage
from fairlead_testing.first_boot import MAX_SLEEPS, FirstBoot

TOKEN = f"FLT1-{'a' * 52}-{'b' * 26}"
JOIN_COMMAND = build_join_command(
    TOKEN,
    "192.0.2.10:7070",
    "fairlead/agent:0.1.0",
    AgentImageSource(
        "192.0.2.10:7072",
        b"-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n",
        {"linux/amd64": FleetImage("fairlead/agent:0.1.0", f"sha256:{'c' * 64}", f"sha256:{'d' * 64}", {}, 0.0)},
    ),
)
ALL_PREREQUISITES = ("docker", "engine", "network")
RUN_AGENT_COMMAND = "docker run -d --name fairlead-agent"
SHELL_SCRIPT = render_first_boot_config(ProvisioningFormat.SCRIPT, JOIN_COMMAND)


def has_joined(server: FirstBoot) -> bool:
    """Return whether the server has an agent with its token and nothing is left to do at the next boot."""
    leftovers = [
        path for path in (JOIN_SCRIPT_PATH, "/etc/docker/certs.d/192.0.2.10:7072") if server.file(path).exists()
    ]
    token = server.file("/var/lib/fairlead/join")
    return (server.root / "agent").exists() and token.read_text() == f"{TOKEN}\n" and not leftovers


def test_server_joins_and_token_is_readable_only_by_root(tmp_path: Path) -> None:
    server = FirstBoot(tmp_path / "server")
    result = server.run(SHELL_SCRIPT)
    assert (result.returncode, result.stderr, has_joined(server)) == (0, "", True)
    token = server.file("/var/lib/fairlead/join")
    assert (token.stat().st_mode & 0o777, token.parent.stat().st_mode & 0o777) == (0o600, 0o700)
    for part in TOKEN.split("-")[1:]:
        assert part not in server.world_readable_text + result.stdout


@pytest.mark.parametrize(
    ("name", "has", "fix", "reason"),
    [
        ("web-1", ("docker", "engine"), ': >"$SERVER/network"', ""),
        ("web-1", (), ': >"$SERVER/network"', ""),
        ("localhost", ALL_PREREQUISITES, 'echo web-1 >"$SERVER/name"', "no hostname"),
        ("localhost.localdomain", ALL_PREREQUISITES, 'echo web-1 >"$SERVER/name"', "no hostname"),
        ("web-1", ("docker", "network"), ': >"$SERVER/engine"', "Docker is not responding"),
    ],
    ids=["network", "network and Docker", "hostname", "domain", "Docker's start"],
)
def test_script_waits_for_late_prerequisites(
    tmp_path: Path, name: str, has: tuple[str, ...], fix: str, reason: str
) -> None:
    server = FirstBoot(tmp_path / "server", name, has, later={5: fix})
    result = server.run(SHELL_SCRIPT)
    assert has_joined(server)
    assert len(server.calls("sleep")) == 5, "the script continues as soon as the prerequisite is met"
    notices = [line for line in result.stdout.splitlines() if "cannot join" in line]
    assert [reason in notice for notice in notices] == ([True] if reason else [])


def test_after_a_boot_that_had_no_network_the_next_one_joins(tmp_path: Path) -> None:
    server = FirstBoot(tmp_path / "server", has=("docker", "engine"))
    server.run(SHELL_SCRIPT)
    assert len(server.calls("sleep")) == MAX_SLEEPS
    assert server.file(JOIN_SCRIPT_PATH).stat().st_mode & 0o777 == 0o600
    server.switch_off()
    (server.root / "network").touch()
    server.run(server.file(JOIN_SCRIPT_PATH).read_text())
    assert has_joined(server)


def test_join_survives_power_loss_at_any_step(tmp_path: Path) -> None:
    uninterrupted = FirstBoot(tmp_path / "whole")
    uninterrupted.run(SHELL_SCRIPT)
    moments = [
        f"{number} {when}" for number in range(1, len(uninterrupted.calls("")) + 1) for when in ("before", "after")
    ]
    assert len(moments) > 10
    for moment in moments:
        server = FirstBoot(tmp_path / moment.replace(" ", "-"))
        assert server.run(SHELL_SCRIPT, power_fails=moment).returncode == -9
        server.switch_off()
        server.run(server.file(JOIN_SCRIPT_PATH).read_text())
        assert has_joined(server), moment


def test_a_server_that_has_joined_never_joins_again(tmp_path: Path) -> None:
    server = FirstBoot(tmp_path / "server")
    server.run(SHELL_SCRIPT)
    server.file("/var/lib/fairlead/join").unlink()  # The agent deletes the token after joining.
    server.run(SHELL_SCRIPT)
    assert len(server.calls(RUN_AGENT_COMMAND)) == 1
    assert not server.file("/var/lib/fairlead/join").exists()
    assert not server.file(JOIN_SCRIPT_PATH).exists()


def test_created_but_unstarted_container_is_recreated(tmp_path: Path) -> None:
    server = FirstBoot(tmp_path / "server")
    (server.root / "agent").write_text("created")
    server.run(SHELL_SCRIPT)
    assert (server.root / "agent").read_text() == "running\n"


def test_permanent_failure_is_not_retried(tmp_path: Path) -> None:
    server = FirstBoot(tmp_path / "server")
    result = server.run(render_first_boot_config(ProvisioningFormat.SCRIPT, "(echo unsupported >&2; exit 78) && true"))
    assert (result.returncode, server.calls("sleep")) == (78, [])
    assert result.stderr.startswith("unsupported\n")
    assert server.file(JOIN_SCRIPT_PATH).exists(), "the next boot tries again"


def test_ignition_links_docker_into_boot_target() -> None:
    [link] = json.loads(render_first_boot_config(ProvisioningFormat.IGNITION, JOIN_COMMAND))["storage"]["links"]
    assert link == {
        "path": "/etc/systemd/system/multi-user.target.wants/docker.service",
        "target": "/usr/lib/systemd/system/docker.service",
        "overwrite": True,
    }


def test_script_delegates_waiting_to_systemd_unit(tmp_path: Path) -> None:
    server = FirstBoot(tmp_path / "server", has=("systemd",))
    assert server.run(SHELL_SCRIPT).returncode == 0
    assert server.calls("") == [
        "systemctl daemon-reload",
        f"systemctl enable {JOIN_UNIT}",
        f"systemctl start --no-block {JOIN_UNIT}",
    ]
    unit = server.file(f"/etc/systemd/system/{JOIN_UNIT}")
    assert f"ExecStart=/bin/sh {server.file(JOIN_SCRIPT_PATH)}\n" in unit.read_text()
    assert (unit.stat().st_mode & 0o777, server.file(JOIN_SCRIPT_PATH).stat().st_mode & 0o777) == (0o644, 0o600)


def parse_cloud_init_files(text: str) -> dict[str, tuple[int, str]]:
    assert text.startswith("#cloud-config\n"), "cloud-init detects the format by this line"
    config = yaml.safe_load(text)
    assert config["runcmd"] == [["systemctl", "enable", JOIN_UNIT], ["systemctl", "start", "--no-block", JOIN_UNIT]]
    return {file["path"]: (int(file["permissions"], 8), file["content"]) for file in config["write_files"]}


def parse_ignition_files(text: str) -> dict[str, tuple[int, str]]:
    config: Any = json.loads(text)
    assert {unit["name"]: unit["enabled"] for unit in config["systemd"]["units"]} == {
        "docker.service": True,
        JOIN_UNIT: True,
    }
    files = {
        file["path"]: (file["mode"], base64.b64decode(file["contents"]["source"].partition(",")[2]).decode())
        for file in config["storage"]["files"]
    }
    units = {
        f"/etc/systemd/system/{unit['name']}": (0o644, unit["contents"]) for unit in config["systemd"]["units"][1:]
    }
    return files | units


def test_all_formats_install_same_files(tmp_path: Path) -> None:
    server = FirstBoot(tmp_path / "server", has=("systemd",))
    server.run(SHELL_SCRIPT)
    by_script = {
        path: (server.file(path).stat().st_mode & 0o777, server.file(path).read_text())
        for path in (JOIN_SCRIPT_PATH, f"/etc/systemd/system/{JOIN_UNIT}")
    }
    for files in (
        parse_cloud_init_files(render_first_boot_config(ProvisioningFormat.CLOUD_INIT, JOIN_COMMAND)),
        parse_ignition_files(render_first_boot_config(ProvisioningFormat.IGNITION, JOIN_COMMAND)),
    ):
        assert {path: (mode, server.rebase_paths(text)) for path, (mode, text) in files.items()} == by_script


@pytest.mark.parametrize("form", ProvisioningFormat)
def test_output_fits_user_data_limit_of_providers(form: ProvisioningFormat) -> None:
    # AWS has the lowest limit, 16 KB. A real fleet's certificate is longer than the one used here.
    assert len(render_first_boot_config(form, JOIN_COMMAND).encode()) + 2000 < 16_000
