"""Runs child processes with a timeout, and turns their failures into short errors with advice."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Event, Lock, Thread
from typing import IO

from fairlead_cli.system.child_process import read_output_lines, start_process
from fairlead_wire.errors import FairleadError

InputWriter = Callable[[IO[bytes]], object]


class StepError(FairleadError):
    """A step failed. The error has a short description of the problem and advice on what to do next."""

    def __init__(self, problem: str, advice: str) -> None:
        super().__init__(f"{problem[:1].upper()}{problem[1:]}.", f"{advice.rstrip('.')}." if advice else "")


@dataclass(frozen=True)
class CommandResult:
    """The exit code, standard output and standard error of a finished command."""

    code: int
    output: str
    errors: str

    @property
    def ok(self) -> bool:
        """Whether the exit code is 0."""
        return self.code == 0

    @property
    def last_message(self) -> str:
        """The last line of standard error, or else of standard output, that is not a line of advice."""
        lines = [line.strip() for line in (self.errors or self.output).splitlines() if line.strip(" \t→")]
        lines = [line for line in lines if not line.startswith("→")] or lines
        return lines[-1] if lines else f"exit code {self.code}"


class ChildRegistry:
    """Tracks running child processes so that Ctrl-C can terminate them.

    Once `stopping` is set, no new one may start.
    """

    def __init__(self) -> None:
        self._running: set[subprocess.Popen[str]] = set()
        self._lock = Lock()
        self.stopping = Event()

    @contextmanager
    def track(self, process: subprocess.Popen[str]) -> Iterator[None]:
        """Keep a process registered inside the block."""
        with self._lock:
            self._running.add(process)
        try:
            yield
        finally:
            with self._lock:
                self._running.discard(process)

    def stop(self) -> None:
        """Set `stopping` and terminate every registered process."""
        self.stopping.set()
        with self._lock:
            for process in self._running:
                with suppress(PermissionError):  # sudo
                    process.terminate()


CHILDREN = ChildRegistry()


def try_command(
    command: Sequence[str | Path],
    *,
    timeout: float,
    stdin: str | None = None,
    stdin_file: Path | None = None,
    env: Mapping[str, str] | None = None,
    on_line: Callable[[str], None] | None = None,
    write_input: InputWriter | None = None,
) -> CommandResult:
    """Run a command and return its result, even if it fails. A missing program gives exit code 127, and a timeout 124.

    Standard input is the text `stdin`, the file `stdin_file`, the output of `write_input`, or empty. `on_line` receives
    each line of output as it arrives. Raises StepError if Ctrl-C was pressed.
    """
    raise_if_interrupted()
    with ExitStack() as stack:
        source: int | IO[bytes] = stack.enter_context(stdin_file.open("rb")) if stdin_file else subprocess.DEVNULL
        if write_input:
            source = stack.enter_context(open_pipe(write_input))
        try:
            process = start_process(command, env=env, stdin=source if stdin is None else subprocess.PIPE)
        except FileNotFoundError:
            return CommandResult(127, "", f"{command[0]}: command not found")
        with process, CHILDREN.track(process):
            result = (
                wait_for_result(process, stdin, timeout)
                if on_line is None
                else stream_output(process, on_line, timeout)
            )
    raise_if_interrupted()
    return result


@contextmanager
def open_pipe(write_input: InputWriter) -> Iterator[IO[bytes]]:
    """Yield a pipe that `write_input` fills in another thread. Its error is raised after the block."""
    reading_end, writing_end = os.pipe()
    errors: list[Exception] = []

    def fill() -> None:
        with suppress(BrokenPipeError), os.fdopen(writing_end, "wb") as stream:
            try:
                write_input(stream)
            except BrokenPipeError:  # the process exited early, and its output has the reason
                pass
            except Exception as error:
                errors.append(error)

    # Not joined, because a shared SSH connection can keep the pipe open after the process has exited.
    Thread(target=fill, daemon=True, name="input").start()
    with os.fdopen(reading_end, "rb") as source:
        yield source
    if errors:
        raise errors[0]


def wait_for_result(process: subprocess.Popen[str], stdin: str | None, timeout: float) -> CommandResult:
    """Wait for a process to exit and return its result. Kill it after the timeout."""
    try:
        output, errors = process.communicate(stdin, timeout)
    except subprocess.TimeoutExpired:
        process.kill()
        return build_timeout_result(process, timeout)
    return CommandResult(process.returncode, output, errors)


def stream_output(process: subprocess.Popen[str], on_line: Callable[[str], None], timeout: float) -> CommandResult:
    """Pass each output line of a process to `on_line` and return its result. Kill it after the timeout.

    Standard error is read only after the process has exited.
    """
    assert process.stderr is not None
    lines = []
    for line in read_output_lines(process, timeout):
        if line is not None:
            lines.append(line)
            on_line(line.strip())
    if process.returncode is None:
        process.kill()
        return build_timeout_result(process, timeout)
    return CommandResult(process.returncode, "".join(lines), process.stderr.read())


def build_timeout_result(process: subprocess.Popen[str], timeout: float) -> CommandResult:
    """Build the result of a process that timed out, with the exit code that timeout(1) uses."""
    assert isinstance(process.args, list)
    return CommandResult(124, "", f"{process.args[0]} timed out after {timeout:g} s")


def raise_if_interrupted() -> None:
    """Raise StepError if Ctrl-C was pressed, so that no new work starts."""
    if CHILDREN.stopping.is_set():
        raise StepError("interrupted", "Run the command again to resume")


def run_checked(
    command: Sequence[str | Path],
    *,
    timeout: float,
    advice: str,
    stdin: str | None = None,
    stdin_file: Path | None = None,
    env: Mapping[str, str] | None = None,
) -> str:
    """Run a command and return its output without trailing newlines.

    If it fails, raises StepError with the command's last message and `advice`.
    """
    result = try_command(command, timeout=timeout, stdin=stdin, stdin_file=stdin_file, env=env)
    if not result.ok:
        name = " ".join([Path(command[0]).name, *(str(argument) for argument in command[1:3])])
        raise StepError(f"`{name} …` failed: {result.last_message.rstrip('.')}", advice)
    return result.output.rstrip("\n")


def start_detached(command: Sequence[str | Path], log: Path, env: Mapping[str, str] | None = None) -> int:
    """Start a process in its own session, so that it survives the CLI, and return its PID. It writes to `log`."""
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("ab") as out:
        process = start_process(command, env=env, cwd=Path("/"), stdout=out, stderr=out, new_session=True)
    # Reap the process if it exits before the CLI does. Otherwise it would remain a zombie.
    Thread(target=process.wait, daemon=True, name=f"reap-{process.pid}").start()
    return process.pid


def read_log_tail(log: Path, lines: int = 8) -> str:
    """Return the last lines of a log file, for an error message."""
    if not log.exists():
        return "(no log)"
    return "\n".join(log.read_text(encoding="utf-8", errors="replace").splitlines()[-lines:])
