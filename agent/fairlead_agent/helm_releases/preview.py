"""Describes the plan for a release to `fairlead plan`. The description names objects and fields, but no values."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator
from dataclasses import replace

from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.helm import Helm
from fairlead_agent.helm_releases.hooks import ALL_EVENTS
from fairlead_agent.helm_releases.live_objects import HELM_MANAGER, LiveObjects
from fairlead_agent.helm_releases.manifests import ChartObject, describe_change, join_fields, list_changed_fields
from fairlead_agent.helm_releases.planning import CrdPlan, HelmReleasePlan, HelmReleasePlanner
from fairlead_agent.helm_releases.records import UNINSTALLED, HelmReleaseState
from fairlead_agent.helm_releases.redaction import describe_withheld_error, list_release_secrets, redact
from fairlead_agent.helm_releases.store import HelmReleaseStore
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.crd_changes import describe_lost_fields
from fairlead_wire.kubernetes.helm_previews import HelmReleasePreview, Remark, RemarkKind
from fairlead_wire.kubernetes.helm_releases import HelmReleaseAction

_MAX_ERROR_LENGTH = 2000
_MISSING_KIND = re.compile(r'no matches for kind "(\w+)" in version "([\w./-]+)"')


async def preview_release(api: KubernetesApi, helm: Helm, skips_install: bool) -> HelmReleasePreview:
    """Return what a change would do. With `skips_install`, a new release is not rendered. Raises `HostFailure`."""
    release, live = helm.request.release, LiveObjects(api)
    store = HelmReleaseStore(api, release)
    state = await store.read_state()
    planner, crds = HelmReleasePlanner(helm, store, live, state), CrdPlan()
    is_adoption = state.managed_run is None and planner.action is HelmReleaseAction.UPGRADE
    preview = HelmReleasePreview(
        planner.action, is_adoption=is_adoption, installed_kinds=await _list_kinds(store, state)
    )
    if skips_install and planner.action is HelmReleaseAction.INSTALL:
        return preview
    try:
        command = await planner.build_command()
        crds = await planner.plan_crds()
        plan = await planner.plan_objects(command)
    except HelmReleaseError as error:
        message = await asyncio.to_thread(_redact_error, str(error), helm)
        missing_kinds = dict.fromkeys(f"{version} {kind}" for kind, version in _MISSING_KIND.findall(message))
        if missing_kinds:  # Helm repeats a long sentence for every such object.
            message = f"the cluster does not serve these kinds yet: {join_fields(missing_kinds)}"
        may_lack_crds = bool(missing_kinds or crds.created or crds.updated)
        return replace(preview, changes=tuple(_describe_crds(crds)), error=message, may_lack_crds=may_lack_crds)
    object_changes = await _compare_with_live(api, live, plan) if command.takes_over else _compare_revisions(plan)
    return replace(
        preview,
        action=plan.command.action,
        installed_chart=plan.current.chart if plan.current else "",
        target_revision=command.revision,
        changes=(
            *_describe_values(plan),
            *_describe_crds(crds),
            *object_changes,
        ),
        hooks=tuple(f"{hook.event}: {hook.target.label}" for hook in plan.hooks),
        remarks=tuple(_list_remarks(plan, crds, is_adoption)),
        refusals=tuple(plan.refusals),
        needs_hook_consent=plan.needs_hook_consent,
    )


def _redact_error(error: str, helm: Helm) -> str:
    try:
        return redact(error, list_release_secrets(helm.request.chart.values))[:_MAX_ERROR_LENGTH]
    except HelmReleaseError as problem:
        return describe_withheld_error(problem)


async def _list_kinds(store: HelmReleaseStore, state: HelmReleaseState) -> tuple[str, ...]:
    """Return the APIs without which Helm can neither upgrade nor uninstall the release."""
    if state.current is None or state.current.status == UNINSTALLED:
        return ()
    try:
        record = await store.read_record(state.current)
        objects = await asyncio.to_thread(record.list_objects)
        hooks = await asyncio.to_thread(list, record.list_hooks(*ALL_EVENTS))
    except HelmReleaseError:  # A change that needs the damaged record reports it.
        return ()
    return tuple(sorted({f"{item.api_version} {item.kind}" for item in (*objects, *(hook.target for hook in hooks))}))


def _describe_crds(crds: CrdPlan) -> Iterator[str]:
    yield from (f"+ {crd.label}" for crd in crds.created)
    yield from (f"~ {crd.label}" for crd in crds.updated)


def _describe_values(plan: HelmReleasePlan) -> Iterator[str]:
    if plan.current is not None and plan.result is not None:
        yield from describe_change("values", plan.current.values, plan.result.values)


def _compare_revisions(plan: HelmReleasePlan) -> list[str]:
    before = {item.identity: item for item in plan.before}
    retained = {live.source.identity for live, _ in plan.retained}
    lines: list[str] = []
    for item in plan.after:
        old = before.pop(item.identity, None)
        if item.identity not in retained:
            lines += describe_change(item.label, old.content, item.content) if old else [f"+ {item.label}"]
    return [*lines, *(f"- {item.label}" for item in before.values() if item.identity not in retained)]


async def _compare_with_live(api: KubernetesApi, live: LiveObjects, plan: HelmReleasePlan) -> list[str]:
    """Return the changes to objects that Helm takes over, from a dry run that includes the API server's defaults."""
    lines: list[str] = []
    for item in plan.after:
        existing = await live.find(item)
        if existing is None:
            lines.append(f"+ {item.label}")
            continue
        try:
            result = await api.apply(existing.path, item.text, HELM_MANAGER, is_dry_run=True)
        except ApiFailure:
            lines.append(f"~ {item.label}")
        else:
            lines += describe_change(item.label, {**existing.content, "metadata": None}, {**result, "metadata": None})
    return lines


def _list_remarks(plan: HelmReleasePlan, crds: CrdPlan, is_adoption: bool) -> Iterator[Remark]:
    if is_adoption and plan.current is not None and plan.result is not None:
        changed = join_fields(list_changed_fields(plan.current.values, plan.result.values))
        if changed:
            message = f"was installed with other values for {changed}. Compare them with `helm get values`"
            yield Remark(RemarkKind.VALUES_REPLACED, "", message)
    for live, reason in plan.retained:
        yield _build_remark(RemarkKind.OBJECT_KEPT, live.source, f"stays in the cluster unchanged, because {reason}")
    for item, effect in plan.deletions:
        yield _build_remark(RemarkKind.DATA_DELETED, item, effect)
    for crd, lost in plan.lost_fields:
        message = f"loses {describe_lost_fields(lost)}, and existing custom resources lose that data"
        yield _build_remark(RemarkKind.CRD_FIELDS_LOST, crd, message)
    for crd, lost in crds.skipped:
        message = f"is not updated, because the chart's version of it does not have {describe_lost_fields(lost)}"
        yield _build_remark(RemarkKind.OBJECT_KEPT, crd, message)


def _build_remark(kind: RemarkKind, item: ChartObject, message: str) -> Remark:
    return Remark(kind, item.label, message)
