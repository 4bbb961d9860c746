"""Calls the API of the lab's controller."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

from fairlead.api.v1 import operations_pb2
from fairlead_cli.bringup.fleet import ClusterTarget, create_join_token, finish_operation, run_with_client, submit_spec
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.kubeconfigs.issuing import issue_kubeconfig, write_kubeconfig
from fairlead_cli.lab.names import Lab
from fairlead_cli.local_state import contexts
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.errors import FairleadError

SKIPPED_CHECKS = ("etcd-disk",)  # a disk that is busy with a build must not stop a test cluster
Operation = operations_pb2.Operation


def build_target(lab: Lab) -> ClusterTarget:
    """Return the lab's cluster as the target of API calls."""
    load_context = partial(contexts.find, lab.name)
    return ClusterTarget(
        load_context,
        lab.name,
        lab.format_command("up"),
        SKIPPED_CHECKS,
        lambda response: lab.operation_file.write_text(response.operation.name),
    )


def fetch_nodes(lab: Lab) -> list[dict[str, Any]]:
    """Return the nodes in the format of `fairlead node ls -o json`, or an empty list if the controller does not
    respond.
    """
    try:
        return [to_plain(node) for node in run_with_client(build_target(lab), list_nodes)]
    except StepError:
        raise
    except FairleadError:
        return []


def create_join_command(lab: Lab, labels: Mapping[str, str]) -> str:
    """Create a join token and return the join command that `fairlead node token create --long` would print."""
    return create_join_token(build_target(lab), labels).command


def apply_spec(
    lab: Lab, spec: Path, report: ReportStatus, can_stop: Callable[[Operation], bool] = lambda _: False
) -> None:
    """Apply a spec, follow the operation until it ends or `can_stop` returns true, and write the kubeconfig.

    Raises FairleadError if the operation fails.
    """
    target = build_target(lab)
    finish_operation(target, submit_spec(target, spec), spec, report, can_stop)
    write_kubeconfig(lab.kubeconfig, run_with_client(target, lambda client: issue_kubeconfig(client, lab.name))[0])


def is_own_operation(lab: Lab, operation: Operation) -> bool:
    """Return whether `lab up` started an operation."""
    return lab.operation_file.exists() and lab.operation_file.read_text(encoding="utf-8") == operation.name
