"""What visitors get from the real Traefik and its gate, with the planner's configuration and a real API server."""

import asyncio
import http.client
import json
import os
import socket
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

import pytest

from fairlead_agent.components.config_reloads import find_reload_problem
from fairlead_agent.components.restore.routes import wait_for_routes
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.visitors.probes import probe_health
from fairlead_controller.plan.desired.addons.traefik_config import HEALTH_PORT
from fairlead_testing.lab.ingress_setup import API_PORT, APPLY_TYPE, INGRESS, IngressSetup
from fairlead_testing.lab.workloads import build_object, eventually
from fairlead_testing.network_namespace import create_namespace
from fairlead_testing.planner.ingresses import build_ingress
from fairlead_testing.programs import extract_program
from fairlead_wire.protocol.visitors import HEALTH_PATH, Health

pytestmark = [pytest.mark.root, pytest.mark.engine, pytest.mark.timeout(300)]

APP_PORT = 8000
POD, STOPPED_POD, LOST_POD = "192.0.2.10", "192.0.2.11", "203.0.113.2"
CDN, BALANCER, STRANGER, OFFICE = "192.0.2.20", "192.0.2.21", "192.0.2.22", "198.18.0.7"
SETTINGS = {
    "allowLists": {"office": [f"{OFFICE}/32"]},
    "trustedProxies": [f"{CDN}/32"],
    "proxyProtocol": [f"{BALANCER}/32"],
    "redirects": {"old.test": "www.test"},
    "accessLog": True,
}
AS_AGENT = {"User-Agent": "fairlead"}
ROUTE_KINDS = ("ingress", "gatewayclass", "gateway", "httproute")
PODS = "/api/v1/namespaces/fairlead-ingress/pods"
SERVICES = "/api/v1/namespaces/default/services"
SCHEME = "traefik.ingress.kubernetes.io/service.serversscheme"


class Response(NamedTuple):
    status: int
    location: str
    text: str


class App(BaseHTTPRequestHandler):
    """Returns the body and X-Forwarded-For, and records the paths. For /crash, it closes the connection instead."""

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.paths.append(self.path)
        if self.path != "/crash":
            self.send_response(200)
            self.end_headers()
            self.wfile.write(body or self.headers["X-Forwarded-For"].encode())

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Site(IngressSetup):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.network.shell("ip link add lost type veth; ip address add 203.0.113.1/24 dev lost; ip link set lost up")
        self.network.shell(f"ip link set veth0 up; ip neighbor add {LOST_POD} lladdr 02:00:00:00:00:01 dev lost")
        self.app = self.stack.enter_context(self.network.call(lambda: ThreadingHTTPServer((POD, APP_PORT), App)))
        self.app.paths = []
        threading.Thread(target=self.app.serve_forever, daemon=True).start()
        self.stack.callback(self.app.shutdown)
        self.install_gateway_api()
        self.objects = self.apply_objects(SETTINGS, ROUTE_KINDS)
        service = build_object("Service", "tried", ports=[{"port": 80, "appProtocol": "grpc"}])
        eventually(
            lambda: "annotations" in self.request("POST", f"{SERVICES}?dryRun=All", service)["metadata"],
            "the API server has loaded the admission policy",
        )
        self.create_service("app", APP_PORT, POD)
        self.create_service("failing", APP_PORT, POD, STOPPED_POD, LOST_POD)
        self.create_service("empty", APP_PORT)
        self.create_service("grpc", APP_PORT + 1, POD, appProtocol="kubernetes.io/h2c")
        self.create_service("slow", APP_PORT + 2, POD)
        for name in ("app", "failing", "grpc", "slow"):
            self.create_ingress(build_ingress(f"default/{name}", name, host=f"{name}.test"))
        self.create_ingress(build_ingress("default/api", "empty", host="app.test", path="/api"))
        office = build_ingress("default/office", "app", host="office.test")
        office["metadata"]["annotations"] = {"traefik.ingress.kubernetes.io/router.middlewares": "allow-office@file"}
        self.create_ingress(office)
        self.start_pod()

    def start_pod(self):
        [container, _] = self.objects["daemonset/fairlead-ingress/traefik"]["spec"]["template"]["spec"]["containers"]
        self.state_file = self.directory / "state.json"
        options = (*container["args"], f"--state={self.state_file}", "--ingress-patience=1h", "--gateway-patience=1h")
        self.gate = self.start_gate("gate", *options)
        self.traefik = None
        self.restart_traefik()
        eventually(self.accepts_connections, "the gate opens")

    def start_gate(self, name, *options):
        """Start the gate without capabilities, as in its pod."""
        self.network.shell("echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start")
        environment = ("KUBERNETES_SERVICE_HOST=127.0.0.1", f"KUBERNETES_SERVICE_PORT={API_PORT}")
        program = extract_program("ingress-gate", "usr/local/bin/ingress-gate")
        return self.start(
            name, "setpriv", "--bounding-set=-all", "--inh-caps=-all", "env", "-i", *environment, program, *options
        )

    def create_ingress(self, ingress):
        self.request("POST", "/apis/networking.k8s.io/v1/namespaces/default/ingresses", ingress)

    def restart_traefik(self, **options):
        if self.traefik:
            self.traefik.kill()
            self.traefik.wait()
        eventually(self.is_blocked, "the gate blocks the port")
        self.traefik = self.start_traefik(self.objects, **options)

    def connect(self, source=STRANGER, port=80, timeout=30):
        return self.network.call(lambda: socket.create_connection((INGRESS, port), timeout, (source, 0)))

    def try_connecting(self, port):
        try:
            self.connect(port=port, timeout=0.5).close()
        except OSError as error:
            return error
        return None

    def accepts_connections(self, port=80):
        return self.try_connecting(port) is None

    def is_blocked(self):
        return all(isinstance(self.try_connecting(port), TimeoutError) for port in (80, 443))

    def fetch(self, host, path="/", source=STRANGER, forwarded_for="", preamble="", body=None, **headers):
        with closing(http.client.HTTPConnection(host)) as connection:
            connection.sock = self.connect(source)
            connection.sock.sendall(preamble.encode())
            headers |= {"X-Forwarded-For": forwarded_for} if forwarded_for else {}
            connection.request("POST" if body else "GET", path, body, headers)
            response = connection.getresponse()
            return Response(response.status, response.getheader("Location", ""), response.read().decode())


