"""Servers for the unit tests of `fairlead install`: only their facts, or a directory in which `deploy/install` runs."""

import json
import os
import re
import shlex
import shutil
import subprocess
from types import SimpleNamespace

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.install import hosts
from fairlead_cli.install.checks import GIB
from fairlead_cli.install.facts import Server, parse_facts

SUITABLE = {
    "system": "Linux",
    "machine": "x86_64",
    "cpus": 2,
    "memory_kib": 4 * GIB,
    "free_kib": 30 * GIB,
    "docker_free_kib": 30 * GIB,
    "programs": "apt-get docker flock",
    "docker_version": "26.1.5+dfsg1",
}
CONTROLLER = {
    "controller_state": "running",
    "controller_image": "fairlead/controller:0.7.0",
    "controller_fleet": "ours 192.0.2.1:7071",
    "has_controller_data": 1,
    "has_database": 1,
    "has_standard_mount": 1,
    "ports": "7070 7071 7072",
}
MIGRATION = "UPDATE alembic_version SET version_num = 'future'"
REAL_PROGRAMS = "awk basename cat cut date find grep head mkdir mv readlink rm rmdir sed sh sort touch"
SYSTEM_PATH = re.compile(r"(?<!\w)(?=/(bin|boot|etc|home|lib|mnt|opt|proc|root|run|sbin|snap|srv|sys|tmp|usr|var)\b)")


def build_server(number=1, host=None, **facts):
    """Return the suitable server web-NUMBER, with changed `facts`. Its default host prints nothing."""
    name = f"web-{number}"
    own = {"hostname": name, "machine_id": f"id{number}", "address": f"192.0.2.{number}"}
    lines = (f"{key}={value}" for key, value in (SUITABLE | own | facts).items())
    host = host or SimpleNamespace(
        name=name,
        target=name,
        local_address="",
        client_address="",
        local_port="22",
        read=lambda *call: "",
        find_public_name=lambda: name,
    )
    return Server(host, parse_facts("\n".join(lines)))


def parse_firewall_advice(errors, program):
    """Return the `ufw` or `firewall-cmd` commands in a command's errors by server, without `sudo`."""
    sections = re.findall(r"^  (.+?) \(firewall\):.*((?:\n    .*)*)", errors, re.MULTILINE)
    return {name: re.findall(rf"^ +(?:sudo )?({program} .*)", text, re.MULTILINE) for name, text in sections}


def render_failing_controller(image, sql=MIGRATION):
    """Return the Dockerfile of a controller that changes its database and then exits."""
    script = f"""import sqlite3, sys
sqlite3.connect('/var/lib/fairlead-controller/fairlead.db').executescript({sql!r})
sys.exit('failed after the migration')"""
    return f"FROM {image}\nENTRYPOINT {json.dumps(['/opt/fairlead/bin/python', '-c', script])}\n"


def write_programs(directory, real="", stubs=()):
    """Fill a directory for PATH with links to the `real` programs, and with shell scripts by name."""
    directory.mkdir(exist_ok=True)
    for name in real.split():
        (directory / name).symlink_to(shutil.which(name))
    for name, body in dict(stubs).items():
        (directory / name).unlink(missing_ok=True)  # never write through a link to a real program
        (directory / name).write_text(f"#!/bin/sh\n{body}\n")
        (directory / name).chmod(0o755)


class DirectoryHost:
    """A `Host` whose system directories, including those that the scripts add to PATH, are below `root`."""

    name = target = "web-1"

    def __init__(self, root, stubs=()):
        self.root = root
        # A test cannot set a birth time, so `stat -c %W` reports the modification time.
        stat = f'shift 2; exec {shutil.which("stat")} -c %Y "$@"'
        write_programs(root / "bin", REAL_PROGRAMS, {"stat": stat, "mountpoint": "exit 1", **dict(stubs)})
        self.put("/proc/self/mountinfo")

    def locate(self, path):
        return self.root / path.lstrip("/")

    def put(self, path, content="", born_at=0):
        """Write a file, and set its birth time and that of its directory."""
        file = self.locate(path)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content)
        for entry in (file, file.parent):
            os.utime(entry, (born_at, born_at))

    def read(self, *call):
        script = SYSTEM_PATH.sub(str(self.root), f"{hosts._read_functions()}\n{shlex.join(call)}")
        env = {"PATH": str(self.root / "bin")}
        result = subprocess.run(
            ["sh", "-euc", script], env=env, cwd=self.root, capture_output=True, text=True, timeout=60, check=False
        )
        if result.returncode:
            raise StepError(result.stderr, "")
        return result.stdout.replace(str(self.root), "").strip()

    def change(self, report, *call):
        return self.read(*call)
