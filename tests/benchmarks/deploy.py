"""Compares `fairlead deploy` with the manual's three commands, and counts the requests that fail during releases.

Both sites run nginx with two replicas on a default installation of three servers. Each version has a new page, which is
one new layer. Builds are not timed, and the timed releases run without visitors.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from itertools import cycle
from uuid import uuid4

from benchmarks.support.measurement import Measurement, compare_timings
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab import compose_shop
from fairlead_testing.lab.developer import Developer
from fairlead_testing.lab.installed_cluster import install_from_bundle
from fairlead_testing.lab.workloads import fetch_page
from fairlead_testing.soak.cluster import WAIT_SECONDS, Soak
from fairlead_testing.soak.workload import is_ready
from fairlead_wire.protocol.holding import HOLD_SECONDS

LAB = Lab("bench-deploy", 3)
REPEATS = 5
REPLICAS = 2
RATIO = 1.3
UNCHANGED_SECONDS = 5
REQUESTS_PER_SECOND = 20
REQUEST_TIMEOUT_SECONDS = 8
START_SECONDS = 20
COPY_SECONDS = 3
PROJECT, PLAIN = "shop", "plain"
"""The namespaces and directories of the two sites."""
HOST = "shop.example.test"
DEPLOY = f"fairlead deploy -f {PROJECT}/compose.yaml"
CRASH_MESSAGE = "PAYMENT_KEY is not set"
_DOCKERFILE = "FROM nginx\nCOPY index.html /usr/share/nginx/html/\n"
_CRASH = f'CMD ["sh", "-c", "echo {CRASH_MESSAGE}; exit 1"]\n'
_COMPOSE_FILE = f"""\
services:
  web:
    build: .
    image: fairlead-test/bench-{PROJECT}
    deploy: {{replicas: {REPLICAS}}}
    x-ports: ["{HOST}:80/https"]
"""
_COMPOSE_FILE_WITH_VOLUME = f"""\
services:
  web:
    build: .
    image: fairlead-test/bench-{PROJECT}
    command: sh -c "sleep {START_SECONDS}; exec nginx -g 'daemon off;'"
    volumes: ["log:/log"]
    x-ports: ["{HOST}:80/https"]
