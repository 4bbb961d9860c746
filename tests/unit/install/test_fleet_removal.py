"""`fairlead fleet uninstall` keeps a fleet's data and its backups, unless the user requests their deletion."""

from unittest.mock import Mock

import pytest

from fairlead.api.v1 import clusters_pb2, nodes_pb2, snapshots_pb2
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.connection.lookup import list_clusters, list_nodes
from fairlead_cli.install import removal
from fairlead_cli.install.access import FleetAccess
from fairlead_testing.install_servers import CONTROLLER, build_server
from fairlead_testing.planner.spec_text import parse_config

CLUSTER = clusters_pb2.Cluster(name="clusters/main")
NODE = nodes_pb2.Node(name="nodes/web-1", id="n1", cluster=CLUSTER.name, state=nodes_pb2.NODE_STATE_REACHABLE)
SNAPSHOT = snapshots_pb2.CreateSnapshotRequest(cluster=CLUSTER.name)
BACKUP = ("back_up_controller", "uninstall")


class FakeFleet:
    """One server with a controller and a cluster. `changes` has the API requests and the script calls, in order."""

    def __init__(self):
        self.changes = []
        self.failing_script = ""
        self.host = Mock(read=self._read, change=self._change)
        self.host.name = "web-1"
        self.access = Mock(FleetAccess, context="", run=self._run, call=self._call)

    def plan(self, destroy_data):
        server = build_server(host=self.host, node_id=NODE.id, **CONTROLLER)
        return removal.plan_removal([server], self.access, destroy_data)

    def uninstall(self, destroy_data):
        """Run each step as late as its dependencies allow, so that a missing dependency changes the order."""
        pending = {step.name: step for step in self.plan(destroy_data).steps}
        while pending:
            step = next(step for step in reversed(pending.values()) if pending.keys().isdisjoint(step.after))
            pending.pop(step.name).action(lambda status: None)

    def list_deletions(self):
        return [change for change in self.changes if isinstance(change, clusters_pb2.DeleteClusterRequest)]

    def _read(self, script, *args):
        if script == self.failing_script:
            raise StepError(f"{script} failed", "")
        return "own 300 /var/lib/etcd/data" if script == "list_data" else ""

    def _change(self, report, *call):
        self.changes.append(call)
        return self._read(*call)

    def _run(self, work):
        return {list_nodes: [NODE], list_clusters: [CLUSTER]}.get(work, parse_config("spec: {}"))

    def _call(self, select_method, request):
        self.changes.append(request)
        return Mock()


@pytest.fixture
def fleet(monkeypatch):
    fleet = FakeFleet()
    monkeypatch.setattr(removal, "finish_operation", Mock())
    monkeypatch.setattr(removal, "save_encryption_key", lambda *args: fleet.changes.append("key"))
    return fleet


@pytest.mark.parametrize(("destroy_data", "mode"), [(False, "keep"), (True, "destroy")])
def test_etcd_data_is_destroyed_only_on_request(fleet, destroy_data, mode):
    fleet.uninstall(destroy_data)
    [deletion] = fleet.list_deletions()
    assert deletion.destroy_data == destroy_data
    assert fleet.changes[-2:] == [("remove_agent", mode), ("remove_controller", mode)]


def test_key_snapshot_and_backup_precede_the_deletion_of_the_cluster(fleet):
    fleet.uninstall(destroy_data=False)
    steps = ["key", SNAPSHOT, BACKUP, *fleet.list_deletions()]
    assert [change for change in fleet.changes if change in steps] == steps


def test_cluster_stays_if_the_backup_of_the_controller_fails(fleet):
    fleet.failing_script = "back_up_controller"
    with pytest.raises(StepError):
        fleet.uninstall(destroy_data=False)
    assert fleet.list_deletions() == []


@pytest.mark.parametrize("check", ["require_outside_agent_directory", "require_removable"])
def test_directories_are_checked_before_the_first_change(fleet, check):
    fleet.failing_script = check
    with pytest.raises(StepError):
        fleet.plan(destroy_data=True)
    assert fleet.changes == []
