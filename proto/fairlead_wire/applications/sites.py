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
from fairlead_wire.applications.colocation import find_colocated_workloads
from fairlead_wire.applications.fields import MAX_LISTED, format_list
from fairlead_wire.applications.objects import ClusterObjects, Route, Rule, WorkloadKey
from fairlead_wire.applications.pod_diagnosis import FAILURE_SECONDS, PROGRESS_SECONDS
from fairlead_wire.applications.wording import describe_requests
from fairlead_wire.applications.workloads import SCALED_TO_ZERO
from fairlead_wire.kubernetes.ingress_keys import INGRESS_CLASS
from fairlead_wire.protocol.applications import ANY_HOST, SITE, AppReport, AppState, Diagnosis, SummaryRequest, Traffic

MAX_EXPIRY_NOTICE_SECONDS = 14 * 86_400
MAX_LOCATED_PODS = 5
MAX_INT32 = 2**31 - 1
SERVER_ERRORS = "server-errors"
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


def _list_namespaces(links: Sequence[_Link]) -> tuple[str, ...]:
    return tuple(sorted({link.route.key[0] for link in links}))


class SiteAssessor:
    """Assesses the sites of a cluster at the Unix time `now`."""

    def __init__(
        self, objects: ClusterObjects, workloads: Mapping[WorkloadKey, AppReport], request: SummaryRequest, now: float
    ) -> None:
        self._objects = objects
        self._workloads = workloads
        self._request = request
        self._now = now
        self._pod_nodes = {pod.key: pod.node for pod in objects.pods}
        self.tracer = BackendTracer(objects, workloads, request)
        self._ingress_outage = _find_ingress_outage(objects)
        self._colocated = find_colocated_workloads(objects, now)
        self._traffic = {(item.host, item.namespace): item.traffic for item in request.traffic}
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
        # Traefik prefers the exact name to a wildcard, even if that certificate has expired.
        certificate = next(filter(None, map(self._certificates.get, list_covering_names(host))), None)
        broken = [link.diagnosis for link in links if link.diagnosis]
        tls_problems = (self._check_certificate(link.route, host, certificate) for link in links)
        state, diagnosis = self._decide_state(
            [*broken, *filter(None, tls_problems)], is_served=len(broken) < len(links)
        )
        ready, desired = self._count_pods(links)
        expires_at = certificate.expires_at if certificate else 0.0
        traffic = self._sum_traffic(host, links)
        if traffic.failing_since and state is AppState.UP:
            diagnosis = _explain_server_errors(links, traffic)
        notes = tuple(self._list_notes(links, diagnosis, traffic)) if with_notes else ()
        # The pods of a Service's other workloads can be on other nodes.
        sole = {key for link in links if len(link.backend.workloads) == 1 for key in link.backend.workloads}
        report = AppReport(SITE, host, state, ready, desired, diagnosis, expires_at, notes, traffic)
        nodes = self._list_nodes(links) if ready <= MAX_LOCATED_PODS else ()
        colocated = min(map(str, sole & self._colocated), default="")
        unprobed = min((str(key) for link in links for key in link.backend.unprobed_workloads), default="")
        namespaces = _list_namespaces(links)
        return replace(
            report, colocated_workload=colocated, nodes=nodes, unprobed_workload=unprobed, namespaces=namespaces
        )

    def _list_nodes(self, links: Sequence[_Link]) -> tuple[str, ...]:
        return tuple(sorted({self._pod_nodes[pod] for link in links for pod in link.backend.ready_pods}))

    def _sum_traffic(self, host: str, links: Sequence[_Link]) -> Traffic:
        """Return the requests of a site's routes. An unmeasured namespace does not hide the failure of another."""
        namespaces = {link.route.key[0] for link in links if not self._has_other_controller(link.route)}
        parts = [self._traffic.get((host, namespace), Traffic()) for namespace in namespaces]
        since = min((part.failing_since for part in parts if part.failing_since), default=0.0)
        is_complete = bool(parts) and all(part.is_measured for part in parts)
        if not (is_complete or since):
            return Traffic()
        return Traffic(True, sum(part.requests for part in parts), sum(part.errors for part in parts), since)

    def _decide_state(self, problems: Sequence[Diagnosis], is_served: bool) -> tuple[AppState, Diagnosis]:
        """Return a site's state, and the problem that explains it. `is_served` is whether any of its rules works."""
        if not problems:
            return AppState.UP, Diagnosis()
        diagnosis = min(problems, key=lambda item: (item.due_at > self._now, item.code == SCALED_TO_ZERO))
        is_stopped = diagnosis.code == SCALED_TO_ZERO
        if is_stopped and is_served:
            return AppState.UP, Diagnosis()
        if diagnosis.due_at <= self._now:
            return (AppState.DEGRADED if is_served else AppState.DOWN), diagnosis
        return (AppState.STOPPED if is_stopped else AppState.STARTING), diagnosis

    def _count_pods(self, links: Sequence[_Link]) -> tuple[int, int]:
        """Return the numbers of ready and desired pods behind a site's Services."""
        backends = {link.rule.service: link.backend for link in links}.values()
        pod_sets = [backend.ready_pods for backend in backends]
        ready = len(pod_sets[0] if len(pod_sets) == 1 else frozenset().union(*pod_sets))
        workloads = {key for backend in backends for key in backend.workloads}
        desired = min(sum(self._workloads[key].desired_pods for key in workloads), MAX_INT32)
        return ready, desired or ready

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
        if problem := self._check_ingress_class(route):
            return problem
        if self._has_other_controller(route):
            return None
        return self._ingress_outage or self._check_traefik_settings(route, rule)

    def _check_ingress_class(self, route: Route) -> Diagnosis | None:
        """Return why no ingress controller is responsible for an Ingress."""
        classes = self._objects.classes
        if not classes and not self._request.has_ingress and self._request.knows_addons:
            return Diagnosis("no-ingress-controller", (f"no ingress controller serves {route}",), _ENABLE_INGRESS)
        if route.class_name and route.class_name not in classes:
            fact = f"{route} has the class {route.class_name}, which no ingress controller serves"
            fix = f"Set ingressClassName to {format_list(classes)}." if classes else _ENABLE_INGRESS
            return Diagnosis("ingress-class-unknown", (fact,), fix)
        return None

    def _check_traefik_settings(self, route: Route, rule: Rule) -> Diagnosis | None:
        """Return the annotation or the path of an Ingress that does not work with the add-on's Traefik."""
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
        secret_name = next(
            (route.tls[name] for name in (*list_covering_names(host), ANY_HOST) if name in route.tls), ""
        )
        if served:
            return self._check_expiry(route, secret_name, served)
        key = (route.key[0], secret_name)
        if key not in self._objects.secrets or host == ANY_HOST:
            return None
        return _explain_unusable_secret(route, secret_name, self._objects.secrets[key])

    def _check_expiry(self, route: Route, secret_name: str, served: TlsSecret) -> Diagnosis | None:
        """Return a diagnosis if the certificate has expired or expires soon. `secret_name` is the route's, if any."""
        expiry = f"{datetime.fromtimestamp(served.expires_at, UTC):%Y-%m-%d %H:%M} UTC"
        fix = "Renew the certificate. See docs/reference/https.md."
        if secret_name:
            fix = _suggest_secret_fix(route, secret_name, exists=True)
        if served.expires_at <= self._now:
            return Diagnosis("certificate-expired", (f"its certificate expired on {expiry}",), fix)
        notice = min(MAX_EXPIRY_NOTICE_SECONDS, (served.expires_at - served.begins_at) / 5)
        if secret_name and served.expires_at - notice <= self._now:
            return Diagnosis("certificate-expiring", (f"its certificate expires on {expiry}",), fix)
        return None

    def _list_notes(self, links: Sequence[_Link], diagnosis: Diagnosis, traffic: Traffic) -> Iterator[str]:
        """Yield the routes that work, and what else could explain a visitor's error."""
        working = [link for link in links if not link.diagnosis]
        for route, rule, backend, _ in working[:MAX_LISTED]:
            yield f"{route} sends {rule.path} through Service {'/'.join(rule.service)} to {backend.description}."
        if traffic.is_measured and diagnosis.code != SERVER_ERRORS:
            yield f"{describe_requests(traffic).capitalize()}."
        if not diagnosis.code:
            yield from _describe_unrouted_paths(links)
        yield from _describe_path_conflict(links)
        if middlewares := [name for link in working for name in link.route.middlewares]:
            yield f"These middlewares can reject a visitor: {format_list(middlewares)}."
        yield from self._describe_other_workloads(links, diagnosis)

    def _describe_other_workloads(self, links: Sequence[_Link], diagnosis: Diagnosis) -> Iterator[str]:
        """Yield a note about the unready workloads in a site's namespaces that its diagnosis does not name."""
        namespaces = {link.rule.service[0] for link in links}
        failing = [
            report.title
            for key, report in sorted(self._workloads.items())
            if key.namespace in namespaces and report.diagnosis.workload not in ("", diagnosis.workload)
        ]
        if failing:
            names = format_list(failing)
            yield f"These workloads in its namespace are not ready: {names}. Run `fairlead why NAMESPACE/NAME`."


