"""Turns the history, the live objects and a release into the list of steps that the preview prints and `rollout` runs.

A deployment, a rollback and an undo differ only in their release. The steps start from the live objects, so they also
finish an interrupted release. An undo gets its own steps for the same reason: any of these may have run.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from fairlead_cli.deploy.decisions.changes import (
    Action,
    Step,
    Undo,
    build_step,
    compare_object,
    describe_removal,
    format_name,
    require_consent,
    runs_job,
)
from fairlead_cli.deploy.decisions.holds import Hold, list_holds
from fairlead_cli.deploy.decisions.marks import is_restored, list_missing_jobs
from fairlead_cli.deploy.decisions.releases import (
    CLAIM,
    PRUNED_KINDS,
    WORKLOAD_KINDS,
    ObjectKey,
    Observation,
    ProjectRelease,
    Releases,
    get_key,
    index_objects,
    is_store,
)
from fairlead_cli.deploy.decisions.variables import compare_variables, name_variables
from fairlead_cli.deploy.decisions.workload_status import can_run, get_image, select_pods
from fairlead_cli.deploy.translation.inputs import Document, Inputs
from fairlead_cli.deploy.translation.objects import (
    PLACEMENT_LABEL,
    SERVICE_LABEL,
    get_label,
    get_name,
    get_pod_template,
    is_one_time_service,
    list_claims,
)
from fairlead_cli.deploy.translation.workloads import build_pull_pod
from fairlead_cli.deploy.translation.writers import WRITER_LABEL, identify_writer, list_written_claims, map_writers
from fairlead_wire.kubernetes.object_fields import get_field, is_pod_ready

_UNDO_BY_ACTION = {
    Action.CREATE: Undo.REMOVE,
    Action.UPDATE: Undo.RESTORE,
    Action.REPLACE: Undo.RESTORE,
    Action.DELETE: Undo.RESTORE,
    Action.RUN: Undo.KEEP,
}


def plan_steps(history: Releases, release: ProjectRelease, observed: Observation) -> list[Step]:
    """Return the steps of a release, in their order."""
    return list(_Planner(history, release, observed).list_steps())


class _Planner:
    """Goes through the stages, and remembers the workloads that are dealt with and the Services that hold visitors."""

    def __init__(self, history: Releases, release: ProjectRelease, observed: Observation) -> None:
        self._history = history
        self._release = release
        self._observed = observed
        self._wanted = index_objects(release.objects)
        self._previous = index_objects(history.current.objects if history.current else ())
        self._secrets = {**self._wanted, **observed.live}
        self._writers = map_writers(self._wanted.values())
        self._previous_writers = map_writers(self._previous.values())
        recorded = {get_key(item) for earlier in history.active for item in earlier.objects}
        self._recorded = [item for item in observed.select(*PRUNED_KINDS) if get_key(item) in recorded]
        self._idle_holds = list(list_holds(self._wanted, observed))
        self._started_holds: list[Hold] = []
        self._planned: set[ObjectKey] = set()

    def list_steps(self) -> Iterator[Step]:
        removals = [describe_removal(item) for item in self._recorded if get_key(item) not in self._wanted]
        removals += self._list_removed_jobs()
        steps = list(self._plan_stages(self._compare_stages(removals)))
        steps = [*self._end_holds(steps), *(step for step in removals if step.key not in self._planned)]
        yield from map(self._add_undo, steps)
        yield from self._list_unused_claims()
        if sites := [item for item in self._wanted.values() if item["kind"] == "Ingress" and self._has_pods(item)]:
            yield Step(Action.CHECK, documents=sites)

    def _compare_stages(self, removals: Sequence[Step]) -> list[list[Step]]:
        """Return a step for each object. The jobs do not run if the cluster and its data match the release."""
        stages = [[self._compare(item) for item in stage if self._is_needed(item)] for stage in self._release.stages]
        current = self._history.current
        has_change = any(step.is_change for stage in (*stages, removals) for step in stage)
        if current is None or self._history.is_interrupted or has_change or not self._release.has_objects_of(current):
            return stages
        if list_missing_jobs(self._history, self._release, self._observed):
            return stages
        return [list(map(_skip_job, stage)) for stage in stages]

    def _plan_stages(self, stages: Sequence[Sequence[Step]]) -> Iterator[Step]:
        """Yield the steps of the stages. One copy and the mark precede the first irreversible change to data."""
        starting = (stage for stage in stages if any(step.kind in WORKLOAD_KINDS for step in stage))
        first = next((stage for stage in stages if any(map(self._is_risky, stage))), next(starting, None))
        for stage in stages:
            if stage is first:
                yield from self._plan_copy(stage)
                yield Step(Action.MARK)
            yield from self._plan_stage(stage)
            if jobs := [step.documents[0] for step in stage if runs_job(step)]:
                yield Step(Action.MARK, documents=jobs)

    def _plan_copy(self, stage: Sequence[Step]) -> Iterator[Step]:
        services = [step.service for step in stage if self._is_risky(step)]
        claims = [item for item in self._observed.select(CLAIM) if get_field(item, "spec", "volumeName")]
        if services and claims:
            yield Step(Action.COPY, service=services[0], details=f"before {', '.join(services)}", documents=claims)

    def _is_risky(self, step: Step) -> bool:
        is_upgrade = step.kind == "Deployment" and step.is_change and self._upgrades_data(step.documents[0])
        return is_upgrade or runs_job(step)

    def _end_holds(self, steps: Sequence[Step]) -> Iterator[Step]:
        """Yield the steps, and reset the Services that hold visitors last, when each hostname leads to its new pods."""
        held = {hold.begin.key for hold in self._started_holds}
        yield from (step for step in steps if step.key not in held or step.action in (Action.HOLD, Action.DIVERT))
        yield from (build_step(Action.UPDATE, item) for key, item in self._wanted.items() if key in held)

    def _list_unused_claims(self) -> Iterator[Step]:
        """Yield the volumes that only stay. A renamed volume starts empty, so leaving one behind needs consent."""
        used, earlier = (
            {name for item in objects.values() for name in list_claims(get_pod_template(item))}
            for objects in (self._wanted, self._previous)
        )
        for claim in (item for item in self._observed.select(CLAIM) if get_name(item) not in used):
            step = build_step(Action.RETAIN, claim, "not used by this release")
            warning = f"The data in volume {step.name} stays, but no service uses it anymore."
            yield require_consent(step, warning) if step.name in earlier else step

    def _list_removed_jobs(self) -> list[Step]:
        """Return a step for each job that a deployment no longer runs. A rollback never runs a job."""
        services = {get_label(item, SERVICE_LABEL) for item in self._wanted.values() if get_pod_template(item)}
        jobs = () if self._release.origin else filter(is_one_time_service, self._previous.values())
        return [describe_removal(job) for job in jobs if get_label(job, SERVICE_LABEL) not in services]

    def _is_needed(self, document: Document) -> bool:
        if not get_label(document, PLACEMENT_LABEL):
            return True
        claims = (self._observed.live.get((CLAIM, name)) for name in list_claims(get_pod_template(document)))
        return not all(get_field(claim, "spec", "volumeName") for claim in claims)

    def _has_pods(self, ingress: Document) -> bool:
        return bool(self._wanted["Deployment", get_label(ingress, SERVICE_LABEL)]["spec"]["replicas"])

    def _compare(self, desired: Document) -> Step:
        key = get_key(desired)
        step = compare_object(desired, self._observed.accepted.get(key, desired), self._observed.live.get(key))
        is_rollback = bool(self._release.origin)
        if is_rollback and key[0] == "Ingress" and step.action is Action.CREATE:
            return require_consent(step, f"{format_name(step)} is published again.")
        if key[0] in WORKLOAD_KINDS and step.action in (Action.UPDATE, Action.RUN):
            return self._compare_variables(step)
        return step

    def _compare_variables(self, step: Step) -> Step:
        found = (item for item in self._previous.values() if identify_writer(item) == (step.kind, step.service))
        previous = next(found, None)
        changed, emptied = compare_variables(previous, step.documents[0], self._secrets) if previous else ([], [])
        if not changed:
            return step
        step = name_variables(step, changed)
        if self._release.origin:
            return step
        if emptied:
            return require_consent(step, f"{step.service} loses the value of {', '.join(emptied)}.")
        if self._release.inputs.files and not (self._history.inputs or Inputs()).files:
            return require_consent(
                step, f"{step.service} gets other variables, and the last release's files are unknown."
            )
        return step

    def _plan_stage(self, steps: Sequence[Step]) -> Iterator[Step]:
        yield from self._stop_other_writers(steps)
        for step in steps:
            yield from self._plan_deployment(step) if step.kind == "Deployment" else [step]
            self._planned.add(step.key)
        if awaited := [step.documents[0] for step in steps if self._is_awaited(step)]:
            yield Step(Action.AWAIT_READY, documents=awaited)

    def _is_awaited(self, step: Step) -> bool:
        """Return whether the release waits for a step. A service that it does not change must not fail it."""
        if step.kind != "Deployment":
            return step.action is Action.RUN
        claims = (
            self._observed.live.get((CLAIM, name), {}) for name in list_claims(get_pod_template(step.documents[0]))
        )
        if any(map(is_restored, claims)):  # The restore has replaced its pod, and a job can need it.
            return True
        return step.is_change or self._history.is_interrupted or self._previous.get(step.key) != step.documents[0]

    def _stop_other_writers(self, steps: Sequence[Step]) -> Iterator[Step]:
        """Yield the steps that stop each service that must not share a volume with one of these."""
        live = (*self._recorded, *filter(can_run, self._observed.select("Pod")))
        for step in (step for step in steps if step.action is not Action.KEEP):
            claims = list_written_claims(step.documents[0])
            rivals = [item for item in live if any(self._is_rival(item, step, claim) for claim in claims)]
            for rival in (item for item in rivals if item["kind"] != "Pod" and get_key(item) not in self._planned):
                self._planned.add(get_key(rival))
                yield from self._pull_image(step, rival)
                yield from self._interrupt(self._describe_stop(rival, step), get_name(rival))
            if rivals:
                yield Step(Action.AWAIT_STOP, service=step.service, documents=[step.documents[0], *rivals])

    def _is_rival(self, other: Document, step: Step, claim: str) -> bool:
        """Return whether an object writes to a claim, although no release shares that claim with a step's workload."""
        writer = identify_writer(other)
        own = (step.kind, step.service)
        if not all(writer) or claim not in list_written_claims(other):
            return False
        if writer == own and step.kind == "Deployment":  # A pod can outlast its Deployment.
            is_guarded = get_label(other, WRITER_LABEL) and get_label(get_pod_template(step.documents[0]), WRITER_LABEL)
            return step.action is Action.CREATE and not is_guarded
        return writer not in self._writers[claim] and not {writer, own} <= self._previous_writers[claim]

    def _describe_stop(self, rival: Document, successor: Step) -> Step:
        step = build_step(Action.DELETE, rival) if get_key(rival) in self._wanted else describe_removal(rival)
        return replace(step, details=f"stops before {successor.service} uses its volume")

    def _plan_deployment(self, step: Step) -> Iterator[Step]:
        live = self._observed.live.get(step.key)
        if live and step.key in self._planned:  # It was stopped for another writer.
            yield replace(step, action=Action.UPDATE)
            return
        desired = step.documents[0]
        accepted = self._observed.accepted.get(step.key, desired)
        is_replaced = step.action is Action.UPDATE and get_pod_template(accepted) != get_pod_template(live or {})
        if live and is_replaced and desired["spec"]["strategy"]["type"] == "Recreate" and live["spec"]["replicas"]:
            yield from self._pull_image(step, live)
            yield from self._interrupt(step, step.name)
            return
        unfinished = [hold for hold in self._idle_holds if hold.was_started and _get_successor(hold) == step.name]
        yield from self._hold_around(step, unfinished)

    def _pull_image(self, step: Step, old: Document) -> Iterator[Step]:
        """Yield the step that pulls a new image to the old pod's server, so that visitors do not wait for that."""
        is_undo = self._release.origin and self._history.is_interrupted
        pods = filter(is_pod_ready, select_pods(old, self._observed.select("Pod")))
        nodes = sorted({pod["spec"]["nodeName"] for pod in pods})
        if nodes and not is_undo and list_written_claims(old) and get_image(old) != get_image(step.documents[0]):
            pod = build_pull_pod(step.documents[0], nodes[0])
            yield replace(step, action=Action.PULL, details="image", warning="", needs_consent=False, documents=[pod])

    def _interrupt(self, step: Step, service: str) -> Iterator[Step]:
        """Yield a step that leaves a service without pods for a while, and hold its visitors if that is possible."""
        holds = [hold for hold in self._idle_holds if hold.service == service]
        if not holds and step.kind == "Deployment":
            step = replace(step, warning=" ".join(filter(None, (self._describe_outage(step), step.warning))))
        yield from self._hold_around(step, holds)

    def _describe_outage(self, step: Step) -> str:
        if step.key not in self._wanted:
            return f"Outage: {step.name} stops before its successor starts."
        outage = f"Outage: {step.name} stops before its new version starts."
        is_published = any(get_label(item, SERVICE_LABEL) == step.name for item in self._observed.select("Ingress"))
        if is_published and not self._observed.can_hold:
            return f"{outage} After the cluster's next `fairlead apply`, its visitors wait instead."
        if list_written_claims(step.documents[0]) and not is_store(self._wanted[step.key]):
            return f"{outage} If both versions can share the volume, set `deploy.update_config.order: start-first`."
        return outage

    def _hold_around(self, step: Step, holds: Sequence[Hold]) -> Iterator[Step]:
        self._idle_holds = [hold for hold in self._idle_holds if hold not in holds]
        self._started_holds += holds
        yield from (hold.begin for hold in holds)
        yield step
        yield from (hold.divert for hold in holds)

    def _add_undo(self, step: Step) -> Step:
        """Return a step with the effect that `draft_undo` has on it."""
        if self._release.origin and step.kind == "Ingress" and step.action is Action.DELETE:
            step = replace(step, needs_consent=True)  # The user of a rollback expects other code, not other hostnames.
        undo = _UNDO_BY_ACTION.get(step.action, Undo.NOTHING)
        if undo and (step.kind in (CLAIM, "Secret") or self._history.current is None or self._release.is_restore):
            return replace(step, undo=Undo.KEEP)
        if undo and step.action is not Action.DELETE and self._upgrades_data(step.documents[0]):
            return replace(step, undo=Undo.KEEP_IMAGE)
        return replace(step, undo=undo)

    def _upgrades_data(self, desired: Document) -> bool:
        used = (self._release.data_images.get(claim, {}).values() for claim in list_written_claims(desired))
        return is_store(desired) and any(images and get_image(desired) not in images for images in used)


def _get_successor(hold: Hold) -> str:
    return str(hold.divert.documents[0]["spec"]["selector"][SERVICE_LABEL])


def _skip_job(step: Step) -> Step:
    return replace(step, action=Action.KEEP) if step.action is Action.RUN else step
