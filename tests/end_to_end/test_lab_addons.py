"""The add-ons that only the lab of `make lab` has: MetalLB, and the tutorial that uses it."""

import os
import re
import subprocess

import pytest

from fairlead_cli.lab import product_cli
from fairlead_cli.lab.kubectl import require_kubectl
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.lab.network_partition import isolate_nodes
from fairlead_testing.lab.workloads import build_object, build_pod, eventually, fetch_page

DEPLOY_GUIDE = ROOT / "docs/getting-started/quick-start.md"


def test_deploy_an_app_guide_runs_as_written(lab, tmp_path):
    eventually(lambda: lab.kubectl.try_run("top", "nodes").ok, "metrics-server has metrics")
    script = "".join(re.findall(r"```sh\n(.*?)```", DEPLOY_GUIDE.read_text(), re.DOTALL))
    [page_text] = re.findall(r"echo (.+) > /usr/share/nginx/html/index\.html", script)
    [blocked_text] = re.findall(r"\|\| echo (.+)", script)
    programs = (product_cli.find_executable("fairlead"), require_kubectl(lab.lab))
    path = ":".join([*(str(program.parent) for program in programs), os.environ["PATH"]])
    env = {**os.environ, "PATH": path, "FAIRLEAD_CONTEXT": lab.name, "no_proxy": "*"}
    result = subprocess.run(
        ["bash", "-ec", script], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=300, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    # The page is fetched through the Service and through the Ingress. The NetworkPolicy blocks one connection.
    lines = result.stdout.splitlines()
    assert [lines.count(text.strip("'\"")) for text in (page_text, blocked_text)] == [2, 1], result.stdout


@pytest.fixture
def kubectl(lab):
    namespaced = lab.kubectl.in_namespace("balanced")
    namespaced("create", "namespace", namespaced.namespace)
    yield namespaced
    namespaced("delete", "namespace", namespaced.namespace)


def test_load_balancer_is_reachable_externally_and_fails_over(lab, kubectl):
    workers = lab.nodes[1:]
    settings = {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "selector": {"side": "front"}}
    kubectl.apply_objects(*(build_pod(node, node) for node in workers))
    kubectl("label", "pod", *workers, "side=front")
    kubectl.apply_objects(build_object("Service", "front", ports=[{"port": 80}], **settings))
    address = kubectl.get_ip_address("service/front")

    first_node = eventually(lambda: fetch_page(address), "the load balancer responds")
    with isolate_nodes(first_node):
        eventually(lambda: fetch_page(address) not in ("", first_node), "the other node responds")

    eventually(lambda: set(lab.get_addon_states().values()) == {"healthy"}, "all add-ons are healthy")
    lab.wait_until_ready()
