"""Pulls without Docker from registries on the loopback interface: verification, logins, redirects, TLS and proxies."""

import base64
import gzip
import json
import os
import socket
import ssl
import time
from contextlib import ExitStack
from dataclasses import replace
from types import SimpleNamespace
from urllib.parse import parse_qs, urlsplit

import pytest

from fairlead_cli.builder.job import BuildJob
from fairlead_cli.builder.recipe import Recipe
from fairlead_cli.builder.upstream import docker_settings, routes
from fairlead_cli.builder.upstream.docker_settings import DaemonSettings, parse_daemon_settings
from fairlead_cli.builder.upstream.locations import UpstreamLocations
from fairlead_cli.builder.upstream.pull import pull_image
from fairlead_cli.images import archive
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter
from fairlead_testing.agent.http_server import DirectoryCa
from fairlead_testing.images.upstream_server import make_image, read_blob, run_upstream_server

NAME = "docker.io/library/shop:1"
RECIPE = Recipe(images=(NAME,), kind="static", command=("/program",))
PATH = "/v2/docker.io/library/shop"
BASIC = base64.b64encode(b"robot:hunter2").decode()
DEFAULT_DAEMON = DaemonSettings()
STRICT_DAEMON = DaemonSettings(insecure_cidrs=())
"""Treats the loopback interface like any other host."""


@pytest.fixture(autouse=True)
def _isolate(tmp_path, monkeypatch):
    monkeypatch.setattr("fairlead_cli.builder.retries.DELAYS_SECONDS", (0, 0, 0))
    monkeypatch.setattr(docker_settings, "CERTIFICATE_DIRECTORIES", (str(tmp_path / "certs.d"),))
    monkeypatch.setattr("urllib.request.getproxies", dict)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.delenv("no_proxy", raising=False)
    monkeypatch.delenv("NO_PROXY", raising=False)
    (tmp_path / "config.json").write_text("{}")


@pytest.fixture
def image(tmp_path):
    return make_image(tmp_path, "amd64")


@pytest.fixture
def start(tmp_path, image):
    """Return a function that starts a registry with the image."""
    with ExitStack() as stack:

        def start_registry(tls=None):
            server = stack.enter_context(run_upstream_server(tmp_path / "served", tls))
            server.publish_image(NAME, {"arm64": make_image(tmp_path, "arm64"), "amd64": image})
            return server

        yield start_registry


@pytest.fixture
def registry(start):
    return start()


@pytest.fixture
def pull(tmp_path, image):
    """Return a function that pulls the image, checks the archive, and returns the progress updates."""

    def run(mirror, daemon=DEFAULT_DAEMON, pin=""):
        updates = []
        step = StepReporter("shop", updates.append, time.monotonic)
        scratch = tmp_path / "scratch"
        scratch.mkdir(exist_ok=True)
        job = BuildJob(RECIPE, tmp_path, "", "amd64", tmp_path / "out", scratch, step)
        pull_image(job, pin, UpstreamLocations(mirror), daemon)
        archive.write_archive([replace(image, names=(NAME,))], tmp_path / "expected")
        assert job.out.read_bytes() == (tmp_path / "expected").read_bytes()
        return updates

    return run


def get_host(server):
    return urlsplit(server.url).netloc


def find_paths(server, image):
    """Return the paths of the documents and the layer that a pull of the image reads."""
    index_file = server.files[f"{PATH}/manifests/1"][0]
    manifest = f"{PATH}/manifests/{json.loads(index_file.read_bytes())['manifests'][1]['digest']}"
    [layer] = json.loads(server.files[manifest][0].read_bytes())["layers"]
    return {
        "index": f"{PATH}/manifests/sha256:{index_file.name}",
        "manifest": manifest,
        "config": f"{PATH}/blobs/sha256:{image.config.digest}",
        "layer": f"{PATH}/blobs/{layer['digest']}",
    }


def publish_manifest(server, image, layer, **descriptor):
    """Replace the tag with a single-platform manifest in Docker's format."""
    blob = archive.add_blob(server.directory, layer)
    server.serve(f"{PATH}/blobs/sha256:{blob.digest}", layer)
    manifest = {"config": image.config.to_descriptor("config"), "layers": [blob.to_descriptor("layer") | descriptor]}
    server.serve(f"{PATH}/manifests/1", json.dumps(manifest).encode())


