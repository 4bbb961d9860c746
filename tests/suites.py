"""List and run the test suites that suites.toml defines.

This script uses only the standard library, so a CI job can list the suites without a virtual environment.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from suite_results import PASSED, Result, describe_checkout, is_reproducible, load_results, record_result

if TYPE_CHECKING:
    import pytest

TESTS = Path(__file__).resolve().parent
ROOT = TESTS.parent
REPORTS = ROOT / "build" / "test-results"
RESULTS = REPORTS / "results.json"
RELEASE_GATE = ("fast", "merge", "privileged", "e2e", "release")
"""The suites of `make release-check`: those of `.ci/run`, and `release`."""
FAIRLEAD = str(Path(sys.executable).with_name("fairlead"))
HEARTBEAT_VARIABLE = "FAIRLEAD_TEST_HEARTBEAT"
HEARTBEAT_FILE = os.environ.get(HEARTBEAT_VARIABLE)
NO_PACKAGES_VARIABLE = "FAIRLEAD_TEST_PART_WITHOUT_PACKAGES"
VARYING_VARIABLES = ("PYTEST_ADDOPTS", "FAIRLEAD_SEED", "FAIRLEAD_SCHEDULES", "FAIRLEAD_TEST_DATABASE")
NO_TESTS_SELECTED = 5  # an exit code of pytest
TEARDOWN_SECONDS = 120
LAB_DOWN_SECONDS = 900


@dataclass(frozen=True)
class Part:
    """A named selection of tests with a time budget. The top of suites.toml describes the fields."""

    name: str
    description: str
    budget_minutes: float
    tests: Sequence[str]
    stall_minutes: float = 60
    any_marker: Sequence[str] = ()
    no_marker: Sequence[str] = ()
    except_tests: Sequence[str] = ()
    labs: Sequence[str] = ()
    extra_images: Sequence[str] = ()
    programs: Sequence[str] = ()
    needs_engine: bool = True
    variant: bool = False
    shards: int = 1
    pytest_args: Sequence[str] = ()
    env: dict[str, str] = field(default_factory=dict)

    @property
    def marker_expression(self) -> str:
        """The value for pytest's `-m` option, or an empty string to select all tests."""
        required = [f"({' or '.join(self.any_marker)})"] if self.any_marker else []
        return " and ".join([*required, *(f"not {marker}" for marker in self.no_marker)])

    def selects(self, test_id: str, markers: Collection[str]) -> bool:
        """Return whether this part runs a test. `test_id` is FILE::FUNCTION, relative to tests/."""
        return (
            is_listed(test_id, self.tests)
            and not is_listed(test_id, self.except_tests)
            and (not self.any_marker or any(marker in markers for marker in self.any_marker))
            and not any(marker in markers for marker in self.no_marker)
        )

    def split_into_jobs(self) -> list[Part]:
        """Return the parts that CI runs on separate machines: the shards NAME-1 to NAME-N, or only this part."""
        if self.shards == 1:
            return [self]
        return [
            replace(
                self,
                name=f"{self.name}-{number}",
                budget_minutes=self.budget_minutes / self.shards,
                shards=1,
                pytest_args=[*self.pytest_args, f"--shard={number}/{self.shards}"],
            )
            for number in range(1, self.shards + 1)
        ]


@dataclass(frozen=True)
class Suite:
    """The parts that one make target runs, in order."""

    name: str
    description: str
    parts: Sequence[Part]

    @property
    def target(self) -> str:
        """The make target that runs this suite."""
        return "test" if self.name == "fast" else f"test-{self.name}"


def is_listed(test_id: str, entries: Sequence[str]) -> bool:
    """Return whether a list has a test, its file or one of its directories."""
    return any(test_id == entry or test_id.startswith((f"{entry}/", f"{entry}::")) for entry in entries)


def load_suites() -> list[Suite]:
    """Read suites.toml and return the suites in the order of the file."""
    suites = []
    document = tomllib.loads((TESTS / "suites.toml").read_text(encoding="utf-8"))

    def build_part(name: str, except_part: str = "", **fields: Any) -> Part:
        if except_part:
            suite, part = except_part.split(".")
            fields["except_tests"] = document[suite][part]["tests"]
        return Part(name, **fields)

    for name, table in document.items():
        tables = {name: table} if "tests" in table else table
        parts = [build_part(key, **fields) for key, fields in tables.items() if key != "description"]
        suites.append(Suite(name, table["description"], parts))
    return suites


def index_targets(suites: Sequence[Suite]) -> dict[str, Suite]:
    """Map each NAME of `make test-NAME` to its suite, or to a suite with only the named part."""
    return {
        target.name: target
        for suite in suites
        for target in (suite, *(Suite(part.name, part.description, [part]) for part in suite.parts))
    }


