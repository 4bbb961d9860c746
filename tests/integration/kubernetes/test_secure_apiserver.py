"""The secure defaults, the CIS profile and OIDC on the real API server of each supported minor version.

The API server gets the planner's flags and files. As in a rehearsal, its credentials and its etcd are temporary.
"""

from __future__ import annotations

import base64
import json
import socket
import ssl
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import urllib3
import yaml

from fairlead_agent.verification import rehearsal_tasks, tasks
from fairlead_agent.verification.credentials import write_credentials
from fairlead_cli.system.shipped_files import ROOT
from fairlead_testing.lab.workloads import build_pod, build_service, eventually
from fairlead_testing.oidc_issuer import OidcIssuer, run_oidc_issuer
from fairlead_testing.planner.secure_components import build_component
from fairlead_testing.ports import reserve_port
from fairlead_testing.programs import extract_program

pytestmark = [
    pytest.mark.engine,
    pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning"),
]
CASES = {
    "default": ("v1.37.2", "", "default"),
    "cis": ("v1.37.2", "", "cis"),
    "cis-emulated": ("v1.37.2", "1.36", "cis"),
    "cis-previous-minor": ("v1.36.8", "", "cis"),
}
"""The release, the emulated version and the profile."""
HOST_POD = build_pod("host", hostNetwork=True)


@dataclass(frozen=True)
class ApiServer:
    port: int
    admin_token: str
    audit_log: Path
    issuer: OidcIssuer
    is_cis: bool

    def request(self, path: str, body: Any = None, token: str | None = None) -> urllib3.BaseHTTPResponse:
        """GET a path or POST a body, as the admin. An empty `token` sends no credentials."""
        token = self.admin_token if token is None else token
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        with urllib3.PoolManager(cert_reqs="CERT_NONE", retries=False, timeout=30) as pool:
            url = f"https://127.0.0.1:{self.port}{path}"
            return pool.request("POST" if body else "GET", url, json=body, headers=headers)

    def is_ready(self) -> bool:
        try:
            return self.request("/readyz", token="").status == 200
        except urllib3.exceptions.HTTPError:
            return False

    def create_namespace(self, name: str, **labels: str) -> None:
        self.request("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        assert (
            self.request(f"/api/v1/namespaces/{name}/serviceaccounts", {"metadata": {"name": "default"}}).status == 201
        )

    def create_pod(self, namespace: str, pod: Any) -> tuple[int, bool]:
        """Return the status, and whether the response has a Pod Security warning."""
        response = self.request(f"/api/v1/namespaces/{namespace}/pods?dryRun=All", pod)
        return response.status, "PodSecurity" in response.headers.get("Warning", "")


@contextmanager
def run_program(name: str, release: str, args: Sequence[str], directory: Path) -> Iterator[subprocess.Popen[bytes]]:
    binary = extract_program(f"{name}@{release}" if release else name, f"usr/local/bin/{name}")
    with (directory / f"{name}.log").open("w") as log, subprocess.Popen([binary, *args], stderr=log) as process:
        try:
            yield process
        finally:
            process.kill()


def list_apiserver_args(directory: Path, emulated_version: str, **spec_fields: Any) -> list[str]:
    """Write the API server's files below a directory, and return its flags with the paths of those copies."""
    component = build_component("kube-apiserver", **spec_fields)
    args = rehearsal_tasks.build_server_task(component.task, "", 0, {}, emulated_version).args
    for file in component.files:
        (directory / Path(file.path).name).write_bytes(file.content)
    moved = (argument.replace("=/etc/kubernetes/kube-apiserver/", "=/") for argument in args)
    return [argument.replace("=/", f"={directory}/") for argument in moved]


@pytest.fixture(scope="module", params=CASES)
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    (release, emulated_version, profile), directory = CASES[request.param], tmp_path_factory.mktemp("apiserver")
    port, client_url, peer_url = reserve_port(), *(f"http://127.0.0.1:{reserve_port()}" for _ in range(2))
    etcd_args = (
        f"--data-dir={directory}/etcd",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        f"--listen-peer-urls={peer_url}",
        "--socket-reuse-address",
        "--unsafe-no-fsync",
    )
    token = write_credentials(directory / tasks.CREDENTIALS_DIRECTORY).token
    with run_oidc_issuer(directory) as issuer, run_program("etcd", "", etcd_args, directory):
        oidc = {"issuerUrl": issuer.url, "clientId": "lab", "certificateAuthority": issuer.certificate}
        security = {"profile": profile, "oidc": oidc, "podSecurity": {"exemptNamespaces": ["exempt"]}}
        apiserver = ApiServer(port, token, directory / "audit.log", issuer, profile == "cis")
        args = list_apiserver_args(directory, emulated_version, kubernetes=release, security=security)
        args = [argument.replace(tasks.CLIENT_URL, client_url) for argument in args]
        args += [f"--secure-port={port}", "--permit-address-sharing", f"--audit-log-path={apiserver.audit_log}"]
        with run_program("kube-apiserver", release, args, directory) as process:
            eventually(lambda: process.poll() is not None or apiserver.is_ready(), "the API server is ready")
            assert process.poll() is None, (directory / "kube-apiserver.log").read_text()[-2000:]
            yield apiserver