def require_token(server, field="token", uses=100, then=lambda request: None):
    """Require tokens that expire after `uses` requests. Return the Authorization header and fields of each issuance."""
    issued = []
    remaining = {}

    def intercept(request):
        authorization = request.headers["Authorization"]
        if request.path.startswith("/token"):
            form = request.rfile.read(int(request.headers["Content-Length"] or 0)).decode()
            issued.append((authorization, parse_qs(form or urlsplit(request.path).query)))
            remaining[f"Bearer t{len(issued)}"] = uses
            return 200, {}, json.dumps({field: f"t{len(issued)}"}).encode()
        if not remaining.get(authorization):
            challenge = f'Bearer realm="{server.url}/token",service="hub",scope="repository:shop:pull,push"'
            return 401, {"Www-Authenticate": challenge}, b""
        remaining[authorization] -= 1
        return then(request)

    server.intercept = intercept
    return issued


def log_in(directory, host, entry=None):
    (directory / "config.json").write_text(json.dumps({"auths": {host: entry or {"auth": BASIC}}}))


def create_server_context(ca):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    certificate = ca.issue_leaf("server")
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    return context


@pytest.mark.parametrize("part", ["index", "manifest", "config", "layer"])
@pytest.mark.parametrize("change", [lambda old: old[:-1] + b"!", lambda old: old + b" ", lambda old: old[:-1]])
def test_changed_content_is_rejected(registry, pull, image, tmp_path, part, change):
    paths = find_paths(registry, image)
    registry.serve(paths[part], change(registry.files[paths[part]][0].read_bytes()))
    with pytest.raises(ImageError, match=r"checksum mismatch|larger than|ended after"):
        pull(registry.url, pin=paths["index"].rpartition("/")[2])
    assert not (tmp_path / "out").exists()


def test_single_platform_manifest_with_an_uncompressed_layer_is_pulled(registry, pull, image):
    publish_manifest(registry, image, read_blob(image.layers[0]))
    pull(registry.url)


@pytest.mark.parametrize(
    ("layer", "descriptor", "cause"),
    [
        (gzip.compress(b"other", mtime=0), {}, "checksum mismatch"),
        (gzip.compress(b"other", mtime=0)[:-9], {}, "not a valid archive"),
        (gzip.compress(bytes(1 << 21), mtime=0), {}, "larger than"),
        (b"", {"size": 1 << 40}, "larger than"),
        (b"", {"digest": "sha256:../../other"}, "not an image manifest"),
    ],
    ids=["other content", "truncated", "unpacks too far", "too large", "invalid digest"],
)
def test_invalid_layer_is_rejected(registry, pull, image, monkeypatch, layer, descriptor, cause):
    monkeypatch.setattr("fairlead_cli.builder.upstream.pull.MAX_UNPACKED_LAYER_BYTES", 1 << 20)
    publish_manifest(registry, image, layer, **descriptor)
    with pytest.raises(ImageError, match=cause):
        pull(registry.url)


@pytest.mark.parametrize("has_index", [True, False])
def test_image_of_another_architecture_is_rejected(registry, pull, tmp_path, has_index):
    other = make_image(tmp_path, "arm64")
    registry.publish_image(NAME, {"arm64": other})
    if not has_index:
        publish_manifest(registry, other, read_blob(other.layers[0]))
    with pytest.raises(ImageError, match="linux/amd64"):
        pull(registry.url)


@pytest.mark.parametrize(("status", "attempts"), [(503, 4), (429, 4), (404, 1), (403, 1), (401, 1)])
def test_only_temporary_failures_are_retried(registry, pull, status, attempts):
    registry.intercept = lambda request: (status, {}, b"")
    with pytest.raises(ImageError, match=str(status)):
        pull(registry.url)
    assert len(registry.requests) == attempts


@pytest.mark.parametrize(("header", "seconds"), [("45", 45), ("21600", 0), ("soon", 0)])
def test_short_rate_limit_is_awaited(registry, pull, monkeypatch, header, seconds):
    sleeps = []
    monkeypatch.setattr("fairlead_cli.builder.retries.time", SimpleNamespace(sleep=sleeps.append))
    responses = {f"{PATH}/manifests/1": (429, {"Retry-After": header}, b"")}
    registry.intercept = lambda request: responses.pop(request.path, None)
    pull(registry.url)
    assert sum(sleeps) == seconds


def test_interrupted_layer_is_downloaded_again(registry, pull, image):
    layer = find_paths(registry, image)["layer"]
    responses = {layer: (200, {}, b"\x1f")}
    registry.intercept = lambda request: responses.pop(request.path, None)
    assert any(update.detail.startswith("retrying") for update in pull(registry.url))


