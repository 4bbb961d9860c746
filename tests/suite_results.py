"""Records the latest complete run of each test part, so that `make release-check` can resume."""

from __future__ import annotations

import json
import subprocess
from dataclasses import asdict, dataclass
from pathlib import Path

PASSED = "passed"
MODIFIED_SUFFIX = "+changes"


@dataclass(frozen=True)
class Result:
    """The outcome of one part. `commit` ends with `MODIFIED_SUFFIX` if the checkout differed from that commit."""

    commit: str
    outcome: str
    minutes: float
    finished: str

    def has_passed_on(self, commit: str) -> bool:
        return (self.commit, self.outcome) == (commit, PASSED) and is_reproducible(commit)


def is_reproducible(commit: str) -> bool:
    """Return whether a result of `describe_checkout` identifies the tested files."""
    return bool(commit) and not commit.endswith(MODIFIED_SUFFIX)


def describe_checkout(root: Path) -> str:
    """Return the commit of a checkout, with a suffix if files differ. Return "" outside Git."""

    def run_git(*arguments: str) -> str:
        command = ["git", "-c", f"safe.directory={root}", *arguments]  # root tests a user's checkout
        return subprocess.run(command, cwd=root, capture_output=True, text=True, timeout=60, check=True).stdout.strip()

    try:
        commit = run_git("rev-parse", "HEAD")[:12]
        return commit + MODIFIED_SUFFIX if run_git("--no-optional-locks", "status", "--porcelain") else commit
    except (OSError, subprocess.CalledProcessError):
        return ""


def load_results(path: Path) -> dict[str, Result]:
    """Return the recorded results by part."""
    records = json.loads(path.read_text(encoding="utf-8")) if path.exists() else {}
    return {name: Result(**fields) for name, fields in records.items()}


def record_result(path: Path, name: str, result: Result) -> None:
    """Replace the result of one part. An interruption leaves the previous file intact."""
    records = {part: asdict(item) for part, item in (load_results(path) | {name: result}).items()}
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(records, indent=2) + "\n", encoding="utf-8")
    temporary.replace(path)
