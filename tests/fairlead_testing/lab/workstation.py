"""An unprivileged user with Fairlead from a wheel, who reaches bare lab servers through a jump host and sudo."""

import json
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
import threading
import time
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.lab import down, product_cli, ssh_servers
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import POD, ROOT
from fairlead_testing.lab.server_disks import DISK_MEBIBYTES, create_disk, remove_disk
from fairlead_testing.lab.systemd_servers import create_servers, run_on_server
from suites import report_progress

PASSWORD = "it's a $ecret \\n"
TIMEOUT_SECONDS = 1200


def run_as_root(*command):
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@dataclass(frozen=True)
class Workstation:
    """The user's home directory, which has `password`, the sample pod, and `venv` with `fairlead.tar` or `clone`."""

    home: Path
    name: str
    groups: tuple[int, ...] = ()

    def start(self, line, **options):
        env = {
            "HOME": str(self.home),
            # The installer of an older release puts kubectl in released/bin, and asks the user to add it to the PATH.
            "PATH": f"{self.home}/venv/bin:{self.home}/clone/.venv/bin:{self.home}/released/bin:/usr/bin:/bin",
            "LANG": "C.UTF-8",
            "FAIRLEAD_DEBUG": "1",
        }
        account = {"user": self.name, "group": self.name, "extra_groups": self.groups}
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return subprocess.Popen(
            ["sh", "-c", f"exec env --default-signal {line}"],
            cwd=self.home,
            env=env,
            text=True,
            **account,
            **(streams | options),
        )

    def run(self, line, code=0, is_quiet=False):
        """Run a command, and return its output, or its errors if it is expected to fail."""
        output, errors = self._run(line, code, is_quiet)
        return errors if code else output

    def json(self, line, code=0):
        return json.loads(self._run(f"{line} -o json", code, is_quiet=True)[0])

    def read_output(self, line):
        """Return the output and errors of a command, even if it fails."""
        return self.start(f"timeout 60 {line} 2>&1").communicate()[0]

    def _run(self, line, code, is_quiet):
        print(f"{time.strftime('%X')} $ {line}", flush=True)
        with self.start(line) as process:
            try:
                output, errors = process.communicate(timeout=TIMEOUT_SECONDS)
            finally:
                process.kill()
        print(errors + ("" if is_quiet else output[-4000:]), end="", flush=True)
        assert process.returncode == code, errors or output
        report_progress()  # One fixture can run several long commands.
        return output, errors

    def interrupt(self, line, text, number=signal.SIGKILL, when=lambda: True):
        """Send a signal to a command and its SSH connections once it has printed `text` and `when()` is true."""
        with self.start(line, start_new_session=True) as process:
            deadline = threading.Timer(TIMEOUT_SECONDS, process.kill)
            deadline.start()
            try:
                for progress in process.stderr:
                    print(progress, end="", flush=True)
                    if text in progress:
                        wait_until(
                            lambda: process.poll() is not None or when(),
                            description=f"{text} has begun",
                            timeout=300,
                            advice=str,
                        )
                        assert process.poll() is None, process.stderr.read()
                        os.killpg(process.pid, number)
                        return process.wait(60)
            finally:
                deadline.cancel()
        raise AssertionError(f"`{line}` never printed {text!r}")


def install_wheel(home, source=ROOT, venv="venv"):
    """Install the wheel with the dependencies of this environment, whose interpreter the user may be unable to read."""
    python = Path(sys._base_executable).resolve()
    if subprocess.call(["test", "-x", python], user=home.owner(), group=home.group(), extra_groups=[]):
        python = Path(f"/usr/bin/python3.{sys.version_info.minor}")
    run_as_root(python, "-m", "venv", "--without-pip", home / venv)
    [packages] = home.glob(f"{venv}/lib/*/site-packages")
    shutil.copytree(
        sysconfig.get_path("purelib"),
        packages,
        ignore=shutil.ignore_patterns("*fairlead*", "playwright", "mypy*"),
        dirs_exist_ok=True,
    )
    pip = (sys.executable, "-m", "pip", "--quiet")
    run_as_root(*pip, "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", home / venv, source)
    run_as_root(*pip, "--python", home / venv / "bin/python", "install", "--no-deps", *home.glob(f"{venv}/*.whl"))


