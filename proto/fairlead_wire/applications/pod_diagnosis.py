"""Explains why a pod is not ready, and decides from when that is more than a normal start."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from math import inf

from fairlead_wire.applications.fields import Key
from fairlead_wire.applications.objects import ClusterObjects, Pod
from fairlead_wire.applications.pod_status import MIN_CRASHES, PodPhase, PodTrouble
from fairlead_wire.applications.scheduling import (
    UNSCHEDULABLE,
    VOLUME_NODE_NOT_READY,
    find_scheduling_obstacle,
    find_volume_node,
)
from fairlead_wire.protocol.applications import Diagnosis

FAILURE_SECONDS = 60
"""The time in which an error can end by itself, for example because `kubectl apply` creates the missing Secret next."""
PROGRESS_SECONDS = 600
"""The time for an image pull or an init container. This is also the default deadline of a Deployment."""
STARTING = "pod-starting"
PROBE_FAILED = "probe-failed"
_PROBE_RESULT = re.compile(r"statuscode: \d+|connection refused|deadline exceeded|i/o timeout|timed out|malformed HTTP")
"""The rest of a probe's event can be a command's output, which can have secrets."""
_MOUNT_EVENTS = ("FailedMount", "FailedAttachVolume")
_SANDBOX_EVENT = "FailedCreatePodSandBox"
_MISSING_DIRECTORY = re.compile(r'NewMounter initialization failed for volume "([^"]+)" ?: path "')
"""The kubelet's event for a local volume without its directory. The end of a long message is cut off."""
_PHASES_AFTER_SCHEDULING = (PodPhase.CREATING, PodPhase.INITIALIZING, PodPhase.CRASHING, PodPhase.NOT_READY)
"""The phases of a pod that cannot mount a volume. After a reboot, its containers still show their last exit."""
_PHASES_BEFORE_START = (
    PodPhase.UNSCHEDULED,
    PodPhase.PULL_FAILED,
    PodPhase.CONFIG_FAILED,
    PodPhase.CREATING,
    PodPhase.INITIALIZING,
)
_SELF_UPDATING_KINDS = ("Deployment", "DaemonSet")
"""These workloads replace a broken pod when their template changes. A StatefulSet waits until the pod is ready."""
_SCHEDULING_FIXES = {
    "Too many pods": "Delete pods, or add a node.",
    "free ports": "Remove the pod's hostPort, or run fewer replicas than nodes.",
    "anti-affinity": "Run fewer replicas than nodes, or make the anti-affinity a preference.",
    "affinity/selector": "Correct the pod's nodeSelector or affinity, or label a node.",
}


@dataclass(frozen=True)
class _UnreadyPod:
    """A pod that is not ready, with the evidence for its diagnosis. `event` is its latest warning, or ""."""

    pod: Pod
    trouble: PodTrouble
    event: str
    objects: ClusterObjects

    @property
    def name(self) -> str:
        return f"pod {'/'.join(self.pod.key)}"

    @property
    def default_fix(self) -> str:
        return f"Run {self.format_command('describe pod')} for details."

    def format_command(self, verb: str, *options: str) -> str:
        """Return a kubectl command for the pod, in backticks."""
        namespace, name = self.pod.key
        return f"`{' '.join(('kubectl', '-n', namespace, verb, name, *options))}`"

    def suggest_setting(self, advice: str, setting: str, *options: str) -> str:
        """Return advice as a sentence, with the `kubectl set` command for the pod's workload if one works."""
        workload = self.pod.workload
        if workload is None or workload.kind not in _SELF_UPDATING_KINDS:
            return f"{advice}."
        target = f"{workload.kind.lower()}/{workload.name}"
        return (
            f"{advice}, for example with `kubectl -n {workload.namespace} set {setting} {target} {' '.join(options)}`."
        )

    def build_diagnosis(self, code: str, fix: str, *facts: str, seconds: float = FAILURE_SECONDS) -> Diagnosis:
        """Return a diagnosis that becomes a failure `seconds` after the trouble began. Empty facts are omitted."""
        since = self.trouble.since
        return Diagnosis(code, tuple(filter(None, facts)), fix, since, since + seconds, self.pod.node)


