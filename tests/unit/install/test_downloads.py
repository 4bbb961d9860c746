"""`install` tests the downloads of a build before its prompt. The real shell functions request loopback mocks."""

import json
import shlex
import socket
import sys
import threading
from contextlib import ExitStack
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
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
from fairlead_testing.install_servers import CONTROLLER, DirectoryHost, build_server, write_programs
from fairlead_wire.errors import Refused

NAMES = frozenset({"etcd", "kubelet"})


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
        write_programs(self.locate("/bin"), "env curl" if client == "curl" else "env")
        if client == "python3":
            write_programs(self.locate("/bin"), stubs={"python3": f'exec {sys.executable} "$@"'})
        self.put("/etc/ssl/certs/ca-certificates.crt", "certificates")

    def read(self, *call):
        return super().read("eval", f"{self.prelude}\n{shlex.join(call)}") if "download" in call[0] else ""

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


def find_problem(host, names=NAMES):
    """Return the failure of `--images-only` on a server, or an empty string."""
    try:
        check_supply(replace(choose_images(build_server(host=host), None, ""), names=names), FleetAccess(""))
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
    return {urlsplit(request.url).netloc for probe in probes for request in probe.requests}


def test_hosts_follow_from_the_recipes_and_settings():
    packages = {"pypi.org", "proxy.golang.org", "deb.debian.org"}
    assert list_hosts() > {"registry.k8s.io", "dl.k8s.io", "registry-1.docker.io", "github.com", *packages}
    assert list_hosts(names={"traefik"}) == {"registry-1.docker.io", "pypi.org"}
    assert list_hosts("source") == packages
    assert list_hosts("source", variables={"GOPROXY": "off"}, has_pip_settings=True, has_container_proxy=True) == set()
    mirrors = dict.fromkeys(MIRROR_VARIABLES, "https://mirror.test")
    assert list_hosts(variables=mirrors) == {"mirror.test", "pypi.org", "deb.debian.org"}
    assert list_hosts("source", variables=mirrors) == {"mirror.test", "pypi.org"}


def test_token_requests_and_servers_without_head_pass(host, mirror):
    mirror.respond = lambda method, path: 401 if "/v2/" in path else 403 if method == "HEAD" else 206
    assert find_problem(host) == ""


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


def test_proxy_of_the_server_is_used(host, mirror, start_site):
    mirror.respond = lambda *_: 403
    host.prelude = f"export HTTP_PROXY={start_site().url}"
    assert find_problem(host) == ""
    assert mirror.paths == []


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


def test_registries_are_also_tried_with_the_mirrors_and_proxy_of_docker():
    info = {"RegistryConfig": {"Mirrors": ["https://hub.test/"]}, "HttpsProxy": "http://proxy.test"}
    outputs = {"print_download_settings": f"can_probe=1\nhas_pip_settings=1\ndocker_info={json.dumps(info)}"}

    def read(function, *arguments):
        requests = enumerate(zip(arguments[::2], arguments[1::2], strict=True))
        works = [number for number, (url, proxy) in requests if "hub.test" in url and proxy == "http://proxy.test"]
        return outputs.get(function) or "\n".join(f"{number} 200" for number in works)

    host = SimpleNamespace(name="web-1", read=read)
    assert find_problem(host, frozenset({"traefik"})) == ""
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
