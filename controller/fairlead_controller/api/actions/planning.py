"""Computes the plan for applying a spec: loads the fleet, places nodes, lists the moves and pins the result."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from fairlead_controller.api.actions.agent_support import (
    check_firewall_support,
    check_helm_support,
    check_pool_support,
    check_security_support,
    supports_secure_defaults,
)
from fairlead_controller.api.actions.cluster_lookup import require_active_cluster
from fairlead_controller.api.actions.encryption_changes import preview_encryption
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.concurrency.offload import run_planner
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.fleet_state.reverted_builds import list_updated_tags, read_held_pins
from fairlead_controller.model.addons import get_enabled_addons, has_always_pull_images
from fairlead_controller.model.cluster_spec import ClusterSpec
from fairlead_controller.model.cluster_state import Cluster, ClusterState, ImagePins
from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.model.move import Move
from fairlead_controller.model.operation import find_last_successful_apply
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.addons.custom_resources import inherit_definitions
from fairlead_controller.plan.desired.addons.traefik_config import add_gate_pin
from fairlead_controller.plan.desired.helm_releases import read_helm_releases
from fairlead_controller.plan.desired.image_pins import (
    choose_pins,
    choose_release,
    keep_builds,
    patch_release,
    record_versions,
)
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.impact.network import (
    list_dns_notes,
    list_exclusion_notes,
    list_firewall_notes,
    list_ingress_notes,
    list_leak_guard_notes,
    list_network_notes,
    list_tenant_site_notes,
)
from fairlead_controller.plan.impact.pools import list_pool_notes
from fairlead_controller.plan.impact.protections import keep_protections, keep_unlimited_tenants, list_tenant_notes
from fairlead_controller.plan.impact.reboot_window import list_window_notes
from fairlead_controller.plan.impact.security import list_security_notes
from fairlead_controller.plan.impact.spreading import list_spreading_notes
from fairlead_controller.plan.impact.tenant_images import list_inherited_image_notes
from fairlead_controller.plan.observations import ObservedStatus
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.conflicts import Request
from fairlead_controller.plan.operations.effects import Effect, list_revision_effects
from fairlead_controller.plan.operations.volumes import get_volume_schedule
from fairlead_controller.plan.placement import nodes
from fairlead_controller.plan.placement.disk_sizes import preview_disk_sizes
from fairlead_controller.plan.recovery.removals import list_running_versions
from fairlead_controller.plan.rolling_tables import awaits_approval
from fairlead_controller.plan.rollout import moves as move_planner
from fairlead_controller.plan.rollout import pin, schedule
from fairlead_controller.plan.rollout.helm_changes import HelmReleaseInputs, add_helm_releases, drop_finished_removals
from fairlead_controller.plan.status.helm_releases import compute_helm_release_statuses
from fairlead_controller.plan.validation import address_conflicts, immutable_fields
from fairlead_controller.plan.validation.helm_rules import (
    check_adopted_helm_releases,
    check_moved_charts,
    check_rolling_operation,
)
from fairlead_controller.plan.validation.object_conflicts import find_object_conflicts
from fairlead_controller.spec.own_security_files import list_group_prefix_notes
from fairlead_controller.spec.parse import NEXT_STEP, add_line_numbers
from fairlead_controller.spec.source import SpecSource
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Invalid, Problem, Refused
from fairlead_wire.kubernetes.helm_releases import RUN_HOOKS, SKIP_HOOKS
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class Plan:
    """The changes on nodes that applying a cluster spec would make, and the state they were computed from.

    - `base_revision`: the newest accepted revision, or 0 for a new cluster.
    - `unchanged`: whether the spec, files and image pins equal those of the base revision.
    - `base_edition`: the edition that the base revision was accepted with.
    - `new_addons`, `new_addresses`: those that the base revision does not have.
    """

    source: SpecSource
    state: ClusterState
    base_revision: int
    unchanged: bool
    moves: tuple[Move, ...]
    pin: str
    base_edition: Edition = LATEST_EDITION
    new_addons: frozenset[str] = frozenset()
    new_addresses: tuple[str, ...] = ()
    previous: Cluster | None = None
    """The newest accepted revision."""
    is_undo: bool = False
    """Whether the plan returns to an earlier revision."""
    effects: tuple[Effect, ...] = ()
    release_statuses: Mapping[str, ObservedStatus] = field(default_factory=dict)
    """The status of each Helm release of the newest accepted revision."""
    resized_ids: frozenset[str] = frozenset()
    """The nodes that have their pending disk sizes in `state`."""

    @property
    def cluster(self) -> str:
        """The name of the cluster."""
        return self.source.spec.name


@dataclass(frozen=True)
class _Proposal:
    """The spec, image pins and edition that a plan proposes as the next revision."""

    source: SpecSource
    image_pins: ImagePins
    edition: Edition


async def compute_plan(
    deps: ApiDependencies, source: SpecSource, undo_of: Cluster | None = None, chart_hooks: str = ""
) -> Plan:
    """Validate a spec against the fleet and return its plan, without changing anything.

    `undo_of` is the earlier revision that `source` was read from. The plan then keeps its edition and image builds.
    `chart_hooks` is the user's decision about the hooks of Helm releases that need consent.

    Raises `Refused` if there are not enough suitable nodes, the change is not allowed, or the cluster is being deleted
    or restored.
    """
    newest, last_applied = await deps.store.read(
        lambda repositories: _read_base_revisions(repositories, source.spec.name)
    )
    base_revision = newest.revision if newest else 0
    _check_expected_revision(source, base_revision)
    is_undo = undo_of is not None
    if undo_of is not None:
        proposal = _propose_undo(deps, source, undo_of, newest, last_applied)
    elif newest is not None:
        proposal = await _propose_change(deps, source, newest)
    else:
        proposal = _Proposal(source, await _choose_image_pins(deps, source, None), LATEST_EDITION)

    releases = await _read_release_inputs(deps, newest, proposal.source.spec, chart_hooks, is_undo)
    if source.revision:  # An update must not repeat the hooks of a failed Helm release.
        releases = replace(releases, can_retry=False)
    candidate, unchanged = _build_candidate(proposal, newest, releases)
    state = await deps.reconciler.read_state(candidate)
    if newest is not None:
        state = replace(state, cluster=lifecycle.revise(newest, state, is_undo, deps.clock.now()))

    source = replace(proposal.source, files=candidate.files)
    source = _add_notes(source, _list_approval_notes(newest, state))
    source = _add_notes(source, _list_new_tenant_notes(deps, source.spec, newest))
    if get_volume_schedule(candidate):
        source = _add_notes(source, await _list_volume_backup_notes(deps, state))

    others = await deps.store.read(lambda repositories: repositories.clusters.all())
    draft = Plan(source, state, base_revision, unchanged, (), "", previous=newest, is_undo=is_undo)
    draft = replace(draft, release_statuses=releases.statuses)
    if not is_undo and not source.revision:
        draft = _add_disk_sizes(draft)
    plan = await run_planner(state, _complete_plan, draft, last_applied, others)
    await deps.store.read(lambda repositories: check_plan_effects(repositories, plan))
    return plan


def _add_disk_sizes(draft: Plan) -> Plan:
    """Return the draft in which the cluster's nodes have the disk sizes that their agents last reported."""
    fleet = draft.state.fleet
    members = {claim.node_id for claim in fleet.list_claims(draft.cluster)}
    resized = frozenset(node.id for node in fleet.nodes if node.pending_disks and node.id in members)
    if not resized:
        return draft
    return replace(draft, state=replace(draft.state, fleet=preview_disk_sizes(fleet, resized)), resized_ids=resized)


