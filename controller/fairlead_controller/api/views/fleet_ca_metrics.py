"""Builds the Prometheus metrics of the fleet CA and its rotation."""

from __future__ import annotations

from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.fleet_ca import read_fleet_ca_summary
from fairlead_wire.display.fleet_ca import format_phase, is_rotating
from fairlead_wire.display.formatting import to_epoch_seconds


async def collect_fleet_ca_metrics(deps: ApiDependencies) -> list[Metric]:
    """Return the expiry of the fleet CA, the phase of its rotation, and the number of dependents."""
    ca = await deps.store.read(lambda repositories: read_fleet_ca_summary(repositories, deps.clock.now()))
    phase = GaugeMetricFamily(
        "fairlead_fleet_ca_rotation_phase",
        "1 for the current phase of an unfinished fleet CA rotation. Absent if there is none.",
        labels=["phase", "state"],
    )
    if is_rotating(ca):
        phase.add_metric([format_phase(ca.rotation), "paused" if ca.rotation.paused else "running"], 1)
    return [
        GaugeMetricFamily(
            "fairlead_fleet_ca_expiry_timestamp_seconds",
            "Unix time at which the fleet CA expires.",
            to_epoch_seconds(ca.expire_time),
        ),
        phase,
        GaugeMetricFamily(
            "fairlead_fleet_ca_dependents",
            "Number of nodes, users, join tokens and invitations that depend on the CA that the latest rotation drops.",
            ca.rotation.dependent_count,
        ),
    ]
