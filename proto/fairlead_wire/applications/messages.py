"""Converts a report of applications to the messages of the public API."""

from __future__ import annotations

from google.protobuf.timestamp_pb2 import Timestamp

from fairlead.api.v1 import applications_pb2
from fairlead_wire.applications.wording import describe_cause
from fairlead_wire.protocol.applications import TRAFFIC_MINUTES, ApplicationReport, AppReport, AppState, TenantReport

MAX_LISTED = 100
"""One response can have the summaries of many clusters."""
_MAX_COUNT = 2**31 - 1


def build_summary_message(
    report: ApplicationReport | TenantReport, outdated_report_at: float = 0.0
) -> applications_pb2.ApplicationSummary:
    """Return the API message of a report. `outdated_report_at` is the report's Unix time, if it is outdated."""
    return applications_pb2.ApplicationSummary(
        sites=map(_build_site, report.sites[:MAX_LISTED]),
        total_sites=report.total_sites,
        failing_sites=report.failing_sites,
        unready_workloads=map(_build_workload, report.workloads[:MAX_LISTED]),
        total_workloads=report.total_workloads,
        total_unready_workloads=report.total_unready_workloads,
        failed_cron_jobs=map(_build_workload, report.failed_cron_jobs[:MAX_LISTED]),
        outdated_report_time=_convert_time(outdated_report_at),
    )


def _build_site(site: AppReport) -> applications_pb2.Site:
    message = applications_pb2.Site(
        hostname=site.name,
        state=_convert_state(AppState.DEGRADED if site.has_server_errors else site.state),
        ready_pods=site.ready_pods,
        desired_pods=site.desired_pods,
        certificate_expire_time=_convert_time(site.certificate_expires_at),
        problem=describe_cause(site.diagnosis),
        unprobed_workload=site.unprobed_workload,
    )
    if site.traffic.is_measured:
        message.recent_requests.measured = True
        message.recent_requests.minutes = TRAFFIC_MINUTES
        message.recent_requests.total = min(site.traffic.requests, _MAX_COUNT)
        message.recent_requests.server_errors = min(site.traffic.errors, _MAX_COUNT)
    return message


def _build_workload(workload: AppReport) -> applications_pb2.Workload:
    return applications_pb2.Workload(
        kind=workload.kind,
        name=workload.name,
        state=_convert_state(workload.state),
        ready_pods=workload.ready_pods,
        desired_pods=workload.desired_pods,
        problem=describe_cause(workload.diagnosis),
    )


def _convert_time(seconds: float) -> Timestamp | None:
    return Timestamp(seconds=int(seconds)) if seconds else None


def _convert_state(state: AppState) -> applications_pb2.ApplicationState.ValueType:
    return applications_pb2.ApplicationState.Value(f"APPLICATION_STATE_{state.name}")
