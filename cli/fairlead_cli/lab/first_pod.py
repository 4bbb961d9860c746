"""Runs a first pod as a smoke test of the lab's cluster. `walkthrough` has a more thorough test."""

from __future__ import annotations

from fairlead_cli.bringup.processes import CommandResult, StepError
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.walkthrough import Kubectl

POD = "fairlead-first-pod"


def run_pod(lab: Lab, image: str, report: ReportStatus) -> str:
    """Run a pod from an image that the servers have, and delete it. Raises StepError if it does not become Ready."""
    kubectl = Kubectl(lab)
    report("waiting for the test pod to become Ready")
    wait_until(
        lambda: is_pod_created(kubectl.try_run("run", POD, f"--image={image}")),
        description="the API server accepts the test pod",
        timeout=STALL_TIMEOUT_SECONDS,
        advice=lambda: f"Run `{lab.format_command('status')}` to see what is unhealthy",
        period=0.25,
    )
    ready = kubectl.try_run(
        "wait",
        "--for=condition=Ready",
        f"pod/{POD}",
        f"--timeout={STALL_TIMEOUT_SECONDS:.0f}s",
        timeout=STALL_TIMEOUT_SECONDS + 60,
    )
    if not ready.ok:
        advice = f"Run `kubectl describe pod {POD}` for details"
        raise StepError(f"the test pod did not become Ready: {ready.last_message}", advice)
    kubectl("delete", "pod", POD, "--now", "--wait=false")
    return "ran successfully"


def is_pod_created(result: CommandResult) -> bool:
    """Return whether `kubectl run` created the pod or found it left over from an interrupted run.

    A new cluster rejects pods for a moment.
    """
    return result.ok or "AlreadyExists" in result.errors
