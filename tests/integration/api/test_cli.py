"""CLI commands against a running controller: text output, JSON output and exit codes."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace
from importlib.metadata import version
from pathlib import Path
from typing import Any

import grpc
import pytest
import yaml

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.local_state import contexts
from fairlead_controller.api.services import tokens
from fairlead_controller.api.views.messages import build_token_message
from fairlead_testing.certificates import FleetCa
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import CliResult, Run
from fairlead_testing.controller.cluster_client import SPEC
from fairlead_testing.forward_proxy import ForwardProxy
from fairlead_wire.security.identity import Role


def test_status_lists_clusters_and_nodes(fairlead: Run, cluster: str) -> None:
    result = fairlead("status")
    assert result.code == 0
    assert re.search(r"^lab +ready", result.out, re.MULTILINE)
    assert re.search(r"^lab-1 +reachable +lab +192\.0\.2\.11", result.out, re.MULTILINE)
    assert "\x1b" not in result.out
    status = json.loads(fairlead("status", "--output", "json").out)
    assert (len(status["clusters"]), status["nodes"][0]["state"]) == (1, "reachable")


def test_status_of_empty_fleet_suggests_first_steps(fairlead: Run) -> None:
    output = fairlead("status").out
    assert "`fairlead apply -f cluster.yaml`" in output
    assert "`fairlead node token create`" in output
    assert json.loads(fairlead("node", "ls", "-o", "json").out) == []


def test_node_ls_and_show_print_node_details(beside: ThreadedServer, fairlead: Run) -> None:
    beside.agent("lab-1", labels=(("disk", "ssd"),))
    assert fairlead("node", "ls").out.splitlines()[1].startswith("lab-1  reachable  -        192.0.2.11")
    output = fairlead("node", "show", "lab-1").out
    assert re.search(r"^Labels: +disk=ssd$", output, re.MULTILINE)
    assert re.search(r"^Hardware: +4 CPUs, 8\.0 GiB$", output, re.MULTILINE)
    node = json.loads(fairlead("node", "show", "lab-1", "-o", "json").out)
    assert (node["memory_bytes"], node["labels"], node["certificate_expire_time"]) == (
        8 * 2**30,
        {"disk": "ssd"},
        None,
    )
    fairlead("node", "show", "none").expect_error("'none' not found", "`fairlead node ls`")


@pytest.mark.parametrize("kind", ["node", "cluster", "token", "context", "registry", "images"])
def test_list_commands_agree_in_every_output_format(
    beside: ThreadedServer, fairlead: Run, cluster: str, kind: str
) -> None:
    fairlead("token", "create")
    fairlead("registry", "set", "r.example.com", "--mirror", "m.example.com")
    lines = fairlead(kind, "ls").out.splitlines()
    wide = fairlead(kind, "ls", "-o", "wide").out.splitlines()
    assert (wide[0].startswith(lines[0]), len(wide)) == (True, len(lines))
    names = fairlead(kind, "ls", "-o", "name").out.splitlines()
    assert [line.split()[line.startswith("*")] for line in lines[1:]] == names
    # A context's remaining lifetime can change between the two commands.
    outputs = [
        re.sub(r'(seconds_left"?: )\d+', r"\g<1>0", fairlead(kind, "ls", "-o", name).out) for name in ("yaml", "json")
    ]
    assert yaml.safe_load(outputs[0]) == json.loads(outputs[1])


def test_yaml_output_uses_block_style_for_multiline_text(fairlead: Run, cluster: str) -> None:
    output = fairlead("cluster", "show", cluster, "-o", "yaml").out
    assert "spec_yaml: |\n  apiVersion: fairlead/v1\n" in output
    assert yaml.safe_load(output) == json.loads(fairlead("cluster", "show", cluster, "-o", "json").out)


def test_version_prints_client_and_controller_versions(
    fairlead: Run, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    release = version("fairlead")
    assert fairlead("version").out == f"Client      {release}\nController  {release}\n"
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "other"))
    assert fairlead("version") == CliResult(0, f"Client      {release}\n", "")


def test_token_is_created_listed_and_revoked(fairlead: Run) -> None:
    created = json.loads(fairlead("token", "create", "--label", "disk=ssd", "--ttl", "10m", "-o", "json").out)
    assert created.keys() == {"id", "token", "command", "short_command", "image", "expires"}
    assert created["token"] in created["command"]
    listed = fairlead("token", "ls").out
    assert re.search(rf"^{created['id']} +- +disk=ssd +.* ago +in (9|10) min +1 of 1 +- +anna$", listed, re.MULTILINE)
    assert created["token"] not in listed
    revoked = fairlead("token", "revoke", created["id"])
    assert (revoked.code, created["id"] in revoked.out) == (0, True)
    assert re.search(r"expired .* ago", fairlead("token", "ls").out)
    assert fairlead("token", "revoke", "none").code == 1


def test_multi_server_token_shows_remaining_uses(fairlead: Run) -> None:
    printed = fairlead("token", "create", "--count", "12").out
    assert "each server" in printed
    assert "12 servers" in printed
    assert re.search(r" 12 of 12 +- +anna$", fairlead("token", "ls").out, re.MULTILINE)


def test_multi_server_token_is_revoked_if_controller_is_too_old(fairlead: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    def build_token_without_counts(*arguments: Any) -> nodes_pb2.Token:
        token = build_token_message(*arguments)
        token.ClearField("count")
        token.ClearField("joined")
        return token

    monkeypatch.setattr(tokens, "build_token_message", build_token_without_counts)
    fairlead("token", "create", "--count", "12").expect_error("too old", "--count")
    assert re.search(r" expired .* ago +1 of 1 +- +anna$", fairlead("token", "ls").out, re.MULTILINE)
    assert fairlead("token", "create").code == 0


@pytest.mark.parametrize(
    ("arguments", "terms"),
    [
        (("--label", "disk", "--label", "zone"), ("--label: 'disk'", "--label: 'zone'")),
        (("--ttl", "soon"), ("'soon'", "30m")),
        (("--ttl", "8d"), ("ttl: ", "691200 s")),
        (("--cluster", "No Name"), ("cluster: 'No Name'",)),
    ],
)
def test_token_create_rejects_invalid_arguments(
    fairlead: Run, arguments: tuple[str, ...], terms: tuple[str, ...]
) -> None:
    fairlead("token", "create", *arguments).expect_error(*terms)


def test_events_prints_the_event_log(fairlead: Run, cluster: str) -> None:
    result = fairlead("events", "--cluster", "lab")
    assert re.search(r"revision-accepted  lab: .*revision 1 .* \[anna\]", result.out)
    assert re.search(r"task-healthy  lab lab-1 etcd: .*#\d+\)", result.out)
    events = json.loads(fairlead("events", "-n", "2", "-o", "json").out)
    assert [event["kind"] for event in events][-1] == "operation-succeeded"
    assert events[0]["id"] < events[1]["id"]


def test_command_is_denied_for_insufficient_role(beside: ThreadedServer, fairlead: Run) -> None:
    beside.context("eyes", Role.VIEWER)
    fairlead("--context", "eyes", "token", "create").expect_error("anna", "viewer", "CreateToken")
    assert fairlead("--context", "eyes", "node", "ls").code == 0


def test_suggested_command_keeps_the_context_option(fairlead: Run) -> None:
    fairlead("--context", "test", "node", "show", "none").expect_error("`fairlead --context test node ls`")


def test_automatic_context_selection_is_reported_once(beside: ThreadedServer, fairlead: Run) -> None:
    beside.context("other", Role.ADMIN)
    (beside.folder / "current").unlink()
    first, second = (fairlead("node", "ls").err for _ in range(2))
    assert re.search(r"\btest\b.*`fairlead user context use`", first)
    assert second == ""


def test_unreachable_controller_is_reported(beside: ThreadedServer, fairlead: Run) -> None:
    context = contexts.find("test", beside.folder)
    contexts.save(replace(context, name="away", endpoint="127.0.0.1:1"), beside.folder)
    fairlead("--context", "away", "status").expect_error("Cannot connect", "127.0.0.1:1 (context away)")


@pytest.fixture
def proxied(beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], ForwardProxy]]:
    """A function that starts a proxy to the given endpoint and sets `https_proxy`. An empty endpoint is unreachable."""
    proxies: list[ForwardProxy] = []

    def start_proxy(endpoint: str) -> ForwardProxy:
        proxies.append(ForwardProxy(endpoint))
        monkeypatch.setenv("https_proxy", beside.do(proxies[-1].open()))
        return proxies[-1]

    for name in ("grpc_proxy", "no_proxy", "no_grpc_proxy"):
        monkeypatch.delenv(name, raising=False)
    yield start_proxy
    for proxy in proxies:
        beside.do(proxy.close())


def test_proxy_is_bypassed_if_controller_is_directly_reachable(
    fairlead: Run, proxied: Callable[[str], ForwardProxy]
) -> None:
    proxy = proxied("")
    assert fairlead("node", "ls").code == 0
    assert proxy.requested_targets == []


def test_proxy_is_used_if_controller_is_not_directly_reachable(
    beside: ThreadedServer, fairlead: Run, proxied: Callable[[str], ForwardProxy]
) -> None:
    context = contexts.find("test", beside.folder)
    contexts.save(replace(context, name="outside", endpoint="127.0.0.1:1"), beside.folder)
    proxied(context.endpoint)
    assert fairlead("--context", "outside", "node", "ls").code == 0


def test_connection_error_names_the_proxy(
    beside: ThreadedServer, fairlead: Run, proxied: Callable[[str], ForwardProxy]
) -> None:
    contexts.save(replace(contexts.find("test", beside.folder), name="away", endpoint="127.0.0.1:1"), beside.folder)
    proxied("")
    fairlead("--context", "away", "node", "ls").expect_error("https_proxy=127.0.0.1:", "no_proxy=127.0.0.1")


def test_api_docs_examples_run(beside: ThreadedServer, spec: Path, capsys: pytest.CaptureFixture[str]) -> None:
    beside.agent("lab-1")
    page = (Path(__file__).parents[3] / "docs/reference/api.md").read_text().partition("\n## Python client\n")[0]
    shutil.copy(contexts.context_path("test", beside.folder), spec.parent / "inventory.json")
    namespace: dict[str, Any] = {}
    for code_block in re.findall(r"```python\n(.*?)```", page, re.DOTALL):
        exec(code_block, namespace)
    assert capsys.readouterr().out == "nodes/lab-1\n"
    spec.write_text(SPEC)
    with grpc.secure_channel(namespace["context"]["endpoint"], namespace["identity"], namespace["options"]) as channel:
        namespace["apply"](channel, spec)
        spec.write_text("kind: Cluster\n")
        with pytest.raises(grpc.RpcError) as caught:
            namespace["apply"](channel, spec)
    assert namespace["reason"](caught.value) == "SPEC_INVALID"
    with grpc.insecure_channel("127.0.0.1:1") as unreachable_channel, pytest.raises(grpc.RpcError) as caught:
        namespace["apply"](unreachable_channel, spec)
    assert namespace["reason"](caught.value) == ""


def test_controller_of_another_fleet_is_rejected(beside: ThreadedServer, fairlead: Run) -> None:
    other = FleetCa(beside.server.authority.now, "other").issue_user("anna", Role.ADMIN)
    credentials = (other.fleet_id, other.authority.decode(), other.chain.decode(), other.key.decode())
    contexts.save(contexts.Context("other", beside.server.fleet_endpoint, *credentials), beside.folder)
    fairlead("--context", "other", "status").expect_error("TLS handshake", beside.server.fleet_endpoint)


def test_expired_client_certificate_is_reported(beside: ThreadedServer, fairlead: Run) -> None:
    ca = beside.server.authority
    now, ca.now = ca.now, ca.now - 10 * 86_400
    expired = ca.issue_user("anna", Role.ADMIN, days=1)
    ca.now = now
    context = contexts.find("test", beside.folder)
    certificate, key = expired.chain.decode(), expired.key.decode()
    contexts.save(replace(context, name="old", certificate=certificate, key=key), beside.folder)
    fairlead("--context", "old", "status").expect_error("expired 9 d ago", "fairlead-controller admin-cert")


def test_long_admin_session_is_refused_with_the_documented_flag(fairlead: Run) -> None:
    fairlead("web", "--local", "--no-browser", "--ttl", "90d").expect_error("--ttl")
