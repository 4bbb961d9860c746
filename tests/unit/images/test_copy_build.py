"""A Dockerfile that only copies files is built without Docker."""

from __future__ import annotations

import io
import json
import tarfile
from pathlib import Path

import pytest

from fairlead_cli.builder.copy_build import build_copy_only_image, is_copy_only
from fairlead_cli.builder.job import BuildJob
from fairlead_cli.builder.recipe import Recipe
from fairlead_cli.images import archive
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.images.upstream_server import make_image, read_blob

DOCKERFILE = """# A comment
FROM base:1
COPY bin/ /programs/bin/
COPY bin/tool /usr/bin/
COPY run.sh /usr/local/bin/run
ENTRYPOINT ["/bin/sh", "/usr/local/bin/run"]
"""


@pytest.mark.parametrize("name", ["cni-base", "containerd", "network-policies", "restic"])
def test_images_that_only_add_programs_need_no_docker(name: str) -> None:
    assert is_copy_only((ROOT / "deploy/images" / name / "Dockerfile").read_text())


@pytest.mark.parametrize(
    "line",
    ["RUN true", "FROM scratch", "COPY --chown=1 a /opt/", "COPY a* /opt/", "COPY a /bin/", "ENTRYPOINT run", "USER 1"],
)
def test_any_other_instruction_needs_docker(line: str) -> None:
    assert not is_copy_only(DOCKERFILE + line)


def list_file_modes(layer: archive.Blob) -> dict[str, int]:
    with tarfile.open(fileobj=io.BytesIO(read_blob(layer))) as tar:
        return {member.name: member.mode for member in tar if member.isreg()}


def test_each_copy_adds_a_layer_to_the_unchanged_base(tmp_path: Path) -> None:
    base = make_image(tmp_path, "arm64")
    archive.write_archive([base], tmp_path / "base.tar")
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/tool").touch(0o700)
    (tmp_path / "run.sh").touch(0o600)
    recipe = Recipe(images=("app:1",), kind="dockerfile", base="base")
    step = StepReporter("app", ignore_progress, lambda: 0.0)
    job = BuildJob(recipe, tmp_path, "key", "arm64", tmp_path / "app.tar", tmp_path, step)

    build_copy_only_image(job, DOCKERFILE, tmp_path, tmp_path / "base.tar")

    [image] = archive.read_images_in_place(job.out)
    assert image.layers[0].digest == base.layers[0].digest
    added = [list_file_modes(layer) for layer in image.layers[1:]]
    assert added == [{"programs/bin/tool": 0o700}, {"usr/bin/tool": 0o700}, {"usr/local/bin/run": 0o600}]
    document = json.loads(read_blob(image.config))
    assert (document["architecture"], len(document["history"])) == ("arm64", len(image.layers))
    settings = document["config"]
    assert settings["Entrypoint"] == ["/bin/sh", "/usr/local/bin/run"]
    assert (settings["Cmd"], settings["Labels"]) == (None, job.labels)
