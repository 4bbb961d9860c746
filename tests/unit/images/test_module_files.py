"""Files of a Go module are downloaded with every kind of GOPROXY setting, within limits, and verified."""

from __future__ import annotations

import zipfile

import pytest

from fairlead_cli.builder import retries
from fairlead_cli.builder.go import toolchain
from fairlead_cli.builder.go.module_files import fetch_module_files
from fairlead_cli.builder.recipe import ModuleFiles
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_testing.images.upstream_server import run_upstream_server

ARCHIVE = "/example.com/!a!p!i/@v/v1.0.0.zip"
CONTENT = "released" * 1000
FAKE_GO_SCRIPT = f"""#!/bin/sh
[ "$GOPROXY $*" = "direct mod download example.com/API@v1.0.0" ] || exit 2
install -D "$(dirname "$0")/module.zip" "$GOMODCACHE/cache/download{ARCHIVE}" || exit 1
echo "go: example.com/API@v1.0.0 requires go >= 1.99"
exit 1
"""


def write_module(directory, content):
    with zipfile.ZipFile(directory / "module.zip", "w", zipfile.ZIP_DEFLATED) as module:
        module.writestr("example.com/API@v1.0.0/crd/a.yaml", content)
        return toolchain.compute_module_checksum(module)


@pytest.fixture
def proxy(tmp_path):
    (tmp_path / "go.mod").write_text("go 1.99\nrequire example.com/API v1.0.0\n")
    (tmp_path / "go.sum").write_text(f"example.com/API v1.0.0 {write_module(tmp_path, CONTENT)}\n")
    with run_upstream_server(tmp_path / "proxy") as server:
        server.serve(ARCHIVE, (tmp_path / "module.zip").read_bytes())
        server.serve(f"/portal{ARCHIVE}", b"<html>")
        yield server


@pytest.fixture
def fetch(tmp_path, proxy, monkeypatch):
    def ensure_go():
        (tmp_path / "go").write_text(FAKE_GO_SCRIPT)
        (tmp_path / "go").chmod(0o755)
        return toolchain.GoToolchain(str(tmp_path / "go"), toolchain.GO_VERSION, "amd64")

    def fetch(setting):
        monkeypatch.setenv("GOPROXY", setting.replace("URL", proxy.url))
        files = ModuleFiles(module="app", package="example.com/API", source="crd/*.yaml", path="/out")
        step = StepReporter("", ignore_progress, float)
        return fetch_module_files(files, tmp_path, tmp_path, step, ensure_go)["/out/a.yaml"].read_text()

    monkeypatch.setenv("GOMODCACHE", str(tmp_path / "modules"))
    monkeypatch.setattr(retries, "DELAYS_SECONDS", (0, 0, 0))
    return fetch


@pytest.mark.parametrize("setting", ["URL", "URL,direct", "URL/empty,URL", "URL/portal|URL"])
def test_proxy_is_retried_and_needs_no_toolchain(fetch, proxy, tmp_path, setting):
    proxy.outages[ARCHIVE] = 1
    assert fetch(setting) == CONTENT
    assert not (tmp_path / "go").exists()


@pytest.mark.parametrize("setting", ["direct", "URL/empty,direct"])
def test_direct_download_is_cached_for_offline_builds(fetch, setting):
    assert fetch(setting) == CONTENT
    assert fetch("off") == CONTENT


@pytest.mark.parametrize("setting", ["off", "off,direct", "off,URL"])
def test_off_downloads_nothing(fetch, setting):
    with pytest.raises(ImageError, match="GOPROXY"):
        fetch(setting)


def test_failed_direct_download_is_reported(fetch, tmp_path):
    (tmp_path / "module.zip").unlink()
    with pytest.raises(ImageError, match="mod download"):
        fetch("direct")


@pytest.mark.parametrize("setting", ["URL", "direct"])
def test_changed_module_is_rejected(fetch, proxy, tmp_path, setting):
    write_module(tmp_path, "changed")
    proxy.serve(ARCHIVE, (tmp_path / "module.zip").read_bytes())
    with pytest.raises(ImageError, match="checksum"):
        fetch(setting)


@pytest.mark.parametrize("limit", [10, len(CONTENT) - 1], ids=["archive", "content"])
def test_large_module_is_rejected_at_once(fetch, proxy, monkeypatch, limit):
    monkeypatch.setattr(toolchain, "MAX_MODULE_BYTES", limit)
    with pytest.raises(ImageError, match="larger than"):
        fetch("URL")
    assert len(proxy.requests) == 1


def test_download_has_a_deadline(fetch, monkeypatch):
    monkeypatch.setattr("fairlead_cli.builder.bounded_download.DOWNLOAD_TIMEOUT_SECONDS", -1)
    with pytest.raises(ImageError, match="timed out"):
        fetch("URL")
