"""The files of this machine that a project mounts."""

import os

import pytest

from fairlead_cli.deploy.local_files import read_mounted_paths
from fairlead_cli.deploy.translation.inputs import MAX_FILE_BYTES, MAX_FILES, LocalFile, PathKind


def read(path):
    return read_mounted_paths({"services": {"web": {"volumes": [{"type": "bind", "source": str(path)}]}}})[str(path)]


def test_directory_is_read_with_its_executable_bits_and_inner_links(tmp_path):
    script = tmp_path / "bin/run"
    script.parent.mkdir()
    script.write_bytes(b"\xff")
    script.chmod(0o755)
    (tmp_path / "link").symlink_to("bin/run")
    assert read(tmp_path).files == dict.fromkeys(("bin/run", "link"), LocalFile(b"\xff", is_executable=True))


def test_link_does_not_copy_a_file_from_outside_the_directory(tmp_path):
    (tmp_path / "private").write_text("key")
    (tmp_path / "site").mkdir()
    (tmp_path / "site/link").symlink_to("../private")
    local = read(tmp_path / "site")
    assert local.failure
    assert not local.files


@pytest.mark.parametrize("sizes", [[MAX_FILE_BYTES, 1], [0] * (MAX_FILES + 1)])
def test_directory_that_exceeds_a_secret_is_not_copied_in_part(tmp_path, sizes):
    for index, size in enumerate(sizes):
        (tmp_path / str(index)).write_bytes(bytes(size))
    local = read(tmp_path)
    assert local.failure
    assert not local.files


def test_pipes_and_kernel_files_are_not_opened(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert read(tmp_path / "pipe").kind is PathKind.SPECIAL
    assert read("/proc/version").kind is PathKind.SPECIAL
    assert read(tmp_path / "missing").kind is PathKind.MISSING