def diagnose_pod(pod: Pod, trouble: PodTrouble, objects: ClusterObjects) -> Diagnosis:
    """Return the first reason why a pod is not ready."""
    event = objects.events.get(("Pod", *pod.key), "")
    if trouble.has_sandbox and event.startswith((*_MOUNT_EVENTS, _SANDBOX_EVENT)):
        event = ""  # A later attempt has succeeded.
    unready = _UnreadyPod(pod, trouble, event, objects)
    if not objects.are_nodes_ready.get(pod.node, True):
        return _diagnose_unready_node(unready)
    if event.startswith(_MOUNT_EVENTS) and trouble.phase in _PHASES_AFTER_SCHEDULING:
        return _diagnose_mount(unready)
    return _DIAGNOSE_BY_PHASE[trouble.phase](unready)


def diagnose_stuck_jobs(objects: ClusterObjects, now: float) -> dict[Key, Diagnosis]:
    """Return the overdue error of each Job whose pod cannot start. Kubernetes does not fail such a Job."""
    stuck = {}
    for pod in objects.pods:
        if pod.job and pod.trouble and pod.trouble.phase in _PHASES_BEFORE_START:
            diagnosis = diagnose_pod(pod, pod.trouble, objects)
            if diagnosis.code != STARTING and diagnosis.due_at <= now:
                stuck[pod.key[0], pod.job] = diagnosis
    return stuck


def _diagnose_unready_node(unready: _UnreadyPod) -> Diagnosis:
    node = unready.pod.node
    fact = f"{unready.name} is on node {node}, which is not ready"
    diagnosis = unready.build_diagnosis("node-not-ready", f"Run `fairlead why {node}`.", fact)
    if unready.trouble.phase is PodPhase.TERMINATING:
        return replace(diagnosis, since=0.0, due_at=0.0)
    return diagnosis


def _diagnose_deletion(unready: _UnreadyPod) -> Diagnosis:
    diagnosis = unready.build_diagnosis("pod-terminating", unready.default_fix, f"{unready.name} is being deleted")
    return replace(diagnosis, since=0.0)


def _diagnose_ended_pod(unready: _UnreadyPod) -> Diagnosis:
    fix = "Delete the pod and create it again. A Deployment does that automatically."
    return unready.build_diagnosis("pod-failed", fix, f"{unready.name} has ended", unready.trouble.message)


def _diagnose_gate(unready: _UnreadyPod) -> Diagnosis:
    fact = f"{unready.name} waits for the scheduling gate {unready.trouble.message}"
    return unready.build_diagnosis("pod-gated", unready.default_fix, fact, seconds=inf)


def _diagnose_scheduling(unready: _UnreadyPod) -> Diagnosis:
    namespace = unready.pod.key[0]
    trouble = unready.trouble
    effect = f"{unready.name} cannot be scheduled"
    node = find_volume_node(namespace, trouble, unready.objects)
    if problem := find_scheduling_obstacle(namespace, trouble, unready.objects):
        diagnosis = unready.build_diagnosis(problem.code, problem.fix, effect, *problem.facts)
        node = node or problem.node
    elif trouble.message:
        diagnosis = unready.build_diagnosis(UNSCHEDULABLE, _suggest_scheduling_fix(unready), effect, trouble.message)
    else:
        fact = f"{unready.name} waits for a node or a volume"
        diagnosis = unready.build_diagnosis(STARTING, unready.default_fix, fact, seconds=PROGRESS_SECONDS)
    # Kubernetes has already waited for the node, and the replacement of an evicted pod must not wait again.
    due_at = 0.0 if diagnosis.code == VOLUME_NODE_NOT_READY else diagnosis.due_at
    return replace(diagnosis, node=node, due_at=due_at)


