"""Where contexts are stored and found."""

from dataclasses import replace

import pytest

from fairlead.client import contexts
from fairlead_controller.wiring.config import get_default_context_path

OLD = contexts.Context("old", "192.0.2.10:7071", "fleet", "ca", "certificate", "key")
NEW = replace(OLD, name="new")


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.delenv("FAIRLEAD_CONFIG")
    monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    return tmp_path


def test_new_contexts_go_to_xdg_config_home_and_existing_ones_are_still_found(home, monkeypatch):
    old_path = contexts.save(OLD)
    contexts.use("old")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(home / "xdg"))

    assert contexts.save(NEW) == home / "xdg/fairlead/contexts/new.json"
    assert get_default_context_path("admin") == home / "xdg/fairlead/contexts/admin.json"
    assert contexts.save(OLD) == get_default_context_path("old") == old_path
    assert (contexts.names(), contexts.find().name) == (("new", "old"), "old")
    contexts.use("new")
    assert contexts.find().name == "new"
    contexts.remove("old")
    assert (contexts.names(), old_path.exists()) == (("new",), False)


@pytest.mark.parametrize("value", ["", "relative/path"])
def test_invalid_xdg_config_home_is_ignored(home, value):
    assert contexts.config_directory({"XDG_CONFIG_HOME": value}) == home / ".config/fairlead"


def test_fairlead_config_hides_all_other_directories(home, monkeypatch):
    contexts.save(OLD)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(home / ".config"))
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(home / "isolated"))
    assert contexts.names() == ()
