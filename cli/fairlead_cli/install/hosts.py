"""Runs the functions in `deploy/install` as root on a server, through the system's `ssh` or on this machine.

Scripts, their arguments and the sudo password are sent on standard input, so no process list or sudo log shows them.
"""

from __future__ import annotations

import re
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from functools import cache
from getpass import getpass
from itertools import chain
from pathlib import Path
from threading import Event
from typing import IO

from fairlead_cli.bringup.processes import CHILDREN, CommandResult, InputWriter, StepError, try_command
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.framework.prompts import is_interactive
from fairlead_cli.system import shipped_files
from fairlead_cli.system.child_process import read_output_lines, start_process
from fairlead_wire.errors import Invalid, Missing, Problem, Refused
from fairlead_wire.util.terminal_text import escape_controls
from fairlead_wire.util.text_files import read_text

CALL_TIMEOUT_SECONDS = 300.0
CHANGE_TIMEOUT_SECONDS = 4 * 3600.0  # a build from source on a small server, or the wait for one
LOGIN_TIMEOUT_SECONDS = 300.0  # a user may have to check a host key
SUDO_TIMEOUT_SECONDS = 120.0
PASSWORD_ATTEMPTS = 3
SSH_FAILURE = 255
RESUME_ADVICE = "Fix the cause, then run the same command again to resume"
_MARKER = "fairlead-begin"
_READY = "fairlead-ready"
_INTERPRETER = (
    f'echo {_READY}; while read -r l && [ "$l" != {_MARKER} ]; do :; done; '
    f'IFS= read -r s && echo {_MARKER} && eval "$(printf %b "$s")"'
)
"""Runs the line after the marker. It skips a password that sudo did not read, and marks the end of login messages."""
_SESSION_OPTIONS = ("-T", "-a", "-x", "-oRemoteCommand=none", "-oClearAllForwardings=yes", "-oPermitLocalCommand=no")
_TARGET_PATTERN = re.compile(r"\w[\w.@:/%+\[\]-]*")


@dataclass(eq=False)
class Host:
    """A server. `target` is its SSH destination, or empty for this machine.

    `ssh` is the command up to the destination. `local_address` and `local_port` are the server's own end of the SSH
    connection, and `client_address` is the other end as the server sees it.
    """

    target: str = ""
    ssh: tuple[str, ...] = ()
    local_address: str = ""
    sudo: tuple[str, ...] = ()
    password: str = field(default="", repr=False)
    client_address: str = ""
    local_port: str = "22"

    @property
    def name(self) -> str:
        """The server's name in messages."""
        return self.target or "this server"

    def read(self, *call: str) -> str:
        """Run a function that changes nothing, and return its output. Raises StepError."""
        return self._run(shlex.join(call), CALL_TIMEOUT_SECONDS)

    def change(self, report: ReportStatus, *call: str, write_input: InputWriter | None = None) -> str:
        """Run a function once no other change runs on the server, and return its output. Raises StepError."""
        script = f"lock_server; echo {_MARKER}; {shlex.join(call)}"
        return self._run(script, CHANGE_TIMEOUT_SECONDS, report, write_input)

    def change_unlocked(self, report: ReportStatus, *call: str) -> str:
        """Run a function that has its own lock, concurrently with other changes. Raises StepError."""
        return self._run(shlex.join(call), CHANGE_TIMEOUT_SECONDS, report)

    def wrap_command(self, *command: str) -> list[str]:
        """Return the local command that runs a command on the server. It fails if the shared connection is lost."""
        options = (*_SESSION_OPTIONS, "-oControlMaster=no", "-oProxyCommand=false")
        return [*self.ssh, *options, "--", self.target, shlex.join(command)] if self.target else list(command)

    def find_public_name(self) -> str:
        """Return the hostname or IP address to which `ssh` connects, or an empty string for this machine."""
        return self._read_ssh_settings().get("hostname", "")

    def has_jump_host(self) -> bool:
        """Return whether `ssh` connects through a jump host or a proxy command."""
        return not self._read_ssh_settings().keys().isdisjoint(("proxyjump", "proxycommand"))

    def forward_port(self, local_port: int, destination: str) -> bool:
        """Forward a loopback port to a HOST:PORT until the connection closes, and return whether that worked."""
        forwarding = f"-L127.0.0.1:{local_port}:{destination}"
        return try_command([*self.ssh, "-Fnone", "-Oforward", forwarding, "--", self.target], timeout=30).ok

    def format_tunnel_command(self, destinations: Mapping[int, str]) -> str:
        """Return the command with which a user forwards each local port to a HOST:PORT through the server."""
        forwardings = (f"-L{port}:{destination}" for port, destination in destinations.items())
        return shlex.join(
            (*self.ssh[: self.ssh.index("-S")], "-oServerAliveInterval=15", "-N", *forwardings, self.target)
        )

    def _read_ssh_settings(self) -> dict[str, str]:
        settings = try_command([*self.ssh, "-G", "--", self.target], timeout=30).output if self.target else ""
        return dict(re.findall(r"^(\w+) (.+)$", settings, re.MULTILINE))

    def _run(
        self, call: str, timeout: float, report: ReportStatus | None = None, write_input: InputWriter | None = None
    ) -> str:
        script = f"set -eu\n{_read_functions()}\n{call}".replace("\\", "\\\\").replace("\n", "\\n")
        is_ready = Event()

        def write_script(stream: IO[bytes]) -> None:
            if self.password:
                stream.write(f"{self.password}\n".encode())
                stream.flush()
                # sudo-rs before 0.2.8 discards any input that arrives together with the password.
                if not is_ready.wait(SUDO_TIMEOUT_SECONDS):
                    return
            stream.write(f"{_MARKER}\n{script}\n".encode())
            if write_input:
                write_input(stream)

        def follow_output(line: str) -> None:
            if line.endswith(_READY):
                is_ready.set()
            elif report and line.startswith("status: "):
                report(escape_controls(line.removeprefix("status: ")))

        command = self.wrap_command(*self.sudo, "sh", "-c", _INTERPRETER)
        result = try_command(command, timeout=timeout, write_input=write_script, on_line=follow_output)
        if self.target and result.code == SSH_FAILURE:
            raise StepError(f"lost the SSH connection to {self.target}", "Run the same command again to resume")
        if not result.ok:
            reason = replace(result, output="").last_message  # the output can contain a key
            raise StepError(f"a step failed on {self.name}: {reason.rstrip('.')}", RESUME_ADVICE)
        return re.sub(r"(?m)^status: .*\n", "", result.output.rpartition(f"{_MARKER}\n")[2]).strip()


