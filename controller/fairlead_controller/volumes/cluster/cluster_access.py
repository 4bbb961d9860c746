"""Reaches the volume directories and the Kubernetes objects of one cluster through its agents."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, TypeVar

from fairlead.agent.v1 import images_pb2, session_pb2, volumes_pb2
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.members import Member, require_cluster, run_with_failover
from fairlead_controller.fleet_state.disk_reserve import list_eviction_thresholds
from fairlead_controller.model.backups.volumes import (
    Namespace,
    Volume,
    VolumeInventory,
)
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Node
from fairlead_controller.plan.catalog import RESTIC, get_cluster_release
from fairlead_controller.plan.operations.restore.progress import is_running as is_restoring
from fairlead_controller.plan.operations.restore.volumes import Object
from fairlead_controller.plan.placement.nodes import list_placed_ids
from fairlead_controller.reconcile.restored_objects import list_on_node
from fairlead_controller.volumes.cluster import drill
from fairlead_controller.volumes.cluster.coverage import parse_unsupported
from fairlead_controller.volumes.cluster.objects import (
    VolumeUser,
    parse_namespace,
    parse_readiness,
    parse_released_directories,
    parse_users,
    parse_volumes,
)
from fairlead_wire.applications.fields import find_condition
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.kubernetes.object_fields import get_annotations
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

T = TypeVar("T")
STEP_TIMEOUT_SECONDS = 120.0
VOLUMES_PATH = "/api/v1/persistentvolumes"


def get_claim_path(claim: str) -> str:
    """Return the API path of a claim that is named NAMESPACE/NAME."""
    return f"/api/v1/namespaces/{claim.replace('/', '/persistentvolumeclaims/')}"


@dataclass(frozen=True)
class ClusterAccess:
    """The cluster's nodes at one point in time. Errors that a retry may fix are `Unreachable`."""

    deps: BackupDependencies
    state: ClusterState
    is_drill: bool = False
    listings: dict[tuple[str, str], list[Any]] | None = None
    """If set, caches the objects by resource and namespace. A plan for many claims thus lists them once."""

    @staticmethod
    async def open(deps: BackupDependencies, name: str) -> ClusterAccess:
        """Read a cluster's current state. Raises `Missing`."""
        cluster = require_cluster(name, await deps.store.read(lambda repositories: repositories.clusters.get(name)))
        return ClusterAccess(deps, await deps.reconciler.read_state(cluster), await deps.store.read(drill.is_drill))

    @cached_property
    def members(self) -> dict[str, Node]:
        """The cluster's nodes by name."""
        nodes = (
            self.state.fleet.get_node(claim.node_id) for claim in self.state.fleet.list_claims(self.state.cluster.name)
        )
        return {node.name: node for node in nodes}

    @cached_property
    def placed_ids(self) -> frozenset[str]:
        """The IDs of the nodes that no request, spec or label removes from the cluster."""
        return list_placed_ids(self.state.cluster, self.state.fleet)

    def has_slow_node(self) -> bool:
        """Return whether a node of this cluster is slow now."""
        return any(self.deps.sessions.is_slow(node.id) for node in self.members.values())

    def locate(self, volume: Volume, preferred: str = "") -> str:
        """Return a volume's node. For a shared volume, any member replaces a preferred node that has left."""
        if volume.node or preferred in self.members:
            return volume.node or preferred
        return max(
            self.members, key=lambda name: self.members[name].id in self.state.fleet.reachable, default=preferred
        )

    def require_node(self, name: str) -> Node:
        """Return a member of the cluster whose agent can work on volumes now."""
        if (node := self.members.get(name)) is None:
            raise Refused(
                f"Node {name} is not in cluster {self.state.cluster.name}.",
                "To restore a lost node's volumes, run `fairlead volume restore --missing`.",
                reason=Reason.NODE_NOT_FOUND,
            )
        if node.id not in self.state.fleet.reachable:
            raise Unreachable(
                f"Node {name} is unreachable.",
                f"If its server is permanently lost, run `fairlead node forget {name}` first.",
                reason=Reason.NODE_AWAY,
            )
        if Capability.VOLUMES not in node.facts.capabilities:
            raise Refused(
                f"The agent on {name} is too old for volume operations.",
                "Run `fairlead fleet agents upgrade`.",
                reason=Reason.AGENT_TOO_OLD,
            )
        return node

    def supports_copies(self, *nodes: str) -> bool:
        """Return whether the agents of these nodes support local copies, generations and digests."""
        members = (self.members[name] for name in nodes if name in self.members)
        return all(Capability.VOLUME_COPIES in node.facts.capabilities for node in members)

    async def run_step(
        self, node: str, volume: Volume, seconds: float = STEP_TIMEOUT_SECONDS, **fields: Any
    ) -> volumes_pb2.VolumeResult:
        """Send a `VolumeCommand` with these fields to a node."""
        if self.is_drill and not volume.node:
            raise drill.build_shared_volume_error(volume)
        image = self._get_restic_image()
        command = volumes_pb2.VolumeCommand(path=volume.path, is_shared=not volume.node, image=image, **fields)
        node_id = self.require_node(node).id
        command.eviction_thresholds.extend(list_eviction_thresholds(self.state, self.members[node]))
        try:
            return (
                await self.deps.instructions.execute(node_id, session_pb2.Instruction(volume=command), seconds)
            ).volume
        except FairleadError as error:
            raise type(error)(f"Node {node}: {error.message}", error.next_step, reason=error.reason) from None

    async def describe_image_wait(self, node: str) -> str:
        """Return that a node cannot pull restic's image yet, as after a takeover, or "". Raises `FairleadError`."""
        if not (recovering := self.deps.get_recovering_images()) or self._get_restic_image() not in recovering:
            return ""
        image = self._get_restic_image()
        request = session_pb2.Instruction(find_images=images_pb2.FindImages(references=[image]))
        found = await self.deps.instructions.execute(self.require_node(node).id, request, STEP_TIMEOUT_SECONDS)
        if found.images.references:
            return ""
        return f"Waiting for the image {image}, which {node} cannot pull until the fleet's registry has recovered it."

    def _get_restic_image(self) -> str:
        return normalize_reference(get_cluster_release(self.state.cluster).get_image(RESTIC))

    async def has_directory(self, node: str, volume: Volume, copy: str = "") -> bool:
        """Return whether a node is in the cluster and has a volume's directory, or a copy of it."""
        return node in self.members and (await self.run_step(node, volume, copy=copy)).exists

    async def list_objects(self, resource: str, namespace: str = "") -> list[Any]:
        """Return all objects of a resource."""
        listings = {} if self.listings is None else self.listings
        if (resource, namespace) not in listings:
            listings[resource, namespace] = await self._use_apiserver(
                lambda node: list_on_node(self.deps.instructions, node.id, resource, namespace=namespace)
            )
        return listings[resource, namespace]

    async def list_volumes(self) -> tuple[Volume, ...]:
        """Return the cluster's volumes, sorted by claim."""
        return (await self.list_claims()).volumes

    async def list_claims(self) -> VolumeInventory:
        """Return the supported and unsupported volumes of all bound claims, sorted by claim."""
        listed_at = 0.0 if is_restoring(self.state.cluster) else self.deps.clock.now()
        # Namespaces come first, so that a deleted namespace's claim never gets the UID of its replacement.
        namespaces = await self.list_namespaces()
        uids = {item.name: item.uid for item in namespaces}
        volumes = await self.list_objects("persistentvolumes")
        claims = await self.list_objects("persistentvolumeclaims")
        supported = sorted(parse_volumes(volumes, claims), key=lambda volume: volume.claim)
        unsupported = sorted(parse_unsupported(volumes, claims, supported), key=lambda volume: volume.claim)
        return VolumeInventory(
            tuple(replace(item, namespace_uid=uids.get(item.namespace, "")) for item in supported),
            unsupported=tuple(unsupported),
            listed_at=listed_at,
            released_directories=parse_released_directories(volumes),
            namespaces=namespaces,
        )

    async def list_namespaces(self) -> tuple[Namespace, ...]:
        """Return the namespaces of a cluster with tenants. Other clusters do not need them."""
        if not self.state.cluster.spec.spec.tenants:
            return ()
        return tuple(map(parse_namespace, await self.list_objects("namespaces")))

    async def list_users(self, volume: Volume) -> list[VolumeUser]:
        """Return the pods on the cluster's nodes that use a volume."""
        users = parse_users(await self.list_objects("pods", volume.namespace), volume.claim)
        return [user for user in users if user.node in self.members]

    async def list_stranded_users(self, volume: Volume) -> list[VolumeUser]:
        """Return the pods that Kubernetes still lists on a volume's node, although that node has left the cluster."""
        if volume.node in ("", *self.members):
            return []
        nodes = (item for item in await self.list_objects("nodes") if item["metadata"]["name"] == volume.node)
        if any(find_condition(item["status"], "Ready").get("status") in ("True", "False") for item in nodes):
            return []  # A restored controller does not know a node that joined after its backup.
        users = parse_users(await self.list_objects("pods", volume.namespace), volume.claim)
        return [user for user in users if user.node == volume.node]

    async def read_mark(self, volume: Volume) -> str:
        """Return the present mark of a project's volume."""
        claim = await self.request("GET", get_claim_path(volume.claim)) if volume.project else {}
        return replace(volume, annotations=tuple(get_annotations(claim).items())).mark

    async def read_readiness(self, volume: Volume) -> dict[str, bool]:
        """Return whether each pod that uses a volume is ready, by NAMESPACE/NAME."""
        return parse_readiness(await self.list_objects("pods", volume.namespace), volume.claim, self.deps.clock.now())

    async def request(self, method: str, target: str, body: Object | None = None) -> Object:
        """Send a request to the Kubernetes API. The result is empty if the object does not exist."""
        request = volumes_pb2.KubernetesRequest(method=method, target=target, body=json.dumps(body) if body else "")

        async def send(node: Node) -> volumes_pb2.VolumeResult:
            instruction = session_pb2.Instruction(volume=volumes_pb2.VolumeCommand(request=request))
            result = (await self.deps.instructions.execute(node.id, instruction, STEP_TIMEOUT_SECONDS)).volume
            if result.code in (0, 401, 408, 409, 429) or result.code >= 500:
                raise Unreachable(f"The API server failed: {result.output}.", "Run `fairlead status`.")
            return result

        result = await self._use_apiserver(send)
        if result.code == 404 and method != "POST":
            return {}
        if result.code >= 300:
            raise Refused(f"Kubernetes rejected the request: {result.output}.", "Fix the cause, and try again.")
        return dict(json.loads(result.output))

    async def _use_apiserver(self, work: Callable[[Node], Awaitable[T]]) -> T:
        name, fleet = self.state.cluster.name, self.state.fleet
        claims = (
            claim for claim in fleet.list_claims(name) if claim.has_etcd_member and claim.node_id in fleet.reachable
        )
        try:
            return await run_with_failover(
                name, [Member(fleet.get_node(claim.node_id), True) for claim in claims], work
            )
        except Refused as error:
            raise Unreachable(error.message, error.next_step) from None