class AgentClient:
    def __init__(self, site):
        self.site = site

    async def request(self, method, target, body, content_type, accept=""):
        return self.site.send(method, target, body, content_type)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("ingress")
    with create_namespace() as network, ExitStack() as stack:
        stack.callback(lambda: [print(log.read_text()[-3000:]) for log in directory.glob("[gt]*.log")])
        yield Site(stack, network, directory)


def test_a_request_reaches_a_running_pod_if_others_are_lost_or_stopped(site):
    assert [site.fetch("failing.test", body=f"order {number}").text for number in range(6)] == [
        f"order {number}" for number in range(6)
    ]


@pytest.mark.parametrize("body", [None, "order"])
def test_a_request_that_a_pod_has_received_is_not_repeated(site, body):
    site.app.paths.clear()
    assert (site.fetch("failing.test", "/crash", body=body).status, site.app.paths) == (502, ["/crash"])


@contextmanager
def block_writes_until_sent(site):
    """Make a write to a TCP socket block until the receiver has room for nearly all of it."""
    setting = "/proc/sys/net/ipv4/tcp_notsent_lowat"
    previous = site.network.run("cat", setting)
    site.network.run("tee", setting, stdin="1")
    try:
        yield
    finally:
        site.network.run("tee", setting, stdin=previous)


def test_a_response_is_complete_if_it_starts_before_traefik_has_finished_the_request(site):
    """A full receive buffer stops Traefik in its last write of the request, as a busy CPU does by chance."""
    if b"./_instead/traefik" not in extract_program("traefik", "usr/local/bin/traefik").read_bytes():
        pytest.skip("Only a Traefik that is built from source has the fix")
    body = b"x" * 16_000  # One TCP segment, so that Traefik reads it at once.
    with ExitStack() as stack:
        stack.enter_context(block_writes_until_sent(site))
        server = stack.enter_context(site.network.call(lambda: socket.create_server((POD, APP_PORT + 2))))
        server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        server.settimeout(30)
        client = stack.enter_context(closing(http.client.HTTPConnection("slow.test")))
        client.sock = site.connect()
        client.request("POST", "/", headers={"Content-Length": str(len(body))})
        pod = stack.enter_context(server.accept()[0])
        pod.settimeout(30)
        request = stack.enter_context(pod.makefile("rb"))
        request.readline()
        http.client.parse_headers(request)
        client.send(body)
        received = request.read(1)
        pod.sendall(b"HTTP/1.0 200 OK\r\n\r\n")
        response = client.getresponse()
        received += request.read(len(body) - 1)
        pod.sendall(received)
        pod.shutdown(socket.SHUT_WR)
        assert response.read() == body


