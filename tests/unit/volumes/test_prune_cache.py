"""A prune's cache has a size limit, and does not outlast its prune."""

import tempfile
from unittest.mock import Mock

import pytest

from fairlead_controller.fleet_state.disk_reserve import DiskReserve
from fairlead_controller.volumes.repositories.prune_cache import CacheFull, PruneCache, open_cache

NO_RESERVE = Mock(spec=DiskReserve, compute_bytes=lambda total: 0)


@pytest.fixture(autouse=True)
def temporary_directory(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))


def test_only_cached_bytes_count_toward_the_limit(tmp_path):
    cache = PruneCache(tmp_path, 1000)
    for _ in range(50):
        cache.count_bytes(100)

    def cache_files():
        for number in range(50):
            cache.count_bytes(100)
            (tmp_path / str(number)).write_bytes(bytes(100))

    with pytest.raises(CacheFull):
        cache_files()
    assert 800 <= sum(file.stat().st_size for file in tmp_path.iterdir()) <= 1000


async def test_disk_without_space_above_its_reserve_gets_no_cache():
    async with open_cache(Mock(compute_bytes=lambda total: total)) as cache:
        assert cache is None


async def test_leftover_of_a_killed_controller_is_removed_but_a_cache_in_use_stays(tmp_path):
    async with open_cache(NO_RESERVE) as first:
        leftover = first.directory.with_name(f"{first.directory.name}-killed")
        leftover.mkdir()
        async with open_cache(NO_RESERVE) as second:
            assert set(tmp_path.iterdir()) == {first.directory, second.directory}
    assert list(tmp_path.iterdir()) == []
