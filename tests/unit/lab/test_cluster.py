"""The specs and manifests that the lab applies, and the cluster state that it reads."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest
import yaml

from fairlead.api.v1.operations_pb2 import Operation, Step
from fairlead_cli.bringup.kubectl import parse_kubernetes_minor, parse_minor_version
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.lab import cluster, walkthrough
from fairlead_cli.lab.cluster import parse_ready_nodes
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.spec import prepare_spec
from fairlead_cli.system import shipped_files

UPSTREAM_NGINX_CONFIG = """\
server {
    listen       80;
    server_name  localhost;

    #access_log  /var/log/nginx/host.access.log  main;

    location / {
        root   /usr/share/nginx/html;
        index  index.html index.htm;
    }
    error_page   500 502 503 504  /50x.html;
    location = /50x.html {
        root   /usr/share/nginx/html;
    }
}
"""


def make_node(name: str, **conditions: str) -> dict[str, object]:
    entries = [{"type": kind, "status": status} for kind, status in conditions.items()]
    return {"metadata": {"name": name}, "status": {"conditions": entries}}


def test_only_nodes_that_are_ready_count() -> None:
    nodes = [
        make_node("a", Ready="True"),
        make_node("b", Ready="False"),
        make_node("c", MemoryPressure="True"),
        make_node("d"),
    ]
    assert parse_ready_nodes(json.dumps({"items": nodes})) == {"a"}


def test_node_of_other_release_does_not_count_as_ready() -> None:
    nodes = [make_node("a", Ready="True"), make_node("b", Ready="True")]
    for item, version in zip(nodes, ("v1.37.2", "v1.37.3"), strict=True):
        item["status"]["nodeInfo"] = {"kubeletVersion": version}  # type: ignore[index]
    node_list = json.dumps({"items": nodes})
    assert (parse_ready_nodes(node_list), parse_ready_nodes(node_list, "v1.37.3")) == ({"a", "b"}, {"b"})


def test_a_lab_of_another_name_gets_a_cluster_of_that_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    copy = prepare_spec(Lab("spare"))
    spec = yaml.safe_load(copy.read_text())
    assert spec["metadata"]["name"] == "spare"
    assert all((copy.parent / zone).is_file() for zone in spec["spec"]["dns"]["zones"].values())


def test_lab_spec_uses_requested_release(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    spec = yaml.safe_load(prepare_spec(Lab(kubernetes="v1.37.3")).read_text())
    assert (spec["metadata"]["name"], spec["spec"]["kubernetes"]) == ("lab", "v1.37.3")
    rewritten = prepare_spec(Lab(kubernetes="v1.37.2"))
    assert rewritten.read_text() == shipped_files.SPEC.read_text()


def test_the_lab_itself_uses_the_spec_that_comes_with_fairlead() -> None:
    spec = yaml.safe_load(prepare_spec(Lab()).read_text())
    assert spec["metadata"]["name"] == "lab"
    assert spec["spec"]["kubernetes"] == "v1.37.2"


def test_the_version_of_the_cluster_is_read_from_its_spec() -> None:
    assert parse_kubernetes_minor(shipped_files.SPEC.read_text()) == 37


@pytest.mark.parametrize(
    ("output", "minor"),
    [('{"clientVersion": {"minor": "32"}}', 32), ('{"clientVersion": {"minor": "37+"}}', 37), ("{}", -1)],
)
def test_the_version_of_a_kubectl_is_read_from_what_it_prints(output: str, minor: int) -> None:
    assert parse_minor_version(output) == minor


def test_test_pod_is_plain_nginx() -> None:
    pod = yaml.safe_load(shipped_files.POD.read_text())
    assert pod["metadata"]["name"] == walkthrough.POD
    assert [container["image"] for container in pod["spec"]["containers"]] == ["nginx"]


@pytest.mark.parametrize("ours", [True, False])
def test_walkthrough_edits_shipped_and_upstream_nginx_config(tmp_path: Path, ours: bool) -> None:
    conf = tmp_path / "default.conf"
    recipe = shipped_files.ROOT / shipped_files.RECIPES / "nginx" / "default.conf"
    conf.write_text(recipe.read_text() if ours else UPSTREAM_NGINX_CONFIG)
    lines = walkthrough.SCRIPT.splitlines()
    first = next(number for number, line in enumerate(lines) if line.startswith("sed"))
    edit = "\n".join(lines[first : first + 2]).replace("/etc/nginx/conf.d/default.conf", str(conf))
    subprocess.run(["sh", "-c", edit], check=True, timeout=10)
    assert conf.read_text().count('location = /edited { return 200 "edited by hand\\n"; }') == 1
    assert conf.read_text().count("    location / {") == 1


def test_walkthrough_fails_when_edit_is_not_served() -> None:
    walkthrough.check_responses(Lab(), "<h1>Welcome to nginx!</h1>\nedited by hand\n")
    with pytest.raises(StepError, match="edited by hand"):
        walkthrough.check_responses(Lab(), "<h1>Welcome to nginx!</h1>")


@pytest.mark.parametrize(
    ("states", "can_start"),
    [
        ({}, False),
        ({"kubelet": "healthy"}, False),
        (dict.fromkeys(cluster.POD_PREREQUISITES, "healthy"), True),
        (dict.fromkeys(cluster.POD_PREREQUISITES, "healthy") | {"coredns": "starting", "pods": "waiting"}, True),
        (dict.fromkeys(cluster.POD_PREREQUISITES, "healthy") | {"flannel": "starting"}, False),
    ],
)
def test_test_pod_starts_once_required_components_are_healthy(states: dict[str, str], can_start: bool) -> None:
    steps = [Step(node="lab-1", component=component, state=state) for component, state in states.items()]
    assert cluster.can_run_pods(Operation(steps=steps)) is can_start
    if can_start:
        waiting_step = Step(node="lab-2", component="flannel", state="waiting")
        assert not cluster.can_run_pods(Operation(steps=[*steps, waiting_step]))
