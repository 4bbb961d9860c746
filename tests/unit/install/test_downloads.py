"""`install` tests the downloads of a build before its prompt. The real shell functions request loopback mocks."""

import base64
import json
import re
import shlex
import socket
import sys
import threading
from contextlib import ExitStack
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import chain
from types import SimpleNamespace
from unittest.mock import Mock
from urllib.parse import urlsplit

import pytest

from fairlead_cli.builder.upstream.locations import MIRROR_VARIABLES
from fairlead_cli.bundle.kubernetes_release import list_kubernetes_release_recipes
from fairlead_cli.install import download_probes
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.checks import SKIPPABLE
from fairlead_cli.install.download_probes import DownloadSettings, list_probes
from fairlead_cli.install.downloads import require_downloads
from fairlead_cli.install.image_needs import check_supply
from fairlead_cli.install.images import choose_images
from fairlead_cli.install.installation import Installation
from fairlead_cli.install.upgrade import plan_upgrade
from fairlead_controller.api.actions.preflight import validate_check_names
from fairlead_testing.dropped_ipv6 import HOSTNAME, drop_ipv6
from fairlead_testing.images.upstream_server import PullLimits, run_upstream_server
from fairlead_testing.install_servers import CONTROLLER, DirectoryHost, build_server, write_programs
from fairlead_wire.errors import Refused

NAMES = frozenset({"etcd", "kubelet"})
BUSYBOX = frozenset({"busybox"})
PROBE_FUNCTIONS = ("print_download_settings", "send_requests", "read_docker_config", "query_credential_helper")


