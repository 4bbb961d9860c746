"""If the controller is unreachable, `status` fails, but first shows what the emergency kubeconfig can see."""

from __future__ import annotations

import json
import re
from contextlib import closing
from dataclasses import replace

import pytest

from fairlead_cli.kubeconfigs.emergency_kubeconfig import record_refusal
from fairlead_cli.kubeconfigs.kubeconfig_file import build_kubeconfig
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.recovery_files import get_kubeconfig_path
from fairlead_testing.agent.http_server import DirectoryCa, StubHttpServer
from fairlead_testing.applications.api import COLLECTIONS, FakeKubernetes
from fairlead_testing.applications.objects import HOST, build_node, build_site
from fairlead_testing.applications.pods import build_pod, crashing
from fairlead_testing.ports import reserve_port
from fairlead_wire.security.identity import Role

ADMIN = "fairlead:anna"


def write_kubeconfig(ca, *ports):
    certificate = ca.issue_leaf(ADMIN)
    urls = {f"lab-{number}": f"https://127.0.0.1:{port}" for number, port in enumerate(ports, 1)}
    files = (ca.path, certificate, certificate.with_suffix(".key"))
    config = build_kubeconfig("lab", urls["lab-1"], *(file.read_bytes() for file in files), urls)
    path = get_kubeconfig_path(contexts.find("test"), "lab")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(config))


def lose_controller(name):
    contexts.save(replace(contexts.find(name), endpoint=f"127.0.0.1:{reserve_port()}", endpoints=()))


@pytest.fixture
def apiserver(beside, tmp_path):
    """The API server of lab-2. The server lab-1 is lost, with the controller and the first API server."""
    kubernetes = FakeKubernetes(
        build_site(build_pod(crashing(), node="lab-2"), build_node("lab-1", False), build_node("lab-2"))
    )
    answers = {path: (200, json.dumps(page)) for path in COLLECTIONS if (page := kubernetes.read(path))}
    with closing(StubHttpServer(DirectoryCa(tmp_path), answers)) as server:
        write_kubeconfig(server.authority, reserve_port(), server.port)
        lose_controller("test")
        yield server


def test_status_shows_nodes_and_sites_and_still_fails(fairlead, apiserver):
    result = fairlead("status")
    for row in ("lab-1 +not ready", "lab-2 +ready", f"{HOST} +down +0/1", "shop/web +Deployment +down"):
        assert re.search(f"^{row}", result.out, re.M), result
    requests = {(request.method, request.client) for request in apiserver.requests if request.path != "/readyz"}
    assert requests == {("GET", ADMIN)}
    path = get_kubeconfig_path(contexts.find("test"), "lab")
    assert [file for file in path.parent.iterdir() if file != path and b"PRIVATE KEY" in file.read_bytes()] == []

    apiserver.requests.clear()
    as_json = fairlead("status", "-o", "json")
    assert as_json.code == result.code != 0
    assert (HOST in as_json.out, apiserver.requests) == (False, [])


def test_only_the_accepted_admin_uses_the_kubeconfig_and_only_for_its_cluster(beside, fairlead, apiserver):
    beside.context("viewer", Role.VIEWER)
    lose_controller("viewer")
    results = [fairlead("--context", "viewer", "status"), fairlead("status", "--cluster", "other")]
    record_refusal(contexts.find("test"))
    results.append(fairlead("status"))
    assert ([(result.code != 0, result.out) for result in results], apiserver.requests) == ([(True, "")] * 3, [])


@pytest.mark.parametrize("response", [(403, "{}"), (200, "<html>")])
def test_failure_of_the_api_server_does_not_hide_the_outage(fairlead, apiserver, response):
    apiserver.answers["/api/v1/pods"] = response
    result = fairlead("status")
    assert (result.code != 0, result.out) == (True, "")
    assert re.search(rf"lab\.kubeconfig.*Error: .*{contexts.find('test').endpoint}", result.err, re.S), result


def test_server_of_another_ca_gets_no_request(fairlead, apiserver, tmp_path):
    (tmp_path / "other").mkdir()
    write_kubeconfig(DirectoryCa(tmp_path / "other"), apiserver.port)
    result = fairlead("status")
    assert (result.code != 0, HOST in result.out, apiserver.requests) == (True, False, [])
