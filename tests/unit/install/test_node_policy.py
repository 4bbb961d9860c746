"""`fairlead install` and `fairlead node add` allow reboots on a new server, and say so in their preview."""

from unittest.mock import Mock

import pytest
import typer

from fairlead_agent.policy import load_policy
from fairlead_cli.commands.install import run_plan
from fairlead_cli.framework.output import OutputFormat
from fairlead_cli.install import nodes
from fairlead_cli.install.facts import parse_facts
from fairlead_cli.install.nodes import NEW_SERVER_POLICY, JoinOptions, add_agent_step
from fairlead_cli.install.plans import Plan
from fairlead_testing.install_servers import DirectoryHost, build_server

POLICY_FILE = "/var/lib/fairlead/policy.json"
IDENTITY_FILE = "/var/lib/fairlead/identity.json"
STRICT_POLICY = '{"reboot": false}'


@pytest.fixture(autouse=True)
def fake_controller(monkeypatch):
    monkeypatch.setattr(nodes, "create_join_token", lambda *_: Mock(command="true"))
    monkeypatch.setattr(nodes, "wait_for_images", Mock())
    monkeypatch.setattr(nodes, "_wait_for_agent", Mock())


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
def test_preview_announces_reboots_exactly_if_the_server_gets_such_a_policy(option, facts, allows_reboots, tmp_path):
    host = DirectoryHost(tmp_path, {"docker": "exit 1"})
    if "has_node_policy" in facts:
        host.put(POLICY_FILE, "{}")
    plan = Plan()
    add_agent_step(plan, build_server(host=host, **facts), Mock(), JoinOptions(policy=option))
    assert ("node reboot" in plan.format_changes()) is allows_reboots
    plan.steps[0].action(print)
    assert load_policy(host.locate(POLICY_FILE)).reboot is allows_reboots


@pytest.mark.parametrize(
    ("existing", "node_id", "agent_state", "is_written"),
    [
        (NEW_SERVER_POLICY, "", "", True),
        ('{"reboot": true, "docker": "full"}', "", "", False),
        (NEW_SERVER_POLICY, "n1", "exited", False),
        ("", "n1", "running", False),
    ],
)
def test_given_policy_is_written_or_causes_a_warning(existing, node_id, agent_state, is_written, tmp_path):
    host = DirectoryHost(tmp_path, {"docker": "exit 1"})
    if existing:
        host.put(POLICY_FILE, f"{existing}\n")
    if node_id:
        host.put(IDENTITY_FILE, f'{{"node_id": "{node_id}"}}')
    has_policy = int(parse_facts(host.read("print_facts")).has_node_policy)
    server = build_server(host=host, node_id=node_id, agent_state=agent_state, has_node_policy=has_policy)
    plan = Plan()
    add_agent_step(plan, server, Mock(), JoinOptions(policy=STRICT_POLICY))
    plan.steps[0].action(print)
    file = host.locate(POLICY_FILE)
    assert (file.exists() and file.read_text().strip() == STRICT_POLICY) is is_written
    assert ("--node-policy" in plan.format_changes()) is not is_written
    assert bool(plan.overview.get("warnings")) is not is_written


def test_agent_of_a_failed_installation_restarts_to_read_the_given_policy(tmp_path):
    host = DirectoryHost(tmp_path, {"docker": 'echo "$1" >>calls'})
    host.put(POLICY_FILE, f"{NEW_SERVER_POLICY}\n")
    host.put(IDENTITY_FILE, '{"node_id": "n1"}')  # The agent has enrolled since the preview.
    host.read("start_agent", STRICT_POLICY, "true")
    assert not load_policy(host.locate(POLICY_FILE)).reboot
    assert "restart" in (tmp_path / "calls").read_text().split()


def test_warning_is_printed_although_nothing_changes(capsys):
    plan = Plan()
    add_agent_step(plan, build_server(node_id="n1", agent_state="running"), Mock(), JoinOptions(policy=STRICT_POLICY))
    plan.steps.clear()
    with pytest.raises(typer.Exit):
        run_plan("fairlead install", plan, dry_run=False, yes=True, output=OutputFormat.JSON)
    assert "--node-policy" in capsys.readouterr().err