def _check_expected_revision(source: SpecSource, base_revision: int) -> None:
    """Raise `Refused` if an update was prepared for a revision that is no longer the newest."""
    if source.revision and source.revision != base_revision:
        raise Refused(
            f"Cluster {source.spec.name} has changed during the update. Nothing was changed.",
            "Run the command again.",
            reason=Reason.PLAN_CHANGED,
        )


def _propose_undo(
    deps: ApiDependencies, source: SpecSource, undo_of: Cluster, newest: Cluster | None, last_applied: Cluster | None
) -> _Proposal:
    """Return the proposal to return to the revision `undo_of`, with its edition and image builds."""
    image_pins = undo_of.image_pins
    # After a failed canary, the pods of the last applied revision still run.
    keeps_pods = last_applied is not None and undo_of.revision == last_applied.revision
    if newest is not None and not keeps_pods and _needs_gate_pin(undo_of.edition):
        image_pins = add_gate_pin(image_pins, newest, deps.images.get_platform_images)
    return _Proposal(source, image_pins, undo_of.edition)


async def _propose_change(deps: ApiDependencies, source: SpecSource, newest: Cluster) -> _Proposal:
    """Return the proposal to change an existing cluster. Only a patch update keeps the cluster's edition."""
    spec, protection_notes = keep_protections(source.spec, newest)
    source = _add_notes(replace(source, spec=spec), protection_notes)
    image_pins = await _choose_image_pins(deps, source, newest)
    if _is_patch_update(source, newest):
        edition = newest.edition
    else:
        edition = LATEST_EDITION
        image_pins, held_notes = await _exclude_reverted_builds(deps, source, newest, image_pins)
        source = _add_notes(source, held_notes)
    if edition >= Edition.TENANT_MEMBERS:
        spec, limit_notes = keep_unlimited_tenants(source.spec, newest)
        source = _add_notes(replace(source, spec=spec), limit_notes)
    if _needs_gate_pin(edition):
        image_pins = add_gate_pin(image_pins, newest, deps.images.get_platform_images)
    return _Proposal(source, image_pins, edition)


