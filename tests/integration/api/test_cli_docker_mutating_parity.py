"""Compares each mutating `fairlead docker` command with the real `docker`, on the same Engine, through a real agent."""

from __future__ import annotations

import json
import os
import re
import secrets
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import CliResult
from fairlead_testing.docker_cli.engine_fleet import connect_local_engine, run_real_docker
from fairlead_testing.docker_cli.terminal import run_in_terminal
from fairlead_testing.images.engine_image import import_test_image

pytestmark = [pytest.mark.engine, pytest.mark.timeout(180)]

FAIRLEAD = str(Path(sys.executable).parent / "fairlead")
HOST_CONFIG_KEYS = (
    "Binds",
    "CapAdd",
    "Init",
    "Memory",
    "NanoCpus",
    "NetworkMode",
    "PidMode",
    "PortBindings",
    "Privileged",
    "ReadonlyRootfs",
    "RestartPolicy",
)
RUN_UNTIL_SIGTERM = "trap 'exit 9' TERM; echo up; while :; do sleep 0.1; done"


@pytest.fixture(scope="module")
def image() -> Iterator[str]:
    with import_test_image() as reference:
        yield reference


@pytest.fixture
def mark() -> Iterator[str]:
    """A unique name prefix. Containers and images with this prefix are removed after the test."""
    mark = f"beside-{secrets.token_hex(4)}"
    yield mark
    run_real_docker("rm", "-fv", *run_real_docker("ps", "-aqf", f"name=^{mark}").out.split())
    tagged_images = run_real_docker("images", "--format", "{{.Repository}}:{{.Tag}}", f"{mark}*").out.split()
    run_real_docker(
        "rmi", "-f", *tagged_images, *run_real_docker("images", "-q", "-f", f"label=mark={mark}").out.split()
    )


@pytest.fixture(autouse=True)
def fleet(beside: ThreadedServer, tmp_path: Path) -> Iterator[None]:
    with connect_local_engine(beside, tmp_path / "state"):
        yield


def run_fairlead_docker(*arguments: str, stdin: bytes = b"", cwd: Path | None = None) -> CliResult:
    """Run `fairlead docker` in a subprocess."""
    result = subprocess.run(
        [FAIRLEAD, "docker", *arguments], input=stdin, capture_output=True, timeout=90, check=False, cwd=cwd
    )
    return CliResult(result.returncode, result.stdout.decode(errors="replace"), result.stderr.decode(errors="replace"))


def run_both_clis(*arguments: str, stdin: bytes = b"", cwd: Path | None = None) -> tuple[CliResult, CliResult]:
    """Run the same command with `fairlead docker` and then with `docker`."""
    return run_fairlead_docker(*arguments, stdin=stdin, cwd=cwd), run_real_docker(*arguments, stdin=stdin, cwd=cwd)


@pytest.mark.parametrize(
    "words",
    [
        ("IMAGE", "sh", "-c", "echo out; echo err >&2; exit 7"),
        ("-t", "IMAGE", "sh", "-c", "echo out; echo err >&2"),
        (
            "-e",
            "A=b c",
            "-e",
            "HOME",
            "-w",
            "/bin",
            "-h",
            "box",
            "IMAGE",
            "sh",
            "-c",
            "echo $A $HOME $PWD; read h </etc/hostname; echo $h",
        ),
        ("-i", "IMAGE", "cat"),
        ("-i", "IMAGE", "sh", "-c", "read line; echo $line; exec sleep 0"),
        ("--entrypoint", "cat", "IMAGE", "/etc/hosts.none"),
        ("--entrypoint", "", "IMAGE", "sh", "-c", "echo none"),
        ("--network", "none", "--read-only", "-u", "5:6", "IMAGE", "sh", "-c", "echo x >/x"),
        ("--add-host", "there:192.0.2.7", "IMAGE", "cat", "/etc/hosts.deny", "/proc/1/comm"),
        ("--init", "-m", "64m", "--cpus", "0.5", "--cap-drop", "ALL", "IMAGE", "sh", "-c", "kill -9 $$"),
        ("IMAGE", "nosuch"),
        ("IMAGE", "/etc"),
        ("-v", "/nowhere:relative", "IMAGE", "cat"),
    ],
)
def test_run_matches_docker(image: str, words: tuple[str, ...]) -> None:
    fairlead_result, docker_result = run_both_clis(
        "run", "--rm", *(image if word == "IMAGE" else word for word in words), stdin=b"a line\nanother\n"
    )
    assert (fairlead_result.code, fairlead_result.out) == (docker_result.code, docker_result.out)
    if docker_result.code < 125:
        assert fairlead_result.err == docker_result.err


