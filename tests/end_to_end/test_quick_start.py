"""A new user's first steps on the default installation: the sample pod, an HTTPS site and Docker commands."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial

import pytest

from fairlead_controller.plan import catalog
from fairlead_testing.lab.fresh_clone import SITE
from fairlead_testing.lab.installed_cluster import InstalledCluster
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.pebble import Pebble, fetch_http, fetch_https

CONTAINER = "quick-start"
SCRIPT = "trap 'exit 0' TERM QUIT; echo started; while :; do sleep 0.1; done"
POLICY_FILE = "/var/lib/fairlead/policy.json"


def test_every_server_is_a_ready_control_plane_node(installed: InstalledCluster) -> None:
    nodes = installed.get("nodes", "--selector=node-role.kubernetes.io/control-plane")["items"]

    assert [node["metadata"]["name"] for node in nodes] == installed.nodes
    for node in nodes:
        assert {item["type"]: item["status"] for item in node["status"]["conditions"]}["Ready"] == "True"
        assert node["status"]["nodeInfo"]["kubeletVersion"] == catalog.DEFAULT_VERSION
        assert installed.components(node["metadata"]["name"]) == sorted(installed.expected_components)


def test_sample_pod_runs_on_containerd_in_a_systemd_scope(installed: InstalledCluster, sample_pod: str) -> None:
    pod = installed.get("pod", sample_pod)
    runtime, _, container_id = pod["status"]["containerStatuses"][0]["containerID"].partition("://")

    assert runtime == "containerd"
    installed.shell(pod["spec"]["nodeName"], f"systemctl is-active cri-containerd-{container_id}.scope")


def test_ingress_responds_on_every_server_while_ufw_is_enabled(installed: InstalledCluster) -> None:
    for node in installed.nodes:
        assert "-P INPUT DROP" in installed.shell(node, "iptables -S INPUT")

    installed.start_app()
    installed.wait_for_app()


def test_site_of_the_guide_responds_over_https_on_every_server(installed: InstalledCluster, pebble: Pebble) -> None:
    installed.user.run("kubectl apply -f clone/docs/examples/website.yaml")
    installed.user.run(f"kubectl create ingress website --rule='{SITE}/*=website:80'")
    installed.user.run("kubectl rollout status deployment/website --timeout=5m")

    for address in map(installed.address, installed.nodes):
        page, _ = eventually(partial(fetch_https, SITE, address, pebble.root), f"{address} serves {SITE}", 300)
        assert page == "Hello from the volume"
        assert fetch_http(SITE, address) == f"302 https://{SITE}/"
    assert pebble.count_orders() == 1


def test_default_node_policy_allows_only_read_only_docker_commands(installed: InstalledCluster) -> None:
    rows = installed.run("docker", "ps", "--all", "-f", "name=^fairlead-kubelet$").splitlines()[1:]
    assert [row.split()[0] for row in rows] == installed.nodes

    refused = installed.fairlead("docker", "exec", "--node", installed.node, "--fairlead", "fairlead-agent", "true")
    assert (refused.ok, "node policy" in refused.errors) == (False, True)


def restart_agent(installed: InstalledCluster, node: str) -> None:
    last_event = installed.newest_event()
    installed.shell(node, "docker restart fairlead-agent")
    installed.wait_for_event("node-connected", last_event)


@pytest.fixture
def open_node(installed: InstalledCluster) -> Iterator[str]:
    """A node whose policy allows all Docker commands during the test."""
    node = installed.nodes[1]
    installed.shell(node, f"""echo '{{"docker": "full"}}' >{POLICY_FILE}""")
    restart_agent(installed, node)
    yield node
    installed.shell(node, f"docker rm --force {CONTAINER}; rm {POLICY_FILE}")
    restart_agent(installed, node)


def test_everyday_docker_commands_manage_a_container_on_a_node(installed: InstalledCluster, open_node: str) -> None:
    def docker(command: str, *args: str) -> str:
        return installed.run("docker", command, "--node", open_node, *args).strip()

    def list_ids() -> list[str]:
        return installed.shell(open_node, f"docker ps -aq --no-trunc -f name=^{CONTAINER}$").split()

    docker("pull", "nginx")
    installed.shell(open_node, "docker image inspect nginx")
    # Docker 26 with the containerd image store does not list a pulled image that shares a layer with a loaded one.
    names = "{{.Repository}}:{{.Tag}}"
    listed = installed.shell(open_node, f"docker images --format '{names}'").split()
    assert set(docker("images", "--format", names).split()) == set(listed) != set()
    options = ("-d", "--name", CONTAINER, "-e", "WORD=hello", "--entrypoint", "sh")
    container_id = docker("run", *options, "nginx", "-c", SCRIPT)
    assert list_ids() == [container_id]
    assert docker("ps", "-f", f"name=^{CONTAINER}$", "--format", "{{.Names}}") == CONTAINER
    assert docker("exec", CONTAINER, "sh", "-c", "echo $WORD") == "hello"

    assert docker("stop", CONTAINER) == CONTAINER
    assert docker("logs", CONTAINER) == "started"
    assert json.loads(docker("inspect", CONTAINER))[0]["State"]["Status"] == "exited"
    assert docker("rm", CONTAINER) == CONTAINER
    assert list_ids() == []
