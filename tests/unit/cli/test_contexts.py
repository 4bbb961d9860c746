"""Context files are private and written atomically, and their errors include a next step."""

from __future__ import annotations

import json
import os
import stat
from pathlib import Path

import pytest

from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.contexts import Context
from fairlead_wire.errors import Invalid, Missing

LAB = Context("lab", "127.0.0.1:7071", "f1", "AUTHORITY", "CERTIFICATE", "KEY")


def test_saved_context_is_private_and_loads_unchanged(tmp_path: Path) -> None:
    path = contexts.save(LAB, tmp_path)
    assert path == tmp_path / "contexts" / "lab.json"
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert json.loads(path.read_text()).keys() == {"name", "endpoint", "fleet_id", "authority", "certificate", "key"}
    assert contexts.find("lab", tmp_path) == LAB
    assert [entry.name for entry in path.parent.iterdir()] == ["lab.json"]


def test_repr_hides_private_key() -> None:
    assert "KEY" not in repr(LAB)


def test_the_only_context_is_the_current_one(tmp_path: Path) -> None:
    contexts.save(LAB, tmp_path)
    assert contexts.find("", tmp_path) == LAB


def test_first_context_stays_current_until_another_is_selected(tmp_path: Path) -> None:
    def add_context(name: str, mtime: int) -> None:
        os.utime(contexts.save(Context(name, "h:1", "f", "a", "c", "k"), tmp_path), (mtime, mtime))

    add_context("prod", 20)
    assert contexts.keep_current(tmp_path) == "", "nothing had to be chosen"
    add_context("lab", 10)  # A copied file keeps its older modification time.
    assert contexts.find("", tmp_path).name == "prod"
    contexts.context_path("prod", tmp_path).unlink()
    add_context("spare", 5)
    add_context("abroad", 30)
    assert contexts.current_name(tmp_path) == "spare"
    assert [contexts.keep_current(tmp_path) for _ in range(2)] == ["spare", ""], "the choice is reported only once"
    add_context("prod", 1)
    assert contexts.find("", tmp_path).name == "spare"


def test_use_selects_current_context(tmp_path: Path) -> None:
    for name in ("lab", "prod"):
        contexts.save(Context(name, "h:1", "f", "a", "c", "k"), tmp_path)
    contexts.use("prod", tmp_path)
    assert contexts.current_name(tmp_path) == "prod"
    assert contexts.find("lab", tmp_path).name == "lab"
    assert contexts.names(tmp_path) == ("lab", "prod")


def test_a_context_that_is_removed_is_no_longer_the_current_one(tmp_path: Path) -> None:
    for name in ("lab", "prod"):
        contexts.save(Context(name, "h:1", "f", "a", "c", "k"), tmp_path)
    contexts.use("prod", tmp_path)
    contexts.remove("prod", tmp_path)
    assert (contexts.names(tmp_path), contexts.current_name(tmp_path)) == (("lab",), "lab")
    contexts.save(Context("prod", "h:1", "f", "a", "c", "k"), tmp_path)
    assert contexts.current_name(tmp_path) == "lab", "the new context was never selected"


def test_missing_contexts_error_suggests_lab_up(tmp_path: Path) -> None:
    with pytest.raises(Missing) as caught:
        contexts.find("", tmp_path)
    assert "fairlead lab up" in caught.value.next_step


def test_unknown_context_is_reported(tmp_path: Path) -> None:
    for function in (contexts.find, contexts.use, contexts.remove):
        with pytest.raises(Missing, match="'none'"):
            function("none", tmp_path)


@pytest.mark.parametrize("name", ["", "../lab", "a/b", ".hidden", "a" * 64, "a\n"])
def test_path_like_names_are_rejected(tmp_path: Path, name: str) -> None:
    with pytest.raises(Invalid):
        contexts.context_path(name, tmp_path)


@pytest.mark.parametrize("text", ["", "{", "[]", '{"name": "lab"}', '{"name": 1}', "\x00"])
def test_malformed_file_is_reported_with_its_path(tmp_path: Path, text: str) -> None:
    path = contexts.save(LAB, tmp_path)
    path.write_text(text)
    with pytest.raises(Invalid, match=str(path)):
        contexts.find("lab", tmp_path)


def test_copied_context_takes_its_file_name(tmp_path: Path) -> None:
    path = contexts.save(LAB, tmp_path)
    path.rename(path.with_name("mine.json"))
    assert contexts.find("mine", tmp_path).name == contexts.current_name(tmp_path) == "mine"


def test_config_directory_follows_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert contexts.config_directory({"FAIRLEAD_CONFIG": "/elsewhere"}) == Path("/elsewhere")
    monkeypatch.setenv("HOME", str(tmp_path))
    assert contexts.config_directory({}) == tmp_path / ".config" / "fairlead"
