"""Assesses each hostname: its routes, their Services and its certificate."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import NamedTuple

from fairlead_wire.applications.backends import Backend, BackendTracer
from fairlead_wire.applications.certificates import TlsSecret, list_covering_names
from fairlead_wire.applications.fields import MAX_LISTED, format_list
from fairlead_wire.applications.objects import ClusterObjects, Route, Rule, WorkloadKey
from fairlead_wire.applications.pod_diagnosis import FAILURE_SECONDS, PROGRESS_SECONDS
from fairlead_wire.applications.workloads import SCALED_TO_ZERO
from fairlead_wire.kubernetes.ingress_keys import INGRESS_CLASS
from fairlead_wire.protocol.applications import ANY_HOST, SITE, AppReport, AppState, Diagnosis, SummaryRequest

MAX_EXPIRY_NOTICE_SECONDS = 14 * 86_400
MAX_INT32 = 2**31 - 1
_ENTRY_POINTS = ("web", "websecure")
_REGULAR_EXPRESSION = re.compile(r"[()*$^|\[]")
_TRAEFIK_CODES = ("external-name-denied", "network-policy-blocks")
_ENABLE_INGRESS = "Add `ingress: {hostPorts: true}` under spec.addons, and run `fairlead apply`."


class _Link(NamedTuple):
    """One rule of a site, with its result."""

    route: Route
    rule: Rule
    backend: Backend
    diagnosis: Diagnosis | None


def _find_ingress_outage(objects: ClusterObjects) -> Diagnosis | None:
    pods = objects.ingress_pods
    if not pods or any(pod.trouble is None for pod in pods):
        return None
    since = min(pod.trouble.since for pod in pods if pod.trouble)
    fact = "no pod of the ingress add-on is ready"
    return Diagnosis("ingress-not-ready", (fact,), "Run `fairlead why`.", since, since + FAILURE_SECONDS)


class SiteAssessor:
    """Assesses the sites of a cluster at the Unix time `now`."""

    def __init__(
        self, objects: ClusterObjects, workloads: Mapping[WorkloadKey, AppReport], request: SummaryRequest, now: float
    ) -> None:
        self._objects = objects
        self._workloads = workloads
        self._request = request
        self._now = now
        self.tracer = BackendTracer(objects, workloads, request)
        self._ingress_outage = _find_ingress_outage(objects)
        self.rules: dict[str, list[tuple[Route, Rule]]] = defaultdict(list)
        for route in objects.routes:
            for rule in route.rules:
                self.rules[rule.host].append((route, rule))
        # Traefik selects a certificate by hostname, from the Secrets of all routes.
        self._certificates: dict[str, TlsSecret] = {}
        for secret in sorted(filter(None, objects.secrets.values()), key=lambda secret: secret.expires_at):
            self._certificates |= dict.fromkeys(secret.names, secret)

    def assess(self, host: str, with_notes: bool = False) -> AppReport:
        """Return the state of a site, with its first broken link."""
        links = [self._follow(route, rule) for route, rule in self.rules[host]]
        backends = {link.rule.service: link.backend for link in links}.values()
        workloads = {key for backend in backends for key in backend.workloads}
        # Traefik prefers the exact name to a wildcard, even if that certificate has expired.
        certificate = next(filter(None, map(self._certificates.get, list_covering_names(host))), None)
        broken = [link.diagnosis for link in links if link.diagnosis]
        tls_problems = (self._check_certificate(link.route, host, certificate) for link in links)
        problems = [*broken, *filter(None, tls_problems)]
        diagnosis = min(
            problems, key=lambda item: (item.due_at > self._now, item.code == SCALED_TO_ZERO), default=Diagnosis()
        )
        is_served = len(broken) < len(links)
        if not problems or (diagnosis.code == SCALED_TO_ZERO and is_served):
            state, diagnosis = AppState.UP, Diagnosis()
        elif diagnosis.due_at <= self._now:
            state = AppState.DEGRADED if is_served else AppState.DOWN
        else:
            state = AppState.STOPPED if diagnosis.code == SCALED_TO_ZERO else AppState.STARTING
        pod_sets = [backend.ready_pods for backend in backends]
        ready = len(pod_sets[0] if len(pod_sets) == 1 else frozenset().union(*pod_sets))
        return AppReport(
            SITE,
            host,
            state,
            ready,
            min(sum(self._workloads[key].desired_pods for key in workloads), MAX_INT32) or ready,
            diagnosis,
            certificate.expires_at if certificate else 0.0,
            tuple(self._list_notes(links, diagnosis)) if with_notes else (),
        )

    def _follow(self, route: Route, rule: Rule) -> _Link:
        backend = self.tracer.trace(rule.service, rule.port)
        diagnosis = backend.diagnosis
        if diagnosis and diagnosis.code in _TRAEFIK_CODES and self._has_other_controller(route):
            diagnosis = None
        if diagnosis:
            diagnosis = diagnosis.add_effect(f"{route} cannot serve {rule.path}")
        if diagnosis := self._check_route(route, rule) or diagnosis:
            # The objects of an application are created in any order.
            diagnosis = replace(diagnosis, due_at=max(diagnosis.due_at, route.created_at + FAILURE_SECONDS))
        return _Link(route, rule, backend, diagnosis)

    def _has_other_controller(self, route: Route) -> bool:
        """Return whether the user may run the route's controller, whose settings are unknown."""
        if route.has_other_gateway:
            return True
        if route.class_name in ("", INGRESS_CLASS):
            return not (self._request.has_ingress or self._objects.ingress_pods)
        return route.class_name in self._objects.classes

    def _check_route(self, route: Route, rule: Rule) -> Diagnosis | None:
        """Return why the ingress controller ignores a route."""
        if route.rejection:
            fix = "Check its parentRefs and hostnames. A Service in another namespace needs a ReferenceGrant."
            return Diagnosis("route-rejected", (f"{route} is not accepted", route.rejection), fix)
        if route.kind != "Ingress":
            return None
        classes = self._objects.classes
        if not classes and not self._request.has_ingress and self._request.knows_addons:
            return Diagnosis("no-ingress-controller", (f"no ingress controller serves {route}",), _ENABLE_INGRESS)
        if route.class_name and route.class_name not in classes:
            fact = f"{route} has the class {route.class_name}, which no ingress controller serves"
            fix = f"Set ingressClassName to {format_list(classes)}." if classes else _ENABLE_INGRESS
            return Diagnosis("ingress-class-unknown", (fact,), fix)
        if self._has_other_controller(route):
            return None
        if self._ingress_outage:
            return self._ingress_outage
        if not self._request.knows_addons:
            return None
        if unknown := [name for name in route.middlewares if name not in self._request.middlewares]:
            fix = (
                f"Use one of these in its router.middlewares annotation: {format_list(self._request.middlewares)}. "
                "Define others in spec.addons.ingress, because Traefik's Middleware resource is not installed."
            )
            return Diagnosis("middleware-unknown", (f"{route} uses the unknown middleware {unknown[0]}",), fix)
        if route.entry_points and not {*route.entry_points} & {*_ENTRY_POINTS}:
            fact = f"{route} uses the unknown entry point {route.entry_points[0]}"
            return Diagnosis(
                "entry-point-unknown", (fact,), "Use web or websecure in its router.entrypoints annotation."
            )
        if _REGULAR_EXPRESSION.search(rule.path) and not route.has_own_matcher:
            fact = f"the path {rule.path} of {route} is a pattern, which Traefik compares as plain text"
            return Diagnosis("path-is-pattern", (fact,), "Use a plain path with `pathType: Prefix`.")
        return None

    def _check_certificate(self, route: Route, host: str, served: TlsSecret | None) -> Diagnosis | None:
        """Return the problem of a route's own certificate. The ACME issuer reports on its certificates."""
        names = [route.tls[name] for name in (*list_covering_names(host), ANY_HOST) if name in route.tls]
        key = (route.key[0], names[0] if names else "")
        subject = f"Secret {'/'.join(key)}"
        create = f"`kubectl -n {key[0]} create secret tls {key[1]} --cert=FILE --key=FILE`"
        replace_fix = f"Delete the Secret, and run {create}."
        if route.uses_cert_manager:
            replace_fix = f"Check that cert-manager is installed, and run `kubectl -n {key[0]} describe certificates`."
        if served:
            expiry = f"{datetime.fromtimestamp(served.expires_at, UTC):%Y-%m-%d %H:%M} UTC"
            fix = replace_fix if names else "Renew the certificate. See docs/reference/https.md."
            if served.expires_at <= self._now:
                return Diagnosis("certificate-expired", (f"its certificate expired on {expiry}",), fix)
            notice = min(MAX_EXPIRY_NOTICE_SECONDS, (served.expires_at - served.begins_at) / 5)
            if names and served.expires_at - notice <= self._now:
                return Diagnosis("certificate-expiring", (f"its certificate expires on {expiry}",), fix)
            return None
        if key not in self._objects.secrets or host == ANY_HOST:
            return None
        secret = self._objects.secrets[key]
        if secret is None:
            code, cause = "tls-secret-missing", f"{subject}, which {route} names, does not exist"
            if not route.uses_cert_manager:
                replace_fix = f"Run {create}."
            replace_fix += " For an automatic certificate, remove the `tls` section. See docs/reference/https.md."
        elif secret.error:
            code, cause = "tls-secret-invalid", f"{subject} {secret.error}"
        else:
            code, cause = "certificate-mismatch", f"the certificate in {subject} is for {format_list(secret.names)}"
        due_at = route.created_at + (PROGRESS_SECONDS if route.uses_cert_manager else FAILURE_SECONDS)
        return Diagnosis(code, ("its visitors get a certificate error", cause), replace_fix, due_at=due_at)

    def _list_notes(self, links: Sequence[_Link], diagnosis: Diagnosis) -> Iterator[str]:
        """Yield the routes that work, and what else could explain a visitor's error."""
        for route, rule, backend, _ in [link for link in links if not link.diagnosis][:MAX_LISTED]:
            yield f"{route} sends {rule.path} through Service {'/'.join(rule.service)} to {backend.description}."
        if not diagnosis.code and all(link.rule.path != "/" for link in links):
            yield f"Only these paths have a route, and others return 404: {format_list(x.rule.path for x in links)}."
            yield "The application gets the whole path, because no prefix is removed."
        first_by_path: dict[str, _Link] = {}
        for link in links:
            first = first_by_path.setdefault(link.rule.path, link)
            if first.route.key != link.route.key and first.rule.service != link.rule.service:
                yield f"{first.route} and {link.route} both claim {link.rule.path}, so only one of them gets requests."
                break
        if middlewares := [name for link in links for name in link.route.middlewares if not link.diagnosis]:
            yield f"These middlewares can reject a visitor: {format_list(middlewares)}."
        namespaces = {link.rule.service[0] for link in links}
        failing = (
            report.title
            for key, report in sorted(self._workloads.items())
            if key.namespace in namespaces and report.diagnosis.workload not in ("", diagnosis.workload)
        )
        if (names := format_list(failing)) != "none":
            yield f"These workloads in its namespace are not ready: {names}. Run `fairlead why NAMESPACE/NAME`."
