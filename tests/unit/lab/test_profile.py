"""The security profile of a lab's cluster."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from fairlead_cli.lab import settings
from fairlead_cli.lab.names import Lab, SecurityProfile
from fairlead_cli.lab.spec import prepare_spec


def test_changed_profile_changes_the_spec_and_applies_it_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    lab = Lab()
    for profile, security in ((SecurityProfile.CIS, {"profile": "cis"}), (SecurityProfile.DEFAULT, None)):
        settings.save_profile(lab, profile)
        assert yaml.safe_load(prepare_spec(lab).read_text())["spec"].get("security") == security
        assert lab.spec_changed_marker.exists()
        lab.spec_changed_marker.unlink()
