"""`fairlead install` and `fairlead node add` allow reboots on a new server, and say so in their preview."""

from unittest.mock import Mock

import pytest

from fairlead_agent.policy import load_policy
from fairlead_cli.install import nodes
from fairlead_cli.install.nodes import JoinOptions, add_agent_step
from fairlead_cli.install.plans import Plan
from fairlead_testing.install_servers import DirectoryHost, build_server

POLICY_FILE = "/var/lib/fairlead/policy.json"


@pytest.mark.parametrize(
    ("option", "facts", "allows_reboots"),
    [
        ("", {}, True),
        ('{"reboot": true, "docker": "full"}', {}, True),
        ('{"docker": "full"}', {}, False),
        ("", {"has_node_policy": 1}, False),
        ("", {"node_id": "n1", "agent_state": "exited"}, False),
    ],
)
def test_preview_announces_reboots_exactly_if_the_server_gets_such_a_policy(
    option, facts, allows_reboots, tmp_path, monkeypatch
):
    monkeypatch.setattr(nodes, "create_join_token", lambda *_: Mock(command="true"))
    monkeypatch.setattr(nodes, "wait_for_images", Mock())
    monkeypatch.setattr(nodes, "_wait_for_agent", Mock())
    host = DirectoryHost(tmp_path, {"docker": "exit 1"})
    if "has_node_policy" in facts:
        host.put(POLICY_FILE, "{}")
    plan = Plan()
    add_agent_step(plan, build_server(host=host, **facts), Mock(), JoinOptions(policy=option))
    assert ("node reboot" in plan.format_changes()) is allows_reboots
    plan.steps[0].action(print)
    assert load_policy(host.locate(POLICY_FILE)).reboot is allows_reboots
