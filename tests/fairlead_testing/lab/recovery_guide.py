"""Runs the procedures of docs/reference/disaster-recovery.md on lab servers, with the commands from that page."""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from textwrap import dedent

from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.lab.host import docker
from fairlead_testing.doc_pages import ROOT

RESTORE, LOST_QUORUM = "Restore etcd from a snapshot manually", "Recover from quorum loss manually"
STEP_SECONDS = 240.0


def read_steps(heading: str) -> dict[int, str]:
    """Return the shell commands of each numbered step of a section."""
    page = (ROOT / "docs/reference/disaster-recovery.md").read_text("utf-8")
    section = page.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    _, *parts = re.split(r"^(\d+)\. ", section, flags=re.MULTILINE)
    blocks = (re.search(r"```sh\n(.*?)^ *```", text, re.MULTILINE | re.DOTALL) for text in parts[1::2])
    return {int(number): dedent(block[1]) for number, block in zip(parts[::2], blocks, strict=True) if block}


def read_arguments(heading: str, step: int) -> list[list[str]]:
    """Return the arguments of each `fairlead` or `kubectl` command of a step."""
    return [shlex.split(line)[1:] for line in read_steps(heading)[step].splitlines()]


def try_script(node: str, script: str) -> CommandResult:
    """Run a script like pasted text: without `set -e`, so a failed command does not stop the following ones."""
    return docker.run_on_node(node, script, timeout=STEP_SECONDS)


def run_script(nodes: Sequence[str], script: str) -> list[str]:
    """Run a script on all nodes and return the last line that each printed."""
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda node: try_script(node, script), nodes))
    for node, result in zip(nodes, results, strict=True):
        assert result.ok, f"{node}: {script}\n{result.output}{result.errors}"
    return [result.output.strip().rpartition("\n")[2] for result in results]


def copy_snapshot(nodes: Sequence[str], snapshot: Path) -> None:
    """Copy an exported snapshot to where the restore expects it. Its name is the file's stem."""
    run_script(nodes, "mkdir -p /var/lib/etcd/snapshots")
    for node in nodes:
        docker.run("cp", str(snapshot), f"{node}:/var/lib/etcd/snapshots/")


def prepare_restore(nodes: Sequence[str], snapshot: str) -> str:
    """Return steps 1 and 2 of the restore, with real values. Every later step needs them in its shell."""
    steps = read_steps(RESTORE)
    values = {"SNAPSHOT": snapshot, "MEMBERS": ",".join(run_script(nodes, steps[1])), "STARTED": int(time.time())}
    return steps[1] + re.sub(r"(\w+)=.*", lambda line: f"{line[1]}={values[line[1]]}", steps[2])


def restore_etcd(nodes: Sequence[str], snapshot: str, last_step: int = 8) -> None:
    """Follow the restore up to `last_step`, finishing each step on all nodes before the next."""
    steps, shell = read_steps(RESTORE), prepare_restore(nodes, snapshot)
    assert len(set(run_script(nodes, shell + steps[3] + steps[4]))) == 1, "the checksums differ"
    for number in range(5, last_step + 1):
        run_script(nodes, shell + steps[number])


def rebuild_from_survivor(node: str, last_step: int = 4) -> None:
    """Follow the procedure for lost quorum up to `last_step`."""
    steps = read_steps(LOST_QUORUM)
    for number in range(2, last_step + 1):
        run_script([node], steps[1] + steps[number])
