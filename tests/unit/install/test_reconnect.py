"""`fairlead node reconnect` replaces the containers of disconnected agents, and resumes after an interruption."""

from unittest.mock import ANY, Mock, call

import pytest

from fairlead.api.v1 import fleet_pb2, nodes_pb2
from fairlead_agent.identity.endpoint_book import EndpointBook
from fairlead_agent.identity.store import IdentityStore
from fairlead_agent.upgrade.record import Phase, UpgradeFiles, UpgradeRecord
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.install.nodes import plan_reconnect
from fairlead_testing.install_servers import DirectoryHost, build_server
from fairlead_wire.errors import Denied, Refused
from fairlead_wire.protocol.endpoints import Endpoint

ENDPOINT = "192.0.2.9:7070"
# Each container is a file with its controller address. The file `fail-COMMAND` makes that command fail once.
DOCKER = """
for last; do :; done
if [ -e "fail-$1" ]; then rm "fail-$1"; exit 1; fi
cd containers
case $1 in
  container) [ -e "$last" ] && case $4 in *Running*) echo true ;; *) echo image ;; esac ;;
  image) echo image ;;
  run) [ ! -e fairlead-agent-next ] && printf %s "$last" >fairlead-agent-next ;;
  rm) rm "$last" ;;
  rename) [ ! -e "$3" ] && mv "$2" "$3" ;;
  start) cat "$last" >../started ;;
esac"""


def build_access(*nodes):
    access = Mock()
    access.get_context.return_value.fleet_id = "ours"
    access.call.return_value = fleet_pb2.GetFleetResponse(fleet={"enrolment_endpoint": ENDPOINT})
    access.run.return_value = nodes
    return access


def read_containers(host):
    return {file.name: file.read_text() for file in host.locate("containers").iterdir()}


@pytest.fixture
def host(tmp_path):
    host = DirectoryHost(tmp_path, {"docker": DOCKER})
    host.put("containers/fairlead-agent", "old")
    return host


@pytest.mark.parametrize(
    ("node_id", "state", "changes", "exit_code"),
    [("n1", "REACHABLE", 0, 0), ("n1", "UNREACHABLE", 1, 0), ("other", "REACHABLE", 1, 2)],
)
def test_only_disconnected_agents_get_the_address(node_id, state, changes, exit_code):
    node = nodes_pb2.Node(id=node_id, state=f"NODE_STATE_{state}")
    server = build_server(host=Mock(), node_id="n1", node_fleet="ours", agent_state="running")
    plan = plan_reconnect([server], build_access(node))
    server.host.change.assert_not_called()
    node.state = nodes_pb2.NODE_STATE_REACHABLE
    for step in plan.steps:
        step.action(print)
    assert server.host.change.mock_calls == [call(ANY, "set_agent_controller", ENDPOINT)] * changes
    assert (len(plan.changes), plan.exit_code) == (changes, exit_code)


@pytest.mark.parametrize(
    "facts", [{"node_id": ""}, {"node_fleet": "other"}, {"docker_version": ""}, {"has_agent_unit": 1}]
)
def test_unsuitable_server_is_refused(facts):
    server = build_server(**{"node_id": "n1", "node_fleet": "ours", "agent_state": "running"} | facts)
    with pytest.raises(Refused):
        plan_reconnect([server], build_access())


@pytest.mark.parametrize("command", ["run", "stop", "rm", "rename", "start"])
def test_interrupted_replacement_resumes(host, command):
    host.put(f"fail-{command}")
    with pytest.raises(StepError):
        host.change(print, "set_agent_controller", "mistyped:7070")
    host.change(print, "set_agent_controller", ENDPOINT)
    assert read_containers(host) == {"fairlead-agent": ENDPOINT}
    assert host.locate("started").read_text() == ENDPOINT


def test_controller_of_a_drill_is_refused():
    access = build_access()
    access.call.return_value.fleet.enrolment_endpoint = "localhost:7070"
    with pytest.raises(Refused):
        plan_reconnect([build_server(node_id="n1", node_fleet="ours")], access)


def test_agent_with_an_updater_is_kept(host):
    host.put("containers/fairlead-agent-updater")
    before = read_containers(host)
    with pytest.raises(StepError):
        host.change(print, "set_agent_controller", ENDPOINT)
    assert read_containers(host) == before


def test_context_that_sees_only_some_nodes_is_refused():
    access = build_access()
    access.require_fleet_admin.side_effect = Denied("Only for a fleet admin.", "Use another context.")
    with pytest.raises(Denied):
        plan_reconnect([build_server(node_id="n1", node_fleet="ours")], access)


def test_agent_returns_to_the_address_with_which_it_joined(host):
    def start_agent():
        book = EndpointBook(IdentityStore(host.locate("/var/lib/fairlead")))
        book.open(Mock(fleet_id="ours", fleet_endpoint="192.0.2.9:7071"), [ENDPOINT])
        return book

    host.locate("/var/lib/fairlead").mkdir(parents=True)
    start_agent().record_list([Endpoint("moved:7071", "moved:7070")])
    assert [item.enrollment for item in start_agent().known.candidates] == ["moved:7070"]
    host.change(print, "set_agent_controller", ENDPOINT)
    assert [item.enrollment for item in start_agent().known.candidates] == [ENDPOINT, "moved:7070"]


@pytest.mark.parametrize("phase", [Phase.SWITCH, Phase.SUCCEEDED])
def test_prepared_upgrade_cannot_restore_the_old_address(host, phase):
    (directory := host.locate("/var/lib/fairlead")).mkdir(parents=True)
    files = UpgradeFiles(directory)
    files.save(UpgradeRecord("1", "image", "new", "old", "fairlead-agent", {}, phase=phase))
    host.change(print, "set_agent_controller", ENDPOINT)
    assert (files.load() is None) == (phase is Phase.SWITCH)