def test_traefik_closes_an_idle_connection_before_an_application_would(site):
    """An application that closes a connection while Traefik reuses it fails a POST. Traefik's default is 90 s."""
    with site.network.call(lambda: socket.create_server((POD, APP_PORT + 2))) as server, site.connect() as client:
        server.settimeout(30)
        client.sendall(b"GET / HTTP/1.1\r\nHost: slow.test\r\n\r\n")
        with server.accept()[0] as pod, pod.makefile("rb") as request:
            pod.settimeout(30)
            request.readline()
            http.client.parse_headers(request)
            pod.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")
            assert request.read() == b""


def test_a_service_without_pods_returns_503_for_its_prefix_only(site):
    statuses = {path: site.fetch("app.test", path).status for path in ("/api", "/api/users", "/apiary")}
    assert statuses == {"/api": 503, "/api/users": 503, "/apiary": 200}


def test_app_protocol_selects_http2(site):
    with site.network.call(lambda: socket.create_server((POD, APP_PORT + 1))) as server, site.connect() as client:
        server.settimeout(30)
        client.sendall(b"GET / HTTP/1.1\r\nHost: grpc.test\r\n\r\n")
        with server.accept()[0] as connection:
            assert connection.recv(14, socket.MSG_WAITALL) == b"PRI * HTTP/2.0"


def test_the_annotation_follows_app_protocol_and_respects_the_users_own(site):
    def apply(*protocols, port=80, **annotations):
        ports = [
            {"name": f"p{index}", "port": port + index, "appProtocol": name} for index, name in enumerate(protocols)
        ]
        service = build_object("Service", "changing", ports=ports)
        service["metadata"]["annotations"] = annotations
        live = site.request("PATCH", f"{SERVICES}/changing?fieldManager=user&force=true", service, APPLY_TYPE)
        return live["metadata"].get("annotations", {}).get(SCHEME)

    assert [apply("grpc", team="a"), apply("grpc", "http"), apply("grpc", port=443)] == ["h2c", None, None]
    assert [apply("grpc", **{SCHEME: "h2c"}), apply("grpc", "http", **{SCHEME: "h2c"})] == ["h2c", "h2c"]


def test_only_trusted_proxies_can_name_the_client(site):
    preamble = f"PROXY TCP4 {OFFICE} {INGRESS} 40000 80\r\n"
    assert site.fetch("app.test", source=CDN, forwarded_for=OFFICE).text == f"{OFFICE}, {CDN}"
    assert site.fetch("app.test", source=BALANCER, preamble=preamble).text == OFFICE
    assert site.fetch("app.test", source=BALANCER, forwarded_for=OFFICE).text == BALANCER
    assert site.fetch("app.test", forwarded_for=OFFICE).text == STRANGER
    assert site.fetch("app.test", preamble=preamble).text == STRANGER


def test_an_allow_list_checks_the_address_that_the_proxy_saw(site):
    clients = ((CDN, OFFICE), (CDN, f"{OFFICE}, {STRANGER}"), (STRANGER, OFFICE))
    statuses = [site.fetch("office.test", source=source, forwarded_for=chain).status for source, chain in clients]
    assert statuses == [200, 403, 403]


def test_a_redirect_keeps_the_path_and_the_query(site):
    assert site.fetch("old.test", "/a%20b?c=$1")[:2] == (301, "http://www.test/a%20b?c=$1")
    assert site.fetch("old.test", "/.well-known/acme-challenge/token").status == 404


def test_the_access_log_has_no_query_and_no_probes(site):
    def read_paths():
        lines = (site.directory / "traefik.log").read_text().splitlines()
        return {json.loads(line)["RequestPath"] for line in lines if line.startswith("{") and line.endswith("}")}

    site.fetch("app.test", "/logged?token=secret")
    eventually(lambda: any(path.startswith("/logged") for path in read_paths()), "the request is logged")
    assert {path for path in read_paths() if path.startswith(("/logged", "/ready"))} == {"/logged"}


@contextmanager
def run_pod_object(site):
    """Create a Pod for the running Traefik, so that the API server can send requests to it."""
    template = site.objects["daemonset/fairlead-ingress/traefik"]["spec"]["template"]
    metadata = {**template["metadata"], "name": "traefik"}
    site.request("POST", PODS, {"metadata": metadata, "spec": {**template["spec"], "nodeName": "lab-1"}})
    status = {"podIP": INGRESS, "podIPs": [{"ip": INGRESS}], "conditions": [{"type": "Ready", "status": "True"}]}
    site.request("PATCH", f"{PODS}/traefik/status", {"status": status}, "application/merge-patch+json")
    yield lambda: site.request("GET", f"{PODS}/traefik")["metadata"]["resourceVersion"]
    site.request("DELETE", f"{PODS}/traefik?gracePeriodSeconds=0")