def _suggest_scheduling_fix(unready: _UnreadyPod) -> str:
    """Return the fix for a pod that the state of the nodes does not explain."""
    message = unready.trouble.message
    if "Insufficient" in message:
        advice = "Add a node, or lower the pod's resource requests"
        return unready.suggest_setting(advice, "resources", "--requests=cpu=CPU,memory=SIZE")
    return next((fix for text, fix in _SCHEDULING_FIXES.items() if text in message), unready.default_fix)


def _diagnose_image_pull(unready: _UnreadyPod) -> Diagnosis:
    trouble = unready.trouble
    fact = f"{unready.name} cannot pull the image {trouble.image}"
    return unready.build_diagnosis("image-pull-failed", _suggest_image_fix(unready), fact, trouble.message)


def _diagnose_container_config(unready: _UnreadyPod) -> Diagnosis:
    message = unready.trouble.message
    fact = f"{unready.name} cannot create its container {unready.trouble.container}"
    return unready.build_diagnosis("container-config-invalid", _suggest_config_fix(unready, message), fact, message)


def _diagnose_crash(unready: _UnreadyPod) -> Diagnosis:
    trouble = unready.trouble
    code, cause, fix = _explain_crash(unready)
    fact = f"container {trouble.container} of {unready.name} keeps restarting"
    diagnosis = unready.build_diagnosis(code, fix, fact, cause)
    # The Ready condition changes with each restart, so the restarts measure the time.
    return replace(diagnosis, since=0.0, due_at=0.0 if trouble.restarts >= MIN_CRASHES else diagnosis.due_at)


def _diagnose_mount(unready: _UnreadyPod) -> Diagnosis:
    effect = f"{unready.name} cannot mount a volume"
    message = unready.event.partition(": ")[2]
    if claim := _find_claim_without_directory(unready):
        node = unready.pod.node
        fact = f"the volume of its claim {unready.pod.key[0]}/{claim} is on node {node}, where its directory is missing"
        fix = (
            f"Check that the disk of the volumes is mounted on {node}. "
            "If the data is lost, run `fairlead volume restore --missing`."
        )
        return unready.build_diagnosis("volume-directory-missing", fix, effect, fact)
    return unready.build_diagnosis("mount-failed", _suggest_config_fix(unready, message), effect, message)


def _find_claim_without_directory(unready: _UnreadyPod) -> str:
    """Return the name of the pod's claim whose local volume the kubelet cannot find, or ""."""
    if match := _MISSING_DIRECTORY.search(unready.event):
        for name in unready.trouble.claims:
            claim = unready.objects.claims.get((unready.pod.key[0], name))
            if claim and claim.volume == match[1]:
                return name
    return ""


def _diagnose_start(unready: _UnreadyPod) -> Diagnosis:
    name = unready.name
    message = unready.event.partition(": ")[2]
    if unready.event.startswith(_SANDBOX_EVENT):
        return unready.build_diagnosis("sandbox-failed", unready.default_fix, f"{name} cannot start", message)
    if container := unready.trouble.init_container:
        step = f"its init container {container}"
        fix = f"Run {unready.format_command('logs', '-c', container)} to see its progress."
    else:
        step = "its image or its volumes"
        fix = unready.default_fix
    return unready.build_diagnosis(STARTING, fix, f"{name} waits for {step}", seconds=PROGRESS_SECONDS)


def _diagnose_readiness(unready: _UnreadyPod) -> Diagnosis:
    trouble = unready.trouble
    subject = f"container {trouble.container} of {unready.name}" if trouble.container else unready.name
    fix = unready.default_fix
    if trouble.probe:
        fix = f"Check the probe's path and port, and run {unready.format_command('logs', '-c', trouble.container)}."
    cause = _describe_probe_failure(trouble, unready.event)
    diagnosis = unready.build_diagnosis(PROBE_FAILED, fix, f"{subject} is not ready", cause)
    return replace(diagnosis, due_at=diagnosis.due_at + trouble.allowance)