def index_jobs(suites: Sequence[Suite]) -> dict[str, Suite]:
    """Map the name of each CI job, which is a shard or a whole part, to a suite that runs only that job."""
    jobs = (job for suite in suites for part in suite.parts for job in part.split_into_jobs())
    return {job.name: Suite(job.name, job.description, [job]) for job in jobs}


def build_pytest_command(part: Part, extra_args: Sequence[str] = ()) -> list[str]:
    """Return the command line that runs a part and writes its JUnit XML report."""
    return [
        *(sys.executable, "-m", "pytest", "-p", "suites", "--durations=10", "-m", part.marker_expression),
        *(f"--junitxml={REPORTS / part.name}.xml", "-o", f"junit_suite_name={part.name}"),
        *(f"--ignore={TESTS / entry}" for entry in part.except_tests if "::" not in entry),
        *(f"--deselect=tests/{entry}" for entry in part.except_tests if "::" in entry),
        *part.pytest_args,
        *extra_args,
        *(str(TESTS / entry) for entry in part.tests),
    ]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--shard", metavar="K/N", help="Run every Nth of the selected tests, starting with test K.")


def pytest_collection_finish(session: pytest.Session) -> None:
    """Keep only the tests of one shard. Neighboring tests take similar times, so the shards take turns."""
    if shard := session.config.getoption("--shard"):
        number, count = map(int, shard.split("/"))
        session.items = session.items[number - 1 :: count]


def report_progress() -> None:
    """Show `run_until_stalled` that the part does not hang."""
    if HEARTBEAT_FILE:
        os.utime(HEARTBEAT_FILE)


def pytest_runtest_logreport() -> None:
    """Report progress after each phase of a test. pytest loads this hook with `-p suites`."""
    report_progress()


def install_requirements(part: Part) -> bool:
    """Build a part's images and install its programs, so that no test timeout applies. Return whether that worked."""
    installers = (
        ([FAIRLEAD, "images", "build"], part.extra_images),
        ([sys.executable, "-m", "fairlead_testing.programs"], part.programs),
    )
    return all(subprocess.call([*command, *names], cwd=TESTS) == 0 for command, names in installers if names)


def remove_labs(part: Part) -> None:
    """Remove the labs of a part, including any that an interrupted run left behind."""
    from fairlead_testing.lab.server_disks import remove_disks  # needs the virtual environment

    for lab in part.labs:
        command = [FAIRLEAD, "lab", "down", "--name", lab]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=LAB_DOWN_SECONDS)
        remove_disks(lab)


def run_until_stalled(command: Sequence[str], env: dict[str, str], seconds: float) -> int | None:
    """Run a command and return its exit code, or None if it did not touch its heartbeat file for `seconds`.

    A stalled command receives SIGINT first, so that pytest still tears down its fixtures and writes its report.
    """
    with (
        tempfile.NamedTemporaryFile(prefix="heartbeat-") as heartbeat,
        subprocess.Popen(command, cwd=ROOT, env={**env, HEARTBEAT_VARIABLE: heartbeat.name}) as process,
    ):
        try:
            while (remaining := Path(heartbeat.name).stat().st_mtime + seconds - time.time()) > 0:
                with suppress(subprocess.TimeoutExpired):
                    return process.wait(remaining)
            process.send_signal(signal.SIGINT)
            return None
        finally:
            try:
                process.wait(TEARDOWN_SECONDS)
            except subprocess.TimeoutExpired:
                process.kill()


def run_part(part: Part, extra_args: Sequence[str] = ()) -> tuple[int | None, str]:
    """Run a part on fresh labs. Return pytest's exit code, or None if pytest did not finish, and a summary line.

    The result is recorded, unless arguments for pytest or variables may have changed what the part tests.
    """
    factor = float(os.environ.get("FAIRLEAD_BUDGET_FACTOR") or 1)
    budget_minutes, stall_minutes = part.budget_minutes * factor, part.stall_minutes * factor
    (REPORTS / f"{part.name}.xml").unlink(missing_ok=True)
    if not install_requirements(part):
        return None, f"Suite {part.name} failed: its images or programs could not be installed"
    remove_labs(part)
    commit = describe_checkout(ROOT)
    started = time.monotonic()
    is_recorded = not extra_args and not any(map(os.environ.get, VARYING_VARIABLES))

    def record(outcome: str) -> float:
        minutes = (time.monotonic() - started) / 60
        if is_recorded:
            tested = commit if commit == describe_checkout(ROOT) else ""
            finished = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            record_result(RESULTS, part.name, Result(tested, outcome, round(minutes, 1), finished))
        return minutes

    may_use_packages = part.needs_engine or os.environ.get("FAIRLEAD_TEST_DATABASE") == "postgres"
    env = {**part.env, **os.environ, NO_PACKAGES_VARIABLE: "" if may_use_packages else part.name}
    record("aborted")
    try:
        exit_code = run_until_stalled(build_pytest_command(part, extra_args), env, stall_minutes * 60)
    finally:
        if not os.environ.get("FAIRLEAD_KEEP_LABS"):
            remove_labs(part)
    outcome = {0: PASSED, NO_TESTS_SELECTED: "selected no tests", None: "stalled"}.get(exit_code, "failed")
    minutes = record(outcome)
    if exit_code is None:
        return None, f"Suite {part.name} failed: no test progressed for {stall_minutes:g} minutes"
    warning = ", over budget" if minutes > budget_minutes else ""
    return exit_code, f"Suite {part.name} {outcome} in {minutes:.1f} of {budget_minutes:g} minutes{warning}"


