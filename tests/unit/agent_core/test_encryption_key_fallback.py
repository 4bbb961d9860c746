"""An API server that is rolled back to its old container never gets an older list of encryption keys."""

from __future__ import annotations

import pytest

from fairlead_agent.runtime.port import ContainerStatus
from fairlead_testing.agent.harness import run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service, with_file_input
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.kubernetes.encryption import CONFIG_PATH, list_key_ids, render_encryption_config
from fairlead_wire.protocol.assignment import Assignment, FileSpec
from fairlead_wire.protocol.task import OnChange

APISERVER, OTHER_PATH = "kube-apiserver", "/etc/kubernetes/kube-apiserver/other.yaml"


def assign_keys(revision: int, key_ids: list[str]) -> Assignment:
    """Return an API server with these keys and another file. Each revision is probed on its own port."""
    keys = FileSpec.from_content(CONFIG_PATH, render_encryption_config((name, b"k") for name in key_ids), secret=True)
    other, task = FileSpec.from_content(OTHER_PATH, str(revision)), build_service(APISERVER, port=revision)
    task = with_file_input(with_file_input(task, other), keys, OnChange.NONE)
    return build_assignment(task, keys, other, revision=revision)


@pytest.mark.parametrize(
    ("old", "assigned", "expected"),
    [
        pytest.param(["one"], ["one", "two"], ["one", "two"], id="trust"),
        pytest.param(["identity", "one"], ["one", "identity"], ["one", "identity"], id="activate"),
        pytest.param(["two", "one"], ["two"], ["two"], id="drop"),
        pytest.param(["two"], ["one"], ["two"], id="outdated-controller"),
    ],
)
def test_rollback_restores_other_files_but_keeps_the_newest_keys(old, assigned, expected) -> None:
    async def main() -> None:
        async with run_agent(f"{APISERVER}:1") as agent:
            await agent.assign(assign_keys(1, old))
            await agent.until_healthy(APISERVER)
            old_id = agent.runtime.get_container(f"fairlead-{APISERVER}").id
            agent.prober.unhealthy[2] = "connection refused"

            await agent.assign(assign_keys(2, assigned))
            await agent.advance_time(30)
            await agent.restart()
            await agent.advance_time(5)

            container = agent.runtime.get_container(f"fairlead-{APISERVER}")
            assert (container.id, container.status) == (old_id, ContainerStatus.RUNNING)
            assert agent.host.files[OTHER_PATH].content == b"1"
            assert list_key_ids(agent.host.files[CONFIG_PATH].content) == expected

    run_virtual(main())
