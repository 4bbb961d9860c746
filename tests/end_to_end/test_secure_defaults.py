"""The secure defaults of a new cluster: audit log, anonymous access, token lifetime, ciphers and Pod Security."""

import base64
import json
import socket
import ssl

import pytest
import urllib3

from fairlead_cli.lab import network
from fairlead_testing.lab.workloads import build_pod, eventually

AUDIT_DIRECTORY = "/var/log/kubernetes/audit"
PASSWORD = "not-in-the-audit-log"
CBC_CIPHER, GCM_CIPHER = "ECDHE-ECDSA-AES128-SHA", "ECDHE-ECDSA-AES128-GCM-SHA256"


@pytest.fixture(scope="module")
def user(lab):
    """A kubectl user in a new namespace without Pod Security labels."""
    user = lab.kubectl.in_namespace("secure-defaults")
    user("create", "namespace", user.namespace)
    try:
        eventually(lambda: user.try_run("get", "serviceaccount", "default").ok, "the default ServiceAccount exists")
        yield user
    finally:
        user("delete", "namespace", user.namespace)


@pytest.fixture(scope="module")
def address(lab):
    """The IP address of the control plane node."""
    return str(network.require_addresses(lab.lab).get_server_address(0))


def get_lifetime_seconds(token):
    claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    return claims["exp"] - claims["iat"]


def connect_with_cipher(address, port, cipher):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(cipher)
    context.wrap_socket(socket.create_connection((address, port), 10)).close()


def test_audit_log_is_private_and_records_secret_access_without_values(lab, user):
    user("create", "secret", "generic", "audited", f"--from-literal=password={PASSWORD}")
    user("get", "secret", "audited")
    search = f"grep -h /namespaces/{user.namespace}/secrets/audited {AUDIT_DIRECTORY}/*.log || true"
    event = json.loads(eventually(lambda: lab.shell(lab.node, search), "the request is logged", 30).splitlines()[-1])
    assert (event["verb"], event["level"]) == ("get", "Metadata")
    assert event["user"]["username"].startswith("fairlead:")
    encoded = base64.b64encode(PASSWORD.encode()).decode()
    assert lab.shell(lab.node, f"grep -rl -e {PASSWORD} -e {encoded} {AUDIT_DIRECTORY} || true") == ""
    assert lab.shell(lab.node, f"stat -c %a {AUDIT_DIRECTORY} {AUDIT_DIRECTORY}/audit.log").split() == ["700", "600"]


@pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning")
def test_only_health_endpoints_are_anonymous(address):
    with urllib3.PoolManager(cert_reqs="CERT_NONE", timeout=10) as pool:
        statuses = [pool.request("GET", f"https://{address}:6443{path}").status for path in ("/readyz", "/version")]
    assert statuses == [200, 401]


def test_service_account_tokens_are_bounded(user):
    user.apply_objects(build_pod("bounded"))
    mounted = user("exec", "bounded", "--", "cat", "/var/run/secrets/kubernetes.io/serviceaccount/token")
    assert get_lifetime_seconds(mounted) < 2 * 3600
    assert get_lifetime_seconds(user("create", "token", "default", "--duration=8760h")) == 24 * 3600


@pytest.mark.parametrize("port", [6443, 10250], ids=["kube-apiserver", "kubelet"])
def test_only_modern_ciphers_are_accepted(address, port):
    connect_with_cipher(address, port, GCM_CIPHER)
    with pytest.raises(ssl.SSLError):
        connect_with_cipher(address, port, CBC_CIPHER)


def test_privileged_pod_causes_a_warning_and_only_the_cis_profile_rejects_it(lab, user):
    security = json.loads(lab.fairlead("cluster", "show", lab.name, "-o", "json").output)["security"]
    result = user.try_run("apply", "--dry-run=server", "-f", "-", stdin=json.dumps(build_pod("host", hostNetwork=True)))
    assert 'PodSecurity "baseline:latest"' in result.errors
    assert result.ok == (security["profile"] != "cis")
