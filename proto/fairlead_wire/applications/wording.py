"""Describes a site, a workload or a load balancer in sentences."""

from __future__ import annotations

from fairlead_wire.protocol.applications import CRON_JOB, SITE, TRAFFIC_MINUTES, AppReport, AppState, Diagnosis, Traffic

_CRON_JOB_HEADLINES = {AppState.DOWN: "The latest run of {} failed", AppState.STOPPED: "{} is suspended"}


def describe_headline(report: AppReport) -> str:
    """Return the state of a site, a workload or a load balancer as a sentence without a final period."""
    if report.kind == "Service":
        return f"LoadBalancer {report.title} has no address"
    if report.kind == CRON_JOB:
        return _CRON_JOB_HEADLINES.get(report.state, "{} is not failing").format(report.title)
    if report.has_server_errors and report.state is AppState.UP:
        return describe_server_errors(report)
    if report.kind == SITE:
        return f"{report.title} is {'not ready yet' if report.state is AppState.STARTING else report.state}"
    if report.state.is_failing and report.ready_pods >= report.desired_pods:
        return f"The rollout of {report.title} is stuck, while its old pods keep running"
    if report.diagnosis.facts and report.ready_pods >= report.desired_pods > 0:
        return f"The rollout of {report.title} is not complete yet"
    return f"{report.title} has {report.ready_pods} of {report.desired_pods} pods ready"


def describe_server_errors(site: AppReport) -> str:
    """Return that a site returns 5xx responses, as a sentence without a final period."""
    return f"{site.title} returns server errors"


def describe_requests(traffic: Traffic) -> str:
    """Return a site's recent requests and errors as a fact."""
    period = f"in the last {TRAFFIC_MINUTES} minutes"
    if traffic.requests:
        return f"{traffic.errors} of {traffic.requests} requests {period} got a 5xx status"
    if traffic.failing_since:
        return f"its latest requests got a 5xx status, and it had none {period}"
    return f"it had no requests {period}"


def describe_cause(diagnosis: Diagnosis) -> str:
    """Return the last two facts, which name the broken object and its cause, as one sentence."""
    text = ": ".join(diagnosis.facts[-2:])
    return f"{text[:1].upper()}{text[1:]}." if text else ""