def run_suite(suite: Suite, extra_args: Sequence[str] = ()) -> bool:
    """Run all parts of a suite even if one fails, print their summary lines, and return whether the suite passed."""
    exit_codes, summaries = zip(*(run_part(part, extra_args) for part in suite.parts), strict=True)
    print(*summaries, sep="\n", flush=True)
    # An argument such as `-k dns` selects no tests in most parts.
    return {code for code in exit_codes if code != NO_TESTS_SELECTED or not extra_args} == {0}


def check_release(parts: Sequence[Part]) -> bool:
    """Run the parts that have not passed on this commit, print all results, and return whether all have passed."""
    commit = describe_checkout(ROOT)
    if not is_reproducible(commit):
        print("A release check needs a Git checkout without changes. Commit or stash them first.", file=sys.stderr)
        return False
    if variables := [name for name in VARYING_VARIABLES if os.environ.get(name)]:
        print(f"A release check records only default runs. Unset {', '.join(variables)} first.", file=sys.stderr)
        return False

    def has_passed(part: Part) -> bool:
        result = load_results(RESULTS).get(part.name)
        return result is not None and result.has_passed_on(commit)

    for part in parts:
        summary = f"Suite {part.name} has already passed on {commit}" if has_passed(part) else run_part(part)[1]
        print(summary, flush=True)
    print(*format_results(parts), sep="\n")
    if remaining := [part.name for part in parts if not has_passed(part)]:
        print(f"Not passed on {commit}: {', '.join(remaining)}. `make release-check` repeats only these parts.")
        return False
    print(f"All parts have passed on {commit}.")
    return True


def format_results(parts: Sequence[Part]) -> list[str]:
    """Return a table of the parts' latest results, with their total duration."""
    results = load_results(RESULTS)
    row = "{:<18} {:<8} {:<20} {:>7} {:>6}  {}".format
    lines = [row("PART", "RESULT", "COMMIT", "MINUTES", "BUDGET", "FINISHED")]
    total = 0.0
    for part in parts:
        result = results.get(part.name, Result("-", "not run", 0, "-"))
        durations = (result.minutes, part.budget_minutes)
        lines.append(row(part.name, result.outcome, result.commit, *durations, result.finished))
        total += result.minutes
    return [*lines, row("total", "", "", round(total, 1), sum(part.budget_minutes for part in parts), "").rstrip()]


def main() -> int:
    suites = load_suites()
    targets = index_targets(suites)
    jobs = index_jobs(suites)
    parser = argparse.ArgumentParser(description="List and run the test suites.")
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("list", help="Describe all suites and their parts.")
    commands.add_parser("results", help="Show the latest result of each part in this checkout.")
    commands.add_parser("release-check", help="Run the parts of the release gate that have not passed on this commit.")
    commands.add_parser("engine-names", help="Print the suites and parts that need a Docker Engine.")
    matrix = commands.add_parser("matrix", help="Print the names of the CI jobs of suites as JSON.")
    matrix.add_argument("names", nargs="+", choices=targets)
    run = commands.add_parser("run", help="Run one suite, part or shard.")
    run.add_argument("name", choices=targets | jobs)
    run.add_argument("pytest_args", nargs=argparse.REMAINDER, help="Additional arguments for pytest.")
    args = parser.parse_args()

    # A shell starts background jobs with SIGINT ignored. pytest would inherit that and could not be interrupted.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if args.command == "list":
        for suite in targets.values():
            command = f"make {suite.target}" if suite in suites else f"  make {suite.target}"
            print(f"{command:<33} {suite.description}")
    elif args.command == "results":
        print(*format_results([part for suite in suites for part in suite.parts]), sep="\n")
    elif args.command == "matrix":
        print(json.dumps(list(index_jobs([targets[name] for name in args.names]))))
    elif args.command == "engine-names":
        print(*(name for name, suite in (targets | jobs).items() if any(part.needs_engine for part in suite.parts)))
    elif args.command == "release-check":
        return 0 if check_release([part for name in RELEASE_GATE for part in targets[name].parts]) else 1
    else:
        return 0 if run_suite((targets | jobs)[args.name], args.pytest_args) else 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
