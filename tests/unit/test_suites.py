"""Every test is in exactly one part of suites.toml, CI runs all that it can, and the runner stops only stalled runs."""

from __future__ import annotations

import ast
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterable
from itertools import combinations
from pathlib import Path

import pytest
import yaml

import suites
from suites import ROOT, TESTS, Part, Suite, index_targets, load_suites, run_suite, run_until_stalled

SUITES = load_suites()
TARGETS = index_targets(SUITES)
PARTS = [part for suite in SUITES for part in suite.parts]
TIERS = [part for part in PARTS if not part.variant]
MARKERS = ("root", "engine", "browser", "external", "exhaustive", "slow")
MARKER_SETS = [set(markers) for count in range(len(MARKERS) + 1) for markers in combinations(MARKERS, count)]
DIRECTORIES_WITHOUT_LAB = ("unit", "contract", "integration", "simulation")
CI_NAMES = [name or "fast" for name in re.findall(r"^make test(?:-(\S+))?$", (ROOT / ".ci/run").read_text(), re.M)]
CI_PARTS = [part for name in CI_NAMES for part in TARGETS[name].parts]


@pytest.fixture(scope="module")
def lab_test_ids() -> list[str]:
    """FILE::NAME for every test function and class outside the directories that are selected by marker."""
    return [
        f"{path.relative_to(TESTS)}::{node.name}"
        for path in sorted(TESTS.rglob("test_*.py"))
        if path.relative_to(TESTS).parts[0] not in DIRECTORIES_WITHOUT_LAB
        for node in ast.parse(path.read_text(encoding="utf-8")).body
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)
        and node.name.startswith(("test", "Test"))
    ]


def find_misplaced(test_ids: Iterable[str], parts: list[Part], markers: Iterable[str] = ()) -> dict[str, list[str]]:
    """Map each test that is not in exactly one of the parts to the parts that select it."""
    selected = {test_id: [part.name for part in parts if part.selects(test_id, set(markers))] for test_id in test_ids}
    return {test_id: names for test_id, names in selected.items() if len(names) != 1}


def test_every_lab_test_is_in_exactly_one_part(lab_test_ids: list[str]) -> None:
    assert len(lab_test_ids) > 100
    for markers in ((), MARKERS):
        assert find_misplaced(lab_test_ids, TIERS, markers) == {}, "Update tests/suites.toml"


@pytest.mark.parametrize("directory", DIRECTORIES_WITHOUT_LAB)
def test_markers_select_one_part_and_ci_skips_only_external_and_exhaustive_tests(directory: str) -> None:
    test_ids = [f"{directory}/test_new.py::test_something"]
    for markers in MARKER_SETS:
        if directory == "simulation" or "exhaustive" not in markers:
            assert find_misplaced(test_ids, TIERS, markers) == {}, markers
        if not markers & {"browser", "external", "exhaustive"}:
            assert find_misplaced(test_ids, CI_PARTS, markers) == {}, markers


def test_ci_runs_an_external_data_guard_instead_of_the_weekly_part() -> None:
    test_ids = ["integration/test_new.py::test_something"]
    for parts in (TIERS, CI_PARTS):
        assert find_misplaced(test_ids, parts, {"external", "data_guard"}) == {}


def test_a_deferred_file_is_in_one_part_and_ci_runs_only_its_fast_tests() -> None:
    [deferred] = TARGETS["deferred"].parts
    for file in deferred.tests:
        for markers in MARKER_SETS:
            if "exhaustive" not in markers:
                selected = [part.name for part in TIERS if part.selects(f"{file}::test_something", markers)]
                assert selected == ["deferred" if markers else "fast"]
        command = suites.build_pytest_command(*TARGETS["merge"].parts)
        assert (f"--deselect=tests/{file}" if "::" in file else f"--ignore={TESTS / file}") in command


def test_only_simulations_are_exhaustive() -> None:
    marked = [path for path in TESTS.rglob("*.py") if re.search(rb"mark\.exhaustive", path.read_bytes())]
    assert [path for path in marked if not path.is_relative_to(TESTS / "simulation")] == []


def test_pull_requests_run_existing_suites_including_those_of_ci_run() -> None:
    workflow = yaml.safe_load((ROOT / ".github/workflows/ci.yaml").read_text(encoding="utf-8"))
    assert set(CI_NAMES) <= {"fast", *json.loads(workflow["jobs"]["suites"]["with"]["suites"])} <= TARGETS.keys()