def _needs_gate_pin(edition: Edition) -> bool:
    """Return whether a revision of this edition gets the ingress add-on's gate only through an image pin."""
    return Edition.PUBLIC_SERVERS <= edition < Edition.APPLICATION_UPTIME


def _add_notes(source: SpecSource, notes: Iterable[str]) -> SpecSource:
    return replace(source, notes=(*source.notes, *notes))


def _list_approval_notes(newest: Cluster | None, state: ClusterState) -> list[str]:
    """Return a note if an existing cluster's rolling operation still awaits approval after the plan."""
    if newest is not None and awaits_approval(state.cluster) and (rolling := state.cluster.rolling):
        return [f"The {rolling.kind} still awaits approval. This plan is applied without it."]
    return []


def _list_new_tenant_notes(deps: ApiDependencies, spec: ClusterSpec, newest: Cluster | None) -> Iterable[str]:
    """Return the notes about existing images that the spec's new tenants inherit."""
    new_tenants = spec.spec.tenants.keys() - (newest.spec.spec.tenants if newest else ())
    return list_inherited_image_notes(deps.images.expected.tags, spec.name, new_tenants)


async def _read_release_inputs(
    deps: ApiDependencies, newest: Cluster | None, spec: ClusterSpec, hooks: str, is_undo: bool
) -> HelmReleaseInputs:
    if hooks not in ("", RUN_HOOKS, SKIP_HOOKS):
        raise Invalid("The choice for the hooks of Helm releases is invalid.", f"Use `{RUN_HOOKS}` or `{SKIP_HOOKS}`.")
    if newest is None or not read_helm_releases(newest):
        return HelmReleaseInputs({}, hooks, is_undo)
    state = await deps.reconciler.read_state(newest)
    minors = {catalog.get_minor_version(item.spec.kubernetes) for item in (newest.spec, spec)}
    can_retry = newest.rolling is None and len(minors) == 1
    return HelmReleaseInputs(await run_planner(state, compute_helm_release_statuses, state), hooks, is_undo, can_retry)