volumes: {{log: null}}
"""
_LOGGING_CONFIG = """\
events { worker_connections 4096; }
http { log_format path $uri; server { listen 80; access_log /log/paths path; return 200; } }
"""
_MANIFEST = f"""\
apiVersion: v1
kind: Namespace
metadata: {{name: {PLAIN}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web, namespace: {PLAIN}}}
spec:
  replicas: {REPLICAS}
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      containers:
        - name: web
          image: IMAGE
          ports: [{{name: http, containerPort: 80}}]
          readinessProbe: {{httpGet: {{path: /, port: http}}}}
          lifecycle: {{preStop: {{sleep: {{seconds: 5}}}}}}
          resources: {{requests: {{cpu: 50m, memory: 64Mi}}, limits: {{memory: 256Mi}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: web, namespace: {PLAIN}}}
spec:
  selector: {{app: web}}
  ports: [{{port: 80, targetPort: http}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: web, namespace: {PLAIN}}}
spec:
  rules:
    - host: {PLAIN}.example.test
      http:
        paths:
          - {{path: /, pathType: Prefix, backend: {{service: {{name: web, port: {{number: 80}}}}}}}}
"""


def measure() -> list[Measurement]:
    with install_from_bundle(LAB) as cluster:
        fleet = Soak(cluster.user, LAB)
        fleet.install_compose()
        return [
            _compare_releases(fleet),
            *_measure_unchanged(fleet),
            *_measure_failed_requests(fleet),
            *_measure_site_with_volume(fleet),
            _measure_copy_before_migration(fleet),
        ]


def _compare_releases(fleet: Soak) -> Measurement:
    """Alternate between the two sites. Their first releases transfer the base image, and do not count."""
    pairs = [(_time_deploy(fleet), _time_plain_release(fleet)) for _ in range(1 + REPEATS)]
    own, plain = zip(*pairs[1:], strict=True)
    name = "Release of one changed layer, relative to `images push`, `kubectl apply` and `rollout status`"
    return compare_timings(name, RATIO, own, plain, "the three commands")


def _time_deploy(fleet: Soak) -> float:
    page = _build_project(fleet)
    seconds = _time_commands(fleet, f"{DEPLOY} --no-build")
    _wait_for_old_pods(fleet, PROJECT)
    assert {fetch_page(address, HOST, REQUEST_TIMEOUT_SECONDS) for address in fleet.list_addresses()} == {page}
    return seconds


def _time_plain_release(fleet: Soak) -> float:
    image = f"fairlead-test/bench-{PLAIN}:{_write_sources(fleet, PLAIN)}"
    (fleet.user.home / "app.yaml").write_text(_MANIFEST.replace("IMAGE", image))
    fleet.run_with_docker(f"docker build --tag {image} {PLAIN}")
    try:
        seconds = _time_commands(
            fleet,
            f"fairlead images push {image}",
            "kubectl apply -f app.yaml",
            f"kubectl -n {PLAIN} rollout status deployment/web --timeout={WAIT_SECONDS}s",
        )
    finally:
        fleet.run_with_docker(f"docker rmi {image}")
    _wait_for_old_pods(fleet, PLAIN)
    return seconds


def _measure_unchanged(fleet: Soak) -> Iterator[Measurement]:
    """Time the command that a user types, so the cached build counts."""

    def list_containers() -> set[str]:
        pods = _list_pods(fleet, PROJECT)
        return {status["containerID"] for pod in pods for status in pod["status"].get("containerStatuses", ())}

    fleet.run_with_docker(DEPLOY)  # The build of `deploy` names a platform, so it can have its own cache entries.
    _wait_for_old_pods(fleet, PROJECT)
    before = list_containers()
    seconds = tuple(_time_commands(fleet, DEPLOY) for _ in range(REPEATS))
    restarts = len(before - list_containers())
    yield Measurement("Deployment without changes", "s", UNCHANGED_SECONDS, seconds, "Includes the cached build")
    yield Measurement("Deployment without changes: restarted containers", "", 0, (restarts,), must_be_zero=True)


def _measure_failed_requests(fleet: Soak) -> Iterator[Measurement]:
    def release_healthy() -> None:
        fleet.run_with_docker(f"{DEPLOY} --no-build")

    def release_broken() -> None:
        assert CRASH_MESSAGE in fleet.run_with_docker(f"{DEPLOY} --no-build", 1)

    for name, release in (("Healthy", release_healthy), ("Broken", release_broken)):
        _build_project(fleet, is_broken=release is release_broken)
        pages = _request_pages_during(fleet, release)
        title = f"{name} release: failed requests"
        yield Measurement(title, "", 0, (pages.count(""),), f"{len(pages)} requests", must_be_zero=True)


def _measure_site_with_volume(fleet: Soak) -> Iterator[Measurement]:
    """Release a site that stops first and starts slowly. It logs each request's unique path to its volume."""

    def build() -> None:
        _build_project(fleet)
        directory = fleet.user.home / PROJECT
        (directory / "compose.yaml").write_text(_COMPOSE_FILE_WITH_VOLUME)
        (directory / "nginx.conf").write_text(_LOGGING_CONFIG)
        (directory / "Dockerfile").write_text(f"{_DOCKERFILE}COPY nginx.conf /etc/nginx/\n")

    def visit(address: str) -> str:
        path = f"/{uuid4().hex}"
        with suppress(OSError, HTTPException), closing(HTTPConnection(address, timeout=HOLD_SECONDS)) as connection:
            connection.request(next(methods), path, "body", {"Host": HOST})
            return path if connection.getresponse().status == 200 else ""
        return ""

    methods = cycle(("GET", "POST"))
    build()
    fleet.run_with_docker(DEPLOY)
    build()
    paths = _request_pages_during(fleet, lambda: fleet.run_with_docker(DEPLOY), visit)
    received = fleet.user.run(f"kubectl -n {PROJECT} exec deployment/web -- cat /log/paths", is_quiet=True).split()
    repeated = sum(count > 1 for path, count in Counter(received).items() if path != "/")
    title = f"Release of a site with a volume that starts in {START_SECONDS} s"
    yield Measurement(
        f"{title}: failed requests", "", 0, (paths.count(""),), f"{len(paths)} requests", must_be_zero=True
    )
    yield Measurement(f"{title}: requests that arrived twice", "", 0, (repeated,), must_be_zero=True)


def _measure_copy_before_migration(fleet: Soak) -> Measurement:
    """Time the wait between the release's progress lines. Rows are written between the releases."""
    compose_shop.build_base_images()
    user = Developer(fleet.user.home, "orders")
    fill = "insert into orders select md5(n::text) || repeat(md5(random()::text), 30) from generate_series(1, {}) n"
    waits = []
    for version, rows in enumerate((1_000_000, *[1000] * REPEATS, 0)):
        compose_shop.write_project(user.directory, version)
        with user.start("fairlead deploy") as process:
            times = {line.split(" (")[0].strip(): time.monotonic() for line in process.stderr}
            assert process.wait() == 0, list(times)
        if version > 1:  # Release 1 has no data, and release 2 uploads all of it.
            waits.append(times["Starting migrate."] - times["Copying the volumes before migrate."])
        user.run(f'fairlead app exec db psql -h /tmp -c "{fill.format(rows)}" -c checkpoint')
        user.run("fairlead volume ls --wait")
    return Measurement("Wait for the copy before a migration, with a 1 GiB database", "s", COPY_SECONDS, tuple(waits))


def _request_front_page(address: str) -> str:
    return fetch_page(address, HOST, REQUEST_TIMEOUT_SECONDS)


def _request_pages_during(
    fleet: Soak, release: Callable[[], object], visit: Callable[[str], str] = _request_front_page
) -> list[str]:
    """Request the site at a fixed rate until the old pods are gone. A failed request has an empty page."""
    is_finished = threading.Event()
    addresses = cycle(fleet.list_addresses())

    def send_requests() -> list[str]:
        requests = []
        started = time.monotonic()
        with ThreadPoolExecutor(REQUESTS_PER_SECOND * HOLD_SECONDS) as visitors:
            while not is_finished.wait(started + len(requests) / REQUESTS_PER_SECOND - time.monotonic()):
                requests.append(visitors.submit(visit, next(addresses)))
        return [request.result() for request in requests]

    with ThreadPoolExecutor(1) as pool:
        pages = pool.submit(send_requests)
        try:
            release()
            _wait_for_old_pods(fleet, PROJECT)
        finally:
            is_finished.set()
    return pages.result()


def _build_project(fleet: Soak, is_broken: bool = False) -> str:
    """Build a new version of the Compose project, and return its page."""
    page = _write_sources(fleet, PROJECT, is_broken)
    (fleet.user.home / PROJECT / "compose.yaml").write_text(_COMPOSE_FILE)
    fleet.run_with_docker(f"docker-compose -f {PROJECT}/compose.yaml build")
    return page


def _write_sources(fleet: Soak, site: str, is_broken: bool = False) -> str:
    """Write a new version of a site, and return its page."""
    page = uuid4().hex
    directory = fleet.user.home / site
    directory.mkdir(exist_ok=True)
    (directory / "index.html").write_text(page)
    (directory / "Dockerfile").write_text(_DOCKERFILE + (_CRASH if is_broken else ""))
    return page


def _list_pods(fleet: Soak, namespace: str) -> list[dict]:
    return fleet.user.json(f"kubectl -n {namespace} get pods")["items"]


def _wait_for_old_pods(fleet: Soak, namespace: str) -> None:
    def are_gone() -> bool:
        pods = _list_pods(fleet, namespace)
        return bool(pods) and all(is_ready(pod) and "deletionTimestamp" not in pod["metadata"] for pod in pods)

    fleet.wait_for("the old pods are gone", are_gone, period=2)


def _time_commands(fleet: Soak, *lines: str) -> float:
    started = time.monotonic()
    for line in lines:
        fleet.run_with_docker(line)
    return time.monotonic() - started
