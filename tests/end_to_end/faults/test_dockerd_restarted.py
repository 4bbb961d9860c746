"""dockerd is killed with live-restore, restarted without it, and frozen."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from fairlead_testing.lab.cluster import LabCluster, Runs, get_container_ids
from fairlead_testing.lab.controller_process import kill_controller, start_controller
from fairlead_testing.lab.workloads import eventually


@pytest.fixture
def without_live_restore(lab: LabCluster, before: Runs) -> Iterator[None]:
    """Disable `live-restore`, as in Docker's default configuration. dockerd reloads this setting without a restart."""
    set_live_restore(lab, "false")
    yield
    set_live_restore(lab, "true")


def set_live_restore(lab: LabCluster, value: str) -> None:
    config_path = "/etc/docker/daemon.json"
    lab.shell(
        lab.node,
        f"""sed -i 's/"live-restore": [a-z]*/"live-restore": {value}/' {config_path} && pkill -HUP -x dockerd""",
    )
    command = "docker info --format '{{.LiveRestoreEnabled}}'"
    eventually(lambda: lab.shell(lab.node, command).strip() == value, f"live-restore is {value}")


def restart_dockerd(lab: LabCluster, signal: str) -> None:
    """Send a signal to dockerd, and wait until the server's supervisor has started a new one."""
    old_pid = lab.shell(lab.node, "pgrep -x dockerd").strip()
    lab.shell(lab.node, f"pkill -{signal} -x dockerd")
    eventually(
        lambda: lab.try_shell(lab.node, f"docker version >/dev/null 2>&1 && test $(pgrep -x dockerd) != {old_pid}").ok,
        "the new dockerd responds",
    )


def read_agent_pid(lab: LabCluster) -> str:
    return lab.shell(lab.node, "docker inspect --format '{{.State.Pid}}' fairlead-agent")


def count_event_subscribers(lab: LabCluster) -> int:
    """Return how many clients read dockerd's event stream. The agent is the only such client on the server."""
    return int(lab.shell(lab.node, "docker info --format '{{.NEventsListener}}'"))


def is_docker_reported_down(lab: LabCluster, after: int) -> bool:
    """Return whether an outage of Docker was reported after the event `after`, and its end was not."""
    kinds = [event["kind"] for event in lab.events(after)]
    return kinds.count("docker-away") > kinds.count("docker-back")


def test_with_live_restore_no_container_is_restarted(lab: LabCluster, before: Runs) -> None:
    last_event_id, agent_pid = lab.newest_event(), read_agent_pid(lab)
    restart_dockerd(lab, "KILL")
    assert lab.wait_for_health() == before
    assert read_agent_pid(lab) == agent_pid
    eventually(lambda: count_event_subscribers(lab) > 0, "the agent watches the events of the new dockerd")
    lab.shell(lab.node, "docker rm -f fairlead-kube-proxy")
    after = lab.wait_for_runs(lambda runs: runs["kube-proxy"].id != before["kube-proxy"].id, "kube-proxy is recreated")
    assert {name for name in after if after[name] != before[name]} == {"kube-proxy"}
    # The agent reports an outage only if a call fails. The new dockerd may listen before the agent's next call.
    eventually(lambda: not is_docker_reported_down(lab, last_event_id), "no Docker outage is reported")


def test_without_live_restore_the_same_containers_run_again(
    lab: LabCluster, before: Runs, without_live_restore: None
) -> None:
    last_event_id = lab.newest_event()
    restart_dockerd(lab, "TERM")
    lab.wait_for_event("node-connected", last_event_id)
    after = lab.wait_for_health()
    assert get_container_ids(after) == get_container_ids(before)
    assert all(after[name].started != before[name].started for name in before)


def test_agent_connecting_while_docker_hangs_replaces_nothing(lab: LabCluster, before: Runs) -> None:
    """The agent cannot report Docker's version then, and the controller must not treat that as a change."""
    last_event_id, since = lab.newest_event(), lab.server_time()
    lab.shell(lab.node, "pkill -STOP -x dockerd")
    try:
        kill_controller(lab.lab)
        start_controller(lab.lab)
        lab.wait_for_event("node-connected", last_event_id)
    finally:
        lab.shell(lab.node, "pkill -CONT -x dockerd")
    assert lab.wait_for_health() == before
    assert not lab.created_since(since)
