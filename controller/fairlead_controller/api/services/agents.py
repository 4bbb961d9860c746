"""The gRPC service that starts, reports and cancels agent upgrades."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from fairlead.api.v1 import agents_pb2, agents_pb2_grpc
from fairlead_controller.api.access import LOG_READERS, get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.mutations import commit_change, record_event
from fairlead_controller.api.resource_names import (
    CLUSTERS,
    NODES,
    build_not_found_error,
    format_resource_name,
    parse_resource_name,
)
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.model.agent_upgrade import AgentBuild, AgentUpgrade, NodeState, UpgradeState
from fairlead_controller.model.node import Node
from fairlead_controller.plan.operations.conflicts import Request
from fairlead_controller.plan.operations.effects import Effect
from fairlead_controller.plan.rollout import agent_waves
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import FleetImages
from fairlead_wire.errors import Invalid, Missing, Refused
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.reasons import Reason

ID_BYTES = 8


class AgentService(agents_pb2_grpc.AgentServiceServicer):
    """Starts, reports and cancels the fleet's agent upgrade."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def UpgradeAgents(
        self, request: agents_pb2.UpgradeAgentsRequest, context: Any
    ) -> agents_pb2.UpgradeAgentsResponse:
        """Start an agent upgrade, or preview it with `validate_only`."""
        deps = self._deps
        upgrade = await deps.store.read(lambda repositories: _find_repeated(repositories, request))
        if upgrade is None:
            upgrade = await self._plan(request)
            if not request.validate_only:
                upgrade = await self._start(request, upgrade)
        return agents_pb2.UpgradeAgentsResponse(upgrade=_build_message(upgrade))

    async def GetAgentUpgrade(
        self, request: agents_pb2.GetAgentUpgradeRequest, context: Any
    ) -> agents_pb2.GetAgentUpgradeResponse:
        """Return the latest agent upgrade."""
        upgrade = await self._deps.store.read(lambda repositories: repositories.agent_upgrades.get())
        return agents_pb2.GetAgentUpgradeResponse(upgrade=_build_message(upgrade) if upgrade else None)

    async def CancelAgentUpgrade(
        self, request: agents_pb2.CancelAgentUpgradeRequest, context: Any
    ) -> agents_pb2.CancelAgentUpgradeResponse:
        """Stop the running agent upgrade after its current wave."""

        def cancel(repositories: Repositories) -> AgentUpgrade:
            upgrade = repositories.agent_upgrades.get()
            if upgrade is None or not upgrade.is_running:
                raise Refused(
                    "No agent upgrade is running.", "Run `fairlead fleet agents status` to see the latest one."
                )
            canceled = replace(upgrade, cancel_requested=True)
            repositories.agent_upgrades.put(canceled)
            message = f"The agent upgrade to {upgrade.image} stops after its current wave."
            record_event(repositories, self._deps.clock.now(), "agent-upgrade-stopping", message)
            return canceled

        return agents_pb2.CancelAgentUpgradeResponse(upgrade=_build_message(await commit_change(self._deps, cancel)))

    async def _plan(self, request: agents_pb2.UpgradeAgentsRequest) -> AgentUpgrade:
        """Select the nodes, query their agents, and estimate the waves."""
        deps = self._deps
        upgrader = self._deps.agent_upgrader
        image = request.image or deps.agent_image
        reachable = deps.sessions.get_reachable_ids()
        nodes, fleet = await deps.store.read(
            lambda repositories: (_select_nodes(repositories, request), upgrader.read_fleet(repositories, reachable))
        )
        builds = _find_builds(deps.images, image)
        selected = tuple(agent_waves.select_node(node, builds, reachable) for node in nodes)
        upgrade = AgentUpgrade(deps.clock.random_bytes(ID_BYTES).hex(), image, builds, selected)
        return agent_waves.estimate_waves(await upgrader.check_nodes(upgrade), fleet)

    async def _start(self, request: agents_pb2.UpgradeAgentsRequest, planned: AgentUpgrade) -> AgentUpgrade:
        """Store a planned upgrade and start running it."""
        now = self._deps.clock.now()

        def store(repositories: Repositories) -> AgentUpgrade:
            if repeated := _find_repeated(repositories, request):
                return repeated
            upgrade = replace(planned, state=UpgradeState.RUNNING, request_id=request.request_id, created_at=now)
            repositories.agent_upgrades.put(upgrade)
            count = len(upgrade.list_nodes(NodeState.PENDING))
            message = f"Started to upgrade {count} of {len(upgrade.nodes)} selected agents to {upgrade.image}."
            record_event(repositories, now, "agent-upgrade-accepted", message)
            return upgrade

        async def wake(upgrade: AgentUpgrade) -> None:
            self._deps.agent_upgrader.wake()

        return await commit_change(self._deps, store, wake)


