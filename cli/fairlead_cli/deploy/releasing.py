"""Previews, confirms and applies a release, for `fairlead deploy` and `fairlead app rollback`."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import takewhile
from typing import Any

from fairlead_cli.deploy.copies import ProjectCopies
from fairlead_cli.deploy.decisions.changes import CHANGING_ACTIONS, Action, Step, list_sites, runs_job
from fairlead_cli.deploy.decisions.marks import is_restored, list_missing_jobs
from fairlead_cli.deploy.decisions.releases import CLAIM, Observation, ProjectRelease, ReleaseState
from fairlead_cli.deploy.decisions.steps import plan_steps
from fairlead_cli.deploy.decisions.stores import find_data_images, list_downgrades
from fairlead_cli.deploy.history import History
from fairlead_cli.deploy.marking import Marker
from fairlead_cli.deploy.pausing import resume_cron_jobs
from fairlead_cli.deploy.planning import try_release
from fairlead_cli.deploy.preview import (
    build_release_error,
    format_log_lines,
    format_notes,
    format_preview,
    summarize_steps,
)
from fairlead_cli.deploy.rollout import Outcome, Rollout
from fairlead_cli.deploy.session import Namespace, Session
from fairlead_cli.deploy.site_checks import SiteChecker, SiteResult, read_statuses
from fairlead_cli.deploy.traffic import review_traffic
from fairlead_cli.deploy.translation.findings import Note
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label
from fairlead_cli.deploy.waiting import JOB_RUNNING, Waiter, WorkloadFailure
from fairlead_cli.framework.output import OutputFormat, choose_writer, print_document
from fairlead_cli.framework.prompts import confirm_on_terminal, require_consent
from fairlead_cli.render.console import print_err
from fairlead_wire.errors import FairleadError
from fairlead_wire.reasons import Reason

_OBJECT_ACTIONS = (*CHANGING_ACTIONS, Action.RUN, Action.KEEP, Action.RETAIN)


@dataclass(frozen=True)
class ReleaseOptions:
    """The options that `deploy` and `app rollback` share. `timeout` is in seconds, for each stage."""

    timeout: float
    yes: bool
    is_dry_run: bool
    output: OutputFormat
    makes_copies: bool = True


@dataclass(frozen=True)
class Draft:
    """A release whose number is not set yet, with what its preview shows beside the steps.

    Each of the `risks` is a warning that even a script must confirm. `read_files` has the files that define it.
    """

    release: ProjectRelease
    notes: Sequence[Note]
    risks: Sequence[str] = ()
    read_files: Sequence[str] = ()


class Releaser:
    """Takes one release from its preview to its outcome. The namespace is locked, except in a dry run.

    `fields` are added to the JSON output.
    """

    def __init__(
        self,
        session: Session,
        namespace: Namespace,
        history: History,
        options: ReleaseOptions,
        fields: Mapping[str, Any] | None = None,
    ) -> None:
        self._session = session
        self._namespace = namespace
        self._history = history
        self._options = options
        self._write = choose_writer(options.output)
        self._result: dict[str, Any] = {"project": namespace.name, "cluster": session.access.cluster, **(fields or {})}

    def preview(self, draft: Draft, observed: Observation) -> dict[str, Any]:
        """Print the steps of a release, and return them for JSON. Raises `Refused`."""
        draft, steps, _ = self._plan(draft, observed)
        self._show_preview(draft, steps, is_unchanged=False)
        return dict(to_plain_values(self._result))

    def release(self, draft: Draft, observed: Observation, is_previewed: bool = False) -> bool:
        """Preview and apply a release. Return whether it changed anything. Raises `FairleadError`."""
        draft, steps, is_unchanged = self._plan(draft, observed)
        if not is_previewed:
            self._show_preview(draft, steps, is_unchanged)
        if self._options.is_dry_run:
            self._write("This was a dry run. Nothing was changed.")
            self._print_result("planned")
        elif is_unchanged:
            self._check_unchanged(draft.release, steps, observed)
        else:
            self._confirm(draft.risks, steps)
            self._roll_out(draft.release, steps, observed)
        return not (self._options.is_dry_run or is_unchanged)

    def _plan(self, draft: Draft, observed: Observation) -> tuple[Draft, list[Step], bool]:
        """Return the numbered release, its steps, and whether it is the current release."""
        release = replace(draft.release, stages=to_plain_values(draft.release.stages))
        release = replace(release, data_images=find_data_images(self._history, observed))
        objects = list(release.objects)
        observed = try_release(self._session, self._namespace, objects, observed)
        steps = plan_steps(self._history, release, observed)
        if not self._options.makes_copies:
            steps = [step for step in steps if step.action is not Action.COPY]
        current = self._find_equal_release(release, steps)
        traffic = review_traffic(self._namespace, objects, observed.tenancy.is_tenant)
        risks = [] if current else [*draft.risks, *list_downgrades(release, self._history), *traffic.warnings]
        lacking = () if current or release.jobs else list_missing_jobs(self._history, release, observed)
        if names := ", ".join(get_label(job, SERVICE_LABEL) for job in lacking):
            risks.append(f"The current data is missing the changes from {names}, and a rollback does not run jobs.")
        description = release.description or summarize_steps(steps)
        number = self._choose_number(release, any(map(is_restored, observed.select(CLAIM))))
        release = current or replace(release, number=number, user=self._session.user, description=description)
        self._result["release"] = release.number
        return Draft(release, [*draft.notes, *traffic.notes], risks, draft.read_files), steps, current is not None

    def _show_preview(self, draft: Draft, steps: Sequence[Step], is_unchanged: bool) -> None:
        number = draft.release.number
        warnings = [*(step.warning for step in steps if step.warning), *draft.risks]
        self._result |= {
            "files": draft.read_files,
            "changes": [_describe_step(step) for step in steps if step.action in _OBJECT_ACTIONS],
            "notes": list(map(asdict, draft.notes)),
            "warnings": warnings,
        }
        if self._options.is_dry_run or not is_unchanged:
            heading = f"Release {number} of {self._namespace.name} in cluster {self._session.access.cluster}"
            files = f", from {', '.join(draft.read_files)}" if draft.read_files else ""
            self._write(f"{heading}{files}:\n\n{format_preview(steps, draft.notes, warnings)}\n")
        elif image_notes := [note for note in draft.notes if note.code.startswith("image-")]:
            self._write(format_notes(image_notes))

    def _find_equal_release(self, draft: ProjectRelease, steps: Sequence[Step]) -> ProjectRelease | None:
        """Return the current release if the draft and the cluster both match it."""
        current = self._history.current
        if current is None or self._history.is_interrupted or any(step.is_change or runs_job(step) for step in steps):
            return None
        has_same_hosts = draft.hosts == self._history.releases[-1].hosts
        return current if has_same_hosts and draft.has_objects_of(current) and draft.has_inputs_of(current) else None

    def _choose_number(self, draft: ProjectRelease, has_restored_data: bool) -> int:
        """Return the next number, or that of an interrupted release whose content and data are the same."""
        latest = self._history.latest
        if latest is None:
            return 1
        is_equal = draft.has_objects_of(latest) and draft.has_inputs_of(latest) and draft.hosts == latest.hosts
        return (
            latest.number if is_equal and self._history.is_interrupted and not has_restored_data else latest.number + 1
        )

    def _confirm(self, risks: Sequence[str], steps: Sequence[Step]) -> None:
        needs_consent = bool(risks) or any(step.needs_consent for step in steps)
        if needs_consent and not self._options.yes:
            require_consent("Continue?")
        elif any(step.warning for step in steps):
            confirm_on_terminal("Continue?", self._options.yes)

    def _check_unchanged(self, current: ProjectRelease, steps: Sequence[Step], observed: Observation) -> None:
        deployments = [item for item in current.objects if item["kind"] == "Deployment"]
        try:
            Waiter(self._namespace, self._options.timeout).wait(deployments, is_quiet=True)
        except WorkloadFailure as failure:
            self._report_failure(failure, Outcome())
            message = f"Nothing has changed, but {failure.service} is not ready: {failure.cause}."
            raise FairleadError(message, failure.fix, reason=Reason.RELEASE_FAILED) from None
        marker = Marker(self._namespace, self._history, observed)
        marker.require_same_data()
        marker.mark_current(current)
        sites = SiteChecker(self._namespace, read_statuses(self._namespace, list_sites(steps))).check(list_sites(steps))
        self._complete_release(current, sites, "unchanged", f"No changes. Release {current.number} is running.")

    def _roll_out(self, release: ProjectRelease, steps: Sequence[Step], observed: Observation) -> None:
        try:
            copies = ProjectCopies(self._session, self._namespace.name)
            rollout = Rollout(self._namespace, self._history, observed, copies, self._options.timeout, steps)
            outcome = rollout.run(release)
        except (KeyboardInterrupt, FairleadError) as error:
            if self._history.is_interrupted:
                prefix = "\n" if isinstance(error, KeyboardInterrupt) else ""
                print_err(
                    f"{prefix}Release {self._history.releases[-1].number} is unfinished, so a service may be down. Run "
                    "the command again to finish it, or `fairlead app rollback` to undo it."
                )
            raise
        if outcome.failure:
            commands = self._list_restore_commands(copies, release, outcome)
            self._result["restore_command"] = commands.get(release.number)
            self._report_failure(outcome.failure, outcome)
            raise build_release_error(release.number, outcome.failure, outcome, self._history.is_interrupted, commands)
        self._complete_release(release, outcome.sites, "deployed", f"Release {release.number} is running.")

    def _list_restore_commands(self, copies: ProjectCopies, failed: ProjectRelease, outcome: Outcome) -> dict[int, str]:
        """Return the commands that undo the changes to data by this release and the failed ones before it."""
        is_running = outcome.failure is not None and outcome.failure.code == JOB_RUNNING
        if is_running or not (outcome.started_jobs or outcome.kept_stores):
            return {}
        earlier = [item for item in self._history.releases if item.number <= failed.number]
        attempts = list(takewhile(lambda item: item.state is not ReleaseState.DEPLOYED, reversed(earlier)))
        target = f"-p {self._namespace.name} --cluster {self._session.access.cluster}"
        return {
            number: f"fairlead app restore --before-release {number} {target}"
            for number in copies.list_copied_releases(attempts)
        }

    def _complete_release(self, release: ProjectRelease, sites: Sequence[SiteResult], state: str, summary: str) -> None:
        resume_cron_jobs(self._namespace, self._namespace.list_objects("CronJob"))
        for warning in (warning for site in sites for warning in site.warnings):
            print_err(f"Warning: {warning}")
        if site := next((item for item in sites if item.failure), None):
            self._print_result("failed", sites=list(map(asdict, sites)))
            raise FairleadError(
                f"Release {release.number} is running, but {site.url} {site.failure}. The site already failed before "
                "this command, so nothing was undone.",
                f"Run `fairlead app logs {site.service}` or `fairlead why {site.url}` for the cause.",
                reason=Reason.RELEASE_FAILED,
            )
        self._write("\n".join((summary, *(f"  {site.url}" for site in sites))))
        self._print_result(state, sites=list(map(asdict, sites)))

    def _report_failure(self, failure: WorkloadFailure, outcome: Outcome) -> None:
        if failure.log_lines:
            print_err(format_log_lines(failure.service, failure.log_lines))
        restored = None if outcome.undo_failure else outcome.restored or None
        sites = list(map(asdict, outcome.sites))
        self._print_result("failed", failure=asdict(failure), restored_release=restored, sites=sites)

    def _print_result(self, state: str, **fields: object) -> None:
        defaults: dict[str, object] = {"sites": [], "failure": None, "restored_release": None, "restore_command": None}
        print_document(self._options.output, to_plain_values({**defaults, **self._result, "state": state, **fields}))


def _describe_step(step: Step) -> dict[str, object]:
    return {key: value for key, value in vars(step).items() if key != "documents"}


def to_plain_values(value: object) -> Any:
    """Return a value without enums, tuples and shared objects, which YAML would mark."""
    return json.loads(json.dumps(value))