_DIAGNOSE_BY_PHASE: Mapping[PodPhase, Callable[[_UnreadyPod], Diagnosis]] = {
    PodPhase.TERMINATING: _diagnose_deletion,
    PodPhase.FAILED: _diagnose_ended_pod,
    PodPhase.GATED: _diagnose_gate,
    PodPhase.UNSCHEDULED: _diagnose_scheduling,
    PodPhase.PULL_FAILED: _diagnose_image_pull,
    PodPhase.CONFIG_FAILED: _diagnose_container_config,
    PodPhase.CRASHING: _diagnose_crash,
    PodPhase.CREATING: _diagnose_start,
    PodPhase.INITIALIZING: _diagnose_start,
    PodPhase.NOT_READY: _diagnose_readiness,
}


def _describe_probe_failure(trouble: PodTrouble, event: str) -> str:
    result = _PROBE_RESULT.search(event) if event.startswith("Unhealthy") else None
    detail = f": {result[0].replace('statuscode:', 'status')}" if result else ""
    return f"its probe ({trouble.probe}) fails{detail}" if trouble.probe else ""


def _explain_crash(unready: _UnreadyPod) -> tuple[str, str, str]:
    """Return the code, the cause and the fix of a crash loop."""
    trouble = unready.trouble
    event = unready.event
    logs = unready.format_command("logs", "-c", trouble.container)
    # Between two runs, `--previous` selects a container that the kubelet has deleted. Users read the advice later.
    hint = " While the container is running, add --previous." if trouble.is_running else ""
    if trouble.reason == "OOMKilled":
        limit = f"its memory limit of {trouble.memory_limit}" if trouble.memory_limit else "the node's free memory"
        if trouble.has_default_limit:
            limit += ", which is a default because the container sets no limit"
        options = ("-c", trouble.container, "--requests=memory=SIZE", "--limits=memory=SIZE")
        fix = unready.suggest_setting("Raise the container's memory request and limit", "resources", *options)
        return "out-of-memory", f"it uses more than {limit}", fix
    if trouble.message:
        return "start-failed", f"it cannot start: {trouble.message}", "Correct the container's command or its mounts."
    if event.startswith("Unhealthy") and re.search("(Liveness|Startup) probe", event):
        fix = f"Correct the probe, or give the start more time with a startupProbe. Also run {logs}.{hint}"
        return "liveness-probe-failed", _describe_probe_failure(trouble, event), fix
    if trouble.exit_code == 0:
        fix = f"Give it a command that keeps running in the foreground. Run {logs} to see its output.{hint}"
        return "crash-loop", "its process exits with code 0", fix
    return "crash-loop", f"its process exits with code {trouble.exit_code}", f"Run {logs} to see the error.{hint}"


def _suggest_image_fix(unready: _UnreadyPod) -> str:
    trouble = unready.trouble
    if "platform" in trouble.message:
        return "Build the image for the node's architecture."
    if trouble.reason == "ErrImageNeverPull":
        return "Push the image with `fairlead images push IMAGE`, and remove `imagePullPolicy: Never`."
    correction = unready.suggest_setting("Correct a wrong name or tag", "image", f"{trouble.container}=IMAGE")
    return (
        f"{correction} A private registry needs an imagePullSecret. "
        "For your own image, run `fairlead images push IMAGE`."
    )


def _suggest_config_fix(unready: _UnreadyPod, message: str) -> str:
    if "runAsNonRoot" in message:
        return "Set a numeric runAsUser, or build the image with a numeric USER."
    if re.search("not found|couldn't find key|non-existent", message):
        listing = f"`kubectl -n {unready.pod.key[0]} get configmaps,secrets`"
        return f"Create the missing object or key, or correct its name. Run {listing} to list the existing objects."
    return unready.default_fix
