"""`fairlead install --acme` on an existing cluster, and the remaining tasks that `install` lists."""

import json
import shlex
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from fairlead_cli.install.access import FleetAccess
from fairlead_cli.local_state import contexts
from fairlead_controller.model.preflight import Finding, Severity
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.images.bundle_site import write_release_bundle
from fairlead_testing.install_servers import CONTROLLER, build_server
from fairlead_wire.kubernetes.spec_text import read_written_value
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskState

pytestmark = pytest.mark.slow

SPEC = """apiVersion: fairlead/v1
kind: Cluster
metadata: {name: main}
spec:
  kubernetes: v1.37.2
  controlPlane: {schedulable: true}
"""
INSTALL = ("install", "web-1", "--bundle", "b")
ACME = {"email": "ops@example.co.uk", "directory": "https://acme.invalid/directory"}


@pytest.fixture
def rejected():
    """Parts of the names of the objects that the agent fails to apply."""
    return []


@pytest.fixture
def installed(beside, fairlead, rejected, tmp_path, monkeypatch):
    """The result of an installation. The server and its agent are fakes, so nothing contacts an ACME server."""

    async def enable_registry():
        beside.server.images.set_registry_endpoint("192.0.2.10:7072")

    def connect(access, *_):
        access.context = contexts.find("test")

    def report(assignment):
        for item in report_all_healthy(assignment):
            is_rejected = any(name in item.name for name in rejected)
            yield replace(item, state=TaskState.FAILED, message="rejected") if is_rejected else item

    beside.do(enable_registry())
    beside.agent("web-1", report=report, images=set())
    node = beside.store(lambda stored: stored.nodes.get_by_name("web-1"))
    capabilities = (*node.facts.capabilities, Capability.NODE_FIREWALL)
    beside.store(lambda stored: stored.nodes.put(replace(node, facts=replace(node.facts, capabilities=capabilities))))
    fleet_id = contexts.find("test").fleet_id
    host = Mock(target="", local_address="", read=lambda *_: "")
    host.name = "web-1"
    facts = CONTROLLER | {"controller_fleet": f"{fleet_id} 192.0.2.1:7071", "has_components": 1}
    server = build_server(host=host, node_id=node.id, node_fleet=fleet_id, agent_state="running", **facts)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setattr(FleetAccess, "connect", connect)
    monkeypatch.setattr("fairlead_cli.commands.install.open_servers", lambda *_: nullcontext([server]))
    monkeypatch.setattr("fairlead_cli.install.installation.find_kubectl", lambda: Path("kubectl"))
    monkeypatch.setattr("fairlead_cli.install.installation.wait_for_node", lambda *_: "healthy")
    monkeypatch.setattr("fairlead_cli.install.workstation.find_kubectl", lambda: None)
    write_release_bundle(Path("b"))
    Path("cluster.yaml").write_text(SPEC)
    return succeed(fairlead, *INSTALL, "-y")


def succeed(fairlead, *arguments):
    result = fairlead(*arguments, "-o", "json")
    assert result.code == 0, result.err
    return json.loads(result.out)


def read_applied_spec(fairlead):
    return succeed(fairlead, "cluster", "show", "main")["spec_yaml"]


def test_each_remaining_task_disappears_once_its_command_has_run(fairlead, installed):
    remaining = installed["remaining"]
    assert list(remaining) == ["backups", "volumes", "https", "notifications", "dashboard", "admin"]
    Path("cluster.yaml").write_text(Path("cluster.yaml").read_text() + "  backups: {volumes: true}\n")
    result = fairlead(*shlex.split(remaining["volumes"])[1:])
    assert result.code == 0, result.err
    for task, words in (("https", ("EMAIL", ACME["email"])), ("admin", ("NAME", "maria"))):
        _, *command = shlex.split(remaining[task].replace(*words))
        assert "-y" not in command
        assert fairlead(*command, *(["-y"] if task == "https" else [])).code == 0
    assert list(succeed(fairlead, *INSTALL)["remaining"]) == ["backups", "notifications", "dashboard"]
    assert read_written_value(read_applied_spec(fairlead), "addons", "ingress") == {
        "hostPorts": True,
        "acme": ACME["email"],
    }
    assert read_applied_spec(fairlead) == Path("cluster.yaml").read_text()
    assert succeed(fairlead, *INSTALL, "--acme", ACME["email"])["changes"] == {}


