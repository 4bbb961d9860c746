"""The output of `fairlead node provision` passes the validators of cloud-init and Ignition.

The validators are downloaded from Debian, PyPI and the Go proxy, so this file is not part of `make test`. Nothing is
installed, because cloud-init would configure the local machine.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from fairlead_cli.builder.cache import BuildCache, get_default_cache_root
from fairlead_cli.builder.go import toolchain
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.render.provisioning import JOIN_SCRIPT_PATH, ProvisioningFormat, render_first_boot_config
from fairlead_controller.api.actions.join_command import build_join_command

pytestmark = pytest.mark.external

IGNITION = "github.com/coreos/ignition/v2/validate@v2.24.0"
NEEDED_BY_CLOUD_INIT = ("configobj", "jinja2", "jsonpatch", "jsonschema", "oauthlib", "pyserial", "pyyaml", "requests")
JOIN = build_join_command(f"FLT1-{'a' * 52}-{'b' * 26}", "192.0.2.10:7070", "fairlead/agent:0.1.0")


def run_command(
    *arguments: str | Path, directory: Path, env: dict[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        list(map(str, arguments)),
        cwd=directory,
        env={**os.environ, **(env or {})},
        capture_output=True,
        text=True,
        timeout=900,
        check=False,
    )


def run_checked(*arguments: str | Path, directory: Path, env: dict[str, str] | None = None) -> None:
    result = run_command(*arguments, directory=directory, env=env)
    assert result.returncode == 0, result.stdout + result.stderr


def test_cloud_init_accepts_rendered_config(tmp_path: Path) -> None:
    run_checked("apt-get", "-qq", "update", directory=tmp_path)
    run_checked("apt-get", "-qq", "download", "cloud-init", directory=tmp_path)
    [package] = tmp_path.glob("cloud-init_*.deb")
    run_checked("dpkg", "-x", package, "package", directory=tmp_path)
    run_checked(sys.executable, "-m", "venv", "python", directory=tmp_path)
    python, env = (
        tmp_path / "python/bin/python",
        {"PYTHONPATH": str(tmp_path / "package/usr/lib/python3/dist-packages")},
    )
    run_checked(python, "-m", "pip", "-q", "install", *NEEDED_BY_CLOUD_INIT, directory=tmp_path)
    rendered = render_first_boot_config(ProvisioningFormat.CLOUD_INIT, JOIN)
    for text, code in ((rendered, 0), (rendered.replace("permissions:", "mode:"), 1)):
        (tmp_path / "user-data").write_text(text)
        schema = (python, "-m", "cloudinit.cmd.main", "schema", "--config-file", "user-data")
        result = run_command(*schema, directory=tmp_path, env=env)
        assert result.returncode == code, result.stdout + result.stderr


def test_ignition_accepts_rendered_config(tmp_path: Path) -> None:
    cache = BuildCache(get_default_cache_root(os.environ, Path.home()))
    go = toolchain.ensure_toolchain(
        cache,
        StepReporter("go", ignore_progress, time.monotonic),
        os.environ.get("PATH", ""),
        toolchain.DEFAULT_LOCATIONS,
    )
    run_checked(go.program, "install", "-p", "1", IGNITION, directory=tmp_path, env={"GOBIN": str(tmp_path)})
    rendered = render_first_boot_config(ProvisioningFormat.IGNITION, JOIN)
    for text, code in ((rendered, 0), (rendered.replace('"mode": 384', '"mode": "0600"'), 1)):
        (tmp_path / "config.json").write_text(text)
        result = run_command(tmp_path / "validate", "config.json", directory=tmp_path)
        assert result.returncode == code, result.stdout + result.stderr


def test_ignition_writes_join_script_and_unit(tmp_path: Path) -> None:
    """Run Debian's build of the program that Flatcar runs before its first boot, here on an empty directory."""
    run_checked("apt-get", "-qq", "update", directory=tmp_path)
    run_checked("apt-get", "-qq", "download", "ignition", directory=tmp_path)
    [package] = tmp_path.glob("ignition_*.deb")
    run_checked("dpkg", "-x", package, "package", directory=tmp_path)
    [program] = tmp_path.glob("package/usr/lib/dracut/modules.d/*ignition/ignition")
    (tmp_path / "config.json").write_text(render_first_boot_config(ProvisioningFormat.IGNITION, JOIN))
    stub_selinux(tmp_path / "root/etc/selinux", tmp_path / "bin")
    state = ("-config-cache", "cache.json", "-state-file", "state", "-neednet", "neednet")
    env = {"IGNITION_CONFIG_FILE": str(tmp_path / "config.json"), "PATH": f"{tmp_path}/bin:{os.environ['PATH']}"}
    for stage in ("fetch", "files"):
        arguments = ("-platform", "file", "-stage", stage, "-root", tmp_path / "root", "-log-to-stdout", *state)
        run_checked(program, *arguments, directory=tmp_path, env=env)
    etc = tmp_path / "root/etc"
    script, unit = etc / "fairlead/join.sh", etc / "systemd/system/fairlead-join.service"
    assert JOIN in script.read_text()
    assert script.stat().st_mode & 0o777 == 0o600
    assert f"ExecStart=/bin/sh {JOIN_SCRIPT_PATH}" in unit.read_text()
    docker_link = etc / "systemd/system/multi-user.target.wants/docker.service"
    assert docker_link.readlink() == Path("/usr/lib/systemd/system/docker.service")
    [preset] = (etc / "systemd/system-preset").iterdir()
    assert sorted(preset.read_text().splitlines()) == ["enable docker.service", "enable fairlead-join.service"]


def stub_selinux(config_dir: Path, bin_dir: Path) -> None:
    """Replace `setfiles` with a no-op, because Ignition calls it to label the files that it writes."""
    config_dir.mkdir(parents=True)
    (config_dir / "config").write_text("SELINUX=disabled\nSELINUXTYPE=none\n")
    bin_dir.mkdir()
    (bin_dir / "setfiles").symlink_to("/bin/true")
