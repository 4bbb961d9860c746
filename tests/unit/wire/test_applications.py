"""The summary names the first broken link of each site and workload, and reports no failure during a normal change."""

from __future__ import annotations

from base64 import b64decode
from dataclasses import replace

import pytest

from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_testing.applications.api import FakeKubernetes
from fairlead_testing.applications.objects import (
    HOST,
    build_claim,
    build_event,
    build_http_route,
    build_ingress,
    build_node,
    build_platform,
    build_policy,
    build_service,
    build_site,
    build_tls_secret,
    build_volume,
    build_workload,
)
from fairlead_testing.applications.pods import (
    DAY,
    NOW,
    build_condition,
    build_object,
    build_pod,
    build_unscheduled_pod,
    crashing,
    exited,
    format_age,
    mark_unready,
    running,
    terminated,
    waiting,
)
from fairlead_wire.applications.fields import MAX_TEXT_LENGTH
from fairlead_wire.applications.reading import MAX_SINGLE_SECRETS, PAGE_SIZE, read_objects
from fairlead_wire.applications.summary import MAX_REPORTS, summarize_applications
from fairlead_wire.protocol.applications import PodPort, PodSockets, SummaryRequest
from fairlead_wire.security.identity import encode_key_pem, generate_key

REQUEST = SummaryRequest(knows_addons=True, has_ingress=True, enforces_policies=True, middlewares=("auth@file",))
ROUTER = "traefik.ingress.kubernetes.io/router."
POD = build_pod()
UID = POD["metadata"]["uid"]
CREATING = waiting("ContainerCreating")
NO_CPU = "0/3 nodes are available: 3 Insufficient cpu. preemption: 0/3 nodes are available: 3 No preemption victims."
NO_VOLUME = "0/3 nodes are available: 3 node(s) didn't match PersistentVolume's node affinity."
WITH_CLAIM = build_unscheduled_pod(NO_VOLUME, claim="data")
WITH_TLS = build_ingress(secret="tls")
QUOTA = 'pods "web-x7k2p" is forbidden: exceeded quota: shop, requested: pods=1, used: pods=9, limited: pods=9'
LIVENESS = {"livenessProbe": {"httpGet": {"path": "/live", "port": 8080}}}
FROM_INGRESS = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "fairlead-ingress"}}}
STATEFUL_SET = build_workload(kind="StatefulSet")
MANAGED = {"labels": {"app.kubernetes.io/managed-by": "fairlead"}}
SENSITIVE = "hunter2"


async def summarize(objects, later=0, **request):
    now = NOW + later
    return summarize_applications(
        await read_objects(FakeKubernetes(objects).fetch, now), replace(REQUEST, **request), now
    )


def list_states(reports):
    return [(report.state, report.diagnosis.code) for report in reports]


def tabulate(names, cases):
    return pytest.mark.parametrize(names, cases.values(), ids=cases)


