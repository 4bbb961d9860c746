"""`fairlead node reboot`, run from the command line against a controller with fake agents."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from io import StringIO
from pathlib import Path
from typing import Any

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead_cli.commands.node import reboot as reboot_command
from fairlead_controller.plan.operations import node_waves
from fairlead_testing.controller.api_server import ThreadedServer, add_ready_node
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fake_agent import FakeAgent, report_all_healthy
from fairlead_wire.errors import Unreachable
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.object_targets import WorkloadReadiness
from fairlead_wire.protocol.task import TaskState

POLICY_REFUSAL = 'the node policy does not allow reboots. To allow it, set "reboot" to true'
REBOOT = ("node", "reboot")


@dataclass
class Fleet:
    """Fake agents whose reboots complete at once, except on the nodes in `errors`."""

    server: ThreadedServer
    agents: dict[str, FakeAgent] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    rebooted: list[str] = field(default_factory=list)
    unready_workload: str = ""

    def add(self, name: str, **node: Any) -> None:
        self.agents[name] = self.server.agent(name, report=self._report, **node)
        self.set_facts(name, capabilities=tuple(Capability), boot_id="boot-1")

    def set_facts(self, name: str, **facts: Any) -> None:
        node = self.server.store(lambda repositories: repositories.nodes.get_by_name(name))
        assert node is not None
        self.server.store(
            lambda repositories: repositories.nodes.put(replace(node, facts=replace(node.facts, **facts)))
        )

    def _report(self, assignment: Assignment) -> Iterable[Observation]:
        for observation in report_all_healthy(assignment):
            if self.unready_workload and observation.identity == (Subject.OBJECT, WorkloadReadiness.name):
                yield replace(observation, state=TaskState.PENDING, message=self.unready_workload)
            else:
                yield observation
        for action in assignment.actions:
            error = self.errors.get(assignment.node, "")
            if not error and assignment.node not in self.rebooted:
                self.rebooted.append(assignment.node)
            state = TaskState.FAILED if error else TaskState.COMPLETED
            yield Observation(Subject.ACTION, action.kind.value, action.digest, state, error)

    def list_drains(self) -> list[str]:
        return [spec.name for spec in self.agents["lab-1"].assigned.objects if spec.name.startswith("drain/")]


@pytest.fixture
def fleet(beside: ThreadedServer, fairlead: Run, spec: Path) -> Fleet:
    """Cluster lab, with the control plane node lab-1 and the workers web-1 and web-2."""
    fleet = Fleet(beside)
    for name in ("lab-1", "web-1", "web-2"):
        fleet.add(name, wanted_cluster="lab")
    spec.write_text(f"{spec.read_text()}  workers: {{match: {{}}}}\n")
    assert fairlead("apply", "-f", str(spec)).code == 0
    return fleet


def build_pod(name: str, **spec: Any) -> dict[str, Any]:
    metadata = {"name": name, "namespace": "shop", "uid": name, "labels": {"app": name}}
    return {"metadata": metadata, "spec": {"nodeName": "web-1", **spec}, "status": {"phase": "Running"}}


def test_required_reboots_default_to_the_only_cluster_except_in_a_script(fairlead: Run, fleet: Fleet) -> None:
    preview = fairlead(*REBOOT, "--if-required", "--dry-run", "-o", "json")
    assert json.loads(preview.out)["preview"]["cluster"] == "clusters/lab"
    fairlead(*REBOOT, "--if-required", "--yes").expect_error("--cluster")
    fairlead(*REBOOT, "--if-required", "--dry-run", "--cluster", "").expect_error("--cluster")


def test_cluster_reboots_in_waves_only_after_the_outage_is_accepted(fairlead: Run, fleet: Fleet) -> None:
    fairlead(*REBOOT, "--cluster", "lab", "--yes").expect_error("Kubernetes API", "`--allow-outage`")
    assert fleet.rebooted == []
    result = fairlead(*REBOOT, "--cluster", "lab", "--yes", "--allow-outage", "-o", "json")
    assert result.code == 0, result
    document = json.loads(result.out)
    assert [node["wave"] for node in document["preview"]["nodes"]] == [1, 2, 3]
    assert document["operation"]["state"].lower().endswith("succeeded")
    assert (fleet.rebooted, fleet.list_drains()) == (["lab-1", "web-1", "web-2"], [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("node", "typed", "is_accepted"),
    [
        ("web-1", "y\n", True),
        ("web-1", "n\n", False),
        ("web-1", "", False),
        ("lab-1", "y\n", False),
        ("lab-1", "lab\n", True),
    ],
)
def test_prompt_requires_the_cluster_name_for_an_outage(
    fairlead: Run, fleet: Fleet, monkeypatch: pytest.MonkeyPatch, node: str, typed: str, is_accepted: bool
) -> None:
    monkeypatch.setattr("sys.stdin", StringIO(typed))
    assert (fairlead(*REBOOT, node).code, fleet.rebooted) == ((0, [node]) if is_accepted else (1, []))


@pytest.mark.slow
def test_preview_names_lost_data_and_refuses_a_budget_that_cannot_be_met(fairlead: Run, fleet: Fleet) -> None:
    objects = fleet.agents["lab-1"].objects
    objects["pods"] = [build_pod("cache", volumes=[{"name": "data", "emptyDir": {}}])]
    result = fairlead(*REBOOT, "web-1", "--dry-run")
    assert "not recreated: shop/cache" in result.out
    assert "emptyDir data of these pods is deleted: shop/cache" in result.out
    assert fairlead(*REBOOT, "web-1", "--dry-run", "--no-drain").out.count("shop/cache") == 2
    objects["poddisruptionbudgets"] = [
        {
            "metadata": {"name": "strict", "namespace": "shop"},
            "spec": {"selector": {"matchLabels": {"app": "cache"}}},
            "status": {"expectedPods": 1, "desiredHealthy": 1},
        }
    ]
    fairlead(*REBOOT, "web-1", "--yes").expect_error("shop/strict", "`--no-drain`")
    assert fleet.rebooted == []
    assert fairlead(*REBOOT, "web-1", "--yes", "--no-drain").code == 0
    assert fleet.rebooted == ["web-1"]


@pytest.mark.slow
def test_preview_warns_of_kured(fairlead: Run, fleet: Fleet) -> None:
    def build_daemon_set(name, image):
        template = {"spec": {"containers": [{"image": image}]}}
        return {"metadata": {"name": name, "namespace": "ops"}, "spec": {"template": template}}

    fleet.agents["lab-1"].objects["daemonsets"] = [
        build_daemon_set("patching", "mirror.example.com:5000/kubereboot/kured:1.20.0"),
        build_daemon_set("logs", "kured/fluent-bit:3"),
    ]
    output = fairlead(*REBOOT, "web-1", "--dry-run").out
    assert ("ops/patching" in output, "ops/logs" in output) == (True, False)


@pytest.mark.slow
def test_refusals_come_before_any_drain(fairlead: Run, fleet: Fleet, beside: ThreadedServer) -> None:
    fleet.set_facts("web-2", reboot_refusal=POLICY_REFUSAL)
    fairlead(*REBOOT, "web-1", "web-2", "--yes").expect_error("web-2", "node policy", 'set "reboot" to true')
    fleet.set_facts("web-2", capabilities=())
    fairlead(*REBOOT, "--cluster", "lab", "--if-required", "--yes").expect_error("web-2", "too old")
    add_ready_node(beside.server, "offline")
    fairlead(*REBOOT, "offline", "--yes").expect_error("offline", "not connected")
    fairlead(*REBOOT, "offline", "web-1", "--yes").expect_error("same cluster")
    fairlead(*REBOOT, "web-9", "--yes").expect_error("'web-9' not found")
    fairlead(*REBOOT, "web-1", "--cluster", "lab").expect_error("either")
    fairlead(*REBOOT, "web-1", "--cancel").expect_error("--cluster")
    fairlead(*REBOOT, "--cluster", "lab", "--cancel").expect_error("no reboot to cancel")
    fairlead("rollout", "pause", "lab")
    fairlead(*REBOOT, "web-1", "--yes").expect_error("`fairlead rollout resume lab`")
    assert (fleet.rebooted, fleet.list_drains()) == ([], [])


@pytest.mark.slow
def test_if_required_reboots_only_the_nodes_that_need_it(fairlead: Run, fleet: Fleet) -> None:
    command = (*REBOOT, "--cluster", "lab", "--if-required", "--yes")
    assert fairlead(*command).out == "No node needs a reboot.\n"
    fleet.set_facts("web-2", reboot_required=True)
    assert [line.split()[0] for line in fairlead("node", "ls").out.splitlines() if "reboot required" in line] == [
        "web-2"
    ]
    assert (fairlead(*command).code, fleet.rebooted) == (0, ["web-2"])


@pytest.mark.slow
def test_failed_reboot_stops_until_it_is_resumed(fairlead: Run, fleet: Fleet) -> None:
    fleet.errors["web-1"] = "`systemctl reboot` failed: Access denied"
    fairlead(*REBOOT, "web-1", "web-2", "--yes").expect_error(
        "web-1", "Access denied", "rollout resume lab", "rollout cancel lab"
    )
    assert (fleet.rebooted, fleet.list_drains()) == ([], ["drain/node/web-1"])
    fairlead(*REBOOT, "web-2", "--yes").expect_error("not finished", "rollout resume lab")
    fleet.errors.clear()
    assert fairlead("rollout", "resume", "lab").code == 0
    assert fairlead(*REBOOT, "web-2", "--yes").code == 0, "follows the resumed reboot"
    assert (fleet.rebooted, fleet.list_drains()) == (["web-1", "web-2"], [])


@pytest.mark.slow
def test_workload_that_stays_down_stops_the_reboot_until_it_is_skipped(
    fairlead: Run, fleet: Fleet, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_waves, "WORKLOAD_TIMEOUT_SECONDS", 1)
    fleet.unready_workload = "StatefulSet shop/db has 1 of 2 pods ready"
    fairlead(*REBOOT, "web-1", "web-2", "--yes").expect_error("web-1", "--skip-workloads")
    fairlead("rollout", "resume", "lab").expect_error("web-1")
    assert (fleet.rebooted, fleet.list_drains()) == (["web-1"], [])
    fairlead("rollout", "resume", "lab", "--skip-workloads").expect_error("web-2")
    assert fairlead("rollout", "resume", "lab", "--skip-workloads").code == 0


@pytest.mark.slow
@pytest.mark.parametrize("cancel", [(*REBOOT, "--cluster", "lab", "--cancel"), ("rollout", "cancel", "lab")])
def test_cancel_uncordons_and_reboots_nothing_else(fairlead: Run, fleet: Fleet, cancel: tuple[str, ...]) -> None:
    fleet.errors["web-1"] = "`systemctl reboot` failed: Access denied"
    assert fairlead(*REBOOT, "web-1", "web-2", "--yes").code == 1
    result = fairlead(*cancel)
    assert (result.code, fleet.rebooted, fleet.list_drains()) == (0, [], []), result
    assert fairlead(*REBOOT, "web-2", "--yes").code == 0


@pytest.mark.slow
def test_free_node_is_rebooted_with_an_instruction(
    fairlead: Run, beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    fleet, boot_ids = Fleet(beside), []
    fleet.add("spare")

    def build_result(instruction: session_pb2.Instruction) -> session_pb2.SessionRequest:
        boot_ids.append(instruction.reboot_host.boot_id)
        error = "" if len(boot_ids) > 1 else "`systemctl reboot` failed."
        return session_pb2.SessionRequest(
            instruction_result=session_pb2.InstructionResult(id=instruction.id, error=error)
        )

    monkeypatch.setattr(fleet.agents["spare"], "_build_result", build_result)
    monkeypatch.setattr(reboot_command, "RETURN_TIMEOUT_SECONDS", 0.0)
    fairlead(*REBOOT, "spare", "--yes").expect_error("spare", "`systemctl reboot` failed")
    assert fairlead(*REBOOT, "spare", "--yes", "--no-wait").code == 0
    assert "spare did not return" in fairlead(*REBOOT, "spare", "--yes").err
    assert boot_ids == ["boot-1"] * 3

    failures = [Unreachable("The controller is failing over.", "")]

    async def list_nodes_after_failover(*_: object) -> list[Any]:
        if failures:
            raise failures.pop()
        return []

    monkeypatch.setattr(reboot_command, "RETURN_TIMEOUT_SECONDS", 60.0)
    monkeypatch.setattr(reboot_command, "POLL_INTERVAL_SECONDS", 0.0)
    monkeypatch.setattr(reboot_command, "list_nodes", list_nodes_after_failover)
    assert (fairlead(*REBOOT, "spare", "--yes").code, failures) == (0, [])
