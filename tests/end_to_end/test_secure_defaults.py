"""The secure defaults of an installation: encryption at rest, audit log, anonymous access, tokens and ciphers."""

import base64
import json
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest
import urllib3

from fairlead_testing.lab.server_network import enter_server_network
from fairlead_testing.lab.workloads import build_pod, eventually

AUDIT_DIRECTORY = "/var/log/kubernetes/audit"
PASSWORD = "not-in-the-audit-log"
CBC_CIPHER, GCM_CIPHER = "ECDHE-ECDSA-AES128-SHA", "ECDHE-ECDSA-AES128-GCM-SHA256"


@pytest.fixture(scope="module")
def user(admin):
    """kubectl in a new namespace without Pod Security labels."""
    user = admin.in_namespace("secure-defaults")
    user("create", "namespace", user.namespace)
    try:
        user.wait_for_service_account()
        yield user
    finally:
        user("delete", "namespace", user.namespace, "--wait=false")


def get_lifetime_seconds(token):
    claims = json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))
    return claims["exp"] - claims["iat"]


def connect_with_cipher(installed, port, cipher):
    """Connect to a port of the first server from that server, because the node firewall allows only nodes."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(cipher)
    address = installed.address(installed.node)
    with ThreadPoolExecutor(1, initializer=enter_server_network, initargs=(installed.node,)) as pool:
        connection = pool.submit(socket.create_connection, (address, port), 10).result()
    context.wrap_socket(connection).close()


def test_secret_is_audited_and_its_value_is_in_neither_the_audit_log_nor_etcd(installed, user):
    def run_everywhere(script):
        return "".join(installed.shell(node, script) for node in installed.nodes)

    user("create", "secret", "generic", "audited", f"--from-literal=password={PASSWORD}")
    user("get", "secret", "audited")

    search = f"grep -h /namespaces/{user.namespace}/secrets/audited {AUDIT_DIRECTORY}/*.log || true"
    event = json.loads(eventually(lambda: run_everywhere(search), "the request is logged", 30).splitlines()[-1])
    assert (event["verb"], event["level"]) == ("get", "Metadata")
    assert event["user"]["username"].startswith("fairlead:")
    assert run_everywhere(f"grep -rl /secrets/{user.namespace}/audited /var/lib/etcd/data || true")
    encoded = base64.b64encode(PASSWORD.encode()).decode()
    assert run_everywhere(f"grep -rl -e {PASSWORD} -e {encoded} {AUDIT_DIRECTORY} /var/lib/etcd/data || true") == ""
    modes = run_everywhere(f"stat -c %a {AUDIT_DIRECTORY} {AUDIT_DIRECTORY}/audit.log").split()
    assert modes == ["700", "600"] * len(installed.nodes)


@pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning")
def test_only_health_endpoints_are_anonymous(installed):
    address = installed.address(installed.node)
    with urllib3.PoolManager(cert_reqs="CERT_NONE", timeout=10) as pool:
        statuses = [pool.request("GET", f"https://{address}:6443{path}").status for path in ("/readyz", "/version")]
    assert statuses == [200, 401]


def test_service_account_tokens_are_bounded(user):
    user.apply_objects(build_pod("bounded"))
    mounted = user("exec", "bounded", "--", "cat", "/var/run/secrets/kubernetes.io/serviceaccount/token")
    assert get_lifetime_seconds(mounted) < 2 * 3600
    assert get_lifetime_seconds(user("create", "token", "default", "--duration=8760h")) == 24 * 3600


@pytest.mark.parametrize("port", [6443, 10250], ids=["kube-apiserver", "kubelet"])
def test_only_modern_ciphers_are_accepted(installed, port):
    connect_with_cipher(installed, port, GCM_CIPHER)
    with pytest.raises(ssl.SSLError):
        connect_with_cipher(installed, port, CBC_CIPHER)


def test_privileged_pod_is_admitted_with_a_warning(user):
    result = user.try_run("apply", "--dry-run=server", "-f", "-", stdin=json.dumps(build_pod("host", hostNetwork=True)))

    assert result.ok, result.errors
    assert 'PodSecurity "baseline:latest"' in result.errors
