"""Turns an agent's report about Ingresses that Traefik cannot distinguish into warnings."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.status.cordons import find_cluster_condition
from fairlead_wire.kubernetes.ingress_keys import REMEDY
from fairlead_wire.protocol.conditions import INGRESS_COLLISIONS


def list_collision_warnings(state: ClusterState) -> Iterator[Concern]:
    """Yield a warning for each reported collision between Ingresses. The cluster stays ready."""
    for description in find_cluster_condition(state, INGRESS_COLLISIONS).splitlines():
        yield Concern((), INGRESS_COLLISIONS, description, cure=REMEDY, warning=True)