def test_created_container_has_the_same_config_as_with_docker(image: str, mark: str) -> None:
    flags = "-dit --restart on-failure:3 -p 127.0.0.1::80 -p 127.0.0.1::53/udp -l a=b -e X=1 -v /data -v /etc:/there:ro"
    extra_flags = "-w /w -u 1 --cap-add NET_ADMIN --stop-signal INT --hostname box --pid host -m 64m --cpus 0.5 --init"
    configs = []
    for name, call in ((f"{mark}-a", run_fairlead_docker), (f"{mark}-b", run_real_docker)):
        result = call("run", *flags.split(), *extra_flags.split(), "--name", name, image, "sh", "-c", RUN_UNTIL_SIGTERM)
        assert result.code == 0, result.err
        assert re.fullmatch(r"[0-9a-f]{64}\n", result.out)
        [details] = json.loads(run_real_docker("inspect", name).out)
        host = {key: details["HostConfig"][key] for key in HOST_CONFIG_KEYS}
        configs.append((details["Config"], host))
    assert configs[0] == configs[1]


def test_container_lifecycle_matches_docker(image: str, mark: str) -> None:
    for name, call in ((f"{mark}-a", run_fairlead_docker), (f"{mark}-b", run_real_docker)):
        results = [
            call("run", "-d", "--name", name, image, "sh", "-c", RUN_UNTIL_SIGTERM).code,
            call("stop", name, f"{mark}-none"),
            run_real_docker("wait", name).out,
            call("start", name),
            call("restart", "-t", "1", name),
            call("rm", name).code,
            call("rm", "-f", name),
            call("rm", name).code,
            call("start", name).code,
        ]
        outcomes = [(result.code, result.out) if isinstance(result, CliResult) else result for result in results]
        assert outcomes == [0, (1, f"{name}\n"), "9\n", (0, f"{name}\n"), (0, f"{name}\n"), 1, (0, f"{name}\n"), 1, 1]


def test_attached_start_matches_docker(image: str, mark: str) -> None:
    for name, call in ((f"{mark}-a", run_fairlead_docker), (f"{mark}-b", run_real_docker)):
        call("run", "-i", "--name", name, image, "sh", "-c", "read a; echo got $a; exit 4", stdin=b"one\n")
        again = call("start", "-ai", name, stdin=b"two\n")
        assert (again.code, again.out) == (4, "got two\n")
        assert call("attach", name).code == 1


def test_exec_matches_docker(image: str, mark: str) -> None:
    run_real_docker("run", "-d", "--name", mark, image, "sh", "-c", RUN_UNTIL_SIGTERM)
    for command, stdin in (
        (("sh", "-c", "echo out; echo err >&2; exit 3"), b""),
        (("nosuch",), b""),
        (("/etc",), b""),
        (("cat", "/nosuch"), b""),
    ):
        fairlead_result, docker_result = run_both_clis("exec", mark, *command, stdin=stdin)
        assert (fairlead_result.code, fairlead_result.out) == (docker_result.code, docker_result.out), (
            command,
            fairlead_result,
            docker_result,
        )
    big = os.urandom(3_000_000)
    copied = subprocess.run(
        [FAIRLEAD, "docker", "exec", "-i", mark, "cat"], input=big, capture_output=True, timeout=90, check=False
    )
    assert (copied.returncode, copied.stdout == big) == (0, True)
    early = run_both_clis("exec", "-i", mark, "sh", "-c", "read a; echo $a; exit 6", stdin=b"first\n" + big)
    assert [(result.code, result.out) for result in early] == [(6, "first\n")] * 2
    fairlead_result, docker_result = run_both_clis(
        "exec", "-e", "A=1", "-w", "/bin", "-u", "7:8", mark, "sh", "-c", "echo $A $PWD; cat /proc/self/status"
    )
    uids = [re.findall(r"^[UG]id:.*$", result.out, re.MULTILINE) for result in (fairlead_result, docker_result)]
    assert uids[0] == uids[1] != []
    assert run_both_clis("exec", "-d", mark, "sh", "-c", "echo x >/made")[0] == CliResult(0, "", "")
    assert run_fairlead_docker("exec", "--force", mark, "cat", "/made").out == "x\n"


