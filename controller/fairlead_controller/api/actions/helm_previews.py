"""Requests previews of Helm releases from a control plane agent."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from fairlead.agent.v1 import helm_pb2, session_pb2
from fairlead_controller.api.access import ADMINS, get_caller
from fairlead_controller.api.actions.control_planes import run_on_control_plane
from fairlead_controller.api.actions.planning import Plan
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.backups.members import build_slowness_check
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_wire.errors import FairleadError
from fairlead_wire.kubernetes.helm_previews import HelmReleasePreview
from fairlead_wire.kubernetes.helm_releases import HelmRelease
from fairlead_wire.protocol.codec import from_message
from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow
from fairlead_wire.protocol.object_targets import HelmTarget

PREVIEW_TIMEOUT_SECONDS = 40.0
"""For all releases of a plan together. It leaves time for the other checks before an older CLI's timeout."""
_CONCURRENT_PREVIEWS = 2


async def fetch_previews(
    deps: ApiDependencies, plan: Plan, releases: Sequence[HelmRelease], skips_install: bool
) -> Mapping[str, HelmReleasePreview | str]:
    """Return the preview of each release, or the reason why it has none. A new cluster has neither."""
    if not releases or not plan.state.fleet.list_claims(plan.cluster):
        return {}
    if get_caller().role not in ADMINS:  # A template can read any Secret with `lookup`, and print it in an error.
        return {release.key: "only admins can run a chart against the cluster" for release in releases}
    writers = compute_cluster_diff(plan.state).staying
    manifests = {spec.target: spec.manifest for node_diff in writers for spec in node_diff.desired.objects}
    results: dict[str, HelmReleasePreview | str] = {release.key: "the preview timed out" for release in releases}
    slots = asyncio.Semaphore(_CONCURRENT_PREVIEWS)

    async def fetch(key: str) -> None:
        request = helm_pb2.PreviewRelease(manifest=manifests[HelmTarget(key)], skips_install=skips_install)
        instruction = session_pb2.Instruction(preview_release=request)
        try:
            async with slots:
                _, result = await run_on_control_plane(
                    deps, plan.cluster, APISERVER, instruction, PREVIEW_TIMEOUT_SECONDS
                )
            results[key] = from_message(result.release_preview, HelmReleasePreview)
        except FairleadError as error:
            results[key] = error.message

    is_slow = await build_slowness_check(deps.store, deps.sessions, plan.cluster)
    with suppress(TimeoutError):
        async with timeout_unless_slow(PREVIEW_TIMEOUT_SECONDS, is_slow):
            await asyncio.gather(*(fetch(key) for key in results if HelmTarget(key) in manifests))
    return results