@cache
def _read_functions() -> str:
    paths = sorted(shipped_files.INSTALL.glob("*.sh"), key=lambda path: (path.stem != "common", path.stem))
    return "".join(path.read_text(encoding="utf-8") for path in paths)


@contextmanager
def connect_hosts(targets: Sequence[str], config: Path | None, password_file: Path | None) -> Iterator[list[Host]]:
    """Log in to each server in turn, so that prompts do not overlap. Raises `Refused` with every failed server."""
    if invalid := [target for target in targets if not _TARGET_PATTERN.fullmatch(target)]:
        raise Invalid(f"{invalid[0]!r} is not an SSH destination.", "Use HOST, USER@HOST or ssh://USER@HOST:PORT.")
    if targets and not shutil.which("ssh"):
        raise Missing("`ssh` is not installed.", "Install the OpenSSH client.")
    password = re.split("[\r\n]", read_text(password_file))[0] if password_file else ""
    hosts, problems = [], []
    with ExitStack() as stack:
        # The default directory on macOS is too long for the path of a socket.
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="fairlead-", dir="/tmp"))
        for number, target in enumerate(targets or [""]):
            host = Host(target, ("ssh", *(("-F", str(config)) if config else ()), "-S", f"{directory}/{number}"))
            if failure := (target and _log_in(host, stack)) or _become_root(host, password):
                problems.append(Problem(host.name, failure))
            hosts.append(host)
            password = host.password or password
        if problems:
            next_step = "Check that `ssh HOST` works, and that its user is root or may use sudo."
            raise Refused("Cannot run commands as root on every server. Nothing was changed.", next_step, problems)
        yield hosts


def _log_in(host: Host, stack: ExitStack) -> str:
    """Open the connection that later commands share, and return the reason if that fails.

    The connection closes with its standard input, so it ends with this process, even after SIGKILL.
    """
    options = ("-oControlMaster=yes", "-oControlPersist=no", "-oConnectTimeout=20", "-oServerAliveInterval=15")
    script = f'echo; echo {_MARKER} "$SSH_CONNECTION"; cat >/dev/null'
    errors = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115
    command = [*host.ssh, *_SESSION_OPTIONS, *options, "--", host.target, shlex.join(("sh", "-c", script))]
    process = stack.enter_context(start_process(command, stdin=subprocess.PIPE, stderr=errors))
    stack.callback(process.terminate)
    stack.enter_context(CHILDREN.track(process))
    output = ""
    for line in filter(None, read_output_lines(process, LOGIN_TIMEOUT_SECONDS)):
        if line.startswith(_MARKER):
            host.client_address = "".join(line.split()[1:2]).partition("%")[0]
            host.local_address = "".join(line.split()[3:4])
            host.local_port = "".join(line.split()[4:5]) or host.local_port
            return ""
        output += line
    errors.seek(0)
    lines = filter(None, map(str.strip, (errors.read().decode(errors="replace") + output).splitlines()))
    return " ".join(list(lines)[-3:]) or "the login did not complete"


def _become_root(host: Host, password: str) -> str:
    """Set the host's sudo command and password, and return the reason if it cannot run commands as root."""

    def try_as_root(secret: str = "") -> CommandResult:
        command = host.wrap_command(*host.sudo, "sh", "-c", 'test "$(id -u)" = 0')
        return try_command(command, timeout=CALL_TIMEOUT_SECONDS, stdin=f"{secret}\n")

    # -k ignores a cached password, which could expire during the installation.
    for sudo in ((), ("env", "LC_ALL=C", "sudo", "-k", "-n", "-H")):
        host.sudo = sudo
        if (result := try_as_root()).ok:
            return ""
    if not re.search("(password|authentication) is required", result.errors):
        return result.last_message
    host.sudo = ("sudo", "-k", "-S", "-H", "-p", "")
    prompts = (getpass(f"sudo password on {host.name}: ") for _ in range(PASSWORD_ATTEMPTS * is_interactive()))
    failure = "sudo requires a password. Run the command on a terminal, or use --sudo-password-file."
    for candidate in filter(None, chain([password], prompts)):
        if (result := try_as_root(candidate)).ok:
            host.password = candidate
            return ""
        failure = result.last_message
    return failure
