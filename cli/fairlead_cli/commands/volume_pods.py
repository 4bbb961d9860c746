"""Waits until the pods that a restore, a move, an undo or a rollback has interrupted are ready again.

The wait is not a phase of the operation. A pod that never becomes ready therefore neither fails the operation nor
blocks its undo.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from math import inf

from fairlead.api.v1 import volumes_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.operation import OperationRun
from fairlead_cli.framework.options import run_with_client
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError, Unreachable

READY_SECONDS = 300.0
CREATION_SECONDS = 60.0
"""The time in which a deleted pod must be recreated. Its workload may have been scaled down or deleted."""
POLL_SECONDS = 1.0
PROGRESS_SECONDS = 30.0


@dataclass
class _PodWait:
    """One wait. `restarted` has the number of deleted pods by claim, and `warnings` what applies if it ends now."""

    request: volumes_pb2.WatchVolumeOperationsRequest
    restarted: Mapping[str, int]
    warnings: list[str] = field(default_factory=list)

    async def run(self, client: Client) -> None:
        self._note_error("The cluster did not respond.")
        try:
            async with asyncio.timeout(READY_SECONDS):
                await self._poll(client)
        except TimeoutError:
            pass
        except FairleadError as error:
            self._note_error(error.message)

    async def _poll(self, client: Client) -> None:
        started_at = time.monotonic()
        shown = ""
        shown_at = -inf
        while True:
            elapsed = time.monotonic() - started_at
            try:
                responses = [item async for item in client.stream(client.volumes.WatchVolumeOperations, self.request)]
                subject = self._assess(responses[-1].pods, elapsed)
            except Unreachable as error:
                self._note_error(error.message)
                subject = "the cluster to report the pods"
            if not subject:
                return
            if subject != shown or elapsed - shown_at >= PROGRESS_SECONDS:
                print_err(f"Waiting for {subject} ({elapsed:.0f} s of at most {READY_SECONDS:.0f} s).")
                shown = subject
                shown_at = elapsed
            await asyncio.sleep(POLL_SECONDS)

    def _assess(self, volumes: Sequence[volumes_pb2.VolumePods], elapsed: float) -> str:
        """Update the warnings, and return what the wait is for, or "" if it is over."""
        unready = sorted({name for item in volumes for name in item.unready_pods})
        incomplete = [
            item.claim for item in volumes if len(item.ready_pods) + len(item.unready_pods) < self.restarted[item.claim]
        ]
        self.warnings = [*map(_describe_unready_pod, unready), *map(_describe_missing_pod, incomplete)]
        if unready:
            return f"{_format_names('pod', unready)} to be ready"
        if incomplete and elapsed < CREATION_SECONDS:
            return f"the pods of {_format_names('volume', incomplete)} to be recreated"
        return ""

    def _note_error(self, cause: str) -> None:
        self.warnings = [f"Cannot check whether the pods are ready. {cause} Check them with `kubectl get pods`."]


def wait_for_pods(run: OperationRun, cluster: str, started: Iterable[volumes_pb2.VolumeOperation]) -> list[str]:
    """Wait for the pods of operations that have ended, and print and return a warning for each that is not ready.

    `started` has the operations as they were when the command started to follow them.
    """
    switches = [item for item in started if item.running and item.action != "backup" and item.phase != "discard"]
    if not switches:
        return []
    request = volumes_pb2.WatchVolumeOperationsRequest(
        cluster=f"clusters/{cluster}", ids=[item.id for item in switches], include_pods=True
    )
    wait = _PodWait(request, {item.claim: len(item.restarted_pods) for item in switches})
    run_with_client(run.context, wait.run)
    for warning in wait.warnings:
        print_err(f"Warning: {warning}")
    return wait.warnings


def _format_names(noun: str, names: Sequence[str]) -> str:
    others = f" and {len(names) - 1} more" if names[1:] else ""
    return f"{noun} {names[0]}{others}"


def _describe_unready_pod(pod: str) -> str:
    namespace, _, name = pod.partition("/")
    return (
        f"Pod {pod} is not ready after {READY_SECONDS:.0f} s. To find the cause, run "
        f"`kubectl -n {namespace} describe pod {name}` and `kubectl -n {namespace} logs {name}`."
    )


def _describe_missing_pod(claim: str) -> str:
    namespace = claim.partition("/")[0]
    return f"A pod of volume {claim} was not recreated. To find the cause, run `kubectl -n {namespace} get events`."
