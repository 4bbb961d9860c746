"""Turns an agent's report about Ingresses that Traefik cannot distinguish into warnings."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.status.cordons import find_cluster_condition
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_wire.kubernetes.ingress_keys import REMEDY
from fairlead_wire.protocol.conditions import INGRESS_COLLISIONS


def check_collisions(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about Ingresses that the ingress controller cannot distinguish."""
    for description in find_cluster_condition(facts.state, INGRESS_COLLISIONS).splitlines():
        yield Concern((), INGRESS_COLLISIONS, description, cure=REMEDY, identity=description)
