"""`fairlead fleet uninstall` queries the controller before it resets a server that runs components."""

from contextlib import nullcontext
from unittest.mock import AsyncMock

import pytest

from fairlead.api.v1.nodes_pb2 import Node
from fairlead_cli.install.access import probe_membership
from fairlead_cli.local_state import contexts
from fairlead_testing.install_servers import build_server


@pytest.mark.parametrize(("is_member", "code"), [(True, 1), (False, 0)])
def test_member_of_the_fleet_is_not_reset_even_with_force(beside, fairlead, monkeypatch, is_member, code):
    beside.agent("web-1")
    node_id = beside.store(lambda stored: stored.nodes.get_by_name("web-1")).id if is_member else "forgotten"
    server = build_server(has_components=1, node_id=node_id, node_fleet=contexts.find("test").fleet_id)
    monkeypatch.setattr("fairlead_cli.commands.install.open_servers", lambda *_: nullcontext([server]))
    for options in ((), ("--force",)):
        assert fairlead("uninstall", "web-1", "--dry-run", *options).code == code


def test_unconfirmed_restore_proves_no_removal_but_protects_its_nodes(beside, fairlead, monkeypatch):
    beside.agent("web-1")
    node_id = beside.store(lambda stored: stored.nodes.get_by_name("web-1")).id
    fleet_id = contexts.find("test").fleet_id
    assert probe_membership(fleet_id, "forgotten") is False
    assert probe_membership("another", "forgotten") is None
    monkeypatch.setattr("fairlead_cli.install.access.needs_confirmation", lambda fleet: True)
    assert probe_membership(fleet_id, "forgotten") is None
    assert probe_membership(fleet_id, node_id) is True


def test_older_copy_of_the_controller_does_not_overrule_the_original(beside, fairlead, monkeypatch):
    context = contexts.find("test")
    monkeypatch.setattr("fairlead_cli.install.access.list_fleet_contexts", lambda _: [context, context])
    monkeypatch.setattr("fairlead_cli.install.access.list_nodes", AsyncMock(side_effect=[[], [Node(id="n1")]]))
    assert probe_membership(context.fleet_id, "n1") is True
