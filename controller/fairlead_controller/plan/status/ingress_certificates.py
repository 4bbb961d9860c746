"""Turns the ACME issuer's report into warnings about the certificates and DNS records of Ingresses."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime

from fairlead_controller.model.addons import get_acme_settings
from fairlead_controller.model.concern import Concern, count_unlisted
from fairlead_controller.plan.status.cordons import find_cluster_condition
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_wire.protocol import acme
from fairlead_wire.protocol.acme import CertificateProblem, ProblemReason

HTTPS = "https"
"""The subject of these warnings."""
_LOGS = f"Run `kubectl -n {acme.NAMESPACE} logs deployment/acme-issuer` for details."
_POINT_TO_INGRESS = (
    "Point its A records only to the public addresses of this cluster's ingress. Delete its AAAA records, unless the "
    "cluster has dual stack and they also point to the ingress."
)
_OPT_OUT = "If it needs no certificate, run `kubectl -n {namespace} annotate ingress {name} fairlead.dev/acme=false`."
_OPEN_PORT = "Check that its DNS records point to this cluster's ingress, and that port 80 is open to the ACME server."
_RETRY = (
    f"To retry at once, run `kubectl -n {acme.NAMESPACE} annotate --overwrite secret {{host}} "
    "fairlead.dev/acme-retry=true`."
)
_USE_WILDCARD = "For more hostnames, use a wildcard certificate from cert-manager."
_REMEDIES: Mapping[str, str] = {
    ProblemReason.NO_DNS_RECORD: f"Create a record with the public address of this cluster's ingress. {_OPT_OUT}",
    ProblemReason.WRONG_DNS_RECORD: f"{_POINT_TO_INGRESS} {_OPT_OUT}",
    ProblemReason.UNREACHABLE: _OPEN_PORT,
    ProblemReason.VALIDATION_FAILED: f"{_OPEN_PORT} Also check its CAA records. {_RETRY}",
    ProblemReason.ROUTE_NOT_READY: (
        f"Check that Traefik runs, and that no NetworkPolicy blocks traffic to or from namespace {acme.NAMESPACE}."
    ),
    ProblemReason.RATE_LIMITED: (
        f"Wait for the rate limit to end. If the ACME server has paused this hostname, open the URL in the log. {_LOGS}"
    ),
    ProblemReason.REJECTED: f"Check the hostname and spec.addons.ingress.acme. {_OPT_OUT}",
    ProblemReason.SERVER_ERROR: "Check spec.addons.ingress.acme, and that pods can connect to the ACME server.",
    ProblemReason.LIMIT_REACHED: _USE_WILDCARD,
    ProblemReason.TOO_MANY_HOSTNAMES: _USE_WILDCARD,
    ProblemReason.NO_IPV6: (
        "Delete its AAAA records. If a CDN or load balancer serves them, run `kubectl -n {namespace} annotate ingress "
        "{name} fairlead.dev/ipv6-proxy=true`."
    ),
    ProblemReason.NOT_SERVED: (
        "Run `kubectl get ingress,gateway -A`, and remove the other TLS Secret whose certificate has this hostname."
    ),
}


def check_certificates(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about each Ingress hostname that has a problem with its automatic certificate or its DNS records."""
    state = facts.state
    if get_acme_settings(state.cluster.spec.spec) is None:
        return
    report = acme.parse_report(find_cluster_condition(state, acme.CONDITION))
    yield from map(_build_warning, report.problems)
    if (omitted := report.total - len(report.problems)) > 0:
        command = f"kubectl -n {acme.NAMESPACE} describe configmap {acme.STATUS_CONFIG_MAP}"
        reason = f"More hostnames have a problem with their certificate or DNS records ({omitted})."
        yield count_unlisted(Concern((), HTTPS, reason, cure=f"Run `{command}` to list them."), omitted)


def _build_warning(problem: CertificateProblem) -> Concern:
    subject = f"{problem.host} (Ingress {problem.ingress})"
    if problem.expires:
        reason = f"The certificate for {subject} could not be renewed (expiry: {_format_time(problem.expires)})."
    elif problem.reason == ProblemReason.NO_IPV6:
        reason = f"Visitors cannot reach {subject} over IPv6."
    elif problem.reason == ProblemReason.NOT_SERVED:
        reason = f"The certificate for {subject} is not served."
    else:
        reason = f"{subject} has no certificate."
    kind = "address" if problem.reason == ProblemReason.NO_IPV6 else "certificate"
    namespace, _, name = problem.ingress.partition("/")
    remedy = _REMEDIES.get(problem.reason, _LOGS).format(namespace=namespace, name=name, host=problem.host)
    if problem.retry:
        remedy += f" The next attempt is at {_format_time(problem.retry)}."
    return Concern((), HTTPS, reason, problem.detail, remedy, identity=f"{problem.host} {kind}")


def _format_time(unix_time: int) -> str:
    return f"{datetime.fromtimestamp(unix_time, UTC):%Y-%m-%d %H:%M} UTC"