def test_the_agent_waits_until_changed_middlewares_are_in_effect(site):
    def find_problem(objects):
        config_map = objects["configmap/fairlead-ingress/traefik"]
        return asyncio.run(find_reload_problem(KubernetesApi(AgentClient(site)), config_map))

    def change(settings):
        objects = site.apply_objects(settings)
        versions = {read_pod_version()}
        for _ in range(2):
            assert find_problem(objects)
            versions.add(read_pod_version())
        assert len(versions) == 3, "only a change of the pod makes the kubelet refresh the volume"
        site.write_config_volume(objects)
        eventually(lambda: not find_problem(objects), "Traefik has reloaded")

    with run_pod_object(site) as read_pod_version:
        assert not find_problem(site.objects)
        change(SETTINGS | {"allowLists": {"office": ["198.18.1.0/24"]}})
        assert site.fetch("office.test", source=CDN, forwarded_for=OFFICE).status == 403
        change(SETTINGS | {"redirectToHttps": True})
        assert site.fetch("app.test", "/cart")[:2] == (302, "https://app.test/cart")
        assert site.fetch("old.test").location == "http://www.test/"
        assert site.fetch("app.test", "/.well-known/acme-challenge/token").status == 200
        assert site.fetch("app.test", source=CDN, **{"X-Forwarded-Proto": "https"}).status == 200
        change(SETTINGS)
        version = read_pod_version()
        assert (find_problem(site.objects), read_pod_version()) == ("", version)


async def test_a_restore_waits_until_traefik_and_kube_proxy_know_new_endpoints(site, monkeypatch):
    monkeypatch.setattr("fairlead_agent.components.restore.routes.POLL_SECONDS", 0.1)
    namespace = "namespaces/fairlead-ingress"
    collections = (f"/api/v1/{namespace}/services", f"/apis/networking.k8s.io/v1/{namespace}/ingresses")
    collections += tuple(
        f"/apis/gateway.networking.k8s.io/v1/{namespace}/{name}" for name in ("gateways", "httproutes")
    )

    def list_probes():
        items = (item for path in collections for item in site.request("GET", path)["items"])
        return [item for item in items if item["metadata"]["name"].startswith("route-probe")]

    def add_endpoints(service):
        name = service["metadata"]["name"]
        endpoints = {
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4",
            "ports": [{"name": "", "port": service["spec"]["ports"][0]["targetPort"]}],
            "endpoints": [{"addresses": [INGRESS]}],
        }
        site.request("POST", f"/apis/discovery.k8s.io/v1/{namespace}/endpointslices", endpoints)

    def add_kube_proxy_rule(service):
        rule = f"ip daddr {service['spec']['clusterIP']} tcp dport 81 dnat to {INGRESS}:8080"
        site.network.shell(f"nft 'table ip proxy {{ chain out {{ type nat hook output priority 0; {rule}; }}; }}'")

    client = AgentClient(site)
    with run_pod_object(site):
        async with asyncio.timeout(10):
            await wait_for_routes(client, ["another-node"], 60)
            await wait_for_routes(client, ["lab-1"], 1)
        assert list_probes() == []
        for late in range(3):
            waiting = asyncio.create_task(wait_for_routes(client, ["lab-1"], 120))
            await asyncio.sleep(0.5)
            cluster_ip, *others = (item for item in list_probes() if "clusterIP" in item["spec"])
            add_endpoints(cluster_ip)
            steps = [partial(add_kube_proxy_rule, cluster_ip), *(partial(add_endpoints, item) for item in others)]
            last_step = steps.pop(late)
            for step in steps:
                step()
            await asyncio.sleep(2)
            assert not waiting.done()
            last_step()
            await asyncio.wait_for(waiting, 20)
            assert list_probes() == []


def test_no_request_fails_while_the_middlewares_reload(site):
    versions = [site.apply_objects(SETTINGS | {"redirects": {"old.test": name}}) for name in ("a.test", "www.test")]
    results = Counter()
    is_done = threading.Event()

    def visit():
        while not is_done.is_set():
            try:
                results[site.fetch("app.test").status] += 1
            except OSError as error:
                results[repr(error)] += 1

    def is_loaded(name):
        return site.fetch("old.test").location == f"http://{name}/"

    with ThreadPoolExecutor() as pool:
        visitors = [pool.submit(visit) for _ in range(2)]
        try:
            for _ in range(20):
                for objects, name in zip(versions, ("a.test", "www.test"), strict=True):
                    site.write_config_volume(objects)
                    eventually(partial(is_loaded, name), "Traefik has reloaded")
        finally:
            is_done.set()
    assert ([visitor.exception() for visitor in visitors], set(results)) == ([None, None], {200}), results


