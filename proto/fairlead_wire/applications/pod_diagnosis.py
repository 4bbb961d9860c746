"""Explains why a pod is not ready, and decides from when that is more than a normal start."""

from __future__ import annotations

import re
from dataclasses import replace
from math import inf

from fairlead_wire.applications.fields import format_list
from fairlead_wire.applications.objects import ClusterObjects, Pod
from fairlead_wire.applications.pod_status import MIN_CRASHES, PodPhase, PodTrouble
from fairlead_wire.protocol.applications import Diagnosis

FAILURE_SECONDS = 60
"""The time in which an error can end by itself, for example because `kubectl apply` creates the missing Secret next."""
PROGRESS_SECONDS = 600
"""The time for an image pull or an init container. This is also the default deadline of a Deployment."""
STARTING = "pod-starting"
PROBE_FAILED = "probe-failed"
_PROBE_RESULT = re.compile(r"statuscode: \d+|connection refused|deadline exceeded|i/o timeout|timed out|malformed HTTP")
"""The rest of a probe's event can be a command's output, which can have secrets."""
_SCHEDULING_FIXES = {
    "disk-pressure": "Free disk space on the node. Run `fairlead status` to see which disk is full.",
    "Insufficient": "Lower the pod's resource requests, or add a node.",
    "Too many pods": "Delete pods, or add a node.",
    "free ports": "Remove the pod's hostPort, or run fewer replicas than nodes.",
    "anti-affinity": "Run fewer replicas than nodes, or make the anti-affinity a preference.",
    "affinity/selector": "Correct the pod's nodeSelector or affinity, or label a node.",
    "were unschedulable": "Run `fairlead node uncordon NODE` when the node's maintenance is complete.",
    "taint": "Add a toleration to the pod, or remove the taint. Run `fairlead status` to check the nodes.",
}


def diagnose_pod(pod: Pod, trouble: PodTrouble, objects: ClusterObjects) -> Diagnosis:
    """Return the first reason why a pod is not ready."""
    name = f"pod {'/'.join(pod.key)}"
    event = objects.events.get(("Pod", *pod.key), "")
    if trouble.has_sandbox and event.startswith(("FailedMount", "FailedAttachVolume", "FailedCreatePodSandBox")):
        event = ""  # A later attempt has succeeded.
    describe = f"Run `kubectl -n {pod.key[0]} describe pod {pod.key[1]}` for details."
    failure = Diagnosis(since=trouble.since, due_at=trouble.since + FAILURE_SECONDS, node=pod.node)

    def build(code: str, fix: str, *facts: str) -> Diagnosis:
        return replace(failure, code=code, facts=tuple(filter(None, facts)), fix=fix)

    if not objects.are_nodes_ready.get(pod.node, True):
        fact = f"{name} is on node {pod.node}, which is not ready"
        diagnosis = build("node-not-ready", f"Run `fairlead why {pod.node}`.", fact)
        return replace(diagnosis, since=0.0, due_at=0.0) if trouble.phase is PodPhase.TERMINATING else diagnosis
    match trouble.phase:
        case PodPhase.TERMINATING:
            return replace(build("pod-terminating", describe, f"{name} is being deleted"), since=0.0)
        case PodPhase.FAILED:
            fix = "Delete the pod and create it again. A Deployment does that automatically."
            return build("pod-failed", fix, f"{name} has ended", trouble.message)
        case PodPhase.GATED:
            fact = f"{name} waits for the scheduling gate {trouble.message}"
            return replace(build("pod-gated", describe, fact), due_at=inf)
        case PodPhase.UNSCHEDULED:
            problems = (_diagnose_claim(pod.key[0], claim, objects) for claim in trouble.claims)
            if problem := next(filter(None, problems), None):
                return build(problem.code, problem.fix, f"{name} cannot be scheduled", *problem.facts)
            fix = next((fix for text, fix in _SCHEDULING_FIXES.items() if text in trouble.message), describe)
            diagnosis = build("unschedulable", fix, f"{name} cannot be scheduled", trouble.message)
            waiting = replace(diagnosis, code=STARTING, facts=(f"{name} waits for a node or a volume",))
            return diagnosis if trouble.message else replace(waiting, due_at=trouble.since + PROGRESS_SECONDS)
        case PodPhase.PULL_FAILED:
            fact = f"{name} cannot pull the image {trouble.image}"
            return build("image-pull-failed", _suggest_image_fix(trouble), fact, trouble.message)
        case PodPhase.CONFIG_FAILED:
            fact = f"{name} cannot create its container {trouble.container}"
            return build("container-config-invalid", _suggest_config_fix(trouble.message), fact, trouble.message)
        case PodPhase.CRASHING:
            code, cause, fix = _explain_crash(pod, trouble, event)
            diagnosis = build(code, fix, f"container {trouble.container} of {name} keeps restarting", cause)
            # The Ready condition changes with each restart, so the restarts measure the time.
            return replace(diagnosis, since=0.0, due_at=0.0 if trouble.restarts >= MIN_CRASHES else failure.due_at)
        case PodPhase.CREATING | PodPhase.INITIALIZING if event.startswith(("FailedMount", "FailedAttachVolume")):
            message = event.partition(": ")[2]
            return build("mount-failed", _suggest_config_fix(message), f"{name} cannot mount a volume", message)
        case PodPhase.CREATING | PodPhase.INITIALIZING if event.startswith("FailedCreatePodSandBox"):
            return build("sandbox-failed", describe, f"{name} cannot start", event.partition(": ")[2])
        case PodPhase.CREATING | PodPhase.INITIALIZING:
            step = "its init containers" if trouble.phase is PodPhase.INITIALIZING else "its image or its volumes"
            fix = f"Run `kubectl -n {pod.key[0]} logs {pod.key[1]} --all-containers`, or describe the pod."
            diagnosis = build(STARTING, fix if trouble.phase is PodPhase.INITIALIZING else describe)
            return replace(diagnosis, facts=(f"{name} waits for {step}",), due_at=trouble.since + PROGRESS_SECONDS)
    fact = f"container {trouble.container} of {name} is not ready" if trouble.container else f"{name} is not ready"
    fix = f"Check the probe's path and port, and run `kubectl -n {pod.key[0]} logs {pod.key[1]}`."
    diagnosis = build(PROBE_FAILED, fix if trouble.probe else describe, fact, _describe_probe_failure(trouble, event))
    return replace(diagnosis, due_at=failure.due_at + trouble.allowance)


