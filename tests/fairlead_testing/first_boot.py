"""Simulates a server's first boot in a directory, to run the scripts that `fairlead provision` renders.

System programs are stubs. Time advances when the script sleeps: `later[n]` runs at the n-th sleep, and the server is
powered off after the last sleep.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

REAL_PROGRAMS = ("cat", "chmod", "cut", "env", "head", "sed", "ln", "mkdir", "rm", "rmdir", "sh", "wc")
MAX_SLEEPS = 20
STUB_PROGRAMS = {
    "uname": '[ "$1" = -m ] && echo x86_64 || cat "$SERVER/name"',
    "sleep": f"""
echo >>"$SERVER/sleeps"
now=$(wc -l <"$SERVER/sleeps")
[ ! -e "$SERVER/later/$now" ] || . "$SERVER/later/$now"
[ "$now" -lt {MAX_SLEEPS} ] || kill -9 0""",
    "docker": """
[ -e "$SERVER/engine" ] || exit 1
case "$1 $2" in
  "inspect --type") cat "$SERVER/agent" 2>/dev/null ;;
  "rm --force") rm -f "$SERVER/agent" ;;
  "image inspect") exit 1 ;;
  "pull "*) [ -e "$SERVER/network" ] ;;
  "run -d") [ ! -e "$SERVER/agent" ] && echo running >"$SERVER/agent" ;;
esac""",
    "dpkg": "",
    "apt-cache": '[ "$1" = policy ] && echo "  Candidate: 26.1.5" || echo docker-cli - the command',
    "apt-get": """
[ -e "$SERVER/network" ] || exit 100
case "$*" in *install*docker.io*docker-cli) ln -s docker.deb "$SERVER/bin/docker"; : >"$SERVER/engine" ;; esac""",
    "systemctl": "",
}
STUB_PRELUDE = """#!/bin/sh
echo "${0##*/} $*" >>"$SERVER/calls"
env >>"$SERVER/environments"
moment=$(wc -l <"$SERVER/calls")
[ "$moment before" != "$POWER_FAILS" ] || kill -9 0
"""


@dataclass
class FirstBoot:
    """A simulated server that runs a provisioning script against stub programs.

    `has` lists what exists from the start: "network", "docker" (the program), "engine" (Docker responds) and "systemd".
    """

    root: Path
    name: str = "web-1"
    has: tuple[str, ...] = ("network", "docker", "engine")
    later: dict[int, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        (self.root / "bin").mkdir(parents=True)
        (self.root / "later").mkdir()
        for program in REAL_PROGRAMS:
            (self.root / "bin" / program).symlink_to(str(shutil.which(program)))
        for program, body in STUB_PROGRAMS.items():
            installed = program != "docker" or "docker" in self.has
            path = self.root / "bin" / (program if installed else f"{program}.deb")
            # The body runs in a subshell, so that the power can still fail after the body exits.
            after = '[ "$moment after" != "$POWER_FAILS" ] || kill -9 0'
            path.write_text(f"{STUB_PRELUDE}({body or ':'}\n)\nended=$?\n{after}\nexit $ended\n")
            path.chmod(0o755)
        for feature in {"network", "engine"} & set(self.has):
            (self.root / feature).touch()
        (self.root / "name").write_text(self.name)
        if "systemd" in self.has:
            (self.root / "run/systemd/system").mkdir(parents=True)
            (self.root / "etc/systemd/system").mkdir(parents=True)
        for sleep, command in self.later.items():
            (self.root / "later" / str(sleep)).write_text(command)

    def rebase_paths(self, text: str) -> str:
        """Rewrite the /etc, /run and /var paths in the text to point into the simulated server."""
        return re.sub(r"(?<![\w:/.}])/(etc|run|var)/", rf"{self.root}/\1/", text)

    def run(self, script: str, power_fails: str = "") -> subprocess.CompletedProcess[str]:
        """Run a shell script on the server.

        `power_fails` set to "3 before" or "3 after" kills all processes before or after the third call of a stub
        program.
        """
        env = {"PATH": str(self.root / "bin"), "SERVER": str(self.root), "POWER_FAILS": power_fails}
        return subprocess.run(
            [str(self.root / "bin" / "sh")],
            input=self.rebase_paths(script),
            env=env,
            cwd=self.root,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
            start_new_session=True,
        )

    def put(self, path: str, content: str) -> None:
        """Write a file, as the cloud provider's tool does before any script runs."""
        target = Path(self.rebase_paths(path))
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(self.rebase_paths(content))

    def file(self, path: str) -> Path:
        return Path(self.rebase_paths(path))

    def calls(self, start: str) -> list[str]:
        """Return the recorded program calls that begin with `start`."""
        calls = self.root / "calls"
        return [line for line in calls.read_text().splitlines() if line.startswith(start)] if calls.exists() else []

    def switch_off(self) -> None:
        """Discard the state that a power cycle loses. The agent stays, because Docker restarts it."""
        for log_name in ("calls", "sleeps"):
            (self.root / log_name).unlink(missing_ok=True)

    @property
    def world_readable_text(self) -> str:
        """The arguments and environments of all calls, which other users of the server can read."""
        return (self.root / "calls").read_text() + (self.root / "environments").read_text()
