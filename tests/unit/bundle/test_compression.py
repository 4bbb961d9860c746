"""A compressed bundle is a gzip file of the plain bundle, and a damaged or oversized one is refused."""

import gzip
import random
import struct
import tracemalloc

import pytest

from fairlead_cli.bundle import create, docker_archive, tarball
from fairlead_cli.bundle.reader import open_bundle
from fairlead_cli.bundle.verify import find_problems
from fairlead_cli.images import block_gzip
from fairlead_cli.images.block_gzip import BLOCK_BYTES
from fairlead_testing.images import small_bundle
from fairlead_wire.errors import Invalid

STEP = small_bundle.build_silent_step()


@pytest.fixture
def files(tmp_path):
    """The plain and the compressed file of a bundle whose layer spans several blocks."""
    layer = {"/data": random.Random(0).randbytes(1000) * 3500}
    contents = small_bundle.build_bundle_contents([small_bundle.build_image(tmp_path, "one", layer)])
    create.write_bundle(contents, tmp_path / "plain", STEP, compress=False)
    create.write_bundle(contents, tmp_path / "compressed", STEP)
    return tmp_path / "plain", tmp_path / "compressed"


def test_both_forms_have_the_same_content(files):
    plain, compressed = files
    assert gzip.decompress(compressed.read_bytes()) == plain.read_bytes()
    assert compressed.stat().st_size < plain.stat().st_size / 10
    for path in files:
        assert find_problems(path, STEP) == []
        bundle = open_bundle(path)
        docker_archive.write_images(bundle, bundle.document.images, path.with_suffix(".out"))
    assert plain.with_suffix(".out").read_bytes() == compressed.with_suffix(".out").read_bytes()


def test_changed_and_truncated_files_are_detected(files):
    path = files[1]
    content = path.read_bytes()
    boundary = block_gzip.read_index(path).offsets[1]
    for position in (*range(4), *range(boundary - 10, boundary + 26), *range(100, len(content), 5000)):
        changed = bytearray(content)
        changed[position] ^= 0x80
        for damaged in (changed, content[:position]):
            path.write_bytes(damaged)
            assert find_problems(path, STEP), position
    path.write_bytes(content + b"\0")
    assert find_problems(path, STEP)


def test_block_that_understates_its_size_is_not_expanded(tmp_path):
    block = block_gzip._compress_block(bytes(32 * BLOCK_BYTES))
    (tmp_path / "b").write_bytes(block[:-4] + struct.pack("<I", BLOCK_BYTES))
    tracemalloc.start()
    try:
        with pytest.raises(Invalid, match="corrupted"):
            open_bundle(tmp_path / "b")
        assert tracemalloc.get_traced_memory()[1] < 8 * BLOCK_BYTES
    finally:
        tracemalloc.stop()


def test_content_over_the_limits_is_refused(tmp_path):
    path = tmp_path / "b"
    [block] = block_gzip.compress([bytes(BLOCK_BYTES)])
    path.write_bytes(block * (block_gzip.MAX_CONTENT_BYTES // BLOCK_BYTES + 1))
    with pytest.raises(Invalid, match="16 GiB"):
        open_bundle(path)
    path.write_bytes(b"".join(block_gzip.compress([tarball.encode_header("a", 0) * (tarball.MAX_MEMBERS + 1)])))
    with pytest.raises(Invalid, match=str(tarball.MAX_MEMBERS)):
        open_bundle(path)


def test_file_from_another_compressor_names_the_fix(files):
    files[1].write_bytes(gzip.compress(files[0].read_bytes()))
    with pytest.raises(Invalid, match="gunzip"):
        open_bundle(files[1])