def test_cp_of_tar_archives_matches_docker(image: str, mark: str, tmp_path: Path) -> None:
    """An archive is copied into a container and back out, and its files keep their owners."""
    (tmp_path / "data" / "sub").mkdir(parents=True)
    (tmp_path / "data" / "sub" / "file").write_text("content")
    archive = subprocess.run(
        ["tar", "c", "--owner=7", "--group=8", "data"], cwd=tmp_path, capture_output=True, check=True
    )
    listings = []
    for name, call in ((f"{mark}-a", run_fairlead_docker), (f"{mark}-b", run_real_docker)):
        assert run_real_docker("create", "--name", name, image, "sh").code == 0
        assert call("cp", "-a", "-", f"{name}:/", stdin=archive.stdout).code == 0
        assert call("cp", "-", f"{name}:/none", stdin=archive.stdout).code == 1
        assert call("cp", f"{name}:/none", "-").code == 1
        listing = subprocess.run(
            ["tar", "tv", "--numeric-owner"], input=call("cp", f"{name}:/data", "-").out.encode(), capture_output=True
        )
        listings.append(listing.stdout)
    assert listings[0] == listings[1]
    assert b"7/8" in listings[0]


def test_commit_and_tag_match_docker(image: str, mark: str) -> None:
    run_real_docker("run", "--name", mark, image, "sh", "-c", "echo changed >/file")
    configs = []
    for name, call in ((f"{mark}-a", run_fairlead_docker), (f"{mark}-b", run_real_docker)):
        result = call(
            "commit", "-m", "why", "-a", "anna", "-c", "ENV A=1", "-c", 'CMD ["cat", "/file"]', "-p=false", mark, name
        )
        assert re.fullmatch(r"sha256:[0-9a-f]{64}\n", result.out), result.err
        assert call("tag", name, f"{name}:good") == CliResult(0, "", "")
        assert call("tag", f"{mark}-none", "x").code == 1
        assert call("run", "--rm", f"{name}:good").out == "changed\n"
        configs.append(
            run_real_docker("inspect", "-f", "{{.Comment}} {{.Author}} {{.Config.Env}} {{.Config.Cmd}}", name).out
        )
    assert configs[0] == configs[1]


DOCKERFILE = """\
FROM IMAGE AS first
LABEL mark=MARK
ARG WHAT=nothing
RUN echo "building $WHAT" && echo $WHAT >/what
COPY . /files/
FROM first
LABEL made=here
CMD ["cat", "/what"]
"""


def normalize_build_output(text: str) -> list[str]:
    """Return the lines of build output without cache notices, and with IDs replaced by a placeholder."""
    lines = [re.sub(r"\b[0-9a-f]{12}\b", "ID", line) for line in text.splitlines()]
    return [line for line in lines if line and "Using cache" not in line]


def test_build_matches_docker(image: str, mark: str, tmp_path: Path) -> None:
    root = tmp_path / "context"
    (root / "sub").mkdir(parents=True)
    (root / "Dockerfile").write_text(DOCKERFILE.replace("IMAGE", image).replace("MARK", mark))
    (root / ".dockerignore").write_text("ignored\nDockerfile\n")
    for name in ("ignored", "kept", "sub/also"):
        (root / name).write_text(name)
    flags = ("--build-arg", "WHAT=it", "--label", "a=b", "--no-cache")
    fairlead_result = run_fairlead_docker("build", "-t", f"{mark}-a", "-t", f"{mark}-c", *flags, ".", cwd=root)
    docker_result = run_real_docker("build", "-t", f"{mark}-b", "-t", f"{mark}-d", *flags, ".", cwd=root)
    assert (fairlead_result.code, docker_result.code) == (0, 0), fairlead_result.err
    assert normalize_build_output(
        fairlead_result.out.replace(f"{mark}-a", "A").replace(f"{mark}-c", "C")
    ) == normalize_build_output(docker_result.out.replace(f"{mark}-b", "A").replace(f"{mark}-d", "C"))
    for name in (f"{mark}-a", f"{mark}-c"):
        assert run_fairlead_docker("run", "--rm", name).out == "it\n"
    listing = ("run", "--rm", f"{mark}-a", "sh", "-c", "cd /files; echo *; echo sub/*")
    assert (
        run_real_docker(*listing).out
        == run_real_docker(*(argument.replace(f"{mark}-a", f"{mark}-b") for argument in listing)).out
        == "kept sub\nsub/also\n"
    )
    assert re.fullmatch(r"sha256:[0-9a-f]{64}\n", run_fairlead_docker("build", "-q", str(root)).out)
    assert run_fairlead_docker("build", "--target", "first", "-q", str(root)).code == 0