def test_a_restarted_traefik_gets_no_connection_until_it_has_its_routes(site):
    site.restart_traefik(api_port=API_PORT + 1)
    eventually(lambda: site.accepts_connections(8080), "Traefik listens")
    assert site.is_blocked()
    site.restart_traefik()
    assert site.fetch("app.test").status == 200


def test_a_stopping_pod_answers_every_connection_that_it_accepts(site):
    """A refused client tries another node. A client that is disconnected after its request reports an error."""

    def visit():
        results = set()
        while True:
            try:
                connection = site.connect()
            except ConnectionRefusedError:
                return results
            with closing(connection):
                time.sleep(0.1)  # The request of a distant visitor arrives this long after the connection.
                connection.sendall(b"GET / HTTP/1.0\r\nHost: app.test\r\n\r\n")
                results.add(connection.recv(12, socket.MSG_WAITALL))

    try:
        with ThreadPoolExecutor() as pool:
            visitors = [pool.submit(visit) for _ in range(4)]
            site.traefik.terminate()
            site.gate.terminate()
        assert [visitor.result() for visitor in visitors] == [{b"HTTP/1.0 200"}] * len(visitors)
    finally:
        exit_codes = [site.traefik.wait(30), site.gate.wait(30)]
        site.start_pod()
    assert exit_codes == [0, 0]


def test_the_health_url_follows_the_agent_unless_its_state_is_outdated(site):
    def probe():
        return site.network.call(lambda: asyncio.run(probe_health(INGRESS))).health

    assert probe() is Health.SERVING
    site.state_file.write_text(json.dumps({"problem": "cut-off"}))
    assert probe() is Health.CUT_OFF
    assert site.fetch("old.test", HEALTH_PATH, **AS_AGENT).status == 503
    assert site.fetch("app.test").status == 200
    os.utime(site.state_file, (time.time() - 120,) * 2)
    assert site.fetch("old.test", HEALTH_PATH, **AS_AGENT).status == 200


def test_a_terminating_pod_fails_its_health_url_and_serves_until_its_node_is_cut_off(site):
    def run_hook():
        with site.connect(port=HEALTH_PORT) as connection:
            connection.sendall(b"GET /released HTTP/1.0\r\n\r\n")
            return connection.recv(12, socket.MSG_WAITALL)

    assert run_hook() == b"HTTP/1.0 200", "the kubelet can restart Traefik alone"
    for _ in range(3):
        site.fetch("app.test", HEALTH_PATH)
    assert site.network.call(lambda: asyncio.run(probe_health(INGRESS))).balancer_seconds == 60
    try:
        site.gate.terminate()
        eventually(lambda: site.fetch("app.test", HEALTH_PATH).status == 503, "the health URL fails")
        site.state_file.write_text(json.dumps({"problem": "withdrawn"}))
        with ThreadPoolExecutor() as pool:
            hook = pool.submit(run_hook)
            assert not wait([hook], timeout=10).done
            assert site.fetch("app.test").status == 200
            site.state_file.write_text(json.dumps({"problem": "cut-off"}))
            assert hook.result() == b"HTTP/1.0 200"
    finally:
        site.state_file.unlink(missing_ok=True)
        site.gate.kill()
        site.gate.wait(30)
        site.traefik.kill()
        site.traefik.wait(30)
        site.start_pod()


def test_a_pod_that_stops_before_it_has_its_routes_accepts_no_connection(site):
    site.restart_traefik(api_port=API_PORT + 1)
    eventually(lambda: site.accepts_connections(8080), "Traefik listens")
    try:
        site.traefik.terminate()
        site.gate.terminate()
        with pytest.raises(ConnectionRefusedError):
            site.connect().close()
    finally:
        site.traefik.wait(30)
        site.gate.wait(30)
        site.start_pod()


def test_the_gate_opens_if_its_routes_were_deleted(site):
    # Port 80 has neither route.
    options = ("--ports=81", "--traefik=127.0.0.1:80", "--ingress-patience=100ms", "--gateway-patience=100ms")
    with site.network.call(lambda: socket.create_server(("", 81), reuse_port=True)):
        site.start_gate("second-gate", *options)
        log = site.directory / "second-gate.log"
        eventually(lambda: "/ready/gateway" in log.read_text(), "the gate has given up")
        eventually(lambda: site.accepts_connections(81), "the port is open")