def check_plan_effects(repositories: Repositories, plan: Plan) -> None:
    """Raise `Refused` if an effect of a plan conflicts with a running activity."""
    if not plan.effects:
        return
    cluster = require_active_cluster(repositories, plan.cluster)
    if cluster.upgrade and not plan.state.cluster.upgrade:  # An upgrade must not block its own rollback.
        cluster = replace(cluster, rolling=None)
    check_effects(repositories, cluster, *plan.effects)


async def _list_volume_backup_notes(deps: ApiDependencies, state: ClusterState) -> list[str]:
    """Return a note for each missing prerequisite of scheduled volume backups. Both can be added after the apply."""
    notes = []
    if await deps.store.read(lambda repositories: repositories.s3_settings.get()) is None:
        notes.append("No volume is backed up off-site until the fleet has S3 storage. Run `fairlead backup set-s3`.")
    restic = catalog.get_cluster_release(state.cluster).get_image(catalog.RESTIC)
    images = deps.images.get_platform_images(restic)
    fleet = state.fleet
    missing = {fleet.get_node(claim.node_id).platform for claim in fleet.list_claims(state.cluster.name)} - {*images}
    if missing or not images:
        platforms = f" for {', '.join(sorted(missing))}" if missing else ""
        notes.append(
            f"Volume backups require the image {restic}{platforms}, which is not in the fleet's "
            "registry. Unless the nodes already have it, run `fairlead images bundle import` with a bundle of this "
            "version."
        )
    return notes


def _complete_plan(draft: Plan, last_applied: Cluster | None, others: Sequence[Cluster]) -> Plan:
    """Validate the candidate revision of a plan against the fleet, and add the moves and the pin. No I/O."""
    source = draft.source
    state = draft.state
    candidate = draft.state.cluster
    newest = draft.previous
    if newest is None and supports_secure_defaults(candidate, state.fleet):
        candidate = replace(candidate, born_secure=True)
        state = replace(state, cluster=candidate)
    if last_applied is not None:
        _check_immutable_fields(source, last_applied.spec, state)
    check_security_support(candidate, state.fleet)
    _check_placement(candidate, state)
    check_pool_support(candidate, state.fleet)
    check_firewall_support(candidate, state.fleet)
    check_helm_support(candidate, state.fleet)
    if newest is not None:
        check_moved_charts(candidate, newest)
        if lifecycle.adopts_running_version(newest, state):
            check_adopted_helm_releases(state, newest)
        else:
            check_rolling_operation(candidate, newest)
    network_notes = (
        *list_network_notes(candidate),
        *list_firewall_notes(newest, candidate, state.fleet),
        *list_leak_guard_notes(newest, candidate, state.fleet),
        *list_exclusion_notes(newest, candidate),
        *list_ingress_notes(newest, candidate, state.fleet),
        *list_tenant_site_notes(newest, candidate, state.fleet),
        *list_dns_notes(newest, candidate),
    )
    source = _add_notes(source, (*list_pool_notes(newest, candidate, state.fleet), *network_notes))
    state, encryption_notes = preview_encryption(newest, state)
    source = _add_notes(source, (*list_security_notes(newest, candidate), *encryption_notes))
    source = _add_notes(source, (*list_tenant_notes(newest, candidate), *list_group_prefix_notes(candidate)))
    source = _add_notes(source, (*list_window_notes(candidate, state.fleet), *list_spreading_notes(newest, candidate)))
    _check_address_conflicts(source, state, [cluster.spec for cluster in others])
    _check_object_conflicts(source, state)
    moves = tuple(schedule.add_wait_reasons(state, move_planner.plan_moves(state)))
    return replace(
        draft,
        source=source,
        state=state,
        moves=moves,
        effects=tuple(list_revision_effects(newest, state)) if newest else (),
        pin=pin.compute_pin(draft.base_revision, source.spec, source.files, moves, candidate.image_pins),
        base_edition=newest.edition if newest else LATEST_EDITION,
        new_addons=get_enabled_addons(candidate) - (get_enabled_addons(newest) if newest else frozenset()),
        new_addresses=address_conflicts.find_new_addresses(source.spec, newest.spec if newest else None),
    )


