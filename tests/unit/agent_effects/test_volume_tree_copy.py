"""The local copy of a volume, while a pod changes the volume at any point of a pass."""

import filecmp
import os
import shutil
from contextlib import nullcontext
from random import Random

import pytest

from fairlead_agent.volumes import tree_copy
from fairlead_agent.volumes.directories import discard_copy, rename_directory
from fairlead_agent.volumes.file_data import CLONE_PART_BYTES
from fairlead_agent.volumes.generations import list_copies
from fairlead_agent.volumes.tree_copy import TreeCopy
from fairlead_agent.volumes.tree_walk import compute_tree_digest, walk_tree
from fairlead_testing.file_trees import change_tree, describe_tree
from fairlead_testing.small_disk import mount_file_system

ALL_SETTLED = 2**63


@pytest.fixture
def copy(tmp_path):
    (tmp_path / "volume").mkdir()
    return TreeCopy(tmp_path / "volume", tmp_path / "copy", lambda: None)


def read_clock(directory):
    os.utime(directory)
    return directory.stat().st_ctime_ns


@pytest.mark.parametrize("seed", range(20))
def test_frozen_pass_makes_the_copy_exact_whatever_changed_during_the_others(copy, tmp_path, seed):
    random = Random(seed)
    change_tree(copy.source, random, 40)
    copy.check = lambda: change_tree(copy.source, random, int(random.random() < 0.3))
    copy.create_placeholders((), read_clock(tmp_path))
    for _ in range(2):
        settled_before = read_clock(tmp_path)
        copy.update(settled_before, is_frozen=False)
    copy.check = lambda: None
    copy.update(settled_before, is_frozen=True)
    assert describe_tree(copy.target) == describe_tree(copy.source)
    assert compute_tree_digest(copy.target) == compute_tree_digest(copy.source)


@pytest.mark.parametrize("moment", range(8))
@pytest.mark.parametrize("name", ["directory", "directory/file"])
def test_link_that_replaces_an_entry_is_never_followed(copy, tmp_path, name, moment):
    for root, text in ((copy.source, "own"), (tmp_path / "outside", "private")):
        (root / "directory").mkdir(parents=True)
        (root / "directory/file").write_text(text)
    untouched = describe_tree(tmp_path / "outside")
    calls = iter(range(100))

    def replace_entry():
        if next(calls) == moment:
            shutil.move(copy.source / name, tmp_path / "deleted")
            (copy.source / name).symlink_to(tmp_path / "outside" / name)

    copy.check = replace_entry
    for _ in range(3):
        copy.update(0, is_frozen=False)
        file = copy.target / "directory/file"
        assert file.resolve() != file or not file.exists() or file.read_text() == "own"
    assert (copy.target / name).is_symlink()
    assert describe_tree(tmp_path / "outside") == untouched


def test_only_settled_files_are_skipped_and_holes_are_kept(copy):
    with (copy.source / "file").open("wb") as file:
        file.write(b"data")
        file.truncate(2**30)
    for settled_before, expected in ((0, b"data"), (ALL_SETTLED, b"edit")):
        copy.update(settled_before, is_frozen=False)
        with (copy.target / "file").open("r+b", buffering=0) as file:
            file.write(b"edit")
            copy.update(settled_before, is_frozen=True)
            assert os.pread(file.fileno(), 4, 0) == expected
    assert (copy.target / "file").stat().st_blocks * 512 < 2**20


def test_placeholder_of_a_file_that_changes_gets_its_data(copy):
    (file := copy.source / "file").write_bytes(os.urandom(50_000))
    assert copy.create_placeholders((), ALL_SETTLED) >= 50_000
    assert copy.create_placeholders({bytes(copy.signatures)}, ALL_SETTLED) < 50_000
    copy.update(ALL_SETTLED, is_frozen=False)
    assert copy.placeholders == {"./file"}
    (copy.source / "another-name").hardlink_to(file)
    copy.update(ALL_SETTLED, is_frozen=True)
    assert (copy.placeholders, describe_tree(copy.target)) == (set(), describe_tree(copy.source))


def test_too_many_files_are_refused(copy, monkeypatch):
    monkeypatch.setattr(tree_copy, "MAX_ENTRIES", 1)
    (copy.source / "file").touch()
    with pytest.raises(OSError, match="files"):
        copy.create_placeholders((), 0)


def test_generation_follows_its_directory(tmp_path):
    (volume := tmp_path / f"pvc-{'0' * 36}_shop_data.v2").mkdir()
    previous = tmp_path / f".fairlead/{volume.name}.before-1"
    steps = ((volume, previous, 7, "before-1", 7), (previous, volume, 0, "", 7), (volume, volume, 9, "", 9))
    for source, target, generation, *expected in steps:
        for _ in range(2):  # every step can be repeated
            assert rename_directory(source, target, generation)
            assert [[item.copy, item.generation] for item in list_copies(tmp_path)] == [expected]
    rename_directory(volume, previous)
    discard_copy(previous)
    assert not rename_directory(previous, volume, 11)
    assert list(previous.parent.iterdir()) == []


def test_long_paths_count_toward_the_limit(copy, monkeypatch):
    monkeypatch.setattr(tree_copy, "MAX_ENTRIES", 10)
    copy.source.joinpath(*["x" * 250] * 8).mkdir(parents=True)
    with pytest.raises(OSError, match="files"):
        copy.create_placeholders((), 0)


def test_name_that_a_directory_lists_twice_is_visited_once(copy, monkeypatch):
    (copy.source / "recreated").touch()
    with monkeypatch.context() as patch:
        patch.setattr(os, "listdir", lambda fd, original=os.listdir: original(fd) * 2)
        patch.setattr(os, "scandir", lambda fd, original=os.scandir: nullcontext(list(original(fd)) * 2))
        paths = [entry.path for entry in walk_tree(copy.source)]
    assert paths == [".", "./recreated"]


@pytest.mark.root
@pytest.mark.parametrize("final_size", [5, CLONE_PART_BYTES, 3 * CLONE_PART_BYTES + 5])
def test_busy_file_is_cloned_before_the_freeze_and_may_change_its_size(tmp_path, final_size):
    with mount_file_system(tmp_path / "disk", "xfs") as disk:
        copy = TreeCopy(disk / "volume", disk / "copy", lambda: None, uses_reflinks=True)
        copy.source.mkdir()
        (copy.source / "file").write_bytes(os.urandom(2 * CLONE_PART_BYTES + 5))
        free_bytes = shutil.disk_usage(disk).free
        copy.update(0, is_frozen=False)
        assert filecmp.cmp(copy.source / "file", copy.target / "file", shallow=False)
        assert free_bytes - shutil.disk_usage(disk).free < CLONE_PART_BYTES

        calls = iter(range(1000))

        def resize_after_first_part():
            if next(calls) == 3:
                os.truncate(copy.source / "file", 1)
                os.truncate(copy.source / "file", final_size)

        copy.check = resize_after_first_part
        copy.update(0, is_frozen=False)
        copy.update(0, is_frozen=True)
        assert (copy.target / "file").stat().st_size == final_size
        assert describe_tree(copy.target) == describe_tree(copy.source)
