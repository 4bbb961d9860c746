"""Compares each read-only `fairlead docker` command with the real `docker`, on the same Engine,
through a real agent.
"""

from __future__ import annotations

import hashlib
import io
import json
import re
import secrets
import subprocess
import tarfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from fairlead_agent.docker_calls.permission import DockerPermission
from fairlead_agent.docker_calls.relay_call import DockerCallServer
from fairlead_agent.runtime.user_engine import DockerUserEngine
from fairlead_testing.agent.connected_agent import run_connected_agent
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import CliResult, Run
from fairlead_testing.images.engine_image import get_docker_socket, import_test_image
from fairlead_wire.protocol.docker_calls import RELAY_TARGET

pytestmark = [pytest.mark.engine, pytest.mark.timeout(180)]

SCRIPT = "echo out; echo err >&2; echo more; exec sleep 600"


def run_docker(*arguments: str) -> CliResult:
    """Run the real Docker CLI."""
    result = subprocess.run(["docker", *arguments], capture_output=True, timeout=60, check=False)
    return CliResult(result.returncode, result.stdout.decode(), result.stderr.decode())


@pytest.fixture(scope="module")
def image() -> Iterator[str]:
    """An image that is alone in its repository. Docker lists images created in the same second in arbitrary order."""
    name = f"beside/{secrets.token_hex(4)}:1"
    with import_test_image() as reference:
        run_docker("tag", reference, name)
        yield name
        run_docker("rmi", name)


@pytest.fixture
def timeless_image() -> Iterator[str]:
    """An image without a creation time."""
    name = f"beside-{secrets.token_hex(4)}:1"
    layer = build_tar({"x": b"abc"})
    root = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    config = {"architecture": "amd64", "os": "linux", "config": {}, "rootfs": root, "history": [{"created_by": "me"}]}
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    metadata_files = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    image_archive = build_tar({**metadata_files, "layer.tar": layer})
    subprocess.run(["docker", "load"], input=image_archive, check=True, capture_output=True, timeout=60)
    yield name
    run_docker("rmi", name)


