"""The search for a project's env files, secrets and manifests in the layers of an image."""

import io
import os
import tarfile
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from fairlead_cli.deploy import push
from fairlead_cli.deploy.local_files import read_mounted_paths
from fairlead_cli.deploy.secret_files import refuse_secret_files
from fairlead_cli.deploy.translation.inputs import Project
from fairlead_cli.deploy.translation.objects import build_object, build_secret
from fairlead_cli.docker.files.dockerignore import compile_patterns, is_excluded, read_patterns
from fairlead_cli.framework.output import OutputFormat, format_stream_item
from fairlead_cli.images import archive
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

ENV = "DEBUG=0\nSECRET_KEY=4f9c2a7be01d55c3\n"
SERVICE = format_stream_item(OutputFormat.YAML, build_object("Service", "shop", "web", spec={}))
SECRET = format_stream_item(OutputFormat.YAML, build_secret("shop", "web", "env", {"KEY": b"value"}, ""))


class Shop:
    """A project whose service `web` is built from the project's directory. It reads `.env`."""

    def __init__(self, tmp_path):
        self.blobs = tmp_path
        self.directory = tmp_path / "shop"
        self.document = {"name": "shop", "services": {"web": {"build": {"context": str(self.directory)}}}}
        self.env_files = [self.write(".env", ENV)]

    def write(self, name, text):
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return str(path)

    def build(self, *layers):
        blobs = []
        for files in layers:
            packed = io.BytesIO()
            with tarfile.open(fileobj=packed, mode="w") as tar:
                for name, text in files.items():
                    member = tarfile.TarInfo(name)
                    member.size = len(text)
                    tar.addfile(member, io.BytesIO(text.encode()))
            blobs.append(archive.add_blob(self.blobs, packed.getvalue()))
        return archive.Image(archive.add_blob(self.blobs, b'{"rootfs": {}}'), tuple(blobs), ())

    def check(self, image):
        paths = read_mounted_paths(self.document, self.directory)
        refuse_secret_files(Project(self.document, str(self.directory), paths, env_files=self.env_files), "web", image)

    def list_ignore_lines(self, *layers):
        try:
            self.check(self.build(*layers))
        except Refused as error:
            self.error = error
            return error.next_step.splitlines()[1:]
        return []


@pytest.fixture
def shop(tmp_path):
    return Shop(tmp_path)


def test_env_file_is_found_under_any_name_in_a_layer_that_is_deleted(shop):
    assert shop.list_ignore_lines({"./srv/settings.txt": ENV}, {"srv/.wh.settings.txt": ""}) == [".env"]
    assert shop.error.reason == Reason.IMAGE_CONTAINS_SECRETS
    [problem] = shop.error.problems
    assert problem.where == shop.env_files[0]
    assert "/srv/settings.txt" in problem.what
    assert "4f9c2a7be01d55c3" not in str(shop.error)


@pytest.mark.parametrize("name", [".env.production", "config/prod.env", "[a]/.env.local", "#old.env"])
def test_env_file_that_was_not_read_is_found_and_its_line_excludes_it(shop, name):
    shop.write(name, "TOKEN=a\n")
    [line] = shop.list_ignore_lines({"app/config": "TOKEN=a\n"})
    assert is_excluded(compile_patterns(read_patterns(line)), name)


def test_file_of_a_secret_is_found_unless_it_is_too_short_to_be_distinct(shop):
    files = {"password": shop.write("keys/password", "hunter2\n"), "user": shop.write("keys/user", "root\n")}
    shop.document["secrets"] = {name: {"file": path} for name, path in files.items()}
    assert shop.list_ignore_lines({"a": "hunter2\n", "etc/cron.allow": "root\n"}) == ["keys/password"]
    assert shop.list_ignore_lines({"app/keys/user": "root\n"}) == ["keys/user"]


def test_prebuilt_image_with_an_earlier_version_of_an_env_file_is_refused(shop):
    shop.document["services"]["web"] = {"image": "shop"}
    assert shop.list_ignore_lines({"app/.env": ENV.replace("DEBUG=0", "DEBUG=true")}) == ["**/.env"]
    assert not shop.list_ignore_lines({"app/.env": "DEBUG=0\nSECRET_KEY=only-for-development\n"})


def test_manifests_are_refused_if_they_have_secrets(shop):
    assert shop.list_ignore_lines({"app/out.yml": f"{SERVICE}\n" * 9000 + SECRET}) == ["**/out.yml"]
    assert not shop.list_ignore_lines({"app/manifests.yaml": SERVICE, "app/own.yaml": "kind: Secret\n"})


@pytest.mark.parametrize("text", ["", "\n", "# KEY=value\n", 'KEY=\nexport OTHER=""\r\nLAST= # Set this.\nPASSED\n'])
def test_env_file_without_values_is_not_refused(shop, text):
    shop.write(".env", text)
    assert not shop.list_ignore_lines({"app/.env": text, "app/__init__.py": ""})


@pytest.mark.parametrize("name", [".env.example", ".env.dist", "sample.env", "node_modules/a/.env", "env.py"])
def test_samples_and_files_of_dependencies_are_not_refused(shop, name):
    shop.write(name, "KEY=changeme\n")
    assert not shop.list_ignore_lines({f"app/{name}": "KEY=changeme\n"})


def test_sample_is_not_refused_because_the_env_file_is_a_copy_of_it(shop):
    shop.write(".env.example", ENV)
    assert shop.list_ignore_lines({"app/.env.example": ENV}) == []
    assert shop.list_ignore_lines({"app/.env.example": ENV, "app/.env": ENV}) == [".env"]


def test_entry_permits_one_file_and_never_a_directory(shop):
    shop.write(".env.local", "TOKEN=a\n")
    shop.document["x-fairlead"] = {"directories": {"./.env": "image", ".": "image"}}
    assert shop.list_ignore_lines({"app/.env": ENV, "app/.env.local": "TOKEN=a\n"}) == [".env.local"]


def test_env_file_that_is_a_pipe_is_not_opened(shop):
    os.mkfifo(shop.directory / ".env.vault")
    assert not shop.list_ignore_lines({"app/main.py": "pass"})


def test_refused_image_is_not_uploaded(shop, monkeypatch):
    upload = Mock()
    monkeypatch.setattr(push, "run_with_client", upload)
    monkeypatch.setattr(push, "_create_scratch_dir", lambda: nullcontext(shop.blobs))
    image = shop.build({}, {"app/.env": ENV})
    docker = Mock(save=lambda name, out, platform: archive.write_archive([image], out))
    with pytest.raises(Refused):
        push.push_image(Mock(), docker, "shop", "prod.fairlead.internal/shop/shop/app:1", check=shop.check)
    upload.assert_not_called()
