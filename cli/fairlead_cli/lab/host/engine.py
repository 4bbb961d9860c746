"""Finds the host's Docker Engine, which runs the lab's servers, or installs and starts it.

To run it by hand, use `python -m fairlead_cli.lab.host.engine up` (or `status`).
"""

from __future__ import annotations

import os
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

from fairlead_cli import shipped_files
from fairlead_cli.lab.host import machine
from fairlead_cli.lab.host.processes import LabError, read_log_tail, run_checked, start_detached, try_command
from fairlead_cli.lab.host.wait import wait_until

SOCKET_PATH = Path("/var/run/docker.sock")
SOCKET = f"unix://{SOCKET_PATH}"
RUNTIME = "fairlead-eased"  # the name of Fairlead's OCI runtime wrapper in dockerd's configuration
PIDFILE = Path("/var/run/docker.pid")
START_TIMEOUT_SECONDS = 60.0
INSTALL_TIMEOUT_SECONDS = 600.0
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
    return machine.get_state_home() / "engine"


def get_version() -> str | None:
    """Return the version of the Docker Engine at DOCKER_HOST or the default socket, or None if it does not respond."""
    result = try_command(["docker", "version", "--format", "{{.Server.Version}}"], timeout=15)
    return result.output.strip() if result.ok and result.output.strip() else None


def find_engine() -> HostEngine | None:
    """Return the host's Docker Engine, or None if none responds. Raises LabError if it cannot run a lab server."""
    version = get_version()
    if version is None:
        return None
    check_default_runtime()
    return HostEngine(version)


def ensure_engine() -> HostEngine:
    """Return the host's Docker Engine, installing and starting it if none responds.

    Raises LabError if that needs root or a package manager that is not available.
    """
    if running := find_engine():
        return running
    host = os.environ.get("DOCKER_HOST")
    if host:
        raise LabError(
            f"cannot connect to Docker Engine at DOCKER_HOST={host}", "Start Docker on that host, or unset DOCKER_HOST"
        )
    if SOCKET_PATH.exists() and not os.access(SOCKET_PATH, os.W_OK):
        raise LabError(
            f"cannot connect to Docker Engine at {SOCKET}: permission denied",
            "Run `sudo usermod -aG docker $USER` and log in again, or run the command as root",
        )
    if not machine.is_root():
        raise LabError(f"cannot connect to Docker Engine at {SOCKET}", "Start Docker, or run the command again as root")
    installed = install_docker()
    return HostEngine(start_dockerd(), installed=installed, started=True)


def check_default_runtime() -> None:
    """Raise LabError if the Engine's default runtime cannot run a server here. runc's own error would be obscure."""
    if not machine.needs_runtime_wrapper():
        return
    runtime = try_command(["docker", "info", "--format", "{{.DefaultRuntime}}"], timeout=15).output.strip()
    if runtime == "runc":
        raise LabError(
            "Docker Engine cannot run privileged containers with runc because this machine does not have "
            "CAP_SYS_RESOURCE",
            f"Stop Docker and run the command again as root. Fairlead then starts Docker with {shipped_files.RUNTIME} "
            "as the default runtime",
        )


def install_docker() -> bool:
    """Install Debian's Docker packages if they are missing, and return whether anything was installed."""
    packages = list_missing_packages()
    if not packages:
        return False
    if not machine.has_apt():
        raise LabError("Docker Engine is not installed", "Install and start Docker, then run the command again")
    advice = f"Run `apt-get update && apt-get install {' '.join(packages)}` to see the error, then try again"
    run_checked(["apt-get", "update", "-q"], timeout=INSTALL_TIMEOUT_SECONDS, advice=advice, env=APT_ENVIRONMENT)
    for package in packages:
        apt_install(package, advice)
    return True


def list_missing_packages() -> list[str]:
    """Return the Debian packages needed for `dockerd` and `docker`.

    Since Debian 13, the client is a separate package.
    """
    packages = [] if shutil.which("dockerd") else ["docker.io"]
    includes_client = read_debian_release() < 13
    if not shutil.which("docker") and not (packages and includes_client):
        packages.append("docker-cli")
    return packages


def read_debian_release() -> int:
    """Return the major version of the Debian release, or 99 if it cannot be determined."""
    release = Path("/etc/os-release")
    for line in release.read_text(encoding="utf-8").splitlines() if release.exists() else []:
        if line.startswith("VERSION_ID="):
            number = line.partition("=")[2].strip('"').partition(".")[0]
            return int(number) if number.isdigit() else 99
    return 99


def apt_install(package: str, advice: str) -> None:
    """Install one package.

    Without systemd, RUNLEVEL=1 keeps the package from starting dockerd, which the lab does itself.
    """
    env = APT_ENVIRONMENT if machine.has_systemd() else {**APT_ENVIRONMENT, "RUNLEVEL": "1"}
    command = ["apt-get", "install", "-y", "-q", "--no-install-recommends", package]
    run_checked(command, timeout=INSTALL_TIMEOUT_SECONDS, advice=advice, env=env)


def start_dockerd() -> str:
    """Start dockerd with systemd or as a detached process, and return its version once it responds."""
    log = get_state_directory() / "dockerd.log"
    if machine.has_systemd():
        advice = "Run `journalctl -u docker` for details"
        run_checked(["systemctl", "enable", "--now", "docker.service"], timeout=START_TIMEOUT_SECONDS, advice=advice)
    else:
        remove_stale_pidfile()
        start_detached(build_dockerd_command(), log)
    return wait_until(
        get_version,
        description="Docker Engine responds",
        timeout=START_TIMEOUT_SECONDS,
        advice=lambda: f"Last lines of {log}:\n{read_log_tail(log)}",
    )


def build_dockerd_command() -> list[str | Path]:
    """Build the dockerd command for a machine without systemd. It uses the default data directory and socket."""
    command: list[str | Path] = ["dockerd", "--host", SOCKET, "--pidfile", PIDFILE]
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
    except LabError as error:
        print(error, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
