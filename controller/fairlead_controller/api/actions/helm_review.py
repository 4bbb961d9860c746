"""Previews a plan's changes to Helm releases on a control plane node, and refuses those without consent.

The agent repeats the same checks before it runs Helm, so a preview that is unavailable only becomes a warning.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.api.actions.added_images import list_unavailable_images
from fairlead_controller.api.actions.helm_previews import fetch_previews
from fairlead_controller.api.actions.plan_impact import build_plan_impact_message
from fairlead_controller.api.actions.planning import Plan
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.helm_releases import read_chart, read_helm_releases
from fairlead_controller.plan.rollout.helm_changes import list_changed_helm_releases
from fairlead_controller.plan.status.spec_changes import DEFAULTS, IMAGES, list_changed_paths
from fairlead_controller.plan.validation.helm_rules import (
    HOOKS_NEXT_STEP,
    check_held_helm_releases,
    list_held_helm_releases,
)
from fairlead_controller.plan.validation.preflight.images import BUNDLE
from fairlead_wire.errors import Problem, Refused
from fairlead_wire.kubernetes.helm_previews import HelmReleasePreview, RemarkKind
from fairlead_wire.kubernetes.helm_releases import (
    CHART_FILE_PREFIX,
    RELEASE_FILE_PREFIX,
    HelmRelease,
    HelmReleaseAction,
)
from fairlead_wire.protocol.object_targets import HelmTarget
from fairlead_wire.reasons import Reason


@dataclass
class HelmReleaseReview:
    """The parts of a plan's response that concern releases."""

    plans: list[clusters_pb2.ReleasePlan] = field(default_factory=list)
    impacts: list[Impact] = field(default_factory=list)
    deletions: list[clusters_pb2.DataDeletion] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    unavailable: dict[str, str] = field(default_factory=dict)
    """The warning for each release that no agent could preview while the fleet has no Helm image."""

    def add_to_plan(self, response: clusters_pb2.PlanClusterResponse) -> None:
        response.releases.extend(self.plans)
        warnings = self.unavailable
        if any(finding.check == BUNDLE for finding in response.findings):
            # The finding has one remedy for all missing images. The agent's error would add a second.
            warnings = {key: f"Release {key} has no preview until the fleet has its images." for key in warnings}
        replace(self, unavailable=warnings).add_warnings(response)

    def add_warnings(self, response: clusters_pb2.PlanClusterResponse | clusters_pb2.ApplyClusterResponse) -> None:
        unknown = [Impact(ImpactKind.UNKNOWN, "", warning) for warning in self.unavailable.values()]
        response.impacts.extend(map(build_plan_impact_message, (*self.impacts, *unknown)))
        response.data_deletions.extend(self.deletions)
        response.notes.extend(self.notes)


async def review_helm_releases(deps: ApiDependencies, plan: Plan, is_accepting: bool = False) -> HelmReleaseReview:
    """Describe the releases that a plan changes. Raises `Refused`.

    With `is_accepting`, new releases are not rendered, because the installation itself reports their errors next.
    """
    changed = list_changed_helm_releases(plan.state.cluster, plan.previous)
    review = HelmReleaseReview()
    check_held_helm_releases(changed, plan.release_statuses)
    if undecided := set(list_held_helm_releases(plan.release_statuses)) - {release.key for release in changed}:
        names = ", ".join(sorted(undecided))
        review.notes.append(f"Since etcd was restored, these releases wait for a decision: {names}. {HOOKS_NEXT_STEP}")
    previews = await fetch_previews(deps, plan, changed, is_accepting)
    for release in changed:
        preview = previews.get(release.key)
        if isinstance(preview, HelmReleasePreview):
            _check_preview(plan, release, preview, is_first=release is changed[0])
            _add_remarks(review, release, preview)
        if error := preview.error if isinstance(preview, HelmReleasePreview) else preview:
            message = f"Could not preview release {release.key}: {error.rstrip('.')}."
            if isinstance(preview, str) and not _has_helm_image(deps, plan):
                review.unavailable[release.key] = message
            elif _is_waiting_for_crds(preview):
                review.notes.append(message)
            else:
                review.impacts.append(Impact(ImpactKind.UNKNOWN, "", message))
        review.plans.append(_build_message(plan, release, preview if isinstance(preview, HelmReleasePreview) else None))
    return review


