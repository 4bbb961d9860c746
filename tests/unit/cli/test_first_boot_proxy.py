"""A server with the fleet's HTTP proxy in its user data uses the proxy from its first boot."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_cli.render.provisioning import JOIN_SCRIPT_PATH, ProvisioningFormat, render_first_boot_config
from fairlead_testing.first_boot import FirstBoot
from fairlead_wire.images.proxy import DROP_IN_FILE, ENVIRONMENT_FILE, ProxySettings, build_no_proxy

PROXY = ProxySettings("http://proxy:3128", no_proxy=build_no_proxy(()))
SCRIPT = render_first_boot_config(ProvisioningFormat.SCRIPT, "docker run -d agent", PROXY)


def test_apt_and_docker_get_the_proxy_and_the_agent_takes_over_the_files(tmp_path: Path) -> None:
    keep_copy = f'cat {ENVIRONMENT_FILE} {DROP_IN_FILE} >"$SERVER/seen"; : >"$SERVER/network"'
    server = FirstBoot(tmp_path / "server", has=())
    server.put(f"{server.root}/later/1", keep_copy)
    assert server.run(SCRIPT).returncode == 0
    assert "https_proxy=http://proxy:3128\n" in server.world_readable_text
    assert "HTTPS_PROXY=http://proxy:3128\n" in (server.root / "seen").read_text()
    assert server.calls("docker run")
    assert not server.file(ENVIRONMENT_FILE).exists()
    assert not server.file(DROP_IN_FILE).exists()


@pytest.mark.parametrize(("containers", "restarts"), [("", 1), ("c0ffee", 0)])
def test_docker_is_restarted_only_if_it_runs_no_containers(tmp_path: Path, containers: str, restarts: int) -> None:
    server = FirstBoot(tmp_path / "server", has=("network", "docker", "engine", "systemd"))
    docker = server.root / "bin/docker"
    docker.write_text(docker.read_text().replace("\nesac", f'\n  "ps -q") echo {containers} ;;\nesac', 1))
    server.run(SCRIPT)
    assert server.run(f"sh {JOIN_SCRIPT_PATH}").returncode == 0
    assert len(server.calls("systemctl try-restart docker")) == restarts
