"""Creates the first cluster of an installation, or resumes its creation."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from pathlib import Path

from fairlead.api.v1 import clusters_pb2, operations_pb2
from fairlead.client.source import read_source
from fairlead_cli.bringup.fleet import find_unfinished_operation, finish_operation, submit_spec
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.connection.lookup import get_cluster
from fairlead_cli.install.access import FleetAccess
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.atomic_files import replace_file


@dataclass(frozen=True)
class ClusterCreation:
    """The actions that create `access.cluster`. `has_cluster` is set if the cluster existed before this run."""

    access: FleetAccess
    spec_file: Path
    spec_yaml: str
    has_cluster: bool

    def start(self, report: ReportStatus) -> str:
        """Create the cluster, and wait only for an API server. The user needs kubectl to examine any later failure."""
        if not self.has_cluster:
            if not self.spec_file.exists():
                replace_file(self.spec_file, self.spec_yaml.encode(), 0o644)
            report("running preflight checks")
            submit_spec(self.access.target, self.spec_file)
        if not _has_api_server(self._read_cluster().components):
            try:
                self._follow(report, lambda operation: _has_api_server(operation.steps))
            except FairleadError:
                if not _has_api_server(self._read_cluster().components):
                    raise
        return "exists" if self.has_cluster else "the API server responds"

    def finish(self, report: ReportStatus) -> str:
        """Wait for the remaining components and the add-ons."""
        was_unfinished = self._follow(report, lambda _: False)
        return "ready" if was_unfinished or not self.has_cluster else "unchanged"

    def has_unapplied_edits(self) -> bool:
        """Return whether the spec file exists and differs from the cluster's spec."""
        return self.spec_file.exists() and not self._is_applied(self._read_cluster())

    def _read_cluster(self) -> clusters_pb2.Cluster:
        return self.access.run(lambda client: get_cluster(client, self.access.cluster))

    def _is_applied(self, cluster: clusters_pb2.Cluster) -> bool:
        return self.spec_file.exists() and read_source(str(self.spec_file)).spec_yaml == cluster.spec_yaml

    def _follow(self, report: ReportStatus, can_stop: Callable[[operations_pb2.Operation], bool]) -> bool:
        """Follow or resume the creation, and return whether it was unfinished. Later changes need `fairlead apply`."""
        target = self.access.target
        cluster = self._read_cluster()
        operation = find_unfinished_operation(target)
        if operation is None or not _is_creation(operation, cluster):
            return False
        if self._is_applied(cluster):
            finish_operation(target, operation, self.spec_file, report, can_stop)
        else:
            apply = f"fairlead --context {self.access.get_context().name} apply -f {self.spec_file}"
            finish_operation(replace(target, retry_command=apply), operation, None, report, can_stop)
        return True


def _is_creation(operation: operations_pb2.Operation, cluster: clusters_pb2.Cluster) -> bool:
    is_plain_apply = operation.kind == operations_pb2.OPERATION_KIND_APPLY and not operation.HasField("rolling")
    return is_plain_apply and cluster.revision <= 1


def _has_api_server(components: Iterable[clusters_pb2.ComponentStatus | operations_pb2.Step]) -> bool:
    return any(item.component == "kube-apiserver" and item.state == "healthy" for item in components)
