"""`fairlead lab cache` deletes only what Fairlead wrote, and nothing that a command is using."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from fairlead_cli.builder.cache import BuildCache, compute_key
from fairlead_cli.builder.go.toolchain import build_go_environment
from fairlead_cli.builder.locks import WHOLE_CACHE, lock_entry
from fairlead_cli.lab.lock import lock_lab
from fairlead_cli.lab.names import Lab
from fairlead_cli.main import main

KEY = compute_key("test")


@pytest.fixture
def files(tmp_path, monkeypatch):
    """The files of a cache directory that the user also uses, by part."""
    for variable in ("FAIRLEAD_CACHE", "XDG_STATE_HOME", "PATH"):
        monkeypatch.setenv(variable, str(tmp_path))
    monkeypatch.delenv("GOCACHE", raising=False)
    monkeypatch.setenv("GOMODCACHE", str(tmp_path / "go/pkg/mod"))
    cache, go = BuildCache(tmp_path), build_go_environment()
    files = {
        "build": [Path(go["GOCACHE"], "package"), tmp_path / "images/.new-a1b2c3d4/partial"],
        "images": [cache.get_image_path("etcd@v1.36", KEY), cache.get_binary_path("etcd", KEY, "etcd")],
        "servers": [cache.get_directory("servers", f"{KEY}-{KEY}") / "layer"],
        "user": [Path(go["GOMODCACHE"], "module"), tmp_path / f"images/shop-{KEY}.tar", tmp_path / "bundles/lab.tar"],
    }
    for path in (path for paths in files.values() for path in paths):
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        path.write_bytes(b"content" * 1000)
    (tmp_path / "servers" / KEY).symlink_to(tmp_path / "bundles")
    return files


@pytest.mark.parametrize(
    ("options", "deleted"), [((), set()), (("--prune",), {"build"}), (("--clear",), {"build", "images", "servers"})]
)
def test_only_the_requested_parts_are_deleted(files, capsys, options, deleted):
    assert main(["lab", "cache", *options, "-o", "json"]) == 0
    parts = json.loads(capsys.readouterr().out)["caches"]
    assert all(part["bytes"] for part in parts)
    assert {part["name"] for part in parts if part["deleted"]} == deleted
    for name, paths in files.items():
        assert {path.exists() for path in paths} == {name not in deleted}


def test_nothing_is_deleted_during_a_build_or_a_lab_command(files, tmp_path):
    for lock in (lock_lab(Lab("spare")), lock_entry(BuildCache(tmp_path), WHOLE_CACHE, pytest.fail, shared=True)):
        with lock:
            assert main(["lab", "cache", "--clear"]) == 1
    assert all(path.exists() for paths in files.values() for path in paths)
