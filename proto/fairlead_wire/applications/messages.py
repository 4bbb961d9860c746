"""Converts a report of applications to the messages of the public API."""

from __future__ import annotations

from google.protobuf.timestamp_pb2 import Timestamp

from fairlead.api.v1 import applications_pb2
from fairlead_wire.applications.wording import describe_cause
from fairlead_wire.protocol.applications import ApplicationReport, AppState, TenantReport


def build_summary_message(report: ApplicationReport | TenantReport) -> applications_pb2.ApplicationSummary:
    """Return the API message of a report."""
    sites = (
        applications_pb2.Site(
            hostname=site.name,
            state=_convert_state(site.state),
            ready_pods=site.ready_pods,
            desired_pods=site.desired_pods,
            certificate_expire_time=Timestamp(seconds=int(expiry)) if (expiry := site.certificate_expires_at) else None,
            problem=describe_cause(site.diagnosis),
        )
        for site in report.sites
    )
    workloads = (
        applications_pb2.Workload(
            kind=workload.kind,
            name=workload.name,
            state=_convert_state(workload.state),
            ready_pods=workload.ready_pods,
            desired_pods=workload.desired_pods,
            problem=describe_cause(workload.diagnosis),
        )
        for workload in report.workloads
    )
    return applications_pb2.ApplicationSummary(
        sites=sites,
        total_sites=report.total_sites,
        failing_sites=report.failing_sites,
        unready_workloads=workloads,
        total_workloads=report.total_workloads,
        total_unready_workloads=report.total_unready_workloads,
    )


def _convert_state(state: AppState) -> applications_pb2.ApplicationState.ValueType:
    return applications_pb2.ApplicationState.Value(f"APPLICATION_STATE_{state.name}")
