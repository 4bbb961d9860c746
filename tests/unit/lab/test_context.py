"""A lab can have the same name as a real fleet, so it changes only its own context."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab.controller.process import claim_context
from fairlead_cli.lab.down import remove_context
from fairlead_cli.lab.names import Lab

LAB = Lab("prod")


@pytest.fixture(autouse=True)
def _alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    LAB.context.parent.mkdir(parents=True)


def test_the_context_of_another_fleet_is_neither_overwritten_nor_removed() -> None:
    LAB.context.write_text("the admin's key")
    with pytest.raises(StepError, match="`prod` already exists") as caught:
        claim_context(LAB)
    assert "--name" in caught.value.next_step
    assert not remove_context(LAB)
    assert LAB.context.read_text() == "the admin's key"


def test_lab_context_is_removed_with_lab() -> None:
    claim_context(LAB)
    LAB.context.write_text("made by init")
    claim_context(LAB)  # `lab up` claims the context on every run.
    assert remove_context(LAB)
    assert not LAB.context.exists()
    assert not remove_context(LAB)
