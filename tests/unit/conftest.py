"""Settings for all unit tests."""

import pytest


@pytest.fixture(autouse=True)
def _hide_real_labs(request, monkeypatch, tmp_path_factory):
    """Hide the developer's labs, except from tests of the Docker Engine, whose state is in the same directory."""
    if not request.node.get_closest_marker("engine"):
        monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path_factory.getbasetemp() / f"state-{id(request.node)}"))
