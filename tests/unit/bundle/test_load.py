"""The archive that `docker load` reads from a bundle, as a file and as a pipe."""

from __future__ import annotations

import io
import os
import tarfile
from pathlib import Path
from typing import IO

import pytest

from fairlead_cli import main
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.bundle import docker_archive, load
from fairlead_cli.bundle.reader import open_bundle, select_images
from fairlead_cli.images import archive
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.errors import ImageError
from fairlead_testing.images import small_bundle
from fairlead_wire.errors import Missing
from fairlead_wire.images.build_tags import add_build_tag


def test_exported_archive_matches_builder_archive(tmp_path: Path) -> None:
    inputs = small_bundle.build_two_images(tmp_path / "blobs")
    archive.write_archive([inputs[1].image], tmp_path / "built.tar")
    bundle = open_bundle(small_bundle.write_bundle(tmp_path))
    docker_archive.write_images(bundle, select_images(bundle, ["two"]), tmp_path / "loaded.tar")
    assert (tmp_path / "loaded.tar").read_bytes() == (tmp_path / "built.tar").read_bytes()


def test_a_pipe_gets_every_image_with_its_layers_once(tmp_path: Path) -> None:
    bundle = open_bundle(small_bundle.write_bundle(tmp_path))
    reader, writer = os.pipe()
    progress: list[int] = []
    with os.fdopen(writer, "wb") as stream, os.fdopen(reader, "rb") as source:
        os.set_blocking(reader, True)
        buffer = io.BytesIO()
        docker_archive.stream_images(bundle, bundle.document.images, buffer, progress.append)
        stream.write(buffer.getvalue()[:1000])
        stream.flush()
        assert source.read(1000) == buffer.getvalue()[:1000]
    (tmp_path / "all.tar").write_bytes(buffer.getvalue())
    assert archive.read_image_ids(tmp_path / "all.tar") == {
        reference: entry.id for entry in bundle.document.images for reference in entry.references
    }
    with tarfile.open(tmp_path / "all.tar") as tar:
        assert len(tar.getnames()) == len(set(tar.getnames()))
    assert progress == sorted(progress)
    assert progress[-1] == len(buffer.getvalue())


def test_images_are_chosen_by_recipe_and_by_reference(tmp_path: Path) -> None:
    bundle = open_bundle(small_bundle.write_bundle(tmp_path))
    assert [image.name for image in select_images(bundle, [])] == ["one", "two"]
    assert [image.name for image in select_images(bundle, ["example.com/two:1"])] == ["two"]
    with pytest.raises(Missing, match="`three`") as caught:
        select_images(bundle, ["one", "three"])
    assert "one, two" in caught.value.next_step


def test_early_docker_exit_is_reported_with_its_error_output(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_docker(tmp_path, monkeypatch, "echo unpacking; echo 'no space left on device' >&2; exit 1")
    with pytest.raises(ImageError, match="failed: no space left on device"):
        load.run_docker_load(overfill_pipe, "unix:///nowhere")


@pytest.mark.parametrize(("script", "reason"), [("exit 3", "exited with code 3"), ("kill -9 $$", "killed by signal 9")])
def test_silent_docker_failure_is_not_reported_as_timeout(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str, reason: str
) -> None:
    install_fake_docker(tmp_path, monkeypatch, script)
    with pytest.raises(ImageError, match=f"failed: {reason}"):
        load.run_docker_load(overfill_pipe, "unix:///nowhere")


def test_platform_of_the_engine_is_loaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_docker(tmp_path, monkeypatch, "echo 'WARNING: a/b' >&2; echo platform=linux/arm64")
    engine = EngineImages("unix:///nowhere")
    both = open_bundle(small_bundle.write_bundle(tmp_path, "both.tar", ("amd64", "arm64"))).document
    assert load.choose_platform(both, [], engine) == "linux/arm64"
    assert load.choose_platform(both, ["linux/amd64"], engine) == "linux/amd64"
    with pytest.raises(Missing, match=r"linux/arm64.*unix:///nowhere") as caught:
        load.choose_platform(open_bundle(small_bundle.write_bundle(tmp_path)).document, [], engine)
    assert "--platform arm64" in caught.value.next_step


def test_archive_of_multi_platform_bundle_has_one_platform_and_its_build_tags(tmp_path: Path) -> None:
    path, out = small_bundle.write_bundle(tmp_path, architectures=("amd64", "arm64")), tmp_path / "out.tar"
    command = ["bundle", "load", str(path), "one", "--to", f"docker-archive:{out}"]
    assert (main.main(command), out.exists()) == (1, False)
    assert main.main([*command, "--platform", "aarch64"]) == 0
    amd64_id, arm64_id = (entry.id for entry in open_bundle(path).document.images if entry.name == "one")
    name = "example.com/one:1"
    names = [name, add_build_tag(name, [arm64_id]), add_build_tag(name, [amd64_id, arm64_id])]
    assert archive.read_image_ids(out) == dict.fromkeys(names, arm64_id)


def test_reader_selects_the_images_of_this_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("platform.machine", lambda: "aarch64")
    both = open_bundle(small_bundle.write_bundle(tmp_path, "both.tar", ("amd64", "arm64")))
    assert [entry.platform for entry in select_images(both, [])] == ["linux/arm64"] * 2
    with pytest.raises(Missing, match="linux/arm64"):
        select_images(open_bundle(small_bundle.write_bundle(tmp_path)), ["one"])


def test_hung_docker_client_is_killed_at_deadline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_docker(tmp_path, monkeypatch, "echo loading; exec sleep 60")
    with pytest.raises(ImageError, match="timed out"):
        load.run_docker_load(overfill_pipe, "unix:///nowhere", 0.2)


def overfill_pipe(stream: IO[bytes]) -> None:
    """Write more bytes than a pipe buffer can hold."""
    for _ in range(100):
        stream.write(bytes(1 << 16))


def test_ctrl_c_ends_the_client_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install_fake_docker(tmp_path, monkeypatch, f"echo $$ > {tmp_path}/pid; exec cat > {tmp_path}/got")

    def write_and_interrupt(stream: IO[bytes]) -> None:
        stream.write(b"half")
        stream.flush()
        wait_until(lambda: (tmp_path / "got").exists(), description="the client reads", timeout=10, advice=str)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        load.run_docker_load(write_and_interrupt, "unix:///nowhere")
    pid = int((tmp_path / "pid").read_text(encoding="ascii"))
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def install_fake_docker(directory: Path, monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    """Put a `docker` program that runs `script` first on the PATH."""
    path = directory / "bin" / "docker"
    path.parent.mkdir()
    path.write_text(f"#!/bin/sh\n{script}\n", encoding="utf-8")
    path.chmod(0o755)
    monkeypatch.setenv("PATH", f"{path.parent}:/usr/bin:/bin")