def _has_helm_image(deps: ApiDependencies, plan: Plan) -> bool:
    cluster = plan.state.cluster
    image = catalog.get_cluster_release(cluster).get_image(catalog.HELM)
    return not list_unavailable_images(deps, cluster, [image])


def _is_waiting_for_crds(preview: HelmReleasePreview | str | None) -> bool:
    """Return whether a preview failed as usual for a new chart that brings its own CRDs. That needs no prompt."""
    if not isinstance(preview, HelmReleasePreview) or preview.action is not HelmReleaseAction.INSTALL:
        return False
    return preview.may_lack_crds and bool(preview.changes)


def _check_preview(plan: Plan, release: HelmRelease, preview: HelmReleasePreview, is_first: bool) -> None:
    """Raise `Refused` if the agent would refuse the change, or if Helm is certain to fail."""
    if preview.needs_hook_consent:
        message = f"Release {release.key} has delete hooks, which can delete data. Nothing was changed."
        raise Refused(message, HOOKS_NEXT_STEP, _to_problems(preview.hooks), Reason.HOOKS_UNDECIDED)
    if preview.refusals:
        message = f"The change to release {release.key} is not safe. Nothing was changed."
        next_step = "Follow the advice above, or keep the release as it is."
        raise Refused(message, next_step, _to_problems(preview.refusals), Reason.RELEASE_REFUSED)
    may_be_fixed_first = preview.may_lack_crds or not is_first or _changes_more_than_charts(plan)
    if preview.error and not release.is_removal and not may_be_fixed_first:
        message = f"Helm cannot {preview.action} release {release.key}. Nothing was changed."
        raise Refused(message, "Fix the chart or its values.", _to_problems([preview.error]), Reason.RELEASE_REFUSED)


def _to_problems(lines: Iterable[str]) -> list[Problem]:
    return [Problem("", line) for line in lines]


def _changes_more_than_charts(plan: Plan) -> bool:
    paths = list_changed_paths(plan.previous, plan.state.cluster) if plan.previous else ()
    prefixes = ("spec.charts", CHART_FILE_PREFIX, RELEASE_FILE_PREFIX)
    return any(path not in (IMAGES, DEFAULTS) and not path.startswith(prefixes) for path in paths)


def _add_remarks(review: HelmReleaseReview, release: HelmRelease, preview: HelmReleasePreview) -> None:
    for remark in preview.remarks:
        name = f"{remark.subject} of release {release.key}" if remark.subject else f"Release {release.key}"
        if remark.kind is RemarkKind.DATA_DELETED:
            review.deletions.append(clusters_pb2.DataDeletion(name=name, description=remark.message))
        else:
            subject = remark.subject or HelmTarget(release.key).name
            review.impacts.append(Impact(ImpactKind(remark.kind), subject, f"{name} {remark.message}."))


def _build_message(plan: Plan, release: HelmRelease, preview: HelmReleasePreview | None) -> clusters_pb2.ReleasePlan:
    chart = read_chart(plan.state.cluster.files, release.key)
    details = preview or HelmReleasePreview(_guess_action(release, read_helm_releases(plan.previous).get(release.key)))
    return clusters_pb2.ReleasePlan(
        release=release.key,
        action=details.action,
        chart="" if release.is_removal else f"{chart.name}-{chart.version}",
        installed_chart=details.installed_chart,
        target_revision=details.target_revision,
        is_adoption=details.is_adoption,
        changes=details.changes,
        hooks=details.hooks,
    )


def _guess_action(release: HelmRelease, old: HelmRelease | None) -> HelmReleaseAction:
    """Return the command that follows from the specs alone."""
    if release.is_removal:
        return HelmReleaseAction.UNINSTALL
    if old is None or old.is_removal:
        return HelmReleaseAction.INSTALL
    return HelmReleaseAction.ROLLBACK if release.is_undo else HelmReleaseAction.UPGRADE
