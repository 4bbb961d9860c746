"""Renders the Prometheus metrics and alerting rules as a Markdown page."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

import yaml
from prometheus_client import Metric

from fairlead.api.v1.fleet_ca_pb2 import FleetCa
from fairlead_controller.api.views import controller_metrics, metrics
from fairlead_controller.api.views.credentials import collect_credential_metrics
from fairlead_controller.concurrency.loop_lag import LoopLagMonitor
from fairlead_controller.model.backups.node_backups import NodeBackupStatus
from fairlead_controller.model.controllers import HighAvailabilityStatus
from fairlead_controller.model.disk_usage import ControllerBackupStatus, ControllerDisk
from fairlead_controller.process.leadership.health import HealthChecks, build_health_metrics
from fairlead_wire.display.fleet_summary import FleetSummary
from reference_pages.markdown import escape_text, format_table

RULES = Path(__file__).resolve().parents[1] / "monitoring" / "fairlead-alerts.yaml"
PAGE = """\
# Prometheus metrics and alerts

To collect these metrics and load the alerts, [configure Prometheus](monitoring.md#configure-prometheus).
Names that end in `_total` are counters. The other metrics are gauges.

## Clusters, nodes and volumes

{fleet}

## Controller

These metrics and the standard `process_*` metrics require a token that is not limited to clusters.

{controller}

## Health port

With `--health-port`, the leader and each standby serve these metrics and their own `process_*` metrics.

{health}

## Alerts

An alert fires once its condition has lasted for the delay. `fairlead fleet files fairlead-alerts.yaml` prints the
conditions.

{alerts}
"""


def render_metric_reference() -> str:
    """Return the page, by collecting the metrics of an empty fleet that has S3 storage and a replicated database."""
    controller = (
        *metrics.collect_controller_metrics(ControllerDisk(), {}, {}, ControllerBackupStatus(is_configured=True), None),
        *controller_metrics.collect_node_backup_metrics(NodeBackupStatus()),
        *controller_metrics.collect_fleet_ca_metrics(FleetCa()),
        *collect_credential_metrics((), 0),
        *controller_metrics.collect_availability_metrics(HighAvailabilityStatus(is_synchronous=True)),
        *controller_metrics.collect_loop_metrics(LoopLagMonitor()),
        *controller_metrics.collect_limit_metrics({}),
    )
    alerts = (
        (f"`{rule['alert']}`", rule["labels"]["severity"], rule["for"], _format_summary(rule["annotations"]["summary"]))
        for group in yaml.safe_load(RULES.read_text(encoding="utf-8"))["groups"]
        for rule in group["rules"]
    )
    return PAGE.format(
        fleet=_format_metrics(metrics.collect_fleet_metrics(FleetSummary(), {}, {})),
        controller=_format_metrics(controller),
        health=_format_metrics(build_health_metrics(HealthChecks(lambda: True, lambda: True)).collect()),
        alerts=format_table(("Alert", "Severity", "Delay", "Summary"), alerts),
    )


def _format_metrics(families: Iterable[Metric]) -> str:
    rows = (
        (
            f"`{family.name}{'_total' if family.type == 'counter' else ''}`",
            # A family without samples has no public list of its labels.
            ", ".join(f"`{label}`" for label in getattr(family, "_labelnames", ())),
            escape_text(family.documentation),
        )
        for family in families
    )
    return format_table(("Metric", "Labels", "Description"), sorted(rows))


def _format_summary(template: str) -> str:
    """Replace each template expression with the uppercase name of its variable."""
    return escape_text(re.sub(r"\{\{.*?\$(?:labels\.)?(\w+).*?\}\}", lambda match: f"`{match[1].upper()}`", template))
