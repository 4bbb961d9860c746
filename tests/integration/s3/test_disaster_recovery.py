"""A real controller backs up to a real S3 server, and is restored with nothing but the bucket and the key."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from fairlead_cli.main import main as cli_main
from fairlead_controller.app import main as controller_main
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.process.image_backups import IMAGES_DIR
from fairlead_testing.controller.cli_runner import CliResult, Run
from fairlead_testing.controller.fake_agent import enroll
from fairlead_testing.controller.process import ControllerProcess, wait_until
from fairlead_testing.images.fleet_images import build_small_image, upload_image
from fairlead_testing.s3_server import S3Server
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.security.identity import generate_key

pytestmark = [pytest.mark.external, pytest.mark.timeout(600)]

IMAGE = "docker.io/example/app:1"


@pytest.fixture
def controller(tmp_path: Path) -> Iterator[ControllerProcess]:
    with closing(ControllerProcess(tmp_path, environment={**os.environ, "PATH": str(tmp_path)})) as process:
        yield process


@pytest.fixture
def fairlead(controller: ControllerProcess, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    contexts = controller.directory / "config/contexts"
    contexts.mkdir(parents=True)
    shutil.copy(controller.directory / "admin.json", contexts)
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(contexts.parent))
    monkeypatch.setenv("FAIRLEAD_CONTEXT", "admin")

    def run(*arguments: str) -> CliResult:
        capsys.readouterr()
        return CliResult(cli_main(arguments), *capsys.readouterr())

    return run


def read_json(fairlead: Run, *arguments: str) -> dict:
    result = fairlead(*arguments, "-o", "json")
    assert result.code == 0, result
    return json.loads(result.out)


def enroll_server(fairlead: Run, name: str, address: str) -> str:
    """Enroll a fake server with a new token, and return the fleet endpoint that it receives."""
    token, fleet = read_json(fairlead, "token", "create"), read_json(fairlead, "fleet", "show")
    facts = Facts(name, f"machine-{name}", "Debian", "6.12", "amd64", 4, 2**33, "28.1.0", "1.49", address, "0.1.0")
    return asyncio.run(enroll(fleet["enrolment_endpoint"], token["token"], facts, generate_key()))[2]


async def add_image(data: Path) -> None:
    images = StoredImages(data / IMAGES_DIR, lambda: 1.0)
    await images.open()
    await upload_image(images, IMAGE, build_small_image(b"layer"))
    await images.close()


def test_fleet_is_restored_from_only_the_bucket_and_the_key(
    s3: S3Server, prefix: str, controller: ControllerProcess, fairlead: Run, tmp_path: Path
) -> None:
    asyncio.run(add_image(controller.data))
    controller.start()
    controller.wait_for_log("serving")
    enroll_server(fairlead, "old-1", "192.0.2.11")
    url, credentials = s3.build_url(prefix), str(s3.credentials_file)
    arguments = ("backup", "set-s3", url, "--endpoint", s3.endpoint, "--credentials-file", credentials)
    assert read_json(fairlead, *arguments, "--include-images")["s3"]["url"] == url
    wait_until(lambda: any("/indexes/" in key for key in s3.list_keys(prefix)), 60)
    backup = read_json(fairlead, "backup", "create")
    assert backup["has_images"]
    assert read_json(fairlead, "backup", "show")["latest_backup"] == backup
    assert s3.settings.secret_access_key not in fairlead("audit", "ls").out + fairlead("events").out
    controller.kill()

    key = shutil.move(controller.data / "seal.key", tmp_path / "kept.key")
    shutil.rmtree(controller.data)
    restore = ["restore", "--from", url, "--s3-endpoint", s3.endpoint, "--s3-credentials-file", credentials]
    assert (
        controller_main([*restore, "--data", str(controller.data), "--key-file", str(key), "--address", "localhost"])
        == 0
    )
    controller.start()
    controller.wait_for_log("serving")

    fairlead("backup", "create").expect_error("fleet confirm")
    assert IMAGE.removeprefix("docker.io/") in fairlead("images", "ls").out
    assert fairlead("fleet", "confirm", "--yes").code == 0
    assert enroll_server(fairlead, "new-1", "192.0.2.12") == f"localhost:{controller.fleet_port}"
    assert fairlead("node", "ls", "-o", "name").out.split() == ["new-1", "old-1"]
    assert read_json(fairlead, "backup", "create")["url"] > backup["url"]
    assert read_json(fairlead, "backup", "unset-s3") == {"deleted": True}
    assert controller.stop() == 0


def test_confirmed_drill_leaves_the_bucket_unchanged(
    s3: S3Server,
    prefix: str,
    controller: ControllerProcess,
    fairlead: Run,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    asyncio.run(add_image(controller.data))
    controller.start()
    controller.wait_for_log("serving")
    enroll_server(fairlead, "old-1", "192.0.2.11")
    url, credentials = s3.build_url(prefix), str(s3.credentials_file)
    read_json(
        fairlead,
        "backup",
        "set-s3",
        url,
        "--endpoint",
        s3.endpoint,
        "--credentials-file",
        credentials,
        "--include-images",
    )
    read_json(fairlead, "backup", "create")
    assert controller.stop() == 0  # the drill needs the same ports
    keys, key = s3.list_keys(prefix), controller.data.rename(tmp_path / "original") / "seal.key"

    source = ["--from", url, "--s3-endpoint", s3.endpoint, "--s3-credentials-file", credentials]
    assert controller_main(["restore", "--drill", *source, "--data", str(controller.data), "--key-file", str(key)]) == 0
    assert controller_main(["admin-cert", "--data", str(controller.data), "--name", "drill"]) == 0
    monkeypatch.setenv("FAIRLEAD_CONTEXT", "drill")
    controller.start()
    controller.wait_for_log("serving")
    assert fairlead("node", "ls", "-o", "name").out.split() == ["old-1"]
    assert IMAGE.removeprefix("docker.io/") in fairlead("images", "ls").out
    assert fairlead("fleet", "confirm", "--yes").code == 0
    assert fairlead("backup", "create").code != 0
    fairlead("backup", "set-s3", url, "--endpoint", s3.endpoint, "--credentials-file", credentials).expect_error(
        "drill"
    )
    fairlead("volume", "delete-backups", "--all", "--cluster", "lab", "-y").expect_error("drill")
    assert s3.list_keys(prefix) == keys
