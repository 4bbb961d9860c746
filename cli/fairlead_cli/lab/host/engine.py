"""Finds the host's Docker Engine, which runs the lab's servers, or installs and starts it.

To run it by hand, use `python -m fairlead_cli.lab.host.engine up` (or `status`).
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fairlead_cli.bringup.processes import StepError, read_log_tail, run_checked, start_detached, try_command
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.builder.host_tools import APT_INSTALL
from fairlead_cli.images.engine import find_context_host
from fairlead_cli.lab.host import docker, machine
from fairlead_cli.system import shipped_files
from fairlead_wire.util.config_paths import get_state_home

SOCKET_PATH = Path("/var/run/docker.sock")
SOCKET = f"unix://{SOCKET_PATH}"
RUNTIME = "fairlead-eased"  # the name of Fairlead's OCI runtime wrapper in dockerd's configuration
PIDFILE = Path("/var/run/docker.pid")
INSTALL_TIMEOUT_SECONDS = 1800.0
USE_STANDARD_ENGINE = (
    "Install Docker Engine (the package `docker.io` or `docker-ce`), run `docker context use default`, and unset "
    "DOCKER_HOST. Alternatively, run the lab in a Linux virtual machine"
)
APT_ENVIRONMENT = {"DEBIAN_FRONTEND": "noninteractive"}


@dataclass(frozen=True)
class HostEngine:
    """The version of the host's running Docker Engine, and whether this run installed or started it."""

    version: str
    installed: bool = False
    started: bool = False

    def __str__(self) -> str:
        actions = [
            action for action, happened in (("installed", self.installed), ("started", self.started)) if happened
        ]
        return f"Docker Engine {self.version}" + (f" ({' and '.join(actions)})" if actions else "")


def get_state_directory() -> Path:
    """Return the directory for the log and the runtime of a dockerd that runs without systemd."""
    return get_state_home() / "engine"


def get_version() -> str | None:
    """Return the version of the Docker Engine that the `docker` command uses, or None if it does not respond."""
    result = docker.try_run("version", "--format", "{{.Server.Version}}")
    return result.output.strip() if result.ok and result.output.strip() else None


def find_engine() -> HostEngine | None:
    """Return the host's Docker Engine, or None if none responds. Raises StepError if it cannot run a lab server."""
    version = get_version()
    if version is None:
        return None
    check_suitable(read_info())
    return HostEngine(version)


def ensure_engine() -> HostEngine:
    """Return the host's Docker Engine, installing and starting it if none responds.

    Raises StepError if that needs root or a package manager that is not available.
    """
    if running := find_engine():
        return running
    host = os.environ.get("DOCKER_HOST")
    if host:
        raise StepError(
            f"cannot connect to Docker Engine at DOCKER_HOST={host}", "Start Docker on that host, or unset DOCKER_HOST"
        )
    if (context_host := find_context_host()) not in ("", SOCKET):
        raise StepError(
            f"cannot connect to Docker Engine at {context_host}, which the current Docker context selects",
            "Run `docker context use default`",
        )
    if SOCKET_PATH.exists() and not os.access(SOCKET_PATH, os.W_OK):
        raise StepError(
            f"cannot connect to Docker Engine at {SOCKET}: permission denied",
            "Run `sudo usermod -aG docker $USER` and log in again, or run the command as root",
        )
    if not machine.is_root():
        raise StepError(
            f"cannot connect to Docker Engine at {SOCKET}", "Start Docker, or run the command again as root"
        )
    installed = install_docker()
    version = start_dockerd()
    check_suitable(read_info())
    return HostEngine(version, installed=installed, started=True)


def read_info() -> dict[str, Any]:
    """Return the output of `docker info`."""
    info: dict[str, Any] = json.loads(docker.run("info", "--format", "{{json .}}"))
    return info


def check_suitable(info: Mapping[str, Any]) -> None:
    """Raise StepError if the Engine with this `docker info` cannot run a lab. Later errors would be obscure."""
    security = info.get("SecurityOptions") or ()
    unsuitable = {
        "Podman": "buildahVersion" in info.get("host", ()) or "BuildahVersion" in info,
        "Docker Desktop, whose networks exist only in its virtual machine": (
            "Docker Desktop" in info.get("OperatingSystem", "")
        ),
        "rootless Docker, because the servers require root privileges": "name=rootless" in security,
        "Docker's snap package, which cannot read the image cache": (
            info.get("DockerRootDir", "").startswith("/var/snap/")
        ),
    }
    for description, applies in unsuitable.items():
        if applies:
            raise StepError(f"the lab cannot use {description}", USE_STANDARD_ENGINE)
    if "name=userns" in security:
        raise StepError(
            "Docker remaps user IDs (userns-remap), but the lab's servers require root privileges",
            'Run the lab in a Linux virtual machine, or remove "userns-remap" from /etc/docker/daemon.json and restart '
            "Docker. That change hides your existing images and containers",
        )
    if info.get("DefaultRuntime") == "runc" and machine.needs_runtime_wrapper():
        raise StepError(
            "Docker Engine cannot run privileged containers with runc because this machine does not have "
            "CAP_SYS_RESOURCE",
            f"Stop Docker and run the command again as root. Fairlead then starts Docker with {shipped_files.RUNTIME} "
            "as the default runtime",
        )