BROKEN_PODS = [
    ("image-pull-failed", [build_pod(waiting("ImagePullBackOff", "Back-off pulling image"))]),
    ("image-pull-failed", [build_pod(waiting("PodInitializing"), init=waiting("ErrImagePull", "not found"))]),
    ("container-config-invalid", [build_pod(waiting("CreateContainerConfigError", 'secret "db" not found'))]),
    ("crash-loop", [build_pod(crashing(), 5)]),
    ("crash-loop", [build_pod(crashing(exited(0, "Completed")), 5)]),
    ("crash-loop", [build_pod(terminated(exited(), restarts=5), 5)]),
    ("crash-loop", [build_pod(running(2, restarts=5, last=exited(age=82)), 2)]),
    ("crash-loop", [build_pod(running(45, restarts=3, last=exited(age=65)), 45)]),
    ("crash-loop", [build_pod(running(20, restarts=6, last=exited(137, age=20, ran=60)), 20, container=LIVENESS)]),
    ("crash-loop", [build_pod(waiting("PodInitializing"), init=crashing())]),
    ("out-of-memory", [build_pod(crashing(exited(137, "OOMKilled")))]),
    ("start-failed", [build_pod(crashing(exited(128, "StartError", message='exec: "serve": not found')))]),
    (
        "liveness-probe-failed",
        [
            build_pod(crashing(exited(137)), container=LIVENESS),
            build_event(POD, "Unhealthy", "Liveness probe failed: HTTP probe failed with statuscode: 404", 30),
            build_event(POD, "Unhealthy", "Readiness probe failed: connection refused"),
            build_event(POD, "BackOff", "Back-off restarting failed container"),
        ],
    ),
    ("probe-failed", [build_pod(running(ready=False))]),
    ("probe-failed", [build_pod(running(ready=False), 61)]),
    ("mount-failed", [build_pod(CREATING, 90), build_event(POD, "FailedMount", 'configmap "web" not found')]),
    ("sandbox-failed", [build_pod(CREATING, 90), build_event(POD, "FailedCreatePodSandBox", "no IP addresses")]),
    ("pod-starting", [build_pod(CREATING, 601)]),
    ("pod-starting", [build_pod(waiting("PodInitializing"), 601, init=running(600, ready=False))]),
    ("pod-terminating", [build_pod(deleted=600)]),
    ("node-not-ready", [mark_unready(POD, 61), build_node(is_ready=False)]),
    ("node-not-ready", [build_pod(deleted=1), build_node(is_ready=False)]),
    ("unschedulable", [build_unscheduled_pod(NO_CPU)]),
    ("unschedulable", [build_unscheduled_pod(NO_CPU, claim="data"), build_claim(), build_volume("lab-1")]),
    ("claim-missing", [WITH_CLAIM]),
    ("storage-class-missing", [WITH_CLAIM, build_claim("Pending", storage_class="gp2")]),
    ("claim-pending", [WITH_CLAIM, claim := build_claim("Pending"), build_event(claim, "ProvisioningFailed", "full")]),
    ("volume-lost", [WITH_CLAIM, build_claim("Lost")]),
    ("volume-lost", [WITH_CLAIM, build_claim(), build_volume("gone")]),
    ("volume-node-not-ready", [WITH_CLAIM, build_claim(), build_volume("lab-2"), build_node("lab-2", False)]),
]


@pytest.mark.parametrize(("code", "changes"), BROKEN_PODS, ids=[code for code, _ in BROKEN_PODS])
async def test_broken_pod_explains_its_workload_and_its_site(code, changes):
    report = await summarize(build_site(*changes))
    assert list_states(report.sites) == list_states(report.workloads) == [("down", code)]
    [site] = report.sites
    assert (site.ready_pods, site.desired_pods, site.diagnosis.workload) == (0, 1, "Deployment shop/web")
    assert site.diagnosis.fix


