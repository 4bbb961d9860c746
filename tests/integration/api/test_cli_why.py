"""`fairlead why` traces a symptom back to the user's request, with agents and the event log of a real controller."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_controller.dispatch.server import DispatchSettings
from fairlead_controller.dispatch.sessions import SessionSettings
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.status import checks
from fairlead_controller.plan.status.facts import FleetFacts
from fairlead_testing.controller.api_server import (
    ThreadedServer,
    run_responsive_agent,
    run_threaded_server,
    wait_on_feed,
)
from fairlead_testing.controller.cli_runner import SPEC, Run
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.security.identity import Role

KUBELET_ERROR = "exited with code 1: maxPods must not be 0 (rolled back to the previous container)"
CHANGED_SPEC = SPEC + "  components: {kubelet: {config: {maxPods: 0}}}\n"


@pytest.fixture
def beside(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ThreadedServer]:
    """A controller with a short heartbeat interval, so that it detects unreachable nodes quickly."""
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path / "config"))
    settings = DispatchSettings(SessionSettings(heartbeat=1.0), batch=0.01)
    with run_threaded_server(tmp_path / "config", lambda: FleetServer(settings)) as controller:
        yield controller


def strip_times(text: str) -> list[str]:
    """Return the lines without their time column."""
    return [re.sub(r"^(for [\d.]+ \w+|[\d.]+ \w+ ago)? *", "", line) for line in text.splitlines()]


def describe_healthy(scope: str) -> str:
    """Return the first line that `why` prints for a healthy cluster or node."""
    return f"All 11 components {scope} are healthy, and connectivity checks pass."


def report_changed_kubelet_failed(assignment: Assignment, first_hashes: dict[str, str]) -> Iterable[Observation]:
    """Report everything as healthy, except a kubelet whose hash differs from its first hash."""
    for observation in report_all_healthy(assignment):
        is_new = observation.identity == (Subject.TASK, "kubelet") and observation.hash != first_hashes.setdefault(
            "kubelet", observation.hash
        )
        yield replace(observation, state=TaskState.FAILED, message=KUBELET_ERROR) if is_new else observation


def test_why_traces_a_failed_kubelet_to_the_spec_change(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    first_hashes: dict[str, str] = {}
    beside.agent("lab-1", report=lambda assignment: report_changed_kubelet_failed(assignment, first_hashes))
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert strip_times(fairlead("why").out) == [describe_healthy("of cluster lab"), "No problems found."]
    spec.write_text(CHANGED_SPEC)
    assert fairlead("apply", "-f", "cluster.yaml").code == 1
    for names in ((), ("lab",), ("lab-1",), ("lab-1", "fairlead-kubelet")):
        assert strip_times(fairlead("why", *names).out) == [
            f"kubelet on lab-1 has failed: {KUBELET_ERROR}.",
            "because Fairlead deployed a new kubelet container on lab-1.",
            "because anna applied revision 2 of cluster lab, which changes spec.components.kubelet.config.maxPods.",
            "→ Fix the reported error, then run `fairlead apply` again.",
        ]
    assert strip_times(fairlead("why", "etcd").out)[0] == "etcd on lab-1 is healthy."


def test_why_explains_a_change_waiting_for_an_unreachable_node(
    beside: ThreadedServer, fairlead: Run, spec: Path
) -> None:
    server = beside.server

    async def run_worker_agent() -> None:
        async with run_responsive_agent(server, "lab-2", wanted_cluster="lab"):
            await asyncio.Event().wait()

    def is_worker_reachable() -> bool:
        return "id-lab-2" in server.dispatch.sessions.get_reachable_ids()

    beside.agent("lab-1", wanted_cluster="lab")
    worker_agent = beside.begin(run_worker_agent())
    beside.do(wait_on_feed(server.feed, "events", is_worker_reachable))
    workers = "  workers: {}\n"
    spec.write_text(SPEC + workers)
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    worker_agent.cancel()
    beside.do(wait_on_feed(server.feed, "events", lambda: not is_worker_reachable()))
    spec.write_text(CHANGED_SPEC + workers)
    assert fairlead("apply", "-f", "cluster.yaml", "--no-wait").code == 0
    beside.do(wait_on_feed(server.feed, "events", lambda: len(server.events("task-healthy")) == 19))
    state, cause, alternative, next_step = strip_times(fairlead("why").out)
    assert re.match(r"kubelet on lab-2 .*revision 2 of cluster lab.*anna", state)
    assert cause.startswith("because lab-2 is unreachable")
    assert "`fairlead node forget lab-2`" in alternative
    assert re.match(r"→ .*`docker logs fairlead-agent`", next_step)


def test_why_reports_an_unknown_name_with_a_suggestion(beside: ThreadedServer, fairlead: Run, cluster: str) -> None:
    assert strip_times(fairlead("why", "lab-1", "flannel").out)[0] == "flannel on lab-1 is healthy."
    fairlead("why", "kublet").expect_error("'kublet'", "kubelet?")
    fairlead("why", "shop-7d9f").expect_error("'shop-7d9f'", "`fairlead why lab`")  # The agent reports no sites.


def test_why_prints_json_for_viewers(beside: ThreadedServer, fairlead: Run, cluster: str) -> None:
    beside.context("eyes", Role.VIEWER)
    [explanation] = json.loads(fairlead("--context", "eyes", "why", "etcd", "-o", "json").out)
    assert (explanation["cluster"], explanation["well"], explanation["cure"]) == ("lab", True, "")
    state, *causes = explanation["facts"]
    assert (state["lasting"], state["nodes"], state["component"]) == (True, ["lab-1"], "etcd")
    events = {event["id"]: event["kind"] for event in json.loads(fairlead("events", "-o", "json").out)}
    assert [events[fact["event_id"]] for fact in causes] == ["move-begun", "revision-accepted"]


def test_why_resolves_names_across_two_clusters(
    beside: ThreadedServer, fairlead: Run, cluster: str, spec: Path
) -> None:
    beside.agent("shop", wanted_cluster="shop")
    spec.write_text(SPEC.replace("name: lab", "name: shop"))
    assert fairlead("apply", "-f", "cluster.yaml").code == 0

    def get_first_lines(*names: str) -> list[str]:
        return [strip_times(part)[0] for part in fairlead("why", *names).out.split("\n\n")]

    lab, shop = (describe_healthy(f"of cluster {name}") for name in ("lab", "shop"))
    assert get_first_lines() == [lab, shop]
    assert get_first_lines("clusters/shop") == [shop]
    assert get_first_lines("shop") == [describe_healthy("on shop")], "a node name takes precedence"
    assert get_first_lines("clusters/shop", "etcd") == ["etcd on shop is healthy."]
    fairlead("why", "lab", "shop").expect_error("shop is not in cluster lab", "its cluster, shop")


def test_why_lists_the_warnings_of_status(
    beside: ThreadedServer, fairlead: Run, cluster: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    warning = Concern(("lab-1",), "takeover-image", "lab-1 cannot take over.", cure="Free up space.", warning=True)
    monkeypatch.setattr(checks, "CHECKS", (*checks.CHECKS, checks._warning("new", FleetFacts, lambda _: [warning])))
    for names in ((), ("lab",), ("lab-1",)):
        output = fairlead("why", *names).out
        assert (output.count(warning.cure), "No problems" in output) == (1, False), names
    assert warning.cure not in fairlead("why", "etcd").out


def test_why_reports_an_unconfirmed_restore_as_unhealthy(beside, fairlead):
    beside.store(lambda repositories: repositories.fleets.put(replace(repositories.fleets.get(), restored_at=1.0)))
    [explanation] = json.loads(fairlead("why", "-o", "json").out)
    assert (explanation["well"], "fleet confirm" in explanation["cure"]) == (False, True)


def test_why_selects_the_fleet_problems_that_affect_its_subject(beside, fairlead, cluster, monkeypatch):
    everywhere = Concern((), "controller", "A problem of the fleet.", cure="Fix the fleet.")
    elsewhere = Concern(("spare-1",), "node", "A problem of a free node.", cure="Fix spare-1.")
    row = checks._error("new", FleetFacts, lambda _: [everywhere, elsewhere])
    monkeypatch.setattr(checks, "CHECKS", (*checks.CHECKS, row))

    def list_unhealthy(*names):
        return [item["cure"] for item in json.loads(fairlead("why", *names, "-o", "json").out) if not item["well"]]

    assert list_unhealthy() == [everywhere.cure, elsewhere.cure]
    assert list_unhealthy("lab") == [everywhere.cure]
    assert list_unhealthy("lab-1") == []