def _read_base_revisions(repositories: Repositories, name: str) -> tuple[Cluster | None, Cluster | None]:
    """Return a cluster's newest spec revision and its last successfully applied one, which defaults to the newest.

    Immutable fields are compared with the applied revision. A failed revision may specify a network that Kubernetes
    rejected, and it must be possible to roll that back.
    """
    newest = None
    if repositories.clusters.get(name) is not None:
        newest = require_active_cluster(repositories, name, Request.APPLY)
    last_success = find_last_successful_apply(repositories.operations.all(name))
    return newest, (repositories.clusters.get(name, last_success.revision) if newest and last_success else newest)


def _check_immutable_fields(source: SpecSource, current: ClusterSpec, state: ClusterState) -> None:
    """Raise `Refused` if the spec changes a field that is immutable while the cluster has nodes."""
    claims = state.fleet.list_claims(source.spec.name)
    problems = (
        immutable_fields.find_problems(current, source.spec, [claim.range_index for claim in claims]) if claims else ()
    )
    if problems:
        raise Refused(
            f"The spec changes fields that are immutable while cluster {source.spec.name} has nodes. Nothing was "
            "changed.",
            "Correct the listed fields. To use other values, create a new cluster with a different name on other "
            f"servers, or run `fairlead cluster delete {source.spec.name}` first.",
            add_line_numbers(problems, source.spec_yaml, source.file_name),
            Reason.CLUSTER_FIXED,
        )


def _check_address_conflicts(source: SpecSource, state: ClusterState, others: Sequence[ClusterSpec]) -> None:
    """Raise `Refused` if the spec uses an IP address that a node or another cluster already uses."""
    claims = nodes.place_nodes(state.cluster, state.fleet).claims
    if problems := address_conflicts.find_problems(source.spec, state.fleet, claims, others):
        raise Refused(
            f"The spec of cluster {source.spec.name} has IP addresses that are already in use. Nothing was changed.",
            "Choose unused IP addresses and run the command again.",
            add_line_numbers(problems, source.spec_yaml, source.file_name),
            Reason.ADDRESS_TAKEN,
        )


def _check_object_conflicts(source: SpecSource, state: ClusterState) -> None:
    """Raise `Invalid` if the spec conflicts with the cluster's other Kubernetes objects or its nodes' runtimes."""
    if conflicts := [*find_object_conflicts(state)]:
        problems = add_line_numbers(conflicts, source.spec_yaml, source.file_name)
        raise Invalid(
            f"{source.file_name} conflicts with Kubernetes objects in the cluster, or requires a container runtime "
            "that no node has.",
            NEXT_STEP,
            problems,
            Reason.SPEC_INVALID,
        )


def _is_patch_update(source: SpecSource, newest: Cluster | None) -> bool:
    """Return whether a plan changes only the requested images. Older editions have images that cannot be patched."""
    if not source.revision or newest is None or newest.edition < Edition.PUBLIC_SERVERS:
        return False
    return len({catalog.get_minor_version(item.spec.kubernetes) for item in (source.spec, newest.spec)}) == 1


async def _choose_image_pins(deps: ApiDependencies, source: SpecSource, newest: Cluster | None) -> ImagePins:
    """Return the versions and builds for a spec's revision. While the registry is not running, no build changes."""
    images = deps.images
    release = await _choose_image_versions(deps, source, newest)
    if not images.registry:
        return record_versions(release, newest.image_pins if newest else {})
    # A lost build keeps its pin, but gets no new pin, because it may never be recovered.
    lost = images.expected.builds.keys() - images.inventory.builds.keys()
    pins = choose_pins(release, newest, images.get_platform_images, lost)
    if newest is not None and _is_patch_update(source, newest):
        pins = keep_builds(release, pins, newest, source.rebuilt)
    return record_versions(release, pins)