def _describe_probe_failure(trouble: PodTrouble, event: str) -> str:
    result = _PROBE_RESULT.search(event) if event.startswith("Unhealthy") else None
    detail = f": {result[0].replace('statuscode:', 'status')}" if result else ""
    return f"its probe ({trouble.probe}) fails{detail}" if trouble.probe else ""


def _explain_crash(pod: Pod, trouble: PodTrouble, event: str) -> tuple[str, str, str]:
    """Return the code, the cause and the fix of a crash loop."""
    logs = f"`kubectl -n {pod.key[0]} logs {pod.key[1]} -c {trouble.container} --previous`"
    if trouble.reason == "OOMKilled":
        limit = f"its memory limit of {trouble.memory_limit}" if trouble.memory_limit else "the node's free memory"
        return "out-of-memory", f"it uses more than {limit}", "Raise the container's memory request and limit."
    if trouble.message:
        return "start-failed", f"it cannot start: {trouble.message}", "Correct the container's command or its mounts."
    if event.startswith("Unhealthy") and re.search("(Liveness|Startup) probe", event):
        fix = f"Correct the probe, or give the start more time with a startupProbe. Also run {logs}."
        return "liveness-probe-failed", _describe_probe_failure(trouble, event), fix
    if trouble.exit_code == 0:
        fix = f"Give it a command that keeps running in the foreground. Run {logs} to see its output."
        return "crash-loop", "its process exits with code 0", fix
    return "crash-loop", f"its process exits with code {trouble.exit_code}", f"Run {logs} to see the error."


def _suggest_image_fix(trouble: PodTrouble) -> str:
    if "platform" in trouble.message:
        return "Build the image for the node's architecture."
    if trouble.reason == "ErrImageNeverPull":
        return "Push the image with `fairlead images push IMAGE`, and remove `imagePullPolicy: Never`."
    return (
        "Check the image's name and tag. A private registry needs an imagePullSecret. "
        "For your own image, run `fairlead images push IMAGE`."
    )


def _suggest_config_fix(message: str) -> str:
    if "runAsNonRoot" in message:
        return "Set a numeric runAsUser, or build the image with a numeric USER."
    if re.search("not found|couldn't find key|non-existent", message):
        return "Create the missing object or key in the pod's namespace, or correct its name."
    return "Correct the pod's spec."


def _diagnose_claim(namespace: str, name: str, objects: ClusterObjects) -> Diagnosis | None:
    """Return why a claim keeps its pod from being scheduled, if it does."""
    subject = f"its claim {namespace}/{name}"
    if (claim := objects.claims.get((namespace, name))) is None:
        return Diagnosis("claim-missing", (f"{subject} does not exist",), "Create the claim, or correct its name.")
    restore = (
        "Run `fairlead volume restore --missing` to restore it from a backup. "
        "If there is none, the command offers an empty volume."
    )
    if claim.phase == "Lost":
        return Diagnosis("volume-lost", (f"the PersistentVolume of {subject} was deleted",), restore)
    nodes = objects.volume_nodes.get(claim.volume, ())
    if nodes and not any(map(objects.are_nodes_ready.get, nodes)):
        fact = f"the volume of {subject} is on node {nodes[0]}"
        if nodes[0] in objects.are_nodes_ready:
            fix = f"Run `fairlead why {nodes[0]}`. If the server is lost, see docs/guides/lost-server.md."
            return Diagnosis("volume-node-not-ready", (f"{fact}, which is not ready",), fix)
        return Diagnosis("volume-lost", (f"{fact}, which has left the cluster",), restore)
    if claim.phase != "Pending":
        return None
    if claim.storage_class not in objects.storage_classes and not claim.volume:
        wanted = f"the StorageClass {claim.storage_class}, which does not exist"
        fact = f"{subject} has {wanted if claim.storage_class else 'no StorageClass'}"
        classes = format_list(sorted(objects.storage_classes))
        fix = f"Delete the claim, and create it with one of these classes: {classes}."
        return Diagnosis("storage-class-missing", (fact,), fix)
    if event := objects.events.get(("PersistentVolumeClaim", namespace, name)):
        fix = "Use the access mode ReadWriteOnce, or the add-on `sharedStorage`." if claim.is_shared else ""
        fix = fix or f"Run `kubectl -n {namespace} describe pvc {name}` for details."
        return Diagnosis("claim-pending", (f"{subject} has no volume", event.partition(": ")[2]), fix)
    return None
