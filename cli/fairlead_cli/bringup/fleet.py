"""Calls the controller from the threads of steps, using the same code as the corresponding `fairlead` commands.

The calls run in this process, because starting a process for each would take CPU time from a starting cluster.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from threading import Thread
from typing import Any, TypeVar

from fairlead.api.v1 import clusters_pb2, nodes_pb2, operations_pb2
from fairlead.client.source import read_source
from fairlead_cli.bringup.processes import CHILDREN, StepError, raise_if_interrupted
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.connection import request_id
from fairlead_cli.connection.client import PLAN_TIMEOUT_SECONDS, Client, connect
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.framework.operation import check_succeeded, follow_operation
from fairlead_cli.local_state import contexts
from fairlead_cli.render.progress import OperationStatusDisplay, format_step
from fairlead_wire.display.formatting import get_state_color
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

INTERRUPT_POLL_SECONDS = 0.2  # how often a call checks for Ctrl-C
OPERATION_STALL_SECONDS = 2 * STALL_TIMEOUT_SECONDS  # longer than a component's start timeout, whose error is clearer
MAX_RETRIES = 4
PREFLIGHT_ATTEMPTS = 3  # on a busy machine, an agent can miss the deadline of its inspection

T = TypeVar("T")
Operation = operations_pb2.Operation


@dataclass(frozen=True)
class ClusterTarget:
    """The cluster that a command creates. `on_submit` receives the response to each spec that it applies."""

    load_context: Callable[[], contexts.Context]
    cluster: str
    retry_command: str
    skipped_checks: Sequence[str] = ()
    on_submit: Callable[[clusters_pb2.ApplyClusterResponse], object] = lambda _: None


@cache
def get_event_loop() -> asyncio.AbstractEventLoop:
    """Return the background event loop that all steps share, because gRPC does not work well with several loops."""
    loop = asyncio.new_event_loop()
    Thread(target=loop.run_forever, daemon=True, name="calls").start()
    return loop


def run_with_client(target: ClusterTarget, work: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
    """Run `work` with a client of the controller and return its result.

    Raises StepError on Ctrl-C or a timeout.
    """

    async def connect_and_run() -> T:
        async with connect(target.load_context()) as client:
            return await work(client)

    future: Future[T] = asyncio.run_coroutine_threadsafe(connect_and_run(), get_event_loop())
    while True:
        try:
            return future.result(INTERRUPT_POLL_SECONDS)
        except TimeoutError:
            if future.done():  # the call itself timed out
                raise StepError(
                    "timed out waiting for the controller", f"Run `{target.retry_command}` to retry"
                ) from None
            if CHILDREN.stopping.is_set():
                future.cancel()
                raise_if_interrupted()


def submit_spec(target: ClusterTarget, spec: Path, attempts: int = PREFLIGHT_ATTEMPTS) -> Operation:
    """Apply a spec without waiting."""
    request = clusters_pb2.ApplyClusterRequest(
        source=read_source(str(spec)), request_id=request_id.allocate_for_mutation(), skip_checks=target.skipped_checks
    )
    try:
        response: clusters_pb2.ApplyClusterResponse = run_with_client(
            target, lambda client: client.call_again(client.clusters.ApplyCluster, request, PLAN_TIMEOUT_SECONDS)
        )
    except Refused as error:
        if error.reason != Reason.CHECKS_FAILED:
            raise
        if attempts > 1:
            _wait_for_agents(target, {problem.where for problem in error.problems})
            return submit_spec(target, spec, attempts - 1)
        next_step = f"Fix the listed problems, then run `{target.retry_command}`."
        raise Refused(error.message, next_step, error.problems, error.reason) from None
    target.on_submit(response)
    return response.operation


def _wait_for_agents(target: ClusterTarget, names: set[str]) -> None:
    """Wait until these nodes are connected. The agent of an overloaded server misses heartbeats. Raises StepError."""

    def list_unreachable() -> list[str]:
        nodes = (node for node in run_with_client(target, list_nodes) if node.state != nodes_pb2.NODE_STATE_REACHABLE)
        return sorted(names & {node.name.removeprefix("nodes/") for node in nodes})

    wait_until(
        lambda: not list_unreachable(),
        description="all agents have reconnected",
        timeout=STALL_TIMEOUT_SECONDS,
        advice=lambda: f"Check the agent on {', '.join(list_unreachable())}, then run `{target.retry_command}`",
        period=1.0,
    )


def find_unfinished_operation(target: ClusterTarget) -> Operation | None:
    """Return the cluster's latest operation if it is running or has failed."""
    request = operations_pb2.ListOperationsRequest(cluster=f"clusters/{target.cluster}", page_size=1)
    response: operations_pb2.ListOperationsResponse = run_with_client(
        target, lambda client: client.call(client.operations.ListOperations, request)
    )
    unfinished = (operations_pb2.OPERATION_STATE_RUNNING, operations_pb2.OPERATION_STATE_FAILED)
    if not response.operations or response.operations[0].state not in unfinished:
        return None
    get_request = operations_pb2.GetOperationRequest(name=response.operations[0].name)  # a list has no steps or phases
    details: operations_pb2.GetOperationResponse = run_with_client(
        target, lambda client: client.call(client.operations.GetOperation, get_request)
    )
    return details.operation