REJECTING = build_workload(condition=build_condition("ReplicaFailure", True, message=QUOTA))
BROKEN_SITES = [
    ("down", "pod-starting", build_site(build_workload(condition=build_condition("Available", False)), without="Pod")),
    ("down", "ingress-not-ready", build_site(build_pod(crashing(), app="fairlead-ingress/traefik", kind="DaemonSet"))),
    (
        "degraded",
        "certificate-expired",
        build_site(
            WITH_TLS,
            build_tls_secret(days_left=-1),
            build_ingress("shop/all", secret="all"),
            build_tls_secret("shop/all", "*.example.com"),
        ),
    ),
    ("down", "pod-rejected", build_site(REJECTING, without="Pod")),
    (
        "down",
        "pod-rejected",
        build_site(STATEFUL_SET, build_event(STATEFUL_SET, "FailedCreate", QUOTA), without="Pod Deployment"),
    ),
    (
        "down",
        "pod-failed",
        build_site(build_pod(terminated(exited()), kind="Pod", phase="Failed"), without="Deployment"),
    ),
    ("starting", "pod-gated", build_site(build_unscheduled_pod(schedulingGates=[{"name": "example.com/queue"}]))),
    ("stopped", "scaled-to-zero", build_site(build_workload(0), without="Pod")),
    ("down", "service-missing", build_site(without="Service")),
    ("down", "service-missing", build_site(build_ingress("default/web"), without="Ingress")),
    ("down", "service-port-missing", build_site(build_ingress(port=8080))),
    ("down", "service-port-missing", build_site(build_ingress(port="http"))),
    ("down", "target-port-missing", build_site(build_service(target="https"))),
    ("down", "selector-matches-nothing", build_site(build_service(selector={"app": "web", "tier": "front"}))),
    ("down", "selector-matches-nothing", build_site(without="Pod Deployment")),
    ("down", "external-name-denied", build_site(build_service(type="ExternalName", externalName="db.example.com"))),
    ("down", "ingress-class-unknown", build_site(build_ingress(class_name="nginx"))),
    ("down", "middleware-unknown", build_site(build_ingress(annotations={f"{ROUTER}middlewares": "auth@file, a@crd"}))),
    ("down", "entry-point-unknown", build_site(build_ingress(annotations={f"{ROUTER}entrypoints": "https"}))),
    ("down", "path-is-pattern", build_site(build_ingress(path="/api(/|$)(.*)"))),
    ("down", "route-rejected", build_site(build_http_route(is_accepted=False), without="Ingress")),
    ("down", "route-rejected", build_site(build_http_route(resolved="RefNotPermitted"), without="Ingress")),
    ("down", "route-rejected", build_site(build_http_route() | {"status": {}}, without="Ingress")),
    ("down", "service-missing", build_site(build_http_route(resolved="BackendNotFound"), without="Ingress Service")),
    ("down", "network-policy-blocks", build_site(build_policy())),
    ("down", "network-policy-blocks", build_site(build_policy({"from": [{"podSelector": {}}]}))),
    ("down", "network-policy-blocks", build_site(build_policy({"from": [FROM_INGRESS], "ports": [{"port": 80}]}))),
    ("degraded", "service-missing", build_site(build_ingress("shop/api", service="api", path="/api"))),
    ("degraded", "tls-secret-missing", build_site(WITH_TLS)),
    ("degraded", "tls-secret-invalid", build_site(WITH_TLS, build_tls_secret(crt=b"text"))),
    ("degraded", "tls-secret-invalid", build_site(WITH_TLS, build_tls_secret(key_pem=b""))),
    ("degraded", "tls-secret-invalid", build_site(WITH_TLS, build_tls_secret(key_pem=b"text"))),
    ("degraded", "tls-secret-invalid", build_site(WITH_TLS, build_tls_secret(key_pem=encode_key_pem(generate_key())))),
    ("degraded", "certificate-mismatch", build_site(WITH_TLS, build_tls_secret(host="*.shop.example.com"))),
    ("degraded", "certificate-expiring", build_site(WITH_TLS, build_tls_secret(days_left=13))),
    ("degraded", "certificate-expired", build_site(WITH_TLS, build_tls_secret(days_left=-1))),
]


@pytest.mark.parametrize(("state", "code", "objects"), BROKEN_SITES, ids=[case[1] for case in BROKEN_SITES])
async def test_site_has_its_first_broken_link(state, code, objects):
    report = await summarize(objects)
    assert list_states(report.sites) == [(state, code)]
    assert report.failing_sites == (state in ("down", "degraded"))
    assert report.sites[0].diagnosis.fix


