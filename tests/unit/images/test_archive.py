"""Image archives are reproducible: the same content gives the same bytes on any machine at any time."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
import tarfile
import time
from pathlib import Path

import pytest

from fairlead_cli.builder import docker_build, layers, static_image
from fairlead_cli.builder.job import BuildJob
from fairlead_cli.builder.recipe import Recipe
from fairlead_cli.images import archive
from fairlead_cli.images.progress import StepReporter, ignore_progress

RECIPE = Recipe(
    images=("example.com/tool:1",),
    kind="static",
    entrypoint=("/usr/bin/tool",),
    files={"/etc/tool.conf": "tool.conf"},
    links={"/tool": "/usr/bin/tool"},
    environment={"MODE": "quiet"},
)


def build_tool_image(directory: Path, content: bytes = b"#!program", mtime: int = 1_700_000_000) -> Path:
    """Build a static image of one program whose file has the given modification time."""
    (directory / "recipe").mkdir(parents=True)
    (directory / "scratch").mkdir()
    program = directory / "tool"
    program.write_bytes(content)
    (directory / "recipe" / "tool.conf").write_text("x = 1\n", encoding="utf-8")
    os.utime(program, (mtime, mtime))
    out = directory / "out.tar"
    step = StepReporter("tool", ignore_progress, time.monotonic)
    job = BuildJob(RECIPE, directory / "recipe", "0123", "amd64", out, directory / "scratch", step)
    static_image.build_static_image(job, {"/usr/bin/tool": program})
    return out


def read_member(path: Path, name: str) -> bytes:
    with tarfile.open(path) as tar:
        stream = tar.extractfile(name)
        assert stream is not None
        return stream.read()


def test_two_builds_are_byte_identical(tmp_path: Path) -> None:
    first = build_tool_image(tmp_path / "one", mtime=1_600_000_000)
    second = build_tool_image(tmp_path / "other", mtime=1_800_000_000)
    assert first.read_bytes() == second.read_bytes()


def test_changed_program_changes_image_id(tmp_path: Path) -> None:
    first, second = build_tool_image(tmp_path / "one"), build_tool_image(tmp_path / "other", b"changed")
    assert archive.read_image_ids(first) != archive.read_image_ids(second)


def test_the_image_id_is_the_digest_of_a_configuration_that_lists_the_layer(tmp_path: Path) -> None:
    out = build_tool_image(tmp_path / "one")
    [entry] = archive.read_docker_manifest(out)
    config = read_member(out, entry["Config"])
    assert archive.read_image_ids(out) == {"example.com/tool:1": f"sha256:{hashlib.sha256(config).hexdigest()}"}
    layer = hashlib.sha256(read_member(out, entry["Layers"][0])).hexdigest()
    assert json.loads(config)["rootfs"]["diff_ids"] == [f"sha256:{layer}"]
    assert json.loads(config)["config"]["Entrypoint"] == ["/usr/bin/tool"]
    assert "MODE=quiet" in json.loads(config)["config"]["Env"]


def test_the_oci_index_leads_to_the_same_image(tmp_path: Path) -> None:
    out = build_tool_image(tmp_path / "one")
    [image] = json.loads(read_member(out, "index.json"))["manifests"]
    manifest = read_member(out, f"{archive.BLOBS_DIRECTORY}/{image['digest'].removeprefix('sha256:')}")
    assert image["digest"] == f"sha256:{hashlib.sha256(manifest).hexdigest()}"
    assert json.loads(manifest)["config"]["digest"] in archive.read_image_ids(out).values()
    assert archive.read_manifest_digests(out) == {"example.com/tool:1": image["digest"]}
    assert image["annotations"]["io.containerd.image.name"] == "example.com/tool:1"


def test_oci_index_uses_fully_qualified_image_names(tmp_path: Path) -> None:
    image = archive.Image(archive.add_blob(tmp_path, b"{}"), (), ("fairlead/agent:1", "localhost:5000/tool:2"))
    archive.write_archive([image], tmp_path / "out.tar")
    assert list(archive.read_manifest_digests(tmp_path / "out.tar")) == [
        "docker.io/fairlead/agent:1",
        "localhost:5000/tool:2",
    ]
    assert list(archive.read_image_ids(tmp_path / "out.tar")) == ["fairlead/agent:1", "localhost:5000/tool:2"]


def test_layer_preserves_directories_links_and_modes(tmp_path: Path) -> None:
    out = build_tool_image(tmp_path / "one")
    layer = read_member(out, archive.read_docker_manifest(out)[0]["Layers"][0])
    with tarfile.open(fileobj=io.BytesIO(layer)) as tar:
        members = {member.name: member for member in tar}
    assert members["usr/bin"].isdir()
    assert members["usr/bin/tool"].mode == 0o755
    assert members["etc/tool.conf"].mode == 0o644
    assert members["tool"].linkname == "/usr/bin/tool"
    assert members["tmp"].mode == 0o1777
    assert {member.mtime for member in members.values()} == {archive.EPOCH}


def write_docker_save_archive(directory: Path, timestamp: float) -> Path:
    """Write an archive in the old `docker save` format, for an image built at `timestamp`."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", format=tarfile.PAX_FORMAT) as tar:
        entry = tarfile.TarInfo("etc/motd")
        entry.size, entry.mtime, entry.uname = 2, timestamp, "builder"
        entry.pax_headers = {"SCHILY.xattr.security.capability": "kept"}
        tar.addfile(entry, io.BytesIO(b"hi"))
    config = {
        "architecture": "amd64",
        "created": str(timestamp),
        "container": "abc",
        "rootfs": {"diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]},
        "config": {"Cmd": ["sh"], "Hostname": f"h{timestamp}", "Image": "sha256:1"},
        "history": [{"created": str(timestamp), "created_by": "RUN x", "empty_layer": True}],
    }
    members = {
        "c.json": json.dumps(config).encode(),
        "1/layer.tar": layer.getvalue(),
        "manifest.json": json.dumps([{"Config": "c.json", "RepoTags": None, "Layers": ["1/layer.tar"]}]).encode(),
    }
    out = directory / f"saved-{timestamp}.tar"
    with tarfile.open(out, "w") as tar:
        for name, content in members.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return out


def build_normalized_archive(directory: Path, timestamp: float) -> Path:
    scratch = directory / f"scratch-{timestamp}"
    scratch.mkdir()
    step = StepReporter("tool", ignore_progress, time.monotonic)
    job = BuildJob(RECIPE, directory, "0123", "amd64", directory / f"out-{timestamp}.tar", scratch, step)
    docker_build.normalize_image(write_docker_save_archive(directory, timestamp), job, set())
    return job.out


def test_docker_builds_at_different_times_normalize_identically(tmp_path: Path) -> None:
    first, second = (
        build_normalized_archive(tmp_path, 1_790_000_000.25),
        build_normalized_archive(tmp_path, 1_790_000_999.5),
    )
    assert first.read_bytes() == second.read_bytes()
    [entry] = archive.read_docker_manifest(first)
    settings = json.loads(read_member(first, entry["Config"]))["config"]
    assert {name: value for name, value in settings.items() if value} == {"Cmd": ["sh"]}


def test_base_layers_are_not_extracted(tmp_path: Path) -> None:
    base = build_tool_image(tmp_path / "base", bytes(100_000))
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    job = BuildJob(RECIPE, tmp_path, "", "amd64", tmp_path / "out", scratch, StepReporter("", ignore_progress, float))
    docker_build.normalize_image(base, job, archive.read_layer_digests(base))
    [layer] = archive.read_docker_manifest(base)[0]["Layers"]
    assert read_member(job.out, layer) == read_member(base, layer)
    assert sum(path.stat().st_size for path in scratch.rglob("*")) < 100_000


def test_omitted_default_fields_do_not_change_image_config() -> None:
    document = {"architecture": "amd64", "config": {"Cmd": ["sh"], "User": "", "Tty": False, "Volumes": None}}
    terse = {"architecture": "amd64", "config": {"Cmd": ["sh"]}}
    assert docker_build.normalize_config(document, ()) == docker_build.normalize_config(terse, ())


def test_normalization_keeps_extended_attributes(tmp_path: Path) -> None:
    out = build_normalized_archive(tmp_path, 1_790_000_000.25)
    layer = read_member(out, archive.read_docker_manifest(out)[0]["Layers"][0])
    with tarfile.open(fileobj=io.BytesIO(layer)) as tar:
        [member] = tar.getmembers()
    assert member.pax_headers == {"SCHILY.xattr.security.capability": "kept"}
    assert (member.mtime, member.uname) == (archive.EPOCH, "")


def test_files_of_the_building_machine_are_left_out(tmp_path: Path) -> None:
    source, out = tmp_path / "in.tar", tmp_path / "out.tar"
    layers.write_layer({"/etc/hostname": layers.LayerFile(b"vm"), "/etc/os-release": layers.LayerFile(b"x")}, source)
    layers.normalize_layer(io.BytesIO(source.read_bytes()), out, frozenset({"etc/hostname"}))
    with tarfile.open(out) as tar:
        assert tar.getnames() == ["etc", "etc/os-release"]


def test_an_archive_without_a_manifest_is_named(tmp_path: Path) -> None:
    path = tmp_path / "empty.tar"
    with tarfile.open(path, "w"):
        pass
    with pytest.raises(ValueError, match=r"empty\.tar .*manifest\.json"):
        archive.read_docker_manifest(path)


def test_compressed_layer_is_not_read_in_place(tmp_path):
    [image] = archive.read_images_in_place(build_tool_image(tmp_path))
    content = b"".join(image.layers[0].read_chunks())
    compressed = archive.add_blob(tmp_path, gzip.compress(content))
    archive.write_archive([archive.Image(image.config, (compressed,), ())], tmp_path / "saved.tar")
    [unpacked] = archive.unpack_images(tmp_path / "saved.tar", tmp_path, in_place=True)
    assert b"".join(unpacked.layers[0].read_chunks()) == content


def test_zstd_layer_has_its_media_type_in_the_manifest(tmp_path):
    [image] = archive.read_images_in_place(build_tool_image(tmp_path))
    zstd = archive.add_blob(tmp_path, bytes.fromhex("28b52ffd2000010000"))
    archive.write_archive([archive.Image(image.config, (image.layers[0], zstd), ())], tmp_path / "saved.tar")
    [unpacked] = archive.unpack_images(tmp_path / "saved.tar", tmp_path)
    media_types = [layer["mediaType"] for layer in archive.build_manifest(unpacked)["layers"]]
    assert media_types == [archive.LAYER_TYPE, "application/vnd.oci.image.layer.v1.tar+zstd"]
