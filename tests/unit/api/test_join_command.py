"""The join command, run by a shell with a fake `docker` that records its arguments."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from fairlead_controller.api.actions.join_command import (
    PERMANENT_FAILURE_EXIT_CODE,
    AgentImageSource,
    build_join_command,
    build_join_script,
    build_short_command,
    explain_missing_agent_image,
    find_agent_image_source,
)
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_testing.images.fleet_images import compute_digest
from fairlead_wire.images.platforms import AMD64, ARM64
from fairlead_wire.security.join_token import create_token

IMAGE = "fairlead/agent:0.1.0"
FLEET_IMAGE = build_fleet_image(IMAGE, program=1)
ARM_IMAGE = build_fleet_image(IMAGE, platform=ARM64)
CA_PEM = b"-----BEGIN CERTIFICATE-----\nMIIB+/=\nAQAB\n-----END CERTIFICATE-----\n"
DOCKER_SCRIPT = """#!/bin/sh
echo "$*" >> {log}
case "$1" in
    info) echo {docker_root} ;;
    image) [ -n "{here}" ] && echo "{here}" ;;
    pull) cat {root}/etc/docker/certs.d/*/joining.crt > {root}/trusted
        case "$2" in down.test*) exit 1 ;; esac; exit {pulled} ;;
esac
"""
Paste = Callable[..., list[str]]


def rebase_paths(root: Path, script: str) -> str:
    for directory in ("/etc/docker", "/var/lib/fairlead/join", "/var/lib/fairlead &&"):
        script = script.replace(directory, f"{root}{directory}")
    return script


def run_in_shell(
    root: Path, script: str, here: str = "", pulled: int = 0, machine: str = "x86_64", docker_root: str = "/srv/docker"
) -> subprocess.CompletedProcess[str]:
    """Run a script with a fake `docker` and `uname`, and with its paths below `root`.

    `here` is the ID of the agent image that the server already has. `pulled` is the exit code of `docker pull`.
    """
    docker = DOCKER_SCRIPT.format(log=root / "log", here=here, root=root, pulled=pulled, docker_root=docker_root)
    (root / "bin").mkdir(exist_ok=True)
    for name, content in (("docker", docker), ("uname", f"#!/bin/sh\necho {machine}\n")):
        (root / "bin" / name).write_text(content)
        (root / "bin" / name).chmod(0o755)
    script = rebase_paths(root, script)
    env = {"PATH": f"{root / 'bin'}:/usr/bin:/bin"}
    return subprocess.run(["sh", "-e"], input=script, text=True, capture_output=True, check=False, timeout=20, env=env)


def list_changing_calls(root: Path) -> list[str]:
    return [call for call in (root / "log").read_text().splitlines() if not call.startswith(("image inspect", "info"))]


@pytest.fixture
def paste(tmp_path: Path) -> Paste:
    """A function that runs a join command and returns the `docker` calls that change something."""

    def run_command(command: str, **server: Any) -> list[str]:
        run_in_shell(tmp_path, command, **server)
        return list_changing_calls(tmp_path)

    return run_command


def build_source(registry: str = "192.0.2.10:7072") -> AgentImageSource:
    return AgentImageSource(registry, CA_PEM, {AMD64: FLEET_IMAGE})


def test_command_without_source_uses_local_image(paste: Paste) -> None:
    assert paste(build_join_command("FLT1-abc-def", "controller.example:7070", IMAGE), machine="aarch64") == [
        "run -d --name fairlead-agent --pull never --restart always --privileged --network host --pid host "
        "--uts host --log-driver json-file --log-opt max-size=10m --log-opt max-file=3 "
        "--label fairlead.agent=true -v /var/run/docker.sock:/var/run/docker.sock -v /:/host:rslave "
        "-v /var/lib/fairlead:/var/lib/fairlead fairlead/agent:0.1.0 run --controller controller.example:7070"
    ]


@pytest.mark.parametrize(("machine", "digest"), [("x86_64", FLEET_IMAGE.digest), ("aarch64", ARM_IMAGE.digest)])
def test_server_pulls_the_agent_for_its_own_platform(paste: Paste, machine: str, digest: str) -> None:
    source = AgentImageSource("192.0.2.10:7072", CA_PEM, {AMD64: FLEET_IMAGE, ARM64: ARM_IMAGE})
    calls = paste(build_join_command("SECRET", "host:7070", IMAGE, source), machine=machine)
    assert calls[0] == f"pull 192.0.2.10:7072/docker.io/fairlead/agent@{digest}"


@pytest.mark.parametrize(
    ("source", "server", "expected"),
    [
        (build_source(), {"machine": "aarch64"}, "fairlead images bundle create --platform linux/arm64"),
        (build_source(), {"machine": "armv7l"}, "armv7l"),
        (build_source(), {"docker_root": "/var/snap/docker/common/var-lib-docker"}, "snap"),
        (None, {"docker_root": "/var/snap/docker/common/var-lib-docker"}, "snap"),
    ],
)
def test_unsuitable_server_fails_permanently_before_any_change(
    tmp_path: Path, source: AgentImageSource | None, server: dict[str, Any], expected: str
) -> None:
    command = build_join_command("SECRET", "host:7070", IMAGE, source)
    result = run_in_shell(tmp_path, f"{command}\necho $?", **server)
    assert result.stdout == f"{PERMANENT_FAILURE_EXIT_CODE}\n", "the user's shell keeps running"
    assert expected in result.stderr
    assert list_changing_calls(tmp_path) == []
    assert sorted(path.name for path in tmp_path.iterdir()) == ["bin", "log"]


@pytest.mark.parametrize("registry", ["192.0.2.10:7072", "controller.example:7072", "[2001:db8::1]:7072"])
def test_missing_image_is_pulled_by_digest_from_trusted_controller(paste: Paste, tmp_path: Path, registry: str) -> None:
    command = build_join_command("SECRET", "host:7070", IMAGE, build_source(registry))
    assert "\n" not in command, "it is one line"
    reference = f"{registry}/docker.io/fairlead/agent@{FLEET_IMAGE.digest}"
    *image_calls, run = paste(command)
    assert image_calls == [f"pull {reference}", f"tag {reference} {IMAGE}", f"rmi {reference}"]
    assert run.startswith("run -d --name fairlead-agent --pull never ")
    assert run.endswith(f" {IMAGE} run --controller host:7070")
    assert (tmp_path / "trusted").read_bytes() == CA_PEM
    assert not (tmp_path / "etc/docker/certs.d").exists(), "the agent makes its own"
    token_file = tmp_path / "var/lib/fairlead/join"
    assert (token_file.read_text(), token_file.stat().st_mode & 0o777) == ("SECRET\n", 0o600)
    assert not any("SECRET" in call for call in (*image_calls, run))


@pytest.mark.parametrize("here", [FLEET_IMAGE.digest, FLEET_IMAGE.image_id])
def test_matching_local_image_is_not_pulled(paste: Paste, here: str) -> None:
    [run] = paste(build_join_command("SECRET", "host:7070", IMAGE, build_source()), here=here)
    assert run.startswith("run ")


def test_different_image_with_same_name_is_replaced(paste: Paste) -> None:
    calls = paste(
        build_join_command("SECRET", "host:7070", IMAGE, build_source()), here=build_fleet_image("other").digest
    )
    assert [call.split()[0] for call in calls] == ["pull", "tag", "rmi", "run"]


@pytest.mark.parametrize("pulled", [0, 1])
def test_pull_tries_each_controller_address(paste: Paste, tmp_path: Path, pulled: int) -> None:
    source = AgentImageSource("down.test:7072", CA_PEM, {AMD64: FLEET_IMAGE}, ("[2001:db8::1]:7072", "c.test:7072"))
    calls = paste(build_join_command("SECRET", "down.test:7070,c.test:7070", IMAGE, source), pulled=pulled)
    registries = [call.split()[1].partition("/")[0] for call in calls if call.startswith("pull")]
    assert registries == ["down.test:7072", "[2001:db8::1]:7072", *(["c.test:7072"] if pulled else [])]
    assert calls[-1].endswith("run --controller c.test:7070 --controller down.test:7070") == (not pulled)
    assert not list(tmp_path.glob("etc/docker/certs.d/*"))


def test_failed_pull_runs_nothing_and_removes_trust(paste: Paste, tmp_path: Path) -> None:
    calls = paste(build_join_command("SECRET", "host:7070", IMAGE, build_source()), pulled=1)
    assert [call.split()[0] for call in calls] == ["pull"]
    assert not list(tmp_path.glob("etc/docker/certs.d/*"))


def test_existing_registry_certificates_are_kept(paste: Paste, tmp_path: Path) -> None:
    directory = tmp_path / "etc/docker/certs.d/192.0.2.10:7072"
    directory.mkdir(parents=True)
    for name in ("ca.crt", "client.cert", "client.key"):
        (directory / name).write_text(f"the agent's {name}")
    paste(build_join_command("SECRET", "host:7070", IMAGE, build_source()))
    assert {path.name: path.read_text() for path in directory.iterdir()} == {
        name: f"the agent's {name}" for name in ("ca.crt", "client.cert", "client.key")
    }


def test_short_command_has_at_most_400_characters() -> None:
    token, source = str(create_token(bytes(32), bytes(16))), build_source(f"{'h' * 63}:7072")
    assert len(build_short_command(token, source, compute_digest(b""))) <= 400


def run_short_command(root: Path, download: str) -> subprocess.CompletedProcess[str]:
    """Run the short command and print its exit code. `download` replaces curl, and can read the file `script`."""
    script = rebase_paths(root, build_join_script("host:7070", IMAGE, build_source()).decode()).encode()
    (root / "script").write_bytes(script)
    curl = f'curl() {{ {{ env; echo "$*"; }} >request; {download}; }}'
    command = build_short_command("FLT1-secret", build_source(), compute_digest(script))
    return run_in_shell(root, f"cd {root}; set +e; {curl}\n{command}\necho $?")


def test_short_command_joins_and_only_the_token_file_has_the_token(tmp_path: Path) -> None:
    assert run_short_command(tmp_path, "cat script").stdout == "0\n"
    assert [call.split()[0] for call in list_changing_calls(tmp_path)] == ["pull", "tag", "rmi", "run"]
    assert (tmp_path / "var/lib/fairlead/join").read_text() == "FLT1-secret\n"
    request, script, log = ((tmp_path / name).read_text() for name in ("request", "script", "log"))
    digest = compute_digest(script.encode())
    assert request.split()[-1] == f"https://192.0.2.10:7072/v2/docker.io/fairlead/agent/blobs/{digest}"
    assert "FLT1-secret" not in request + script + log


@pytest.mark.parametrize(
    "download",
    ["echo 'cat >token'; cat script", "cat script; echo ' x'", "head -c -1 script", "echo 'cat >token'; false", "true"],
    ids=["prepended", "appended", "truncated", "failed", "empty"],
)
def test_modified_script_never_runs_or_receives_the_token(tmp_path: Path, download: str) -> None:
    assert run_short_command(tmp_path, download).stdout.split()[-1] == "1", "the user's shell keeps running"
    assert sorted(path.name for path in tmp_path.iterdir()) == ["bin", "request", "script"]


def test_unavailable_agent_image_is_explained_with_remedy() -> None:
    images = FakeFleetImages()
    assert find_agent_image_source(images, IMAGE, CA_PEM) is None
    assert "no image registry" in explain_missing_agent_image(images, IMAGE)
    images.open("192.0.2.10:7072")
    assert find_agent_image_source(images, IMAGE, CA_PEM) is None
    assert "`fairlead images bundle import FILE`" in explain_missing_agent_image(images, IMAGE)
    images.add_images(FLEET_IMAGE)
    assert find_agent_image_source(images, IMAGE, CA_PEM) == build_source()
    images.allows_anonymous_pulls = False
    assert find_agent_image_source(images, IMAGE, CA_PEM) is None
    assert "only enrolled nodes can pull fairlead/agent:0.1.0" in explain_missing_agent_image(images, IMAGE)