async def _choose_image_versions(
    deps: ApiDependencies, source: SpecSource, newest: Cluster | None
) -> catalog.KubernetesRelease:
    """Return the image tags for a spec's revision."""
    images = deps.images
    version = source.spec.spec.kubernetes
    # After a restore of the database, the nodes can run patches that its revision does not have.
    reports = (agent.assignment for agent in deps.sessions.get_ahead_agents().values())
    running = [list_running_versions(item) for item in reports if item and item.cluster == source.spec.name]
    release = choose_release(version, newest, images.expected.tags, source.versions, running)
    if newest is None:
        return release
    if release != choose_release(version, newest, (), source.versions, running):
        # An imported patch replaces a missing one, but it must not be a patch that the cluster has reverted.
        updated = await deps.store.read(partial(list_updated_tags, cluster=newest.name))
        release = choose_release(version, newest, images.expected.tags.keys() - updated, source.versions, running)
    has_pinned_builds = newest.edition >= Edition.PUBLIC_SERVERS and any(newest.image_pins.values())
    if _is_patch_update(source, newest) or (has_pinned_builds and not images.registry):
        return patch_release(newest, version, source.versions)
    return release


async def _exclude_reverted_builds(
    deps: ApiDependencies, source: SpecSource, newest: Cluster, pins: ImagePins
) -> tuple[ImagePins, list[str]]:
    """Return the pins with the running builds in place of those that an undo has reverted, and a note about them."""
    held = await read_held_pins(deps.store, newest, deps.images.get_platform_images)
    images = catalog.get_cluster_release(newest).images
    requested = {images[name] for name in images.keys() & source.rebuilt}
    held = {reference: ids for reference, ids in held.items() if reference in pins and reference not in requested}
    if not held:
        return pins, []
    note = (
        f"The cluster keeps its builds of {join_names(sorted(held))}, because the newer builds were rolled back. To "
        f"replace them, run `fairlead update {newest.name}` with `--rebuild` or `--bundle FILE`."
    )
    return {**pins, **held}, [note]


def _build_candidate(proposal: _Proposal, newest: Cluster | None, releases: HelmReleaseInputs) -> tuple[Cluster, bool]:
    """Return the cluster revision that applying a submitted spec would create, and whether it equals the newest one."""
    source = proposal.source
    candidate = Cluster(source.spec.name, (newest.revision if newest else 0) + 1, source.spec, source.files)
    candidate = replace(
        candidate,
        edition=proposal.edition,
        image_pins=proposal.image_pins,
        born_with_addons=newest.born_with_addons if newest else not has_always_pull_images(source.spec.spec),
        born_secure=newest is not None and newest.born_secure,
    )
    if newest is not None:
        candidate = inherit_definitions(candidate, newest)
    candidate = add_helm_releases(candidate, newest, releases)
    if newest is not None and _get_revision_content(newest) == _get_revision_content(candidate):
        return newest, True
    return drop_finished_removals(candidate, newest, releases), False


def _get_revision_content(cluster: Cluster) -> tuple[ClusterSpec, Mapping[str, str], Edition, ImagePins]:
    """Return the values that decide whether two revisions are equal."""
    return cluster.spec, dict(cluster.files), cluster.edition, cluster.image_pins


def _check_placement(candidate: Cluster, state: ClusterState) -> None:
    """Raise `Refused` if the fleet does not have enough suitable nodes for the revision."""
    problems = nodes.place_nodes(candidate, state.fleet).problems
    if problems:
        raise Refused(
            f"Not enough suitable nodes for cluster {candidate.name}. Nothing was changed.",
            "Run `fairlead node ls` to list nodes. Add servers with `fairlead node token create`, or change the spec.",
            [Problem("", problem) for problem in problems],
            Reason.NODES_LACKING,
        )