def _find_repeated(repositories: Repositories, request: agents_pb2.UpgradeAgentsRequest) -> AgentUpgrade | None:
    """Return the upgrade that the same request has started. Raises `Refused` if no new upgrade can start."""
    latest = repositories.agent_upgrades.get()
    if latest is not None and request.request_id and latest.request_id == request.request_id:
        return latest
    check_effects(repositories, None, Effect(Request.UPGRADE_AGENTS))
    return None


def _select_nodes(repositories: Repositories, request: agents_pb2.UpgradeAgentsRequest) -> list[Node]:
    """Return the nodes that a request selects. Raises `Missing` or `Invalid`."""
    nodes = {node.name: node for node in repositories.nodes.all() if not node.revoked}
    names = [parse_resource_name(NODES, name, "names") for name in request.names]
    for name in names:
        if name not in nodes:
            raise build_not_found_error(NODES, name)
    selected = [nodes[name] for name in sorted({*names} or nodes)]
    if not request.cluster:
        return selected
    cluster = parse_resource_name(CLUSTERS, request.cluster, "cluster")
    members = _read_member_ids(repositories, cluster)
    for name in names:
        if nodes[name].id not in members:
            raise Invalid(f"Node {name} is not in cluster {cluster}.", "Select either nodes or a cluster.")
    return [node for node in selected if node.id in members]


def _read_member_ids(repositories: Repositories, cluster: str) -> set[str]:
    """Return the IDs of a cluster's nodes. Raises `Missing` if the cluster does not exist."""
    if repositories.clusters.get(cluster) is None:
        raise build_not_found_error(CLUSTERS, cluster)
    return {claim.node_id for claim in repositories.claims.all() if claim.cluster == cluster}


def _find_builds(images: FleetImages, reference: str) -> Mapping[str, AgentBuild]:
    """Return the current build of an image for each platform, so that a later push does not affect the upgrade."""
    builds = {}
    for platform, image in images.get_platform_images(reference).items():
        build_tag = add_build_tag(reference, [image.image_id])
        name = build_tag if images.get_platform_images(build_tag) else reference
        builds[platform] = AgentBuild(name, (image.image_id, image.digest))
    if not builds:
        raise Missing(
            f"The fleet registry does not have the image {reference}.",
            f"Add the image with `fairlead images bundle import FILE` or `fairlead images push {reference}`.",
            reason=Reason.IMAGE_NOT_FOUND,
        )
    return builds


def _build_message(upgrade: AgentUpgrade) -> agents_pb2.AgentUpgrade:
    message = agents_pb2.AgentUpgrade(
        id=upgrade.id,
        image=upgrade.image,
        state=agents_pb2.AgentUpgradeState.Value(f"AGENT_UPGRADE_STATE_{upgrade.state.name}"),
        cancel_requested=upgrade.cancel_requested,
        nodes=[
            agents_pb2.NodeUpgrade(
                node=format_resource_name(NODES, node.name),
                state=agents_pb2.NodeUpgradeState.Value(f"NODE_UPGRADE_STATE_{node.state.name}"),
                wave=node.wave,
                reason=node.reason,
                message=node.message,
                log=node.log if get_caller().role in LOG_READERS else "",
                image_id=node.image_id,
            )
            for node in sorted(upgrade.nodes, key=lambda node: (not node.wave, node.wave, node.name))
        ],
    )
    for timestamp, seconds in ((message.create_time, upgrade.created_at), (message.end_time, upgrade.ended_at)):
        if seconds:
            timestamp.FromMilliseconds(round(seconds * 1000))
    return message