def test_only_health_endpoints_are_anonymous(server: ApiServer) -> None:
    paths = ("/healthz", "/livez", "/readyz", "/version", "/api/v1/namespaces")
    assert [server.request(path, token="").status for path in paths] == [200, 200, 200, 401, 401]


def test_audit_log_has_secret_access_but_no_values_or_health_checks(server: ApiServer) -> None:
    secret = {"metadata": {"name": "audited"}, "stringData": {"password": "correct-horse"}}
    assert server.request("/api/v1/namespaces/kube-system/secrets", secret).status == 201
    assert server.request("/api/v1/namespaces/kube-system/secrets/audited").status == 200
    eventually(lambda: "/secrets/audited" in server.audit_log.read_text(), "the request is logged", 10)
    text = server.audit_log.read_text()
    events = [json.loads(line) for line in text.split("\n")[:-1]]
    audited = [event for event in events if event.get("objectRef", {}).get("name") == "audited"]
    assert [(event["verb"], event["level"]) for event in audited] == [("create", "Metadata"), ("get", "Metadata")]
    assert "correct-horse" not in text
    assert base64.b64encode(b"correct-horse").decode()[:16] not in text
    targets = [event["requestURI"] for event in events if event["verb"] != "delete"]
    assert [target for target in targets if "/readyz" in target or "/leases" in target] == []


def test_token_lifetime_is_limited(server: ApiServer) -> None:
    server.create_namespace("tokens")
    path = "/api/v1/namespaces/tokens/serviceaccounts/default/token"
    token = server.request(path, {"spec": {"expirationSeconds": 10**8}}).json()["status"]["token"]
    claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    assert claims["exp"] - claims["iat"] == 24 * 3600


def test_cipher_suite_without_authenticated_encryption_is_refused(server: ApiServer) -> None:
    def connect(cipher: str) -> None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.maximum_version = ssl.TLSVersion.TLSv1_2
        context.set_ciphers(cipher)
        context.wrap_socket(socket.create_connection(("127.0.0.1", server.port), 10)).close()

    connect("ECDHE-ECDSA-AES128-GCM-SHA256")
    with pytest.raises(ssl.SSLError):
        connect("ECDHE-ECDSA-AES128-SHA")


def test_pod_security_applies_to_namespaces_without_label_or_exemption(server: ApiServer) -> None:
    for namespace in ("plain", "exempt", "kube-system"):
        server.create_namespace(namespace)
    server.create_namespace("labeled", **{"pod-security.kubernetes.io/enforce": "privileged"})
    nginx = yaml.safe_load((ROOT / "nginx-test-pod.yaml").read_text())
    assert server.create_pod("plain", nginx) == (201, server.is_cis)
    assert server.create_pod("plain", HOST_POD) == ((403, False) if server.is_cis else (201, True))
    assert server.create_pod("labeled", HOST_POD)[0] == 201
    assert server.create_pod("exempt", HOST_POD) == server.create_pod("kube-system", HOST_POD) == (201, False)


def test_cis_profile_rejects_external_ips(server: ApiServer) -> None:
    service = build_service("external", externalIPs=["192.0.2.7"])
    response = server.request("/api/v1/namespaces/kube-system/services?dryRun=All", service)
    assert response.status == (403 if server.is_cis else 201)


def test_oidc_names_get_prefixes_and_other_audiences_are_refused(server: ApiServer) -> None:
    def review(audience: str) -> urllib3.BaseHTTPResponse:
        token = server.issuer.sign(sub="anna", aud=audience, groups=["system:masters"])
        return server.request("/apis/authentication.k8s.io/v1/selfsubjectreviews", {"kind": "SelfSubjectReview"}, token)

    eventually(lambda: review("lab").status == 201, "the API server has the issuer's key", 30)
    user = review("lab").json()["status"]["userInfo"]
    assert (user["username"], user["groups"]) == ("oidc:anna", ["oidc:system:masters", "system:authenticated"])
    assert review("other").status == 401
