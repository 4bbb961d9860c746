"""`user create --project` for a project whose tenant an earlier revision has added."""

from pathlib import Path
from unittest.mock import Mock, call

import pytest

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.commands.access import project
from fairlead_testing.isolation import IsolatedProject
from fairlead_wire.kubernetes.network_isolation import TENANT_POLICY
from fairlead_wire.security.identity import TenantScope


@pytest.mark.parametrize("is_isolated", [False, True])
def test_open_policy_is_deleted_once_the_policy_of_the_tenant_exists(monkeypatch, is_isolated):
    namespace = Mock(get=lambda kind, name: {"kind": kind} if is_isolated and name == TENANT_POLICY else None)
    namespace.list_objects.return_value = IsolatedProject("shop", {"web": "default"}).isolation
    monkeypatch.setattr(project, "open_session", lambda *_: Mock(open_namespace=lambda _: namespace))
    run = Mock()
    run.call.return_value.revision.changes = ["spec.addons.metrics"]
    project.ProjectTenant(run, TenantScope("lab", "shop"), (), Path("cluster.yaml"))._resume(clusters_pb2.Cluster())
    assert namespace.delete.mock_calls == ([call("NetworkPolicy", "fairlead-network-project")] if is_isolated else [])