def test_silent_registry_times_out(pull, monkeypatch):
    monkeypatch.setattr("fairlead_cli.builder.bounded_download.STALL_TIMEOUT_SECONDS", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as listener, pytest.raises(ImageError, match="timed out"):
        pull(f"http://127.0.0.1:{listener.getsockname()[1]}")


@pytest.mark.parametrize(("field", "uses", "count"), [("token", 100, 1), ("access_token", 1, 4)])
def test_anonymous_token_is_reused_until_it_expires(registry, pull, field, uses, count):
    issued = require_token(registry, field, uses)
    pull(registry.url)
    assert issued == [(None, {"service": ["hub"], "scope": ["repository:shop:pull,push"]})] * count


def test_login_is_exchanged_for_a_token_and_neither_reaches_the_cdn(start, pull, tmp_path):
    registry = start()
    cdn = start()
    log_in(tmp_path, get_host(registry))
    issued = require_token(registry, then=lambda request: (307, {"Location": cdn.url + request.path}, b""))
    received = []
    cdn.intercept = lambda request: received.append(request.headers["Authorization"])
    pull(registry.url)
    assert ([header for header, _ in issued], received) == ([f"Basic {BASIC}"], [None] * 4)
    issued_by_cdn = require_token(cdn)
    pull(registry.url)
    assert [header for header, _ in issued_by_cdn] == [None]


@pytest.mark.parametrize("location", ["/loop", "file:///nowhere?signature=secret", "/missing?signature=secret"])
def test_invalid_redirect_fails_without_repeating_its_url(registry, pull, location):
    registry.intercept = lambda request: None if "missing" in request.path else (302, {"Location": location}, b"")
    with pytest.raises(ImageError, match=r"redirects|unknown url type|404") as caught:
        pull(registry.url)
    assert "secret" not in caught.value.message


@pytest.mark.parametrize("store", ["file", "helper"])
def test_basic_login_is_sent_without_tls_only_to_an_insecure_registry(registry, pull, tmp_path, monkeypatch, store):
    log_in(tmp_path, get_host(registry))
    if store == "helper":
        helper = tmp_path / "docker-credential-test"
        entry = json.dumps({"Username": "robot", "Secret": "hunter2"})
        helper.write_text(f"#!/bin/sh\n[ \"$(cat)\" = {get_host(registry)} ] && echo '{entry}'\n")
        helper.chmod(0o755)
        monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
        (tmp_path / "config.json").write_text('{"credsStore": "test"}')
    challenge = 401, {"WWW-Authenticate": 'Basic realm="shop"'}, b""
    registry.intercept = lambda request: None if request.headers["Authorization"] == f"Basic {BASIC}" else challenge
    with pytest.raises(ImageError, match="401"):
        pull(registry.url, STRICT_DAEMON)
    pull(registry.url, replace(STRICT_DAEMON, insecure_hosts=(get_host(registry),)))


@pytest.mark.parametrize("server", ["mirror.example.com:5000", "https://mirror.example.com:5000/v2/"])
@pytest.mark.parametrize("entry", [{"auth": BASIC}, {"username": "robot", "password": "hunter2"}])
def test_login_is_found_only_for_its_own_host_and_port(tmp_path, server, entry):
    log_in(tmp_path, server, entry)
    assert docker_settings.find_login("mirror.example.com:5000") == docker_settings.Login("robot", "hunter2")
    assert docker_settings.find_login("mirror.example.com") is None


def test_identity_token_is_exchanged_with_oauth(registry, pull, tmp_path):
    log_in(tmp_path, get_host(registry), {"identitytoken": "refresh"})
    issued = require_token(registry)
    pull(registry.url)
    assert [fields["refresh_token"] for _, fields in issued] == [["refresh"]]


@pytest.mark.parametrize("config", ['{"credsStore": "missing"}', "{", "[1]", '{"auths": {"a": {"auth": "!"}}}'])
def test_unreadable_login_does_not_prevent_an_anonymous_pull(registry, pull, tmp_path, config):
    (tmp_path / "config.json").write_text(config)
    require_token(registry)
    pull(registry.url)


def test_daemon_mirrors_precede_docker_hub_and_use_its_login(start, pull, tmp_path, monkeypatch):
    empty, mirror, hub = (start() for _ in range(3))
    for server in (mirror, hub):
        server.files = {path.replace("/docker.io/", "/"): file for path, file in server.files.items()}
    monkeypatch.setattr(routes, "DOCKER_HUB_URL", hub.url)
    log_in(tmp_path, "https://index.docker.io/v1/")
    issued = require_token(mirror), require_token(hub)
    pull("", DaemonSettings((f"{empty.url}/", f"{mirror.url}/")))
    assert (len(empty.requests), hub.requests) == (1, [])
    pull("", DaemonSettings((empty.url,)))
    assert [header for tokens in issued for header, _ in tokens] == [f"Basic {BASIC}"] * 2


def test_only_an_insecure_registry_falls_back_to_http(registry, pull):
    with pytest.raises(ImageError, match="SSL"):
        pull(f"https://{get_host(registry)}", STRICT_DAEMON)
    pull(f"https://{get_host(registry)}")


@pytest.mark.parametrize("trust", ["system", "certs.d", "insecure"])
def test_private_ca_must_be_trusted(start, pull, tmp_path, monkeypatch, trust):
    ca = DirectoryCa(tmp_path)
    registry = start(create_server_context(ca))
    with pytest.raises(ImageError, match="certificate verify failed"):
        pull(registry.url, STRICT_DAEMON)
    if trust == "system":
        monkeypatch.setenv("SSL_CERT_FILE", str(ca.path))
    if trust == "certs.d":
        (tmp_path / "certs.d" / get_host(registry)).mkdir(parents=True)
        ca.path.rename(tmp_path / "certs.d" / get_host(registry) / "ca.crt")
    pull(registry.url, DEFAULT_DAEMON if trust == "insecure" else STRICT_DAEMON)


def test_client_certificate_comes_from_certs_d(start, pull, tmp_path):
    ca = DirectoryCa(tmp_path)
    context = create_server_context(ca)
    context.load_verify_locations(ca.path)
    context.verify_mode = ssl.CERT_REQUIRED
    registry = start(context)
    ca.directory = tmp_path / "certs.d" / get_host(registry)
    ca.directory.mkdir(parents=True)
    ca.issue_leaf("client").rename(ca.directory / "client.cert")
    pull(registry.url)


@pytest.mark.parametrize("owner", ["process", "daemon"])
def test_proxy_is_used_and_an_unreachable_one_is_skipped(start, pull, monkeypatch, owner):
    monkeypatch.setattr(routes, "LOOPBACK_CIDRS", ())
    registry = start()
    proxy = start()
    proxy.files = {registry.url + path: file for path, file in proxy.files.items()}

    def pull_through(url):
        monkeypatch.setattr("urllib.request.getproxies", lambda: {"http": url} if owner == "process" else {})
        pull(registry.url, DaemonSettings(proxies={"http": url} if owner == "daemon" else {}))

    pull_through(proxy.url)
    assert (len(proxy.requests), len(registry.requests)) == (4, 0)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        pull_through(f"http://127.0.0.1:{closed.getsockname()[1]}")


@pytest.mark.parametrize(
    ("host", "no_proxy", "is_direct"),
    [
        ("registry.example.com", "", False),
        ("registry.example.com", "other.com, .Example.com", True),
        ("registry.example.com:5000", "registry.example.com:5000", True),
        ("registry.example.com", "ample.com,192.0.2.0/24", False),
        ("registry.example.com", "*", True),
        ("192.0.2.7:5000", "192.0.2.0/24", True),
        ("127.0.0.1:5000", "", True),
        ("localhost:5000", "", True),
    ],
)
def test_no_proxy_has_the_same_meaning_as_in_docker(host, no_proxy, is_direct):
    route = routes.Route("", {"https": "http://proxy.example.com", "no": no_proxy})
    assert (route.choose_proxies(f"https://{host}/v2/") == {}) == is_direct


def test_daemon_settings_are_read_from_docker_info():
    registries = {
        "Mirrors": ["https://mirror.example.com/"],
        "IndexConfigs": {"docker.io": {"Secure": True}, "plain.example.com:5000": {"Secure": False}},
        "InsecureRegistryCIDRs": ["192.0.2.0/24"],
    }
    proxies = {"HttpProxy": "http://xxxxx:xxxxx@proxy", "HttpsProxy": "http://proxy", "NoProxy": ""}
    daemon = parse_daemon_settings({"RegistryConfig": registries, **proxies})
    assert (daemon.hub_mirrors, daemon.proxies) == (("https://mirror.example.com/",), {"https": "http://proxy"})
    hosts = ("plain.example.com:5000", "192.0.2.7:5000", "[::1]:5000", "198.51.100.7")
    assert list(map(daemon.is_insecure, hosts)) == [True, True, True, False]


def test_advice_names_the_registry_user_and_machine_for_a_login(registry, pull, monkeypatch):
    monkeypatch.setenv("LOGNAME", "builder")
    registry.statuses[PATH] = 429
    with pytest.raises(ImageError) as raised:
        pull(registry.url)
    assert f"`docker login {get_host(registry)}` as builder on {socket.gethostname()}" in raised.value.next_step