def _explain_server_errors(links: Sequence[_Link], traffic: Traffic) -> Diagnosis:
    """Return the problem of a site whose routes and pods look healthy, but whose requests keep failing."""
    workloads = sorted({key for link in links for key in link.backend.workloads})
    fix = "Read the application's log, and check the services that it depends on."
    if len(workloads) == 1 and workloads[0].kind in ("Deployment", "StatefulSet", "DaemonSet", "Pod"):
        namespace, name, kind = workloads[0]
        fix = f"Run `kubectl -n {namespace} logs {kind.lower()}/{name}`, and check the services that it depends on."
    return Diagnosis(SERVER_ERRORS, (describe_requests(traffic),), fix, traffic.failing_since)


def _explain_unusable_secret(route: Route, name: str, secret: TlsSecret | None) -> Diagnosis:
    """Return why the Secret that a route names provides no certificate for the hostname."""
    subject = f"Secret {route.key[0]}/{name}"
    fix = _suggest_secret_fix(route, name, exists=secret is not None)
    if secret is None:
        code, cause = "tls-secret-missing", f"{subject}, which {route} names, does not exist"
        fix += " For an automatic certificate, remove the `tls` section. See docs/reference/https.md."
    elif secret.error:
        code, cause = "tls-secret-invalid", f"{subject} {secret.error}"
    else:
        code, cause = "certificate-mismatch", f"the certificate in {subject} is for {format_list(secret.names)}"
    due_at = route.created_at + (PROGRESS_SECONDS if route.uses_cert_manager else FAILURE_SECONDS)
    return Diagnosis(code, ("its visitors get a certificate error", cause), fix, due_at=due_at)


def _suggest_secret_fix(route: Route, name: str, exists: bool) -> str:
    namespace = route.key[0]
    if route.uses_cert_manager:
        return f"Check that cert-manager is installed, and run `kubectl -n {namespace} describe certificates`."
    create = f"`kubectl -n {namespace} create secret tls {name} --cert=FILE --key=FILE`"
    return f"Delete the Secret, and run {create}." if exists else f"Run {create}."


def _describe_unrouted_paths(links: Sequence[_Link]) -> Iterator[str]:
    """Yield notes if no rule serves the root path."""
    paths = [link.rule.path for link in links]
    if "/" not in paths:
        yield f"Only these paths have a route, and others return 404: {format_list(paths)}."
        yield "The application gets the whole path, because no prefix is removed."


def _describe_path_conflict(links: Sequence[_Link]) -> Iterator[str]:
    """Yield a note about the first path that two routes send to different Services."""
    first_by_path: dict[str, _Link] = {}
    for link in links:
        first = first_by_path.setdefault(link.rule.path, link)
        if first.route.key != link.route.key and first.rule.service != link.rule.service:
            yield f"{first.route} and {link.route} both claim {link.rule.path}, so only one of them gets requests."
            return
