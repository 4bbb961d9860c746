"""After `docker rm -f`, a component is recreated once and reported. `make bench` enforces the time limit."""

from __future__ import annotations

import pytest

from fairlead_testing.lab.cluster import COMPONENTS, LabCluster, Runs, get_container_ids


@pytest.mark.parametrize("component", sorted(COMPONENTS))
def test_removed_component_is_recreated_once_and_reported(lab: LabCluster, before: Runs, component: str) -> None:
    last_event = lab.newest_event()
    lab.shell(lab.node, f"docker rm -f fairlead-{component}")
    after = lab.wait_for_runs(lambda runs: runs[component].id != before[component].id, f"{component} is recreated")
    assert {name: container_id for name, container_id in get_container_ids(after).items() if name != component} == {
        name: container_id for name, container_id in get_container_ids(before).items() if name != component
    }
    event = lab.wait_for_event("container-missing", last_event, component)
    assert f"fairlead-{component}" in event["message"]
    assert get_container_ids(lab.wait_for_health()) == get_container_ids(after)
    missing = [item["component"] for item in lab.events(last_event) if item["kind"] == "container-missing"]
    assert missing == [component]
