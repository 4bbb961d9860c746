"""The benchmark lab: three servers with agents and images, and no cluster."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from fairlead_cli.bringup.steps import SetupStep, StepOutcome, run_steps
from fairlead_cli.lab import bringup, down, settings
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.lock import lock_lab
from fairlead_cli.lab.names import Lab

NAME, SERVERS = "bench", 3
SKIPPED_STEPS = ("cluster", "components", "pod", "registry")
SCRIPT_TIMEOUT_SECONDS = 180.0


class StepPrinter:
    """Prints a line when a lab step starts or fails."""

    def on_start(self, step: SetupStep) -> None:
        print(f"   {step.title} …", flush=True)

    def on_status(self, step: SetupStep, text: str) -> None:
        """Ignore a step's progress text."""

    def on_success(self, outcome: StepOutcome) -> None:
        """Ignore the end of a step."""

    def on_failure(self, step: SetupStep) -> None:
        print(f"   {step.title} failed", flush=True)


@contextmanager
def run_lab(keep: bool = False, lab_config: Lab = Lab(NAME, SERVERS)) -> Iterator[Lab]:  # noqa: B008  # never mutated
    """Run a lab for the duration of the block. With `keep`, it is not deleted afterward."""
    settings.save_settings(lab_config)
    with lock_lab(lab_config):
        run_steps([step for step in bringup.build_steps(lab_config) if step.name not in SKIPPED_STEPS], StepPrinter())
    try:
        yield lab_config
    finally:
        if not keep:
            down.remove_lab(lab_config)


def run_script(node: str, text: str) -> str:
    """Run a script on a server and return its output. Raises RuntimeError if it fails."""
    result = docker.try_run("exec", "-i", node, "bash", "-es", timeout=SCRIPT_TIMEOUT_SECONDS, stdin=text)
    if not result.ok:
        raise RuntimeError(f"a script failed on {node}: {result.last_message}")
    return result.output


def get_root_path(node: str) -> Path:
    """Return the path through which this machine's root user reaches a server's root directory."""
    return Path(f"/proc/{docker.run('inspect', '--format', '{{.State.Pid}}', node)}/root")


def find_agent_pid(node: str) -> int:
    """Return the PID of a server's agent in this machine's PID namespace."""
    namespace_pid = int(run_script(node, "docker inspect --format '{{.State.Pid}}' fairlead-agent"))
    pid_namespace = (get_root_path(node).parent / "ns" / "pid").readlink()
    for proc_directory in Path("/proc").glob("[0-9]*"):
        try:
            nspid_lines = [
                line for line in (proc_directory / "status").read_text().splitlines() if line.startswith("NSpid:")
            ]
            is_same_namespace = (proc_directory / "ns" / "pid").readlink() == pid_namespace
        except OSError:
            continue
        if is_same_namespace and nspid_lines and int(nspid_lines[0].split()[-1]) == namespace_pid:
            return int(proc_directory.name)
    raise RuntimeError(f"agent process not found on {node}")