def finish_operation(
    target: ClusterTarget,
    operation: Operation,
    spec: Path | None,
    report: ReportStatus,
    can_stop: Callable[[Operation], bool] = lambda _: False,
) -> None:
    """Follow an operation until it ends or `can_stop` returns true. Raises FairleadError if it fails.

    On a slow machine, a component can miss its start timeout. `spec` is therefore applied again after a failure.
    The retries end after several attempts or minutes in which no further component became healthy.
    """
    most_healthy = -1
    retries = 0
    deadline = 0.0
    while True:
        operation = watch_operation(target, operation, report, can_stop)
        healthy = sum(step.state == "healthy" for step in operation.steps)
        if healthy > most_healthy:
            most_healthy = healthy
            retries = 0
            deadline = time.monotonic() + STALL_TIMEOUT_SECONDS
        is_stalled = retries >= MAX_RETRIES or time.monotonic() > deadline
        has_failed = operation.state == operations_pb2.OPERATION_STATE_FAILED
        # A stopped upgrade requires a user's decision.
        if not has_failed or spec is None or is_stalled or operation.HasField("rolling"):
            check_succeeded(operation, target.retry_command)
            return
        report(f"retrying: {operation.error}")
        retries = retries + 1
        operation = submit_spec(target, spec)


def watch_operation(
    target: ClusterTarget, operation: Operation, report: ReportStatus, can_stop: Callable[[Operation], bool]
) -> Operation:
    """Return an operation once it ends or `can_stop` returns true. Raises StepError if it stops making progress."""
    reached: set[tuple[str, ...]] = set()
    latest = operation

    async def work(client: Client) -> Operation:
        def observe(update: Operation) -> bool:
            nonlocal latest
            latest = update
            states: set[tuple[str, ...]] = {(step.node, step.component, step.state) for step in update.steps}
            states |= {(phase.name, phase.state) for phase in update.phases}
            if not states <= reached:  # a component that keeps restarting makes no progress
                reached.update(states)
                deadline.reschedule(asyncio.get_running_loop().time() + OPERATION_STALL_SECONDS)
            return can_stop(update)

        try:
            async with asyncio.timeout(OPERATION_STALL_SECONDS) as deadline:
                return await follow_operation(client, operation, OperationStatusDisplay(time.time, report), observe)
        except TimeoutError:
            raise StepError(
                f"the cluster made no progress for {OPERATION_STALL_SECONDS:.0f} s{_describe_stalled_step(latest)}",
                f"Run `{contexts.format_program(client.context)} why` to see the cause, then `{target.retry_command}`",
            ) from None

    return run_with_client(target, work)


def _describe_stalled_step(operation: Operation) -> str:
    """Return the first started but unfinished step that has a message, as the end of an error message, or ""."""
    started = (step for step in operation.steps if step.message and step.state not in ("pending", "waiting"))
    stalled = next((step for step in started if get_state_color(step.state) != "green"), None)
    return "" if stalled is None else f": {format_step(stalled).rstrip('.')}"


def create_join_token(target: ClusterTarget, labels: Mapping[str, str]) -> nodes_pb2.CreateTokenResponse:
    """Create a token with which one server joins the cluster."""
    request = nodes_pb2.CreateTokenRequest(labels=labels, cluster=target.cluster)
    response: nodes_pb2.CreateTokenResponse = run_with_client(
        target, lambda client: client.call(client.tokens.CreateToken, request)
    )
    return response
