"""Routes the objects of an assignment to Kubernetes, or to the handlers of pseudo-objects such as node drains."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from fairlead_agent.effects import ApplyResult, ObjectApplier
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.object_targets import decode_target


class PseudoObjectApplier(Protocol):
    """Applies objects that are not Kubernetes resources, such as etcd membership changes and drains."""

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        """Take the next step of the action that a pseudo-object requests, such as a node drain."""


class PseudoObjectRemover(Protocol):
    """Undoes an action that is assigned like a Kubernetes object but is not one, such as a node drain."""

    async def remove(self, path: str) -> ApplyResult:
        """Undo the pseudo-object at this path, for example by uncordoning a drained node."""


class ObjectRouter:
    """Routes assigned objects to Kubernetes or to handlers such as node drains, as `effects.ObjectApplier`.

    `appliers` and `removers` are keyed by the `kind` of a target's type.
    """

    def __init__(
        self,
        kubernetes: ObjectApplier,
        appliers: Mapping[str, PseudoObjectApplier],
        removers: Mapping[str, PseudoObjectRemover] | None = None,
    ) -> None:
        self._kubernetes = kubernetes
        self._appliers = appliers
        self._removers = removers or {}

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        """Apply a Kubernetes object, or a pseudo-object such as a node drain."""
        return await self._appliers.get(spec.target.kind, self._kubernetes).apply(spec)

    async def remove(self, path: str) -> ApplyResult:
        """Delete a Kubernetes object, or undo a pseudo-object such as a node drain, depending on its path."""
        target = decode_target(path.lstrip("/"))  # the path of a drain is its name
        return await self._removers.get(target.kind, self._kubernetes).remove(path)

    async def prune(self, path: str) -> ApplyResult:
        """Prune a Kubernetes object that was dropped from the manifests."""
        return await self._kubernetes.prune(path)
