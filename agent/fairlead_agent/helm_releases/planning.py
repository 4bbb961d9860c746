"""Works out what a change to a release does. `fairlead plan` shows the result, and the runner performs it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace

from fairlead_agent.helm_releases.decide import choose_action
from fairlead_agent.helm_releases.helm import Command, Helm
from fairlead_agent.helm_releases.hooks import EVENTS
from fairlead_agent.helm_releases.live_objects import LiveObject, LiveObjects
from fairlead_agent.helm_releases.manifests import ChartObject
from fairlead_agent.helm_releases.records import DEPLOYED, HelmRecord, HelmReleaseState, HelmRevision, Hook
from fairlead_agent.helm_releases.store import HelmReleaseStore
from fairlead_wire.kubernetes.crd_changes import LostField, describe_lost_fields, is_crd, list_lost_fields
from fairlead_wire.kubernetes.helm_releases import SKIP_HOOKS, HelmReleaseAction
from fairlead_wire.kubernetes.object_fields import get_field
from fairlead_wire.kubernetes.prune_rules import PRUNE, allows_data_deletion, deletes_claims, describe_data
from fairlead_wire.protocol.facts import parse_version


@dataclass
class CrdPlan:
    """The objects in `crds` directories that are applied before Helm runs, and those that would lose fields."""

    created: list[ChartObject] = field(default_factory=list)
    updated: list[ChartObject] = field(default_factory=list)
    skipped: list[tuple[ChartObject, list[LostField]]] = field(default_factory=list)


@dataclass
class HelmReleasePlan:
    """The effects of a command.

    - `current`, `result`: the release before and after the command. An uninstallation has no result.
    - `edited`: the revision from whose manifest `omitted` is removed, so that Helm leaves those objects unchanged.
    - `retained`: the objects that leave the release and stay in the cluster, each with the reason.
    - `deletions`: the data that is deleted with the user's consent, by object.
    - `refusals`: the reasons why the command must not run.
    """

    command: Command
    current: HelmRecord | None = None
    result: HelmRecord | None = None
    before: list[ChartObject] = field(default_factory=list)
    after: list[ChartObject] = field(default_factory=list)
    hooks: list[Hook] = field(default_factory=list)
    edited: HelmRevision | None = None
    omitted: list[ChartObject] = field(default_factory=list)
    retained: list[tuple[LiveObject, str]] = field(default_factory=list)
    deletions: list[tuple[ChartObject, str]] = field(default_factory=list)
    lost_fields: list[tuple[ChartObject, list[LostField]]] = field(default_factory=list)
    refusals: list[str] = field(default_factory=list)
    needs_hook_consent: bool = False


class HelmReleasePlanner:
    """Plans one change to a release, and changes nothing. The methods raise `HelmReleaseError` or `HostFailure`."""

    def __init__(self, helm: Helm, store: HelmReleaseStore, live: LiveObjects, state: HelmReleaseState) -> None:
        self._helm, self._store, self._live, self._state = helm, store, live, state
        self._release = helm.request.release
        self.action, self._target = choose_action(self._release, state)
        self._installed_version = ""

    async def build_command(self) -> Command:
        """Return the Helm command. A chart that moves from `spec.manifests` has run its hooks already."""
        run = self._state.managed_run
        former_paths = () if run is not None and run.deployed else self._release.former_paths
        takes_over = bool(await self._live.list_manifest_objects(former_paths))
        reference = self._target or self._state.latest
        uses_server_side_apply = True
        if reference is not None and self.action in (HelmReleaseAction.UPGRADE, HelmReleaseAction.ROLLBACK):
            uses_server_side_apply = (await self._store.read_record(reference)).uses_server_side_apply
        runs_hooks = self._release.hooks != SKIP_HOOKS and not takes_over
        revision = self._target.number if self._target else 0
        is_install = self.action is HelmReleaseAction.INSTALL
        creates_namespace = is_install and not await self._live.has_namespace(self._release.namespace)
        return Command(self.action, revision, runs_hooks, takes_over, uses_server_side_apply, creates_namespace)

    async def plan_crds(self) -> CrdPlan:
        """Plan the `crds` directories. Helm would skip them in an upgrade, and downgrade them in an installation."""
        plan = CrdPlan()
        if self.action not in (HelmReleaseAction.INSTALL, HelmReleaseAction.UPGRADE):
            return plan
        for item in await self._helm.list_crd_files(await self._live.read_kubernetes_version()):
            live = await self._live.find(item)
            if live is None:
                plan.created.append(item)
            elif _get_versions(live.content) != _get_versions(item.content):
                lost = list_lost_fields(live.content, item.content)
                if lost and (not await self._is_newer_chart() or await self._live.is_any_field_used(live, lost)):
                    plan.skipped.append((item, lost))
                elif not self._release.is_undo or list_lost_fields(item.content, live.content):  # It adds fields.
                    plan.updated.append(item)
        return plan

    async def _is_newer_chart(self) -> bool:
        """Return whether the change is an upgrade to a higher version of the chart."""
        if self.action is not HelmReleaseAction.UPGRADE or self._state.current is None or self._release.is_undo:
            return False
        if not self._installed_version:
            self._installed_version = (await self._store.read_record(self._state.current)).chart_version
        return parse_version(self._helm.request.chart.version) > parse_version(self._installed_version)

    async def plan_objects(self, command: Command) -> HelmReleasePlan:
        """Plan the changes to the release's objects. For an installation or upgrade, this renders the chart."""
        plan = HelmReleasePlan(command)
        if self.action is HelmReleaseAction.NONE:
            return plan
        await self._read_revisions(plan)
        if self._is_adopted_unchanged(plan):
            return HelmReleasePlan(replace(command, action=HelmReleaseAction.NONE), plan.current)
        source = plan.result or plan.current
        if source is not None and command.runs_hooks:
            plan.hooks = await asyncio.to_thread(list, source.list_hooks(*EVENTS[self.action]))
        plan.needs_hook_consent = (
            self.action is HelmReleaseAction.UNINSTALL and bool(plan.hooks) and not self._release.hooks
        )
        is_other_version = self._helm.request.chart.version != self._release.former_version
        if command.takes_over and is_other_version and self._release.hooks != SKIP_HOOKS:
            plan.refusals.append(
                "Helm has not taken over the objects from spec.manifests yet, so its upgrade hooks cannot run. Apply "
                f"version {self._release.former_version} of the chart first"
            )
        await self._check_leaving_objects(plan)
        await self._check_templated_crds(plan)
        await self._check_scale_downs(plan)
        await self._check_recreated_hooks(plan)
        return plan

    async def _read_revisions(self, plan: HelmReleasePlan) -> None:
        # Helm upgrades from the deployed revision, but rolls back and uninstalls the latest one, even if that failed.
        base = self._state.current if self.action is HelmReleaseAction.UPGRADE else self._state.latest
        if base is not None and self.action is not HelmReleaseAction.INSTALL:
            plan.current = await self._store.read_record(base)
            plan.before = await asyncio.to_thread(plan.current.list_objects)
        if self.action is HelmReleaseAction.UNINSTALL:
            plan.edited = base
            return
        plan.edited = self._target
        plan.result = await (self._store.read_record(self._target) if self._target else self._helm.render(plan.command))
        plan.after = await asyncio.to_thread(plan.result.list_objects)

    def _is_adopted_unchanged(self, plan: HelmReleasePlan) -> bool:
        """Return whether the entry describes the release that the user has installed, so that no upgrade is needed."""
        current, result, latest, run = plan.current, plan.result, self._state.latest, self._state.managed_run
        if current is None or result is None or latest is None or plan.command.takes_over:
            return False
        is_adopted = run is None or run.adopted_uid == latest.uid
        is_equal = (current.chart, current.values, current.manifest) == (result.chart, result.values, result.manifest)
        return is_adopted and is_equal and latest.status == DEPLOYED

    async def _check_leaving_objects(self, plan: HelmReleasePlan) -> None:
        remaining = {item.identity for item in plan.after}
        for live in await self._find_all(item for item in plan.before if item.identity not in remaining):
            if reason := await self._live.explain_why_kept(live):
                plan.retained.append((live, reason))
            elif data := await self._live.describe_deleted_data(live):
                plan.deletions.append((live.source, f"is deleted together with {data}"))
        if self.action is HelmReleaseAction.UNINSTALL:  # It ignores the annotations of the live objects.
            plan.omitted += (live.source for live, _ in plan.retained)

    async def _check_templated_crds(self, plan: HelmReleasePlan) -> None:
        current_crds = {item.name: item.content for item in plan.before if is_crd(item.content)}
        for live in await self._find_all(item for item in plan.after if is_crd(item.content)):
            crd, lost = live.source, list_lost_fields(live.content, live.source.content)
            if self.action is HelmReleaseAction.ROLLBACK:
                adds_fields = bool(list_lost_fields(crd.content, live.content))
                is_changed = _get_versions(current_crds.get(crd.name)) != _get_versions(crd.content)
                if lost or (is_changed and not adds_fields):
                    plan.omitted.append(crd)
                    plan.retained.append((live, "a rollback never downgrades a CRD"))
            elif lost and await self._is_harmful_downgrade(live, lost):
                plan.refusals.append(
                    f"the chart would remove {describe_lost_fields(lost)} from {crd.label}. Use a newer chart, or "
                    "first replace the CRD with kubectl"
                )
            elif lost:
                plan.lost_fields.append((crd, lost))

    async def _is_harmful_downgrade(self, crd: LiveObject, lost: Sequence[LostField]) -> bool:
        """Return whether a CRD must keep its fields. A newer chart may remove them, as its authors intend."""
        if self._release.is_undo:
            return True
        return not await self._is_newer_chart() and await self._live.is_any_field_used(crd, lost)

    async def _check_scale_downs(self, plan: HelmReleasePlan) -> None:
        with_replicas = {item.identity for item in plan.before if get_field(item.content, "spec", "replicas")}
        for live in await self._find_all(item for item in plan.after if deletes_claims(item.content, "whenScaled")):
            old, new = (get_field(content, "spec", "replicas") for content in (live.content, live.source.content))
            if new is None and live.source.identity in with_replicas:
                new = 1  # The default replaces a field that the chart no longer sets.
            if isinstance(new, int) and new < old:
                effect = f"is scaled down, which deletes the PersistentVolumeClaims of {old - new} of its replicas"
                _require_consent(plan, live, effect)

    async def _check_recreated_hooks(self, plan: HelmReleasePlan) -> None:
        """Check the hooks that hold data. By default, Helm deletes a hook before it runs again, unless it is a CRD."""
        targets = {
            hook.target.identity: hook.target
            for hook in plan.hooks
            if describe_data(hook.target.content) and not is_crd(hook.target.content)
            if not hook.delete_policies or "before-hook-creation" in hook.delete_policies
        }
        for live in await self._find_all(targets.values()):
            _require_consent(plan, live, f"is a hook that Helm recreates, which deletes {describe_data(live.content)}")

    async def _find_all(self, items: Iterable[ChartObject]) -> Sequence[LiveObject]:
        return [live for item in items if (live := await self._live.find(item))]


def _require_consent(plan: HelmReleasePlan, live: LiveObject, effect: str) -> None:
    if allows_data_deletion(live.content):
        plan.deletions.append((live.source, effect))
    else:
        plan.refusals.append(f'{live.source.label} {effect}. To allow that, annotate the object with {PRUNE}: "true"')


def _get_versions(crd: object) -> object:
    return get_field(crd, "spec", "versions")
