"""An image build does not depend on Docker's bridge, which may be disabled or have the wrong MTU."""

from pathlib import Path

import pytest

from fairlead_cli.images.engine import EngineImages
from fairlead_testing.images.engine_image import import_test_image

pytestmark = pytest.mark.engine


def test_build_runs_in_the_network_namespace_of_the_host(tmp_path):
    engine = EngineImages()
    lines = []
    with import_test_image("readlink") as base:
        (tmp_path / "Dockerfile").write_text(f"FROM {base}\nRUN readlink /proc/self/ns/net\n")
        engine.remove_if_untagged(engine.build(tmp_path, tmp_path / "id", {}, {}, lines.append, lambda: None))
    assert str(Path("/proc/self/ns/net").readlink()) in map(str.strip, lines)