def test_a_tag_runs_the_parts_of_the_release_gate() -> None:
    workflow = yaml.safe_load((ROOT / ".github/workflows/release.yaml").read_text(encoding="utf-8"))
    names = json.loads(workflow["jobs"]["release-parts"]["with"]["suites"])
    assert names == [part.name for part in TARGETS["release"].parts]


def test_a_new_end_to_end_file_is_reported() -> None:
    test_id = "end_to_end/test_new.py::test_something"
    assert find_misplaced([test_id], TIERS) == {test_id: []}


def test_a_test_in_two_parts_is_reported() -> None:
    test_id = f"{TARGETS['e2e'].parts[0].tests[0]}::test_something"
    overlapping = Part("overlapping", "", 30, ["end_to_end"])
    assert find_misplaced([test_id], [*TIERS, overlapping]) == {test_id: ["e2e", "overlapping"]}


def test_every_entry_of_a_part_matches_a_test(lab_test_ids: list[str]) -> None:
    known = {*DIRECTORIES_WITHOUT_LAB, *lab_test_ids, *(test_id.partition("::")[0] for test_id in lab_test_ids)}
    for entry in {entry for part in PARTS for entry in part.tests} - known:
        file, _, name = entry.partition("::")
        source = (TESTS / file).read_text(encoding="utf-8")
        assert not name or f"def {name}(" in source, entry


def test_no_name_hides_another_suite_or_part() -> None:
    assert [TARGETS[suite.name] for suite in SUITES] == SUITES
    assert [TARGETS[part.name].parts for part in PARTS] == [[part] for part in PARTS]


@pytest.mark.slow
def test_shards_run_each_selected_test_once(tmp_path: Path) -> None:
    source = "import pytest\n@pytest.mark.parametrize('n', range(6))\ndef test_number(n): pass\n"
    (tmp_path / "test_numbers.py").write_text(source)
    part = Part("numbers", "", 30, [str(tmp_path)], shards=2, pytest_args=["-v", "-k", "not test_number[1]"])
    env = {**os.environ, "PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    shards = []
    for job in part.split_into_jobs():
        command = suites.build_pytest_command(job, [f"--junitxml={tmp_path}/report.xml"])
        result = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=60, check=True)
        shards.append(re.findall(r"\[(\d)\] PASSED", result.stdout))
    assert shards == [["0", "3", "5"], ["2", "4"]]