@pytest.mark.parametrize(
    "dockerfile",
    [
        "FROM IMAGE\nLABEL mark=MARK\nRUN exit 5\n",
        "FROM IMAGE\nNOTHING x\n",
        "FROM IMAGE\nLABEL mark=MARK\nCOPY none /\n",
        "RUN x\n",
        "",
    ],
)
def test_failed_build_reports_the_same_error_as_docker(image: str, mark: str, tmp_path: Path, dockerfile: str) -> None:
    (tmp_path / "Dockerfile").write_text(dockerfile.replace("IMAGE", image).replace("MARK", mark))
    fairlead_result, docker_result = (
        run_fairlead_docker("build", "-q", str(tmp_path)),
        run_real_docker("build", "-q", "--force-rm", str(tmp_path)),
    )
    assert docker_result.code != 0
    assert fairlead_result.code == 1
    assert (
        docker_result.err.strip().splitlines()[-1].removeprefix("Error response from daemon: ")[1:30]
        in fairlead_result.err
    )


def test_build_reads_dockerfile_from_stdin(image: str, mark: str) -> None:
    result = run_fairlead_docker("build", "-t", f"{mark}-a", "-", stdin=f"FROM {image}\nCMD echo here\n".encode())
    assert result.code == 0, result.err
    assert run_fairlead_docker("run", "--rm", f"{mark}-a").out == "here\n"


def test_interactive_run_exec_and_attach_work_in_a_terminal(image: str, mark: str) -> None:
    with run_in_terminal(
        FAIRLEAD, "docker", "run", "-it", "--name", mark, image, "sh", rows=33, columns=99
    ) as terminal:
        terminal.read_until(b"# ")
        terminal.send_keys(b"sleep 100\r")
        terminal.read_until(b"sleep 100\r\n")
        terminal.send_keys(b"\x03")
        terminal.read_until(b"# ")
        terminal.send_keys(b"echo st$((1+1))ll\r")
        terminal.read_until(b"st2ll\r\n# ")
        terminal.send_keys(b"\x10\x11")
        assert terminal.wait_for_exit() == (0, b"")
    with run_in_terminal(FAIRLEAD, "docker", "attach", mark) as terminal:
        terminal.send_keys(b"echo ag$((1+1))in\r")
        terminal.read_until(b"ag2in\r\n")
        terminal.send_keys(b"exit 5\r")
        assert terminal.wait_for_exit()[0] == 5
    run_real_docker("start", mark)
    with run_in_terminal(FAIRLEAD, "docker", "exec", "-it", mark, "sh") as terminal:
        terminal.read_until(b"# ")
        terminal.send_keys(b"echo $TERM; exit 6\r")
        terminal.read_until(b"xterm\r\n")
        assert terminal.wait_for_exit()[0] == 6
    with run_in_terminal(FAIRLEAD, "docker", "exec", "-it", mark, "sh") as terminal:
        terminal.read_until(b"# ")
        terminal.send_keys(b"\x10\x11")
        assert terminal.wait_for_exit() == (1, b"read escape sequence\r\n")


def test_ctrl_c_stops_a_container_without_a_tty(image: str, mark: str) -> None:
    with run_in_terminal(FAIRLEAD, "docker", "run", "--name", mark, image, "sh", "-c", RUN_UNTIL_SIGTERM) as terminal:
        terminal.read_until(b"up\r\n")
        terminal.send_keys(b"\x03")
        assert terminal.wait_for_exit()[0] == 9
    assert run_real_docker("inspect", "-f", "{{.State.Status}}", mark).out == "exited\n"


def test_missing_image_fails_as_with_docker(mark: str) -> None:
    fairlead_result, docker_result = run_both_clis("run", f"{mark}-none")
    assert fairlead_result.code == docker_result.code == 125
    assert (
        fairlead_result.err.splitlines()[0]
        == docker_result.err.splitlines()[0]
        == f"Unable to find image '{mark}-none:latest' locally"
    )
    assert run_fairlead_docker("pull", f"{mark}-none").code == 1
