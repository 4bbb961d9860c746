"""The CLI as a subprocess: commands that run until they are interrupted."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from fairlead_controller.model.event import Event
from fairlead_testing.controller.api_server import ThreadedServer, add_ready_node

FAIRLEAD = str(Path(sys.executable).parent / "fairlead")
TIMEOUT_SECONDS = 30
SPEC = """\
apiVersion: fairlead/v1
kind: Cluster
metadata: {name: lab}
spec: {kubernetes: v1.37.2}
"""

pytestmark = [pytest.mark.timeout(60), pytest.mark.slow]


@contextmanager
def start_cli(*arguments: str) -> Iterator[subprocess.Popen[str]]:
    child = subprocess.Popen(
        [FAIRLEAD, *arguments], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, bufsize=1, env=os.environ
    )
    with child:
        try:
            yield child
        finally:
            child.kill()


def read_matching_line(child: subprocess.Popen[str], predicate: Callable[[str], bool]) -> str:
    """Read the output of the process and return the first line that satisfies the predicate."""
    assert child.stdout is not None
    for text in child.stdout:
        if predicate(text):
            return text
    raise AssertionError(
        f"exited with code {child.wait(TIMEOUT_SECONDS)}: {child.stderr.read() if child.stderr else ''}"
    )


def interrupt(child: subprocess.Popen[str]) -> str:
    """Send SIGINT, assert that the process exits with code 130 and no traceback, and return its stderr."""
    child.send_signal(signal.SIGINT)
    _, stderr = child.communicate(timeout=TIMEOUT_SECONDS)
    assert child.returncode == 130, stderr
    assert "Traceback" not in stderr
    return stderr


@pytest.fixture
def spec(tmp_path: Path) -> str:
    path = tmp_path / "cluster.yaml"
    path.write_text(SPEC)
    return str(path)


def run_cli(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([FAIRLEAD, *arguments], capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)


async def record_event(beside: ThreadedServer, kind: str) -> None:
    event = Event(kind, "Something.")
    await beside.server.store.write(lambda repositories: repositories.events.append(event, 1.0))
    beside.server.feed.publish("events")


def test_ctrl_c_stops_following_but_not_the_operation(beside: ThreadedServer, spec: str) -> None:
    add_ready_node(beside.server, "lab-1")
    with start_cli("apply", "-f", spec, "--skip-check", "reachable") as child:
        assert "revision 1" in read_matching_line(child, lambda text: "accepted" in text)
        assert "lab-1" in read_matching_line(child, lambda text: "waiting" in text)
        stderr = interrupt(child)
    assert re.search(rf"\n.*continues.*`fairlead apply -f {re.escape(spec)} --skip-check reachable`.*\n$", stderr)

    with start_cli("apply", "-f", spec) as again:
        read_matching_line(again, lambda text: "accepted" in text)
        beside.agent("lab-1")
        assert "is ready" in read_matching_line(again, lambda text: text.startswith("==>"))
        again.communicate(timeout=TIMEOUT_SECONDS)
        assert again.returncode == 0
    assert beside.store(lambda repositories: repositories.clusters.get_revision("lab", 2)) is None


def test_events_follow_prints_new_events(beside: ThreadedServer) -> None:
    beside.do(record_event(beside, "first"))
    with start_cli("events", "--follow", "-o", "json") as child:
        assert json.loads(read_matching_line(child, bool))["kind"] == "first"
        beside.do(record_event(beside, "second"))
        assert json.loads(read_matching_line(child, bool))["kind"] == "second"
        interrupt(child)


def test_following_a_change_survives_a_lost_connection(beside: ThreadedServer, spec: str) -> None:
    add_ready_node(beside.server, "lab-1")
    proxy = beside.add_proxied_context("wire")
    with start_cli("--context", "wire", "apply", "-f", spec, "--skip-check", "reachable") as child:
        read_matching_line(child, lambda text: "waiting" in text)
        beside.do(proxy.cut())
        beside.agent("lab-1")
        assert "is ready" in read_matching_line(child, lambda text: text.startswith("==>"))


def test_events_follow_misses_nothing_after_a_reconnect(beside: ThreadedServer) -> None:
    proxy = beside.add_proxied_context("wire")
    beside.do(record_event(beside, "first"))
    with start_cli("--context", "wire", "events", "--follow", "-o", "json") as child:
        assert json.loads(read_matching_line(child, bool))["kind"] == "first"
        beside.do(proxy.cut())
        for kind in ("second", "third"):
            beside.do(record_event(beside, kind))
            assert json.loads(read_matching_line(child, bool))["kind"] == kind
        interrupt(child)


def test_status_watch_prints_changes(beside: ThreadedServer) -> None:
    with start_cli("status", "--watch", "-o", "json") as child:
        assert json.loads(read_matching_line(child, bool))["nodes"] == []
        beside.agent("lab-1")
        assert (
            json.loads(read_matching_line(child, lambda text: "reachable" in text))["nodes"][0]["name"] == "nodes/lab-1"
        )
        interrupt(child)


def test_tunnel_forwards_bytes_and_stops_with_an_open_connection(beside: ThreadedServer, spec: str) -> None:
    agent = beside.agent("lab-1")
    assert run_cli("apply", "-f", spec).returncode == 0
    beside.serve_uppercase_relays(agent)
    with start_cli("tunnel", "lab", "--listen", "127.0.0.1:0") as tunnel:
        banner = read_matching_line(tunnel, bool)
        assert "cluster lab" in banner
        [(host, port)] = re.findall(r"(127\.0\.0\.1):(\d+)", banner)
        for payload in (b"hello", b"once more"):  # one connection after the other
            with socket.create_connection((host, int(port)), timeout=TIMEOUT_SECONDS) as connection:
                connection.sendall(payload)
                assert connection.recv(100) == payload.upper()
                if payload == b"once more":
                    interrupt(tunnel)


def test_tunnel_to_unknown_cluster_fails_immediately(beside: ThreadedServer) -> None:
    result = run_cli("tunnel", "none", "--listen", "127.0.0.1:0")
    assert result.returncode == 1
    assert re.fullmatch(r"Error: .*'none' not found.*\n  → .*`fairlead cluster ls`.*\n", result.stderr)


def test_closed_stdout_is_not_an_error(beside: ThreadedServer) -> None:
    result = subprocess.run(
        ["bash", "-c", f"{FAIRLEAD} --help | head -n 1"],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
        check=True,
    )
    assert result.stderr == ""