def build_tar(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


@pytest.fixture(scope="module")
def mark(image: str) -> Iterator[str]:
    """The label value of three containers: up (with ports, a volume and a variable), over (exited) and terminal."""
    mark = secrets.token_hex(4)
    volume = f"beside-{mark}-volume-of-a-long-name"
    ports = ("-p", "127.0.0.1::80", "-p", "127.0.0.1::90/udp", "--expose", "81-83")
    common = ("run", "-d", "--label", f"beside={mark}", "--label", "empty=", "--name")
    results = [
        run_docker(
            *common, f"beside-{mark}-up", *ports, "-v", f"{volume}:/data", "-e", "A=1", image, "sh", "-c", SCRIPT
        ),
        run_docker(*common, f"beside-{mark}-over", "--network", "none", image, "sh", "-c", "echo 'a \"b\"'; exit 3"),
        run_docker(*common, f"beside-{mark}-terminal", "-t", image, "sh", "-c", SCRIPT),
    ]
    assert [result.code for result in results] == [0, 0, 0], results
    assert run_docker("wait", f"beside-{mark}-over").out == "3\n"
    yield mark
    run_docker("rm", "-fv", *(f"beside-{mark}-{name}" for name in ("up", "over", "terminal")))
    run_docker("volume", "rm", volume)


@pytest.fixture(autouse=True)
def fleet(beside: ThreadedServer, tmp_path: Path, mark: str) -> Iterator[None]:
    """A fleet with one node that uses the local Docker Engine."""
    engine = DockerUserEngine(f"unix://{get_docker_socket()}")
    calls = DockerCallServer(engine, DockerPermission("full", str(tmp_path / "policy.json")))

    async def connect_agent() -> None:
        server = beside.server
        agent = run_connected_agent(
            server.enrollment_endpoint, tmp_path / "state", token=server.token(), conversations={RELAY_TARGET: calls}
        )
        await beside.keep(agent)
        await server.event("node-connected")

    beside.do(connect_agent())
    yield
    engine.close()


def assert_same_output(fairlead: Run, *arguments: str) -> str:
    """Assert that `fairlead docker` and `docker` print the same output, and return that output.

    Relative times are ignored if Docker's own output changes during the comparison.
    """
    before, actual, after = run_docker(*arguments), fairlead("docker", *arguments), run_docker(*arguments)
    if before == after:
        assert actual == before, arguments
    else:
        assert split_table_without_ages(actual.out) == split_table_without_ages(before.out), arguments
    return actual.out


def split_table_without_ages(text: str) -> list[list[str]]:
    """Return the cells of a table with relative times masked, because they change between runs."""
    age_pattern = r"\d+ (second|minute)s?|About a minute|Less than a second"
    return [re.split(r" {2,}", re.sub(age_pattern, "N", line)) for line in text.splitlines()]


def test_ps_matches_docker(fairlead: Run, mark: str) -> None:
    for arguments in (
        (),
        ("-a",),
        ("-aq",),
        ("-a", "--no-trunc"),
        ("-as",),
        ("-f", "status=exited"),
        ("-a", "--format", "table {{.Names}}\\t{{.Mounts}}\\t{{.Networks}}\\t{{.LocalVolumes}}"),
        ("-a", "--format", '{{.Names}}|{{.State}}|{{.CreatedAt}}|{{.Label "beside"}}|{{json .Command}}|{{.Size}}'),
        ("-a", "--format", 'table {{.ID}}\\t{{upper .Names}}\\t{{.Label "beside"}}'),
        ("-a", "--no-trunc", "--format", "{{.Image}} {{.Mounts}} {{.Command}}"),
    ):
        assert_same_output(fairlead, "ps", "-f", f"label=beside={mark}", *arguments)


def test_ps_json_matches_docker(fairlead: Run, mark: str) -> None:
    arguments = ("ps", "-a", "-f", f"label=beside={mark}", "--format", "json")
    actual_rows = [json.loads(line) for line in fairlead("docker", *arguments).out.splitlines()]
    expected_rows = [json.loads(line) for line in run_docker(*arguments).out.splitlines()]
    for actual, expected in zip(actual_rows, expected_rows, strict=True):
        shared = expected.keys() - {"Platform", "RunningFor", "Status", "Labels"}
        assert sorted(actual["Labels"].split(",")) == sorted(expected["Labels"].split(",")), "docker's are in any order"
        assert {key: actual[key] for key in shared} == {key: expected[key] for key in shared}


def test_images_matches_docker(fairlead: Run, image: str) -> None:
    for arguments in (
        (),
        ("-q",),
        ("--no-trunc",),
        ("--digests",),
        ("--format", "{{.Repository}}:{{.Tag}} {{.ID}} {{.CreatedSince}} {{.Size}} {{.Digest}} {{.CreatedAt}}"),
        ("--format", "table {{.Tag}}\\t{{.VirtualSize}}"),
    ):
        assert_same_output(fairlead, "images", *arguments, image)
        assert_same_output(fairlead, "images", *arguments, image.partition(":")[0])
    before, actual, after = (
        {tuple(row) for row in split_table_without_ages(call("images", "-f", "dangling=false").out)}
        for call in (run_docker, partial(fairlead, "docker"), run_docker)
    )
    assert before & after <= actual <= before | after, "images come and go on this Engine"


def test_image_without_creation_time_is_printed_like_docker(fairlead: Run, timeless_image: str) -> None:
    for arguments in ((), ("--digests",), ("--format", "{{.CreatedSince}}|{{.CreatedAt}}")):
        assert_same_output(fairlead, "images", *arguments, timeless_image)
    for arguments in ((), ("-H=false",), ("--format", "{{.CreatedSince}}|{{.CreatedAt}}")):
        assert_same_output(fairlead, "history", *arguments, timeless_image)


def test_history_matches_docker(fairlead: Run, image: str) -> None:
    for arguments in (
        (),
        ("-q",),
        ("--no-trunc",),
        ("-H=false",),
        ("--format", "{{.ID}} {{.CreatedAt}} {{json .CreatedBy}}"),
    ):
        for reference in {image, *run_docker("images", "-q").out.split()[:3]}:
            assert_same_output(fairlead, "history", *arguments, reference)


def test_inspect_matches_docker(fairlead: Run, mark: str, image: str) -> None:
    for template in (
        "{{.Id}} {{.Name}} {{.State.Status}} {{.State.ExitCode}} {{.State.Running}}",
        "{{.ID}} {{.HostConfig.Memory}} {{.RestartCount}}",
        "{{json .Config.Cmd}} {{json .NetworkSettings.Ports}}",
        "{{range $port, $to := .NetworkSettings.Ports}}{{$port}}:{{range $to}}{{.HostPort}}{{end}} {{end}}",
        '{{index .Config.Labels "beside"}} {{.Config.Labels}} {{.Config.Cmd}} {{len .Mounts}}',
        "{{range .Mounts}}{{.Source}} {{.Destination}} {{end}}{{.Config.ExposedPorts}}",
        "{{if .State.Health}}{{.State.Health.Status}}{{else}}none{{end}}",
        '{{printf "%s-%d %q" .Name .State.Pid .Config.Image}} {{.Config.Env}} {{join .Config.Cmd " "}}',
        '{{range .Config.Env}}{{println .}}{{end}}{{(index .Config.Cmd 0) | upper}}{{"\\t"}}.',
        "{{with .HostConfig.RestartPolicy}}{{.Name}}{{end}} {{eq .State.Status `running`}} {{.Created}}",
        "{{json .Mounts}} {{json .Config.ExposedPorts}} {{json .Config.Entrypoint}} {{.Config.Entrypoint}}",
    ):
        for name in ("up", "over"):
            assert_same_output(fairlead, "inspect", "-f", template, f"beside-{mark}-{name}")
    assert_same_output(fairlead, "inspect", f"beside-{mark}-up", f"beside-{mark}-over")
    assert_same_output(fairlead, "inspect", image)
    assert_same_output(
        fairlead, "inspect", "--type", "image", "-f", "{{.Id}} {{.RepoTags}} {{.Size}} {{.Os}}/{{.Author}}", image
    )


def test_logs_matches_docker(fairlead: Run, mark: str) -> None:
    for name in ("up", "terminal", "over"):
        for arguments in ((), ("--tail", "1"), ("-n", "0"), ("-t",), ("--since", "1h"), ("--until", "2000-01-01")):
            assert_same_output(fairlead, "logs", *arguments, f"beside-{mark}-{name}")


def test_stats_layout_matches_docker(fairlead: Run, mark: str) -> None:
    arguments = ("stats", "--no-stream", f"beside-{mark}-up", f"beside-{mark}-terminal")

    def mask_measurements(text: str) -> list[list[str]]:
        """Return the sorted table rows with sizes and percentages masked. Headers, names and PID counts are kept."""
        rows = []
        for line in text.splitlines():
            cells = re.split(r" {3,}", line)
            rows.append([re.sub(r"\d+(\.\d+)?([kKMGi]*B|%)", "N", cell) for cell in cells])
        return sorted(rows)

    assert mask_measurements(fairlead("docker", *arguments).out) == mask_measurements(run_docker(*arguments).out)


def test_events_matches_docker(fairlead: Run, mark: str) -> None:
    since = str(int(time.time()))
    run_docker("stop", "-t", "0", f"beside-{mark}-terminal")
    run_docker("start", f"beside-{mark}-terminal")
    span = ("--since", since, "--until", str(int(time.time()) + 1), "-f", f"container=beside-{mark}-terminal")
    assert assert_same_output(fairlead, "events", *span).count("\n") >= 4
    for template in ("{{json .}}", "json", "{{.Type}} {{.Action}} {{.Actor.ID}} {{.Time}}"):
        assert_same_output(fairlead, "events", *span, "--format", template)


def test_commands_that_fail_in_docker_also_fail(fairlead: Run) -> None:
    for arguments in (
        ("inspect", "beside-none"),
        ("logs", "beside-none"),
        ("history", "beside-none"),
        ("stats", "--no-stream", "beside-none"),
        ("ps", "-a", "--format", "{{.None}}"),
        ("ps", "-f", "none=1"),
        ("inspect", "-f", "{{.None", "beside-none"),
    ):
        result = fairlead("docker", *arguments)
        assert (result.code, run_docker(*arguments).code > 0) == (1, True), arguments
        assert re.fullmatch(r"Error: .+\n  → .+\n", result.err), result.err
