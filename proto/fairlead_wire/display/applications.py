"""Describes sites, workloads and off-site backups in the same words for the CLI and the dashboard."""

from __future__ import annotations

from fairlead.api.v1 import applications_pb2
from fairlead_wire.display.formatting import format_time_ago, format_time_until, to_epoch_seconds

_DATA_NAMES = {
    "volumes": "Volumes",
    "etcd": "Kubernetes objects",
    "controller": "Controller (specs and keys)",
    "images": "Images",
}


def describe_state(state: applications_pb2.ApplicationState.ValueType) -> str:
    """Return the state of a site or a workload as one word, such as "up"."""
    if state not in applications_pb2.ApplicationState.values():
        return "unknown"
    return applications_pb2.ApplicationState.Name(state).removeprefix("APPLICATION_STATE_").lower()


def describe_pods(item: applications_pb2.Site | applications_pb2.Workload) -> str:
    """Return the ready and desired pods, such as "2/3"."""
    return f"{item.ready_pods}/{item.desired_pods}"


def describe_requests(site: applications_pb2.Site) -> str:
    """Return a site's recent requests and server errors, such as "9 requests in 5 min, 3 with 5xx", or ""."""
    if not site.recent_requests.measured:
        return ""
    requests = site.recent_requests
    noun = "request" if requests.total == 1 else "requests"
    return f"{requests.total} {noun} in {requests.minutes} min, {requests.server_errors} with 5xx"


def describe_outdated_report(summary: applications_pb2.ApplicationSummary, cluster: str, now: float) -> str:
    """Return a sentence with the age of a cluster's summary, or "" if the summary is current."""
    if not summary.HasField("outdated_report_time"):
        return ""
    age = format_time_ago(summary.outdated_report_time, now)
    return f"The sites and workloads of cluster {cluster} may be outdated. They were last read {age}."


def describe_certificate(site: applications_pb2.Site, now: float) -> str:
    """Return when a site's certificate expires, such as "expires in 60 d"."""
    if not site.HasField("certificate_expire_time"):
        return "none"
    if to_epoch_seconds(site.certificate_expire_time) <= now:
        return f"expired {format_time_ago(site.certificate_expire_time, now)}"
    return f"expires {format_time_until(site.certificate_expire_time, now)}"


def describe_data(backup: applications_pb2.OffSiteBackup) -> str:
    """Return the name of the data that a backup contains."""
    return _DATA_NAMES.get(backup.kind, backup.kind)


def describe_off_site_backup(backup: applications_pb2.OffSiteBackup, now: float) -> str:
    """Return the age of an off-site backup, with anything that it leaves unprotected."""
    if backup.state == applications_pb2.OFF_SITE_BACKUP_STATE_NO_STORAGE:
        return "none (no S3 storage)"
    has_backup = backup.HasField("backup_time")
    notes = []
    if backup.kind == "volumes" and backup.state == applications_pb2.OFF_SITE_BACKUP_STATE_SCHEDULED:
        notes += [] if backup.total_items else ["no volumes yet"]
    if has_backup and backup.backed_up_items < backup.total_items:
        notes.append(f"only {backup.backed_up_items} of {backup.total_items}")
    if backup.state == applications_pb2.OFF_SITE_BACKUP_STATE_NOT_SCHEDULED:
        notes.append("not scheduled")
    age = format_time_ago(backup.backup_time, now) if has_backup else "none"
    return f"{age} ({', '.join(notes)})" if notes else age