def install_docker() -> bool:
    """Install the distribution's Docker packages if they are missing, and return whether anything was installed."""
    if machine.find_program("dockerd") and machine.find_program("docker"):
        return False
    if not machine.has_apt():
        raise StepError("Docker Engine is not installed", "Install and start Docker, then run the command again")
    # The update fails if any unrelated repository is broken. If Docker's is broken, the installation reports it.
    try_command(["apt-get", "update", "-q"], timeout=INSTALL_TIMEOUT_SECONDS, env=APT_ENVIRONMENT)
    for package in list_missing_packages():
        apt_install(package, f"Run `apt-get update && apt-get install {package}` to see the error, then try again")
    return True


def list_missing_packages() -> list[str]:
    """Return the packages of the missing programs. Only some distributions package Docker's client separately."""
    search = try_command(["apt-cache", "search", "--names-only", "^docker-cli$"], timeout=STALL_TIMEOUT_SECONDS)
    packages = {"apparmor_parser": "apparmor"} if machine.has_apparmor() else {}
    packages |= {"dockerd": "docker.io", "docker": "docker-cli" if search.output.strip() else "docker.io"}
    return list(dict.fromkeys(package for program, package in packages.items() if not machine.find_program(program)))


def apt_install(package: str, advice: str) -> None:
    """Install one package.

    Without systemd, RUNLEVEL=1 keeps the package from starting dockerd, which the lab does itself.
    """
    env = APT_ENVIRONMENT if machine.has_systemd() else {**APT_ENVIRONMENT, "RUNLEVEL": "1"}
    run_checked([*APT_INSTALL, package], timeout=INSTALL_TIMEOUT_SECONDS, advice=advice, env=env)


def start_dockerd() -> str:
    """Start dockerd with systemd or as a detached process, and return its version once it responds."""
    log = get_state_directory() / "dockerd.log"
    if machine.has_systemd():
        advice = "Run `journalctl -u docker` for details"
        run_checked(["systemctl", "enable", "--now", "docker.service"], timeout=STALL_TIMEOUT_SECONDS, advice=advice)
    else:
        remove_stale_pidfile()
        start_detached(build_dockerd_command(), log)
    return wait_until(
        get_version,
        description="Docker Engine responds",
        timeout=STALL_TIMEOUT_SECONDS,
        advice=lambda: f"Last lines of {log}:\n{read_log_tail(log)}",
    )


def build_dockerd_command() -> list[str | Path]:
    """Build the dockerd command for a machine without systemd. It uses the default data directory and socket."""
    command: list[str | Path] = [machine.find_program("dockerd") or "dockerd", "--host", SOCKET, "--pidfile", PIDFILE]
    if machine.needs_runtime_wrapper():
        command += ["--add-runtime", f"{RUNTIME}={install_runtime()}", "--default-runtime", RUNTIME]
    return command


def install_runtime() -> Path:
    """Copy Fairlead's OCI runtime to the state directory and return its path. The checkout may be deleted later."""
    copy = get_state_directory() / "oci-runtime"
    content = shipped_files.RUNTIME.read_bytes()
    if not copy.exists() or copy.read_bytes() != content:
        copy.parent.mkdir(parents=True, exist_ok=True)
        temporary = copy.with_suffix(".new")
        temporary.write_bytes(content)
        temporary.chmod(0o755)
        temporary.replace(copy)
    return copy


def remove_stale_pidfile() -> None:
    """Remove the PID file of a dockerd that has exited, because it prevents a new one from starting."""
    try:
        pid = int(PIDFILE.read_text(encoding="ascii"))
        name = Path(f"/proc/{pid}/comm").read_text(encoding="utf-8").strip()
    except (OSError, ValueError):
        name = ""
    if name != "dockerd":
        PIDFILE.unlink(missing_ok=True)


def main(arguments: list[str]) -> int:
    """Run `up`, which finds or starts the Docker Engine, or `status`, which only prints its version."""
    if arguments not in (["up"], ["status"]):
        print("usage: python -m fairlead_cli.lab.host.engine up|status", file=sys.stderr)
        return 1
    try:
        print(ensure_engine() if arguments == ["up"] else HostEngine(get_version() or "is not responding"))
    except StepError as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
