"""The directories of a volume keep the generations that a released agent gave them."""

import json

import pytest

from fairlead_agent.volumes.directories import discard_copy, rename_directory
from fairlead_agent.volumes.generations import list_copies, read_generation
from fairlead_testing.released import each_release_with
from fairlead_wire.protocol.volumes import COPIES_DIRECTORY

pytestmark = each_release_with("volumes")


@pytest.fixture
def root(release, tmp_path):
    return release.copy_files("volumes/node", tmp_path / "node")


def read_copies(root):
    """Return the generation of each directory by the name of its copy, which is empty for the directory in use."""
    return {item.copy: item.generation for item in list_copies(root)}


def test_every_directory_is_listed_with_its_generation(release, root):
    assert read_copies(root) == json.loads(release.read_text("volumes/generations.json"))


def test_previous_directory_returns_with_its_generation(root):
    before = read_copies(root)
    [current] = root.glob("pvc-*")
    [previous] = filter(lambda path: path.is_dir(), (root / COPIES_DIRECTORY).glob("*.before-*"))
    replaced = previous.with_suffix(".before-undo")

    rename_directory(current, replaced)
    rename_directory(previous, current)
    assert (current / "rows").read_text() == "first\n"
    assert read_generation(current) == before[previous.suffix.removeprefix(".")]
    assert read_generation(replaced) == before[""] > read_generation(current) > 0

    discard_copy(replaced)
    assert list((root / COPIES_DIRECTORY).glob("*.before-*")) == []