def create_bundle(fairlead, out, release="", options=()):
    """Create a bundle from source with the `fairlead` executable of any version."""
    release = release or load_recipes(ROOT).release
    run_as_root(fairlead, "bundle", "create", "--kubernetes", release, "--from", "source", "--out", out, *options)


def provide_wheel_and_bundle(home, bundle_options=()):
    create_bundle(product_cli.find_executable("fairlead"), home / "fairlead.tar", options=bundle_options)
    install_wheel(home)


def grant_ssh_access(home, lab, has_jump_host=True):
    """Let the user log in to the lab's current servers, on which sudo requires the password."""
    (home / ".ssh").mkdir(exist_ok=True)
    for name in ("ssh_key", "known_hosts"):
        shutil.copy(lab.directory / name, home / ".ssh")
    config = ssh_servers.get_config_path(lab).read_text().replace(str(lab.directory), "~/.ssh")
    jump_host = f"Host * !{lab.nodes[-1]}\n  ProxyJump {lab.nodes[-1]}\n" if has_jump_host else ""
    (home / ".ssh/config").write_text(jump_host + config)
    run_as_root("chown", "-R", f"{_get_user_name(lab)}:", home / ".ssh")
    for node in lab.nodes:
        docker.run("exec", "-i", node, "chpasswd", stdin=f"admin:{PASSWORD}\n")
        run_on_server(node, "echo 'admin ALL=(ALL) ALL' >/etc/sudoers.d/admin; sed -i '1i echo Welcome' ~admin/.bashrc")


def _prepare(home, lab, provide_fairlead, has_jump_host, disk_mebibytes):
    for node in lab.nodes:
        create_disk(lab, node, disk_mebibytes)
    create_servers(lab)
    provide_fairlead(home)
    grant_ssh_access(home, lab, has_jump_host)
    (home / "password").write_text(f"{PASSWORD}\n")
    shutil.copy(POD, home)
    run_as_root("chown", "-R", f"{_get_user_name(lab)}:", home)


@contextmanager
def open_workstation(
    lab: Lab,
    provide_fairlead=provide_wheel_and_bundle,
    create_networks=lambda lab: None,
    has_jump_host=True,
    disk_mebibytes=DISK_MEBIBYTES,
):
    """Create the user and the servers. The last server is the jump host. FAIRLEAD_KEEP_LABS keeps and reuses both."""
    keep = bool(os.environ.get("FAIRLEAD_KEEP_LABS"))
    name = _get_user_name(lab)
    home = Path(os.path.expanduser(f"~{name}"))  # noqa: PTH111  # no error for an unknown user
    try:
        if not (keep and lab.directory.exists() and (home / "password").exists()):
            _remove(lab)
            home = Path(tempfile.mkdtemp(prefix="workstation-", dir="/var/tmp"))
            run_as_root("useradd", "--user-group", "--no-create-home", "--shell=/bin/sh", f"--home-dir={home}", name)
            shutil.chown(home, name, name)
            create_networks(lab)
            _prepare(home, lab, provide_fairlead, has_jump_host, disk_mebibytes)
        yield Workstation(home, name)
    finally:
        if not keep:
            _remove(lab)


def _get_user_name(lab):
    return f"fairlead-test-{lab.name}"


def _remove(lab):
    down.remove_lab(lab)
    for node in lab.nodes:
        remove_disk(node)
    subprocess.run(
        ["userdel", "--force", "--remove", _get_user_name(lab)], capture_output=True, timeout=120, check=False
    )