def test_https_keeps_comments_and_leaves_other_edits_unapplied(fairlead, installed):
    edited = (
        f"{SPEC}  backups: false  # try later\n  addons: {{ingress: {{hostPorts: true, acme: {json.dumps(ACME)}}}}}\n"
    )
    Path("cluster.yaml").write_text(edited.replace("ops@", "old@"))
    command = (*INSTALL, "--acme", ACME["email"])
    refusal = fairlead(*command)
    assert (refusal.code, "ingress" in refusal.err.partition("Plan for")[2]) == (1, True), refusal.err
    assert (read_applied_spec(fairlead), "old@" in Path("cluster.yaml").read_text()) == (SPEC, True)

    succeed(fairlead, *command, "-y")

    assert Path("cluster.yaml").read_text() == edited.replace('"ops@example.co.uk"', "ops@example.co.uk")
    assert read_written_value(read_applied_spec(fairlead), "addons", "ingress", "acme") == ACME
    assert read_written_value(read_applied_spec(fairlead), "backups") is None


def test_outdated_file_does_not_change_the_acme_directory(fairlead, installed):
    succeed(fairlead, *INSTALL, "--acme", ACME["email"], "-y")
    Path("cluster.yaml").write_text(f"{SPEC}  addons: {{ingress: {{hostPorts: true, acme: {json.dumps(ACME)}}}}}\n")
    succeed(fairlead, *INSTALL, "--acme", "new@example.co.uk", "-y")
    assert read_written_value(read_applied_spec(fairlead), "addons", "ingress", "acme") == "new@example.co.uk"


def test_https_needs_no_spec_file(fairlead, installed):
    Path("cluster.yaml").unlink()
    succeed(fairlead, *INSTALL, "--acme", ACME["email"], "-y")
    assert Path("cluster.yaml").read_text() == read_applied_spec(fairlead) != SPEC


def test_failed_change_is_resumed(fairlead, installed, rejected):
    command = (*INSTALL, "--acme", ACME["email"], "-y")
    rejected.append("traefik")
    for _ in range(2):
        fairlead(*command).expect_error("ingress")
    rejected.clear()
    succeed(fairlead, *command)


def test_failed_preflight_check_changes_nothing(fairlead, installed, monkeypatch):
    async def fail_check(*_):
        return [Finding("ports", Severity.ERROR, "web-1", "Port 443 is in use.", "Stop the program.")]

    monkeypatch.setattr("fairlead_controller.api.actions.preflight.run_plan_preflight", fail_check)
    fairlead(*INSTALL, "--acme", ACME["email"], "-y").expect_error("web-1 (ports)")
    assert Path("cluster.yaml").read_text() == read_applied_spec(fairlead) == SPEC


def test_https_uses_the_version_and_the_files_of_the_applied_spec(fairlead, installed):
    Path("app.yaml").write_text("{apiVersion: v1, kind: ConfigMap, metadata: {name: app, namespace: default}}")
    Path("cluster.yaml").write_text(f"{SPEC}  manifests: [app.yaml]\n")
    succeed(fairlead, "apply", "-f", "cluster.yaml")
    Path("cluster.yaml").write_text(SPEC.replace("v1.37.2", "v1.36.8"))
    succeed(fairlead, *INSTALL, "--acme", ACME["email"], "-y")
    assert [read_written_value(read_applied_spec(fairlead), key) for key in ("kubernetes", "manifests")] == [
        "v1.37.2",
        ["app.yaml"],
    ]


def test_address_of_an_existing_controller_cannot_change(fairlead, installed):
    fairlead(*INSTALL, "--address", "10.0.0.2").expect_error("--address")
    succeed(fairlead, *INSTALL, "--address", installed["network"]["controller"])