class Site(ThreadingHTTPServer):
    """A mirror or an HTTP proxy. `respond` returns the status for a method and a path, or the path to redirect to."""

    request_queue_size = 128

    def __init__(self):
        super().__init__(("127.0.0.1", 0), SiteHandler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.paths = []
        self.respond = lambda method, path: 200


class SiteHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.paths.append(self.path)
        response = self.server.respond(self.command, self.path)
        if "/v2/" in self.path and "urllib" in self.headers["User-Agent"]:  # as a registry behind Cloudflare does
            response = 403
        self.send_response(307 if isinstance(response, str) else response)
        self.send_header("Location", str(response))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_HEAD(self):
        self.do_GET()

    def log_message(self, *_):
        pass


class ProbingHost(DirectoryHost):
    """A server with one HTTP client. `prelude` is shell code that sets its environment."""

    local_address = client_address = prelude = ""

    def __init__(self, root, client="curl", name="web-1"):
        root.mkdir()
        super().__init__(root)
        self.name = self.target = name
        write_programs(self.locate("/bin"), "env base64 timeout curl" if client == "curl" else "env base64 timeout")
        if client == "python3":
            write_programs(self.locate("/bin"), stubs={"python3": f'exec {sys.executable} "$@"'})
        self.put("/etc/ssl/certs/ca-certificates.crt", "certificates")

    def read(self, *call):
        return super().read("eval", f"{self.prelude}\n{shlex.join(call)}") if call[0] in PROBE_FUNCTIONS else ""

    def find_public_name(self):
        return self.name


@pytest.fixture
def start_site():
    with ExitStack() as stack:

        def start():
            site = stack.enter_context(Site())
            threading.Thread(target=site.serve_forever, args=(0.01,)).start()
            stack.callback(site.shutdown)
            return site

        yield start


@pytest.fixture
def mirror(start_site, monkeypatch):
    """Return a site that replaces every host of a build."""
    site = start_site()
    use_mirror(monkeypatch, site.url)
    return site


def use_mirror(monkeypatch, url):
    for name in MIRROR_VARIABLES:
        monkeypatch.setenv(name, url)
    monkeypatch.setattr(download_probes, "PYTHON_INDEX", f"{url}/simple")
    monkeypatch.setattr(download_probes, "DEBIAN_REPOSITORY", f"{url}/debian")


@pytest.fixture(params=["curl", "python3"])
def host(request, tmp_path):
    return ProbingHost(tmp_path / "first", request.param)


@pytest.fixture
def curl_host(tmp_path):
    return ProbingHost(tmp_path / "first")


def find_problem(host, names=NAMES, **facts):
    """Return the failure of `--images-only` on a server, or an empty string."""
    try:
        check_supply(replace(choose_images(build_server(host=host, **facts), None, ""), names=names), FleetAccess(""))
    except Refused as error:
        [problem] = error.problems
        assert problem.where == "web-1 (downloads)"
        return problem.what
    return ""


def list_hosts(source="upstream", names=None, **settings):
    images = choose_images(build_server(), None, "", source)
    variant = images.load_variant()
    recipes = list_kubernetes_release_recipes(images.release, variant.recipes, only=names or images.names)
    probes = list_probes(variant, recipes, DownloadSettings(**settings))
    sources = (getattr(probe, "requests", None) or probe.repositories for probe in probes)
    return {urlsplit(source.url).netloc for source in chain.from_iterable(sources)}


def test_hosts_follow_from_the_recipes_and_settings():
    packages = {"pypi.org", "proxy.golang.org", "deb.debian.org"}
    assert list_hosts() > {"registry.k8s.io", "dl.k8s.io", "registry-1.docker.io", "github.com", *packages}
    assert list_hosts(names={"busybox"}) == {"registry-1.docker.io", "pypi.org"}
    assert list_hosts(names={"traefik"}) == {"proxy.golang.org", "pypi.org"}
    assert list_hosts("source") == packages
    assert list_hosts("source", variables={"GOPROXY": "off"}, has_pip_settings=True, has_container_proxy=True) == set()
    mirrors = dict.fromkeys(MIRROR_VARIABLES, "https://mirror.test")
    assert list_hosts(variables=mirrors) == {"mirror.test", "pypi.org", "deb.debian.org"}
    assert list_hosts("source", variables=mirrors) == {"mirror.test", "pypi.org"}


@pytest.mark.parametrize("status", [403, 404, 405])
def test_servers_without_head_pass(host, mirror, status):
    mirror.respond = lambda method, path: status if method == "HEAD" else 200 if "/v2/" in path else 206
    assert find_problem(host) == ""


@pytest.fixture
def hub(mirror, tmp_path, monkeypatch):
    """Return a registry with tokens and pull limits that has the BusyBox image, in place of Docker Hub."""
    monkeypatch.delenv("FAIRLEAD_REGISTRY_MIRROR")
    with run_upstream_server(tmp_path / "hub") as server:
        monkeypatch.setattr("fairlead_cli.builder.upstream.routes.DOCKER_HUB_URL", server.url)
        server.intercept = PullLimits({"": 1, "robot": 1}, {"robot": 'hunter"2'})
        images = choose_images(build_server(), None, "")
        version = (
            images.load_variant().get_pinned_digest("busybox") or images.list_references()["busybox"].split(":")[1]
        )
        server.serve(f"/v2/library/busybox/manifests/{version}", b"{}")
        yield server


def test_manifest_is_found_with_a_token_and_without_using_a_pull(host, hub):
    assert find_problem(host, BUSYBOX) == ""
    assert [path.split("?")[0].split("/")[1] for path in hub.requests] == ["v2", "token", "v2"]
    assert hub.intercept.remaining[""] == 1


def test_one_lost_connection_to_a_registry_passes(curl_host, hub):
    def drop_first(request):
        if len(hub.requests) == 1:
            request.connection.shutdown(socket.SHUT_RDWR)

    hub.intercept = drop_first
    assert find_problem(curl_host, BUSYBOX) == ""


def test_missing_tag_is_reported(host, hub):
    hub.files.clear()
    assert "404" in find_problem(host, BUSYBOX)


def test_blocked_token_service_is_named(curl_host, hub, mirror):
    hub.intercept = lambda _: (401, {"WWW-Authenticate": f'Bearer realm="{mirror.url}/token"'}, b"")
    mirror.respond = lambda _, path: 403 if "token" in path else 200
    assert urlsplit(mirror.url).netloc in find_problem(curl_host, BUSYBOX)


def test_registry_cannot_add_options_to_curl(curl_host, hub):
    realm = f'"{hub.url}/token\r\n output = written\r\n #"'
    hub.intercept = lambda _: (401, {"WWW-Authenticate": f"Bearer realm={realm}"}, b"")
    assert find_problem(curl_host, BUSYBOX)
    assert not curl_host.locate("written").exists()


@pytest.mark.parametrize(
    ("headers", "failures", "passes"), [({}, 1, True), ({}, 2, False), ({"Retry-After": "5"}, 2, True)]
)
def test_rate_limit_passes_only_if_it_is_short(curl_host, hub, headers, failures, passes):
    hub.intercept = lambda _: (429, headers, b"") if len(hub.requests) <= failures else None
    assert (find_problem(curl_host, BUSYBOX) == "") == passes


def test_pull_limit_is_reported_with_a_login_that_works_without_docker(host, hub):
    hub.intercept.remaining[""] = 0
    assert "`docker login` as root on web-1" in find_problem(host, BUSYBOX)
    [advice] = [line for line in find_problem(host, BUSYBOX, programs="apt-get flock").splitlines() if "auths" in line]
    config = advice[advice.index("{") :].replace("USER", "robot")
    host.put("/root/.docker/config.json", config.replace("TOKEN", "wrong"))
    assert "401" in find_problem(host, BUSYBOX)
    host.put("/root/.docker/config.json", config.replace("TOKEN", 'hunter\\"2'))
    assert find_problem(host, BUSYBOX) == ""


def test_limit_must_cover_every_image_of_the_registry(curl_host, hub):
    limits = {"RateLimit-Remaining": "1;w=21600"}
    hub.intercept = lambda _: (200, limits, b"")
    assert "docker login" in find_problem(curl_host, BUSYBOX | {"local-path-provisioner"})
    limits["RateLimit-Remaining"] = "9;w=21600"
    assert find_problem(curl_host, BUSYBOX | {"local-path-provisioner"}) == ""


@pytest.mark.parametrize(("remaining", "passes"), [("0;w=1", True), ("0", True), ("0;w=3600", False)])
def test_limit_that_ends_within_the_retries_of_the_build_passes(curl_host, hub, remaining, passes):
    methods = []
    hub.intercept = lambda request: methods.append(request.command) or (200, {"RateLimit-Remaining": remaining}, b"")
    assert (find_problem(curl_host, BUSYBOX) == "") == passes
    assert set(methods) == {"HEAD"}


def test_login_of_a_credential_helper_is_in_no_argument_or_variable(host, hub):
    hub.intercept.remaining[""] = 0
    host.put("/root/.docker/config.json", '{"credsStore": "vault"}')
    login = json.dumps({"Username": "robot", "Secret": 'hunter"2'})
    client = next(name for name in ("curl", "python3") if host.locate(f"/bin/{name}").exists())
    host.locate(f"/bin/{client}").rename(host.locate("/bin/client"))
    recorder = 'printf "%s\\n" "$*" >>calls; env >>calls; exec client "$@"'
    write_programs(host.locate("/bin"), stubs={"docker-credential-vault": f"printf %s '{login}'", client: recorder})
    assert find_problem(host, BUSYBOX) == ""
    calls = host.locate("calls").read_text()
    assert not [secret for secret in ("hunter", base64.b64encode(b"robot:").decode(), "robot.ttt") if secret in calls]


def test_identity_token_is_exchanged(host, hub):
    limits = hub.intercept

    def intercept(request):
        if request.command != "POST":
            return limits(request)
        form = request.rfile.read(int(request.headers["Content-Length"]))
        return (200, {}, b'{"access_token": "robot.t"}') if b"refresh_token=secret" in form else (401, {}, b"")

    hub.intercept = intercept
    limits.remaining[""] = 0
    host.put("/root/.docker/config.json", '{"auths": {"https://index.docker.io/v1/": {"identitytoken": "secret"}}}')
    assert find_problem(host, BUSYBOX) == ""


def test_python_on_the_server_falls_back_to_ipv4(mirror, tmp_path, monkeypatch):
    host = ProbingHost(tmp_path / "first", "python3")
    use_mirror(monkeypatch, mirror.url.replace("127.0.0.1", HOSTNAME))
    with drop_ipv6() as resolver:
        host.put("/sitecustomize.py", resolver)
        write_programs(host.locate("/bin"), stubs={"python3": f'shift; PYTHONPATH=. exec {sys.executable} "$@"'})
        assert find_problem(host, BUSYBOX) == ""


@pytest.mark.parametrize("blocked", ["/v2/registry.k8s.io/", "/dl.k8s.io/"])
def test_403_behind_a_redirect_is_reported(host, mirror, blocked):
    mirror.respond = lambda _, path: 403 if path == "/backend" else "/backend" if path.startswith(blocked) else 200
    [line] = [line for line in find_problem(host).splitlines() if mirror.url in line]
    assert blocked in line
    assert "403" in line.rpartition(": ")[2]


def test_silent_host_fails_at_the_deadline(host, monkeypatch):
    host.prelude = "probe_seconds=0.3"
    with socket.create_server(("127.0.0.1", 0)) as silent:
        use_mirror(monkeypatch, f"http://127.0.0.1:{silent.getsockname()[1]}")
        assert "timed out" in find_problem(host, frozenset({"etcd"}))


def test_proxy_of_the_server_is_used(host, mirror, start_site, monkeypatch):
    mirror.respond = lambda *_: 403
    monkeypatch.setenv("FAIRLEAD_REGISTRY_MIRROR", f"http://{HOSTNAME}")  # a pull from loopback uses no proxy
    host.prelude = f"export HTTP_PROXY={start_site().url}"
    with drop_ipv6():
        [failure] = [line for line in find_problem(host).splitlines() if "403" in line]
        assert "/debian/" in failure  # the build's containers do not inherit the variable
        host.put("/root/.docker/config.json", '{"proxies": {}}')
        assert find_problem(host) == ""
    assert all(path.startswith("/debian/") for path in mirror.paths)


@pytest.mark.parametrize("login", ["user:secret", "user:secret==", "user:secret@1", "user:secret/1=="])
def test_settings_on_the_server_are_followed_without_credentials(curl_host, mirror, start_site, monkeypatch, login):
    own = start_site()
    monkeypatch.delenv("GOPROXY")
    curl_host.prelude = f"export GOPROXY={own.url.replace('//', f'//{login}@')},direct"
    curl_host.put("/etc/pip.conf", "[global]\nindex-url = file:///wheels\n")
    assert find_problem(curl_host, frozenset({"registry"})) == ""
    assert own.paths
    assert not [path for path in mirror.paths if "simple" in path]
    assert "secret" not in curl_host.read("print_download_settings")


def test_registries_are_also_tried_with_the_mirrors_and_proxy_of_docker(monkeypatch):
    monkeypatch.setattr("socket.getaddrinfo", None)  # the workstation may have no DNS
    info = {"RegistryConfig": {"Mirrors": ["https://hub.test/"]}, "HttpsProxy": "http://proxy.test"}
    outputs = {"print_download_settings": f"can_probe=1\nhas_pip_settings=1\ndocker_info={json.dumps(info)}"}

    def read(function, *arguments):
        requests = enumerate(zip(arguments[1::2], arguments[2::2], strict=True))
        works = [number for number, (proxy, url) in requests if "hub.test" in url and proxy == "http://proxy.test"]
        response = base64.b64encode(b"HTTP/2 103\r\nlink: x\r\n\r\nHTTP/2 200 \r\n\r\n").decode()
        return outputs.get(function) or "\n".join(f"{number} {response}" for number in works)

    host = SimpleNamespace(name="web-1", read=read)
    assert find_problem(host, frozenset({"busybox"})) == ""
    assert find_problem(host, frozenset({"etcd"}))


def test_error_names_the_command_for_a_server_that_can_download(mirror, start_site, tmp_path, monkeypatch):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.setattr("fairlead_cli.install.installation.check_connections", lambda *_: [])
    mirror.respond = lambda _, path: 403 if "dl.k8s.io" in path else 200
    hosts = [ProbingHost(tmp_path / str(number), name=f"web-{number}") for number in (1, 2, 3)]
    for host in hosts:
        host.local_port = "22"
        host.prelude = f"export http_proxy={start_site().url}" if host is not hosts[0] else ""
    servers = [build_server(1, hosts[0]), build_server(2, hosts[1], memory_kib=2**21), build_server(3, hosts[2])]
    access = FleetAccess("fairlead install web-1 web-2 web-3 --address 192.0.2.1")
    installation = Installation(servers, choose_images(servers[0], None, ""), access, tmp_path / "spec", "192.0.2.1")
    with pytest.raises(Refused) as raised:
        installation.build_plan()
    assert raised.value.problems[0].what.endswith(" fairlead install web-3 web-2 web-1 --address 192.0.2.3")


def test_upgrade_is_tested_unless_the_check_is_skipped_or_there_is_a_bundle(curl_host, mirror):
    mirror.respond = lambda *_: 403
    images = choose_images(build_server(host=curl_host, **CONTROLLER | {"ports": ""}), None, "")
    plan_upgrade(images, FleetAccess("", ["downloads"]))
    require_downloads(replace(images, bundle=Mock()), FleetAccess(""))
    assert mirror.paths == []
    with pytest.raises(Refused) as raised:
        plan_upgrade(images, FleetAccess(""))
    assert raised.value.problems[0].where == "web-1 (downloads)"


def test_server_without_a_client_is_not_refused(mirror, tmp_path):
    assert find_problem(ProbingHost(tmp_path / "bare", client="")) == ""


def test_controller_accepts_the_skipped_checks_of_an_installation():
    skipped = FleetAccess("", sorted(SKIPPABLE)).target.skipped_checks
    validate_check_names(skipped)
    assert set(skipped) == SKIPPABLE - {"downloads"}


def test_resumed_build_is_not_refused_because_its_cache_may_have_the_download(curl_host, mirror, capsys):
    mirror.respond = lambda _, path: 403 if "dl.k8s.io" in path else 200
    images = choose_images(build_server(host=curl_host, has_build="1"), None, "")
    require_downloads(replace(images, names=NAMES), FleetAccess(""))
    assert "dl.k8s.io" in capsys.readouterr().err


@pytest.mark.parametrize(("option", "advised"), [("--images-from", ["--images-from"]), ("", [])])
def test_advice_names_only_the_source_option_of_the_running_command(curl_host, hub, option, advised):
    hub.files.clear()
    images = replace(choose_images(build_server(host=curl_host), None, ""), names=BUSYBOX)
    with pytest.raises(Refused) as raised:
        require_downloads(images, FleetAccess("", source_option=option))
    assert re.findall(r"(--[\w-]+) source", raised.value.problems[0].what) == advised