@tabulate(
    "objects",
    {
        "plain": build_site(),
        "named port": build_site(build_ingress(port="web")),
        "no class": build_site(build_ingress(class_name="")),
        "HTTPRoute": build_site(build_http_route(), without="Ingress"),
        "known middleware": build_site(build_ingress(annotations={f"{ROUTER}middlewares": "auth@file"})),
        "own matcher": build_site(build_ingress(path="/a.*", annotations={f"{ROUTER}pathmatcher": "PathRegexp"})),
        "other controller": build_site(
            build_ingress(class_name="nginx", path="/(.*)"),
            build_object("IngressClass", "nginx", spec={"controller": "k8s.io/ingress-nginx"}),
            build_policy(),
        ),
        "certificate": build_site(WITH_TLS, build_tls_secret()),
        "opaque Secret": build_site(WITH_TLS, build_tls_secret() | {"type": "Opaque"}),
        "wildcard of another route": build_site(
            WITH_TLS, build_ingress("shop/all", secret="all"), build_tls_secret("shop/all", "*.example.com")
        ),
        "policy for the ingress": build_site(build_policy(), build_policy({"from": [FROM_INGRESS]}, name="allow")),
        "policy with a port name": build_site(build_policy({"ports": [{"port": "http"}]})),
        "policy with a port range": build_site(build_policy({"ports": [{"port": 8000, "endPort": 9000}]})),
        "policy with a CIDR": build_site(build_policy({"from": [{"ipBlock": {"cidr": "10.244.0.0/16"}}]})),
        "policy of other pods": build_site(build_policy(selector={"matchLabels": {"app": "db"}})),
        "Service of an add-on": build_site(
            build_ingress("kube-system/dns", service="dns", path="/dns"),
            build_object("Service", "kube-system/dns", DAY, MANAGED, spec=build_service()["spec"]),
        ),
        "manual endpoints": build_site(build_service(selector=None)),
        "idle second path": build_site(
            build_ingress("shop/api", service="api", path="/api"),
            build_service("shop/api"),
            build_workload(0, "shop/api"),
        ),
        "evicted pod": build_site(build_pod(terminated(exited()), suffix="b", phase="Failed")),
        "failed Job": build_site(build_pod(crashing(), app="shop/job", kind="Job", restartPolicy="OnFailure")),
        "failed add-on": build_site(build_pod(crashing(), app="fairlead-local-storage/provisioner")),
        "one recent exit after old restarts": build_site(build_pod(running(45, restarts=3, last=exited(age=55)))),
        "old crashes": build_site(build_pod(running(3600, restarts=9, last=exited(age=3601)))),
        "replaced pod on a lost node": build_site(
            build_pod(suffix="b", node="lab-2", deleted=DAY), build_node("lab-2", False)
        ),
    },
)
async def test_healthy_site_is_up(objects):
    report = await summarize(objects)
    assert (list_states(report.sites), report.workloads, report.load_balancers) == ([("up", "")], (), ())


async def test_addon_settings_decide_only_if_they_are_known():
    unserved = build_site(build_ingress(class_name=""), without="IngressClass")
    assert list_states((await summarize(unserved, has_ingress=False)).sites) == [("down", "no-ingress-controller")]
    external = build_site(build_service(type="ExternalName", externalName="db.example.com"))
    guarded = build_site(build_ingress(annotations={f"{ROUTER}middlewares": "auth@file"}))
    for objects, request in (
        (external, {"allows_external_names": True}),
        (build_site(build_policy()), {"enforces_policies": False}),
        *((objects, vars(SummaryRequest())) for objects in (unserved, external, guarded)),
    ):
        assert list_states((await summarize(objects, **request)).sites) == [("up", "")]


