"""Decides whether a node could run a pod, from its labels and taints. Free resources are not compared."""

from __future__ import annotations

from typing import NamedTuple

from fairlead_wire.applications.fields import Document
from fairlead_wire.applications.node_state import AUTOMATIC_TAINT_PREFIX, NodeState, Toleration, read_tolerations
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_NODE_VOLUMES = ("persistentVolumeClaim", "hostPath")


class Placement(NamedTuple):
    """A pod's nodeSelector and its tolerations."""

    selector: tuple[tuple[str, str], ...] = ()
    tolerations: tuple[Toleration, ...] = ()

    def allows(self, node: NodeState) -> bool:
        """Return whether the node has the labels, and only tolerated taints."""
        has_labels = all(node.labels.get(key) == value for key, value in self.selector)
        return has_labels and not node.list_untolerated(self.tolerations)


_ANY_NODE = Placement()


def read_placement(spec: Document) -> Placement | None:
    """Return the limits in a pod's spec, or None if a volume or an affinity can tie the pod to its node."""
    has_volume = any(kind in volume for volume in get_list(spec, "volumes") for kind in _NODE_VOLUMES)
    has_affinity = any(get_field(spec, "affinity", kind, _REQUIRED) for kind in ("nodeAffinity", "podAffinity"))
    if has_volume or has_affinity:
        return None
    # Every pod tolerates some automatic taints, but no new pod belongs on such a node.
    tolerations = (item for item in read_tolerations(spec) if not item.key.startswith(AUTOMATIC_TAINT_PREFIX))
    placement = Placement(tuple(get_map(spec, "nodeSelector").items()), tuple(tolerations))
    return _ANY_NODE if placement == _ANY_NODE else placement  # Most pods share this object.
