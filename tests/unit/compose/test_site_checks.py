"""The readiness scripts and the requests after a release, against a real web server on this machine."""

import socket
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from fairlead_cli.deploy import site_checks
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Project, Target
from fairlead_cli.deploy.translation.objects import get_pod_template
from fairlead_cli.deploy.translation.translate import translate_project
from fairlead_testing.projects.cluster import Cluster
from fairlead_testing.projects.user import HOST, depend_on, describe_image


class Handler(BaseHTTPRequestHandler):
    """Like Django, this rejects an unknown hostname before it renders a page."""

    def do_GET(self):
        self.server.requests.append((self.path, self.headers["Host"], self.headers["X-Forwarded-Proto"]))
        page = self.server.pages.get(self.headers["Cookie"] or self.path, 404) if self.headers["Host"] == HOST else 400
        self.send_response(page if isinstance(page, int) else 302)
        self.send_header("Location", page)
        if "?cookie" in str(page):
            self.send_header("Set-Cookie", "seen=1; Path=/")
        self.end_headers()

    def log_message(self, *arguments):
        pass


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.requests = []
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def translate(**services):
    specs = {name: {"image": "shop", **spec} for name, spec in services.items()}
    images = {name: describe_image(spec) for name, spec in specs.items()}
    stages = translate_project(Project({"name": "shop", "services": specs}, "/shop"), images, Target()).stages
    return {(item["kind"], item["metadata"]["name"]): item for stage in stages for item in stage}


def get_container(objects, service):
    return get_pod_template(objects["Deployment", service])["spec"]["containers"][0]


def run_probe(container, tmp_path, files):
    """Run a startup probe with these contents for the container's files. Return it, and the seconds that it slept."""
    shell, option, script, *arguments = (
        item.replace("$$", "$") for item in container["startupProbe"]["exec"]["command"]
    )
    for path, text in files.items():
        (tmp_path / path.rpartition("/")[2]).write_text(text)
        script = script.replace(path, str(tmp_path / path.rpartition("/")[2]))
    command = [shell, option, f"sleep() {{ echo >&2; }}\n{script}", *arguments]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    return result, len(result.stderr)


@pytest.mark.parametrize(("status", "passes"), [(200, True), (302, True), (404, True), (500, False), (503, False)])
def test_readiness_of_a_site_is_checked_with_its_hostname_and_scheme(server, tmp_path, status, passes):
    path = "/up?a=$(b)%s'"
    server.pages = {path: status}
    objects = translate(web={"x-ports": [f"{HOST}:{server.server_port}/https"], "x-fairlead": {"check_path": path}})
    result, _ = run_probe(get_container(objects, "web"), tmp_path, {"/etc/hostname": "127.0.0.1\n"})
    assert (result.returncode == 0, set(server.requests)) == (passes, {(path, HOST, "https")})
    assert (f"statuscode: {status}" in result.stdout) != passes


@pytest.mark.parametrize(
    ("spec", "socket_row", "waits"),
    [
        ({}, "00000000:1F40 00000000:0000 0A", False),
        ({}, "0100007F:1F40 00000000:0000 0A", True),
        ({}, "0A01F40A:1F40 0B01F40A:1538 01", True),
        ({"expose": ["8000", "9000"]}, "00000000:1F40 00000000:0000 0A", False),
        ({"expose": ["9000"]}, "00000000:1F40 00000000:0000 0A", True),
    ],
    ids=["any port", "loopback", "connection", "declared port", "other port"],
)
def test_backend_is_awaited_until_it_listens_but_never_fails_for_a_port(tmp_path, spec, socket_row, waits):
    container = get_container(translate(api=spec, proxy=depend_on("api")), "api")
    table = f"  sl  local_address rem_address   st\n   0: {socket_row} 00000000:00000000\n"
    result, seconds = run_probe(container, tmp_path, {"/proc/net/tcp": table})
    assert (result.returncode, seconds > 0, "readinessProbe" in container) == (0, waits, False)
    assert seconds < container["startupProbe"]["timeoutSeconds"]


@pytest.mark.parametrize("value", ["registry.test/acme/worker:1042", "worker:2027.1"])
def test_port_that_a_variable_mentions_becomes_no_probe(value):
    container = get_container(translate(worker={"environment": {"IMAGE": value}}), "worker")
    assert not {"startupProbe", "readinessProbe"} & container.keys()


@pytest.mark.parametrize(
    ("before", "after", "is_served"),
    [
        ({"/": 200}, {"/": 500}, False),
        ({"/": 200}, {"/": 400}, False),
        ({"/": 400}, {"/": 400}, True),
        ({"/": 200}, {"/": 401}, True),
        ({"/": 200}, {"/": 404}, False),
        ({"/": 404}, {"/": 404}, True),
        ({"/": 200}, {"/": "/en/ü", "/en/%FC": 500}, False),
        ({"/": 200}, {"/": f"http://{HOST}/"}, False),
        ({"/": 200}, {"/": "/?cookie", "seen=1": 200}, True),
        ({"/": 200}, {"/": "https://login.test/"}, True),
        ({"/": 200}, {"/": "http://["}, True),
    ],
)
def test_release_gets_the_page_that_a_visitor_gets(server, monkeypatch, before, after, is_served):
    cluster = Cluster()
    monkeypatch.setattr(site_checks, "time", cluster.clock)
    monkeypatch.setattr(site_checks, "_has_dns_record", lambda hostname: True)
    monkeypatch.setattr(
        site_checks, "create_connection", lambda *_: socket.create_connection(server.server_address, 30)
    )
    ingresses = [translate(web={"x-ports": [f"{HOST}:80/http"]})["Ingress", f"site-{HOST}"]]
    namespace = Namespace(cluster, "shop")
    server.pages = before
    checker = site_checks.SiteChecker(namespace, site_checks.read_statuses(namespace, ingresses))
    server.pages = after
    [site] = checker.check(ingresses)
    assert (site.is_served, checker.was_failing(site)) == (is_served, False)