async def test_load_balancer_is_pending_after_a_minute():
    service = build_service(type="LoadBalancer", age=0)
    assert (await summarize([service], later=59)).load_balancers == ()
    assert list_states((await summarize([service], later=60)).load_balancers) == [("down", "load-balancer-pending")]
    assigned = service | {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.80"}]}}}
    assert (await summarize([assigned], later=60)).load_balancers == ()


@tabulate(
    ("pod", "sockets", "expected"),
    {
        "open": (POD, PodSockets(UID, (8080,)), ("up", "")),
        "unknown": (POD, PodSockets("other"), ("up", "")),
        "other port": (POD, PodSockets(UID, (3000,)), ("down", "port-closed")),
        "no port": (POD, PodSockets(UID), ("down", "port-closed")),
        "localhost": (POD, PodSockets(UID, (9090,), (8080,)), ("down", "listens-on-localhost")),
        "just started": (build_pod(age=80), PodSockets(UID), ("starting", "port-closed")),
        "host network": (build_pod(hostNetwork=True), PodSockets(UID), ("up", "")),
        "sandboxed": (build_pod(runtimeClassName="gvisor"), PodSockets(UID), ("up", "")),
    },
)
async def test_sockets_show_whether_the_target_port_is_open(pod, sockets, expected):
    assert list_states((await summarize(build_site(pod), sockets=(sockets,))).sites) == [expected]


async def test_target_is_the_pod_that_has_been_ready_longest():
    report = await summarize(build_site(build_workload(2), build_pod(age=5, suffix="0", node="lab-2")))
    assert report.targets == (PodPort(UID, "lab-1", 8080),)
    assert (report.sites[0].ready_pods, report.sites[0].desired_pods) == (2, 2)


def list_start_steps(**pod):
    """Return the states of a new pod, from its creation until just before it is ready."""
    slow_start = {"startupProbe": {"tcpSocket": {"port": 8080}, "failureThreshold": 30, "periodSeconds": 10}}
    return {
        "created": build_unscheduled_pod(age=0, **pod),
        "waits for room": build_unscheduled_pod(NO_CPU, 30, **pod),
        "pulls": build_pod(CREATING, 500, **pod),
        "pull fails once": build_pod(waiting("ErrImagePull", "i/o timeout"), 30, **pod),
        "waits for its Secret": build_pod(waiting("CreateContainerConfigError", 'secret "db" not found'), 5, **pod),
        "migrates": build_pod(waiting("PodInitializing"), 400, init=running(390, ready=False), **pod),
        "waits for its database": build_pod(crashing(restarts=2), 40, **pod),
        "warms up after a slow pull": build_pod(running(20, ready=False), 500, **pod),
        "starts slowly": build_pod(running(280, False) | {"started": False}, 290, container=slow_start, **pod),
    }


def build_rollout_steps():
    unavailable = build_condition("Available", False, 5)
    new_site = [build_ingress(age=5), build_service(age=5), build_workload(age=5, condition=unavailable)]
    stateful = {"kind": "StatefulSet", "suffix": "0"}
    rebooted = exited(255, "Unknown", 20, 30 * DAY)
    changes = {
        "first: only the Ingress": new_site[:1],
        "first: no workload": new_site[:2],
        "first: no pod": new_site,
        "first: Secret comes last": [*new_site, build_ingress(age=5, secret="tls"), build_pod(age=1)],
        "first: cert-manager issues": [
            build_ingress(age=300, secret="tls", annotations={"cert-manager.io/cluster-issuer": "acme"}),
            *new_site[1:],
            POD,
        ],
        "first: volume is provisioned": [
            *new_site,
            build_unscheduled_pod("", 120, claim="data"),
            build_claim("Pending"),
        ],
    }
    route = [build_ingress(), build_service()]
    deployment = [*route, build_workload()]
    for step, pod in list_start_steps().items():
        changes[f"first or Recreate: {step}"] = [*deployment, pod]
        changes[f"rolling: {step}"] = [*deployment, pod, build_pod(suffix="old")]
    for step, pod in list_start_steps(**stateful).items():
        changes[f"StatefulSet: {step}"] = [*route, STATEFUL_SET, pod]
    stopped = terminated(exited(143, ran=DAY), restarts=4)
    return changes | {
        "rolling: warms up for minutes": [*deployment, build_pod(running(400, False), 410), build_pod(suffix="old")],
        "rolling: old pod stops": [*deployment, build_pod(age=2), build_pod(suffix="old", deleted=1)],
        "Recreate: old pod stops": [*deployment, build_pod(deleted=25)],
        "Recreate: old pod has exited": [*deployment, build_pod(stopped, 1, deleted=3, phase="Failed")],
        "Recreate: no pod": [*route, build_workload(condition=unavailable)],
        "StatefulSet: pod stops": [*route, STATEFUL_SET, build_pod(stopped, 1, deleted=25, **stateful)],
        "StatefulSet: no pod": [*route, STATEFUL_SET],
        "StatefulSet: event of the previous pod": [
            *route,
            STATEFUL_SET,
            pod := build_pod(CREATING, 90, **stateful),
            build_event(pod | {"metadata": pod["metadata"] | {"uid": "previous"}}, "FailedMount", "not found"),
        ],
        "reboot: node is not ready": [*deployment, mark_unready(POD, 30), build_node(is_ready=False)],
        "reboot: container is gone": [*deployment, build_pod(terminated(rebooted, restarts=4), 30)],
        "reboot: container was stopped": [*deployment, build_pod(terminated(exited(143, ran=30 * DAY), 4), 5)],
        "reboot: container warms up": [*deployment, build_pod(running(5, False, 5, rebooted), 40)],
        "reboot: container is ready": [*deployment, build_pod(running(5, True, 5, rebooted), 1)],
        "reboot: stopped container is ready": [*deployment, build_pod(running(5, True, 5, exited(143, ran=DAY)), 1)],
    }


@tabulate("changes", build_rollout_steps())
async def test_no_step_of_a_normal_change_is_a_failure(changes):
    report = await summarize(build_site(*changes, without="Ingress Service Deployment Pod"))
    assert report.total_sites == 1
    assert [item for item in (*report.sites, *report.workloads) if item.state.is_failing] == []


@tabulate("pod", list_start_steps())
async def test_step_that_never_ends_is_a_failure_and_spares_the_old_pods(pod):
    first = await summarize(build_site(pod), later=601)
    rolling = await summarize(build_site(pod, build_pod(suffix="old")), later=601)
    assert [item.state for item in (*first.sites, *first.workloads)] == ["down", "down"]
    assert [item.state for item in (*rolling.sites, *rolling.workloads)] == ["up", "degraded"]


async def test_rollout_is_stuck_at_the_deadline_of_its_deployment():
    deadline = build_condition("Progressing", False, reason="ProgressDeadlineExceeded")
    objects = build_site(build_workload(condition=deadline), build_pod(running(110, False), 120, suffix="new"))
    assert list_states((await summarize(objects)).workloads) == [("degraded", "probe-failed")]


@tabulate(
    ("focus", "found", "similar"),
    {
        "hostname": (HOST, [HOST], ()),
        "wildcard": ("a.apps.example.com", ["*.apps.example.com"], ()),
        "workload": ("shop/web", ["shop/web"], ()),
        "short name": ("web", ["blog/web", "shop/web"], ()),
        "typo": ("shop.exmaple.com", [], (HOST,)),
    },
)
async def test_focus_selects_a_site_or_workloads(focus, found, similar):
    objects = build_site(build_ingress("shop/all", "*.apps.example.com"), build_workload(key="blog/web"))
    report = await summarize(objects, focus=focus)
    assert ([item.name for item in report.focused], report.similar_names) == (found, similar)


async def test_large_labels_and_annotations_do_not_enlarge_the_report():
    large = {f"key-{number}": "x" * 63 for number in range(5000)}
    pod = build_pod(crashing(), 5)
    pod["metadata"] |= {"labels": pod["metadata"]["labels"] | large, "annotations": large}

    report = await summarize(build_site(pod))

    assert report.failing_sites == 1
    assert len(repr(report)) < 20 * MAX_TEXT_LENGTH


async def test_lists_are_limited_to_the_worst_and_the_totals_count_every_page():
    count = 2 * PAGE_SIZE + MAX_REPORTS
    objects = build_site(build_ingress("shop/last", "z.example.com", service="gone"))
    for number in range(count):
        objects += [
            build_ingress(f"shop/site-{number}", f"{number}.example.com"),
            build_pod(crashing(), app=f"shop/worker-{number}"),
            build_service(f"shop/lb-{number}", type="LoadBalancer"),
        ]
    report = await summarize(objects)
    assert [*map(len, (report.sites, report.workloads, report.load_balancers))] == [MAX_REPORTS, count, MAX_REPORTS]
    assert (report.total_sites, report.failing_sites, report.sites[0].name) == (count + 2, 1, "z.example.com")
    assert (report.total_workloads, report.total_unready_workloads) == (count + 1, count)


async def test_secret_that_was_not_read_is_not_reported_as_missing():
    count = MAX_SINGLE_SECRETS + 10
    routes = [build_ingress(f"shop/{number}", f"{number}.example.com", secret=f"s{number}") for number in range(count)]
    api = FakeKubernetes(build_site(*routes))
    report = summarize_applications(await read_objects(api.fetch, NOW), REQUEST, NOW)
    assert report.failing_sites == sum("/secrets/" in path for path in api.paths) == MAX_SINGLE_SECRETS


@tabulate("objects", {"empty": build_platform(), "healthy": build_site()})
async def test_healthy_cluster_needs_no_details(objects):
    api = FakeKubernetes(objects)
    await read_objects(api.fetch, NOW)
    assert [path for path in api.paths if any(name in path for name in ("events", "nodes", "volume", "secrets"))] == []


async def test_message_from_the_cluster_becomes_one_short_printable_line():
    report = await summarize(build_site(build_pod(waiting("CreateContainerError", "a\n\x1b[2Jb" * 10_000))))
    assert all(fact.isprintable() and len(fact) <= MAX_TEXT_LENGTH + 1 for fact in report.sites[0].diagnosis.facts)


SIGNED_URL = f"https://cdn.example.com/blobs/sha256/ab/data?X-Amz-Expires=1200&X-Amz-Signature={SENSITIVE}"


@tabulate(
    "changes",
    {
        "termination message": [build_pod(crashing(exited(message=f"cannot log in with {SENSITIVE}")))],
        "expanded command": [build_pod(crashing(exited(128, "StartError", message=f'exec: "run {SENSITIVE}"')))],
        "hook output": [build_pod(waiting("PostStartHookError", f"Exec lifecycle hook failed: {SENSITIVE}"))],
        "readiness output": [
            build_pod(running(ready=False), container={"readinessProbe": {"exec": {"command": ["ping", SENSITIVE]}}}),
            build_event(POD, "Unhealthy", f"Readiness probe failed: {SENSITIVE}: connection refused"),
        ],
        "liveness output": [
            build_pod(crashing(), container=LIVENESS),
            build_event(POD, "Unhealthy", f"Liveness probe failed: {SENSITIVE}"),
        ],
        "probe query": [
            build_pod(running(ready=False), container={"readinessProbe": {"httpGet": {"path": f"/?{SENSITIVE}"}}})
        ],
        "signed URL": [build_pod(waiting("ErrImagePull", f'failed to do request: Get "{SIGNED_URL}": EOF'))],
        "signed URL of the sandbox image": [
            build_pod(CREATING),
            build_event(POD, "FailedCreatePodSandBox", f"unexpected status code {SIGNED_URL}: 403 Forbidden"),
        ],
    },
)
async def test_report_has_no_output_of_a_container_and_no_signed_url(changes):
    report = await summarize(build_site(*changes), focus=HOST)
    assert report.failing_sites == 1
    assert SENSITIVE not in repr(report)


@pytest.mark.parametrize("is_swapped", [False, True])
async def test_private_key_is_not_kept(is_swapped):
    secret = build_tls_secret()
    key = secret["data"]["tls.key"]
    if is_swapped:
        secret["data"] = {"tls.crt": key, "tls.key": secret["data"]["tls.crt"]}
    objects = await read_objects(FakeKubernetes(build_site(WITH_TLS, secret)).fetch, NOW)
    report = summarize_applications(objects, replace(REQUEST, focus=HOST), NOW)
    assert report.sites[0].certificate_expires_at == (0 if is_swapped else NOW + 60 * DAY)
    assert not any(text in repr((objects, report)) for text in (key, b64decode(key).decode().splitlines()[2]))


UNAVAILABLE_FOR_HOURS = build_workload(condition=build_condition("Available", False, 7200))


@tabulate("pod", list_start_steps() | {"old pod stops": build_pod(deleted=5)})
async def test_replaced_pod_does_not_renew_the_deadline_of_an_unavailable_deployment(pod):
    report = await summarize(build_site(UNAVAILABLE_FOR_HOURS, pod))
    assert [item.state for item in (*report.sites, *report.workloads)] == ["down", "down"]
    assert report.sites[0].diagnosis.since == NOW - 7200


async def test_unavailable_deployment_gets_the_time_that_its_probes_allow():
    probe = {"startupProbe": {"tcpSocket": {"port": 8080}, "failureThreshold": 180, "periodSeconds": 10}}
    pod = build_pod(running(1500, False) | {"started": False}, 1510, container=probe)
    report = await summarize(build_site(build_workload(condition=build_condition("Available", False, 1510)), pod))
    assert [item.state for item in (*report.sites, *report.workloads)] == ["starting", "starting"]


TRAEFIK, ENVOY = "traefik.io/gateway-controller", "gateway.envoyproxy.io/gatewayclass-controller"


@tabulate(
    ("is_accepted_by", "state"),
    {
        "Traefik": ({TRAEFIK: True}, "down"),
        "Envoy": ({ENVOY: True}, "up"),
        "both": ({ENVOY: True, TRAEFIK: True}, "down"),
        "rejected by Traefik": ({ENVOY: True, TRAEFIK: False}, "up"),
    },
)
async def test_policy_blocks_an_http_route_only_if_traefik_serves_it(is_accepted_by, state):
    parents = [
        {"controllerName": name, "conditions": [build_condition("Accepted", is_accepted)]}
        for name, is_accepted in is_accepted_by.items()
    ]
    route = build_http_route() | {"status": {"parents": parents}}
    assert (await summarize(build_site(route, build_policy(), without="Ingress"))).sites[0].state == state


@pytest.mark.parametrize(("kind", "counter"), [("StatefulSet", "replicas"), ("DaemonSet", "currentNumberScheduled")])
@pytest.mark.parametrize(
    ("reported_pods", "age", "state"), [(0, 599, "starting"), (0, 600, "down"), (1, DAY, "starting")]
)
async def test_missing_pods_count_from_the_last_change_of_the_status(kind, counter, reported_pods, age, state):
    workload = build_workload(kind=kind)
    workload["status"][counter] = reported_pods
    workload["metadata"]["managedFields"] = [{"time": format_age(DAY)}, {"time": format_age(age)}, {}]
    report = await summarize(build_site(workload, without="Pod Deployment"))
    assert list_states(report.sites) == list_states(report.workloads) == [(state, "pod-starting")]


async def test_only_the_namespaces_of_addons_are_skipped():
    namespaces = {addon.namespace for addon in ADDONS.values()} - {"", "kube-system"}
    pods = [build_pod(crashing(), app=f"{namespace}/web") for namespace in (*namespaces, "fairlead-demo")]
    assert [item.name for item in (await summarize(pods)).workloads] == ["fairlead-demo/web"]


@pytest.mark.parametrize(("namespace", "count"), [(POD["metadata"]["namespace"], 1), ("other", 0)])
async def test_event_counts_only_in_the_namespace_of_its_object(namespace, count):
    pod = build_pod(running(ready=False))
    event = build_event(pod, "Unhealthy", "Readiness probe failed")
    event["metadata"]["namespace"] = namespace
    objects = await read_objects(FakeKubernetes(build_site(pod, event)).fetch, NOW)
    assert len(objects.events) == count
