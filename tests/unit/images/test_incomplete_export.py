"""`docker save` with the containerd image store before Docker 29.9. The fakes repeat what Docker 26.1.5 returned."""

import os
from types import SimpleNamespace

import pytest

from fairlead_agent.runtime import engine_images
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_cli.images import archive
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.errors import ImageError
from fairlead_testing.images.upstream_server import make_image
from fairlead_wire.images.saved_archives import OMISSION_CAUSE


@pytest.fixture(params=["layer", "layer and configuration"])
def incomplete(request, tmp_path):
    image = make_image(tmp_path, "amd64")
    omitted = {image.layers[0].digest} if request.param == "layer" else {image.layers[0].digest, image.config.digest}
    archive.write_archive([image], tmp_path / "incomplete.tar", omitted)
    return tmp_path / "incomplete.tar"


def save_with_fake_docker(script, directory, monkeypatch):
    (directory / "docker").write_text(f"#!/bin/sh\n{script}\n")
    (directory / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(directory), prepend=os.pathsep)
    with pytest.raises(ImageError) as caught:
        EngineImages("unix:///nowhere").save("shop:1", directory / "saved.tar")
    return caught.value


def test_cli_names_the_cause_and_the_command_that_fetches_the_layers(incomplete, tmp_path, monkeypatch):
    error = save_with_fake_docker(f'cp {incomplete} "$3"', tmp_path, monkeypatch)
    assert OMISSION_CAUSE in error.message
    assert "ctr -n moby content fetch" in error.next_step


def test_cli_explains_how_to_export_an_image_of_another_platform(tmp_path, monkeypatch):
    text = "Error response from daemon: unable to create manifests file: content digest sha256:8006ac34: not found"
    assert "NAME@DIGEST" in save_with_fake_docker(f"echo {text}; exit 1", tmp_path, monkeypatch).next_step


def test_agent_does_not_accept_the_archive_as_a_backup(incomplete):
    client = SimpleNamespace(get_image=lambda reference: (chunk for chunk in [incomplete.read_bytes()]))
    with pytest.raises(RuntimeFailure) as caught:
        engine_images.save_image(client, "shop:1", 1 << 20)
    assert OMISSION_CAUSE in str(caught.value)
