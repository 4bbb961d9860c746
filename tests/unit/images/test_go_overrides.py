"""A pinned Go module is compiled from a copy in which some files are removed or replaced with overrides."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_cli.builder.cache import walk_files
from fairlead_cli.builder.go import build, overrides
from fairlead_cli.builder.recipe import GoModule, Substitution, TrimmedModule
from fairlead_cli.images.errors import ImageError

OVERRIDE_FILE = "ours/_instead/tool/cloud/absent.go"


@pytest.fixture
def place(tmp_path: Path) -> Path:
    upstream_files = (
        f"theirs/{name}" for name in ("main.go", "main_test.go", "big.go", "cloud/a/b.go", "kept/cloud/c.go")
    )
    for name in ("ours/go.mod", "ours/go.sum", "ours/module.toml", OVERRIDE_FILE, *upstream_files):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    return tmp_path


def make_module_without(*paths: str) -> GoModule:
    trimmed = {"tool": TrimmedModule(package="example.com/tool", without=paths)}
    return GoModule(cgo=False, binaries={"tool": "example.com/tool"}, trimmed=trimmed)


def test_staged_module_has_remaining_files_and_overrides(place: Path) -> None:
    overrides.stage_trimmed_module(
        make_module_without("cloud", "big.go"), place / "ours", lambda _: place / "theirs", place / "out"
    )
    copy = place / "out/_instead/tool"
    assert {str(path.relative_to(copy)) for path in walk_files(copy)} == {
        "main.go",
        "kept/cloud/c.go",
        "cloud/absent.go",
    }
    assert b"replace example.com/tool => ./_instead/tool" in (place / "out/go.mod").read_bytes()
    assert not (place / "ours/go.mod").read_bytes()


def test_missing_excluded_path_is_reported(place: Path) -> None:
    with pytest.raises(ImageError, match="exclude moved"):
        overrides.stage_trimmed_module(
            make_module_without("cloud", "moved"), place / "ours", lambda _: place / "theirs", place / "out"
        )


def stage_with_substitution(place: Path, source: str, file: str = "main.go", until: str = "") -> str:
    (place / "theirs/main.go").write_text(source, encoding="utf-8")
    trimmed = TrimmedModule(
        package="example.com/tool", substitutions=(Substitution(file=file, old="old", until=until, new="new"),)
    )
    module = GoModule(cgo=False, binaries={"tool": "example.com/tool"}, trimmed={"tool": trimmed})
    overrides.stage_trimmed_module(module, place / "ours", lambda _: place / "theirs", place / "out")
    return (place / "out/_instead/tool/main.go").read_text(encoding="utf-8")


def test_substitution_changes_only_the_copy(place: Path) -> None:
    assert stage_with_substitution(place, "the old line") == "the new line"
    assert (place / "theirs/main.go").read_bytes() == b"the old line"


@pytest.mark.parametrize(("source", "file"), [("other", "main.go"), ("old old", "main.go"), ("old", "moved.go")])
def test_substitution_must_match_exactly_once(place: Path, source: str, file: str) -> None:
    with pytest.raises(ImageError, match=file):
        stage_with_substitution(place, source, file)


def test_substitution_extends_to_the_next_occurrence_of_its_end(place: Path) -> None:
    assert stage_with_substitution(place, "a; old b; c;", until=";") == "a; new c;"


def test_end_of_a_substitution_must_follow_its_start(place: Path) -> None:
    with pytest.raises(ImageError, match="does not follow"):
        stage_with_substitution(place, "a; old b", until=";")


def test_changed_override_changes_module_key(place: Path) -> None:
    arguments = make_module_without("cloud"), place / "ours", "amd64"
    before = build.compute_module_key(*arguments)
    (place / OVERRIDE_FILE).write_bytes(b"package cloud")
    assert build.compute_module_key(*arguments) != before
