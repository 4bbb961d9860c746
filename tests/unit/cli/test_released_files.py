"""A released context file and a released bundle still work."""

from __future__ import annotations

import base64
import gzip
import json
import shutil
from pathlib import Path

import pytest

from fairlead_cli.main import main
from fairlead_testing.released import FairleadRelease, each_release

pytestmark = each_release


def test_context_is_readable(
    release: FairleadRelease, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path))
    (tmp_path / "contexts").mkdir()
    shutil.copy(release.directory / "context.json", tmp_path / "contexts/released.json")
    assert main(["context", "show", "-o", "json"]) == 0
    context = json.loads(capsys.readouterr().out)
    assert (context["name"], context["endpoint"], context["role"]) == ("released", "172.30.2.1:7071", "admin")


def test_bundle_is_valid(release: FairleadRelease, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "bundle.tar"
    path.write_bytes(gzip.decompress(base64.b64decode(release.read_text("bundle.tar.gz.base64"))))
    assert main(["bundle", "verify", str(path)]) == 0
    assert "v0.0.1 for linux/amd64, 2 images" in capsys.readouterr().out
    assert main(["bundle", "show", str(path), "-o", "json"]) == 0
    assert [image["references"] for image in json.loads(capsys.readouterr().out)["images"]] == [
        ["example.com/one:1"],
        ["example.com/two:1"],
    ]


def test_bundle_has_an_sbom_and_loads(
    release: FairleadRelease, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = tmp_path / "bundle.tar"
    path.write_bytes(gzip.decompress(base64.b64decode(release.read_text("bundle.tar.gz.base64"))))
    assert main(["bundle", "show", str(path), "-o", "json"]) == 0
    document = json.loads(capsys.readouterr().out)
    assert document["platform"] == "linux/amd64"
    is_version_1 = release.version < (0, 2, 0)
    origin = "unknown" if is_version_1 else "built"
    assert {(image["platform"], image["origin"]) for image in document["images"]} == {("linux/amd64", origin)}
    assert main(["bundle", "sbom", str(path), "one"]) == 0
    output = capsys.readouterr()
    assert json.loads(output.out)["metadata"]["component"]["name"] == "example.com/one"
    assert ("version 1" in output.err) == is_version_1
    assert main(["bundle", "load", str(path), "--to", f"docker-archive:{tmp_path}/images.tar"]) == 0
