"""Every HTTP client reaches a host whose IPv6 addresses drop packets. A client without a fallback runs out of time."""

import hashlib
import os
import socket
import ssl
import subprocess
import sys
import time

import pytest

from fairlead_cli.builder.bounded_download import read_url
from fairlead_cli.builder.upstream.docker_settings import DaemonSettings
from fairlead_cli.builder.upstream.locations import is_registry_reachable
from fairlead_cli.builder.upstream.registry import RegistryClient
from fairlead_cli.builder.upstream.routes import Repository
from fairlead_cli.bundle.download import RemoteBundle, download_bundle
from fairlead_cli.images.progress import StepReporter, ignore_progress
from fairlead_controller.backups.objects.s3_client import create_client
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.notifications import delivery
from fairlead_controller.oidc.transport import Transport
from fairlead_testing.agent.http_server import DirectoryCa
from fairlead_testing.dropped_ipv6 import HOSTNAME, drop_ipv6
from fairlead_testing.images.upstream_server import run_upstream_server
from fairlead_testing.notification_receivers import run_receivers
from fairlead_wire.images.patch_listing import list_module_versions
from fairlead_wire.protocol.notifications import Delivery
from fairlead_wire.util import happy_eyeballs

pytestmark = pytest.mark.timeout(50)  # less than one address takes for a download without a fallback


def connect_in_turn(address, timeout, **_):
    """Connect as urllib3 does, unless an earlier test has changed that."""
    return socket.create_connection(address, timeout)


@pytest.fixture
def resolver(monkeypatch):
    """Return the code that drops IPv6 in a subprocess too."""
    monkeypatch.setattr(happy_eyeballs, "_preferred_family", None)
    monkeypatch.setattr("urllib3.util.connection.create_connection", connect_in_turn)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with drop_ipv6() as code:
        yield code


@pytest.fixture
def site(resolver, tmp_path):
    with run_upstream_server(tmp_path / "served") as server:
        server.url = server.url.replace("127.0.0.1", HOSTNAME)
        server.agents = set()
        server.intercept = lambda request: server.agents.add(request.headers["User-Agent"])
        yield server


def download_file(site, monkeypatch):
    site.serve("/file", b"content")
    assert list(read_url(f"{site.url}/file", 100)) == [(b"content", 7)]


def download_through_a_proxy(site, monkeypatch):
    monkeypatch.setenv("http_proxy", site.url)
    site.serve("http://127.0.0.1/file", b"content")
    assert list(read_url("http://127.0.0.1/file", 100)) == [(b"content", 7)]


def read_blob(site, monkeypatch):
    site.serve("/v2/shop/blobs/1", b"layer")
    assert list(RegistryClient(Repository(site.url, "shop", ()), DaemonSettings()).read("blobs/1", 100)) == [b"layer"]


def probe_registry(site, monkeypatch):
    assert is_registry_reachable(site.url)


def download_a_bundle(site, monkeypatch):
    monkeypatch.setenv("FAIRLEAD_CACHE", str(site.directory))
    site.serve("/bundle", b"bundle")
    remote = RemoteBundle(f"{site.url}/bundle", hashlib.sha256(b"bundle").hexdigest())
    assert download_bundle(remote, StepReporter("", ignore_progress, time.monotonic)).read_bytes() == b"bundle"


def list_patches(site, monkeypatch):
    monkeypatch.setenv("GOPROXY", site.url)
    site.serve("/shop/@v/list", b"v1.2.3\n")
    assert list_module_versions("shop") == ["1.2.3"]


@pytest.mark.parametrize(
    "request_url", [download_file, download_through_a_proxy, read_blob, probe_registry, download_a_bundle, list_patches]
)
def test_download_falls_back_and_sends_the_user_agent(site, monkeypatch, request_url):
    request_url(site, monkeypatch)
    assert site.agents == {"fairlead"}


async def test_heartbeat_falls_back(site):
    assert not (await delivery.request_heartbeat(f"{site.url}/v2/")).error
    assert site.agents == {"fairlead"}


def test_s3_falls_back(site):
    site.serve("/bucket/key", b"backup")
    settings = S3Settings(bucket="bucket", endpoint=site.url, access_key_id="id", secret_access_key="secret")
    client = create_client(settings, attempts=1)
    assert client.get_object(Bucket="bucket", Key="key")["Body"].read() == b"backup"
    client.close()


async def test_https_downloads_and_oidc_fall_back(resolver, tmp_path, monkeypatch):
    ca = DirectoryCa(tmp_path)
    certificate = ca.issue_leaf("site")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, certificate.with_suffix(".key"))
    monkeypatch.setenv("SSL_CERT_FILE", str(ca.path))
    with run_upstream_server(tmp_path / "served", tls) as server, drop_ipv6("127.0.0.1"):
        url = f"{server.url}/v2/"
        assert (await Transport(ca.path.read_text()).request(url)).status == 200
        assert list(read_url(url, 100)) == [(b"{}", 2)]


@pytest.mark.slow
async def test_email_and_webhook_fall_back(resolver, monkeypatch):
    monkeypatch.setattr(delivery, "_PROGRAM", f"{resolver}\n{delivery._PROGRAM}")
    with run_receivers() as receivers:
        urls = [url.replace("127.0.0.1", HOSTNAME) for url in (receivers.smtp_url, receivers.webhook_url)]
        outcomes = await delivery.deliver([Delivery(url, title="title", body="body") for url in urls])
    assert [outcome.error for outcome in outcomes] == ["", ""]


@pytest.mark.slow
def test_pip_falls_back(site, resolver, tmp_path):
    site.serve("/simple/shop/", b'<a href="shop-1.2-py3-none-any.whl">shop</a>', "text/html")
    (tmp_path / "sitecustomize.py").write_text(resolver)
    command = [sys.executable, "-m", "fairlead_wire.util.run_pip", "--isolated", "--disable-pip-version-check"]
    command += ["index", "versions", "shop", f"--index-url={site.url}/simple", f"--trusted-host={HOSTNAME}"]
    environment = {"PYTHONPATH": str(tmp_path), "PIP_CONFIG_FILE": os.devnull, "PIP_NO_CACHE_DIR": "1"}
    assert "1.2" in subprocess.check_output(command, env=environment, text=True, timeout=45)
