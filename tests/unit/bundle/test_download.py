"""A bundle's download retries and resumes, and returns only a file with the expected checksum."""

import random

import pytest

from fairlead_cli.bundle.download import MAX_CACHED_BUNDLES, download_bundle, parse_url
from fairlead_cli.images.errors import ImageError
from fairlead_testing.images.bundle_site import serve_bundle
from fairlead_testing.images.small_bundle import build_silent_step
from fairlead_wire.errors import Invalid

MIB = 1 << 20
CHECKSUM = "ab" * 32


@pytest.fixture
def site(tmp_path, monkeypatch):
    with serve_bundle(tmp_path, monkeypatch) as served:
        served.content = random.Random(0).randbytes(1000)
        yield served


def download(site, checksum=""):
    remote = parse_url(f"{site.url}?signature=secret#sha256={checksum or site.checksum.upper()}")
    return download_bundle(remote, build_silent_step())


def test_download_survives_errors_and_lost_connections_and_is_cached(site):
    site.content = random.Random(0).randbytes(6 * MIB)
    site.statuses = [503, 429]
    site.max_bytes = MIB
    for _ in range(2):
        assert download(site).read_bytes() == site.content
        assert site.starts == [0, 0, *range(0, 6 * MIB, MIB)]


@pytest.mark.parametrize("supports_ranges", [True, False])
def test_next_run_resumes(site, supports_ranges):
    site.max_bytes = 100
    with pytest.raises(ImageError):
        download(site)
    site.max_bytes = None
    site.supports_ranges = supports_ranges
    assert download(site).read_bytes() == site.content
    assert site.starts == [0, 100, 200, 300, 400]


@pytest.mark.parametrize("size", [10, 1000, 2000])
def test_damaged_cache_is_replaced(site, size):
    download(site).write_bytes(bytes(size))
    assert download(site).read_bytes() == site.content


@pytest.mark.parametrize("statuses", [[], [404]])
def test_wrong_or_missing_file_fails_at_once_without_showing_the_query(site, statuses):
    site.statuses = list(statuses)
    with pytest.raises(ImageError) as caught:
        download(site, CHECKSUM)
    assert site.starts == [0]
    assert site.url in caught.value.message
    assert "secret" not in caught.value.message


def test_untrusted_certificate_is_refused(site, monkeypatch):
    monkeypatch.delenv("SSL_CERT_FILE")
    with pytest.raises(ImageError, match="certificate"):
        download(site)


def test_cache_is_bounded(site):
    for _ in range(MAX_CACHED_BUNDLES + 2):
        site.content += b"."
        path = download(site)
    assert len(list(path.parent.iterdir())) == MAX_CACHED_BUNDLES


@pytest.mark.parametrize(
    "url",
    [
        "https://example.com/b",
        "https://example.com/b#sha256=ab",
        *(f"{start}/b#sha256={CHECKSUM}" for start in ("http://example.com", "file://", "https://a:b@example.com")),
    ],
)
def test_url_requires_https_and_a_checksum(url):
    with pytest.raises(Invalid):
        parse_url(url)
