"""The `fairlead images bundle` commands, as users and scripts call them."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from unittest.mock import Mock

import pytest

from fairlead_cli import main
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.bundle.reader import open_bundle
from fairlead_cli.images import archive
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.images import small_bundle
from fairlead_wire.images.build_tags import add_build_tag


def test_verify_accepts_valid_bundle(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = small_bundle.write_bundle(tmp_path)
    assert main.main(["bundle", "verify", str(path)]) == 0
    stdout, stderr = capsys.readouterr()
    assert "--digest" in stderr
    assert str(path) in stdout
    assert open_bundle(path).digest in stdout
    assert "v0.0.1 for linux/amd64, 2 images" in stdout


def test_invalid_bundle_exits_1_and_lists_each_problem(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = small_bundle.write_bundle(tmp_path)
    path.write_bytes(path.read_bytes()[:-300])
    assert main.main(["bundle", "verify", str(path)]) == 1
    stderr = capsys.readouterr().err
    assert "truncated" in stderr
    assert "`fairlead images bundle create`" in stderr.partition("→")[2]
    for command in ("show", "load"):
        assert main.main(["bundle", command, str(path)]) == 1
        assert "truncated" in capsys.readouterr().err


def test_missing_file_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for command in ("verify", "show", "sbom", "load"):
        assert main.main(["bundle", command, str(tmp_path / "none.tar")]) == 1
        assert "none.tar not found" in capsys.readouterr().err


def test_show_lists_images_with_digests_sizes_and_licenses(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = small_bundle.write_bundle(tmp_path)
    assert main.main(["bundle", "show", str(path)]) == 0
    header, *lines = capsys.readouterr().out.splitlines()
    assert header.split() == ["IMAGE", "MANIFEST", "ID", "MB", "PLATFORM", "ORIGIN", "LICENSE", "PACKAGES"]
    assert [line.split()[0] for line in lines] == ["example.com/one:1", "example.com/two:1"]
    assert main.main(["bundle", "show", str(path), "two", "-o", "json"]) == 0
    document = json.loads(capsys.readouterr().out)
    assert [image["name"] for image in document["images"]] == ["two"]
    assert document["digest"].startswith("sha256:")
    assert document["images"][0]["project"] == {"name": "two", "licence": "NOASSERTION"}


def test_load_writes_an_archive_for_docker(tmp_path: Path, capsysbinary: pytest.CaptureFixture[bytes]) -> None:
    path, archive_path = small_bundle.write_bundle(tmp_path), tmp_path / "two.tar"
    assert main.main(["bundle", "load", str(path), "two", "--to", f"docker-archive:{archive_path}"]) == 0
    ids = archive.read_image_ids(archive_path)
    assert list(ids) == ["example.com/two:1", add_build_tag("example.com/two:1", ids.values())]
    capsysbinary.readouterr()


def test_load_rejects_wrong_digest_and_unknown_destination(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path, archive_path = small_bundle.write_bundle(tmp_path), tmp_path / "two.tar"
    other_digest = f"sha256:{hashlib.sha256(b'other').hexdigest()}"
    arguments = ["bundle", "load", str(path), "--digest", other_digest, "--to", f"docker-archive:{archive_path}"]
    assert main.main(arguments) == 1
    assert other_digest in capsys.readouterr().err
    assert not archive_path.exists()
    assert main.main(["bundle", "load", str(path), "--to", "somewhere"]) == 1
    assert "`somewhere`" in capsys.readouterr().err


def test_create_rejects_unsupported_release(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(["bundle", "create", "--kubernetes", "v1.2.3", "-o", str(tmp_path / "b.tar")]) == 1
    stderr = capsys.readouterr().err
    assert all(version in stderr for version in ("v1.2.3", "v1.37.2", "v1.37.3"))
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("options", ["-o b.tar", "--out b.tar -o json"])
def test_create_defaults_to_the_default_release(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: str) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(
        "fairlead_cli.commands.bundle.ImageBuilder", Mock(return_value=Mock(choose_source=lambda _: "source"))
    )
    monkeypatch.setattr("fairlead_cli.bundle.create.create_bundle", create := Mock(side_effect=KeyboardInterrupt))
    main.main(["bundle", "create", *options.split()])
    assert create.call_args.args[1:3] == (load_recipes(ROOT).release, Path("b.tar"))


def test_each_command_has_help_with_examples(capsys: pytest.CaptureFixture[str]) -> None:
    for command in ("create", "verify", "show", "sbom", "load"):
        assert main.main(["bundle", command, "--help"]) == 0
        assert f"fairlead images bundle {command}" in capsys.readouterr().out.partition("Examples:")[2]
