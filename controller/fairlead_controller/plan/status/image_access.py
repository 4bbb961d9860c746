"""Warns about registries that serve the fleet's images to other clients than enrolled nodes."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.concern import Concern
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.status.facts import FleetFacts


def check_seeds(facts: FleetFacts) -> Iterator[Concern]:
    """Warn about seeds that can serve the fleet's images to users or removed nodes."""
    names = sorted(node.name for node in facts.nodes if node.id in facts.unrestricted_seed_ids)
    if names:
        yield Concern(
            tuple(names),
            "seed-access",
            f"Users or removed nodes may be able to download every image from port 7073 of {join_names(names)}.",
            "The agent or the image fairlead/registry of the seed (image cache) is from Fairlead 0.5.0 or earlier.",
            "Run `fairlead install HOST --upgrade`. After a manual upgrade, run `fairlead images bundle import FILE` "
            "with a bundle of this version, then `fairlead fleet agents upgrade`.",
        )


def check_registry(facts: FleetFacts) -> Iterator[Concern]:
    """Warn if the controller's registry program serves the fleet's images to users and removed nodes."""
    if facts.unrestricted_registry_program:
        yield Concern(
            (),
            "registry-access",
            "Users and removed nodes can download every image from the fleet's registry.",
            f"The registry program {facts.unrestricted_registry_program} is not from this version of Fairlead.",
            "Replace the program with /bin/registry from the image fairlead/registry, and restart the controller.",
        )