def test_weekly_workflow_runs_the_shards_instead_of_their_part(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(sys, "argv", ["suites.py", "matrix", "weekly"])
    suites.main()
    jobs = json.loads(capsys.readouterr().out)
    [part] = TARGETS["exhaustive"].parts
    expected = [f"exhaustive-{number}" for number in range(1, part.shards + 1)]
    assert [job for job in jobs if job.startswith("exhaustive")] == expected


def test_the_release_gate_includes_the_merge_gate_and_nothing_that_needs_kvm() -> None:
    assert list(suites.RELEASE_GATE) == [*CI_NAMES, "release"]
    assert {suite.name for suite in SUITES} - set(suites.RELEASE_GATE) == {"weekly", "kvm"}
    assert len(PARTS) <= 35


@pytest.fixture
def checkout(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """A repository in which a part fails while the file `PART.fails` exists, and appends its name to `ran`."""
    script = 'printf "$0" >> ran; test ! -e "$0.fails"'
    monkeypatch.setattr(suites, "build_pytest_command", lambda part, _: ["sh", "-c", script, part.name])
    monkeypatch.setattr(suites, "ROOT", tmp_path)
    for name in suites.VARYING_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    (tmp_path / ".gitignore").write_text("ran\n*.fails\nresults.json\n")
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True, timeout=60)
    commit_all(tmp_path)
    return tmp_path


@pytest.fixture(autouse=True)
def _isolate_results(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(suites, "RESULTS", tmp_path / "results.json")


def commit_all(repository: Path) -> None:
    script = "git add . && git -c user.name=test -c user.email=test@example.com commit --quiet --message test"
    subprocess.run(["sh", "-c", script], cwd=repository, check=True, timeout=60)


def test_the_release_check_resumes_only_on_the_same_commit(checkout: Path) -> None:
    parts = [Part(name, "", 1, []) for name in "abc"]
    (checkout / "b.fails").touch()
    assert not suites.check_release(parts)
    (checkout / "b.fails").unlink()
    assert suites.check_release(parts)
    assert (checkout / "ran").read_text() == "abcb"

    (checkout / "fix").touch()
    assert not suites.check_release(parts)
    commit_all(checkout)
    assert suites.check_release(parts)
    assert (checkout / "ran").read_text() == "abcbabc"


def test_a_pass_with_another_seed_does_not_hide_a_failure(checkout: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    part = Part("a", "", 1, [])
    (checkout / "a.fails").touch()
    suites.run_part(part)
    (checkout / "a.fails").unlink()
    monkeypatch.setenv("FAIRLEAD_SEED", "2")
    suites.run_part(part)
    assert suites.load_results(suites.RESULTS)["a"].outcome == "failed"


def test_a_partial_run_or_one_with_uncommitted_changes_does_not_count_for_a_release(checkout: Path) -> None:
    parts = [Part(name, "", 1, []) for name in "abc"]
    suites.run_part(parts[0])
    suites.run_part(parts[1], ["-k", "dns"])
    (checkout / "change").touch()
    suites.run_part(parts[2])
    (checkout / "change").unlink()
    assert suites.check_release(parts)
    assert (checkout / "ran").read_text() == "abcbc"


@pytest.mark.slow
def test_end_to_end_tests_import_and_find_their_fixtures() -> None:
    """`--setup-plan` resolves fixtures without running them, so this starts no lab."""
    command = [sys.executable, "-m", "pytest", "--setup-plan", "-q", "-p", "no:cacheprovider", "tests/end_to_end"]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=110, check=False)
    assert result.returncode == 0, result.stdout[-4000:] + result.stderr


@pytest.mark.parametrize(
    ("exit_codes", "args", "passes"),
    [("00", [], True), ("10", [], False), ("05", [], False), ("05", ["-k", "dns"], True), ("55", ["-k", "dns"], False)],
)
def test_a_suite_runs_every_part_and_may_exceed_its_budget(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, exit_codes: str, args: list[str], passes: bool
) -> None:
    script = f'printf "$0" >> {tmp_path}/ran; exit "$0"'
    monkeypatch.setattr(suites, "build_pytest_command", lambda part, _: ["sh", "-c", script, part.name])
    assert run_suite(Suite("both", "", [Part(code, "", 0, []) for code in exit_codes]), args) == passes
    assert (tmp_path / "ran").read_text() == exit_codes


@pytest.mark.parametrize("installs_packages", [True, False])
def test_only_a_part_that_installs_the_packages_finds_their_programs(
    monkeypatch: pytest.MonkeyPatch, installs_packages: bool
) -> None:
    script = "from fairlead_testing.packages import find_packaged_program; find_packaged_program('sh')"
    monkeypatch.delenv("FAIRLEAD_TEST_DATABASE", raising=False)
    monkeypatch.setattr(suites, "build_pytest_command", lambda *_: [sys.executable, "-c", script])
    part = Part("a", "", 1, [], needs_engine=installs_packages, env={"PYTHONPATH": str(TESTS)})
    assert suites.run_part(part)[0] == (0 if installs_packages else 1)


def test_the_runner_stops_a_stalled_command(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(suites, "TEARDOWN_SECONDS", 0.1)
    assert run_until_stalled(["sleep", "600"], dict(os.environ), 0.1) is None


def test_the_runner_waits_for_a_command_that_progresses(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first wait expires, but a test has finished during that wait."""

    class SlowProcess(subprocess.Popen[bytes]):
        def __init__(self, command: list[str], cwd: Path, env: dict[str, str]) -> None:
            super().__init__(command, cwd=cwd)
            self.heartbeat = env[suites.HEARTBEAT_VARIABLE]
            patch.setattr(suites, "HEARTBEAT_FILE", self.heartbeat)

        def wait(self, timeout: float | None = None) -> int:
            if heartbeat := vars(self).pop("heartbeat", None):
                os.utime(heartbeat, (0, 0))
                suites.pytest_runtest_logreport()
                raise subprocess.TimeoutExpired(self.args, 600)
            return super().wait(timeout)

    with monkeypatch.context() as patch:
        patch.setattr(subprocess, "Popen", SlowProcess)
        assert run_until_stalled(["sh", "-c", "exit 3"], {}, 600) == 3
