"""Rotations of every certificate authority (CA) and key. Afterward, the old credentials must be refused."""

from __future__ import annotations

from base64 import b64decode
from dataclasses import dataclass
from functools import partial
from itertools import product

from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.desired import certificates
from fairlead_testing.lab.busy_cluster import read_kubeconfig_credentials
from fairlead_testing.lab.credentials import Credential, Endpoint
from fairlead_testing.lab.systemd_servers import get_server_address, run_on_server
from fairlead_testing.lab.workloads import eventually
from fairlead_testing.soak.application import CHART, SITE
from fairlead_testing.soak.checks import PASSWORD, assert_cluster_is_settled
from fairlead_testing.soak.cluster import CLUSTER, LAB, WORKLOAD_KUBECONFIG, Soak
from fairlead_testing.soak.step import Step
from fairlead_testing.soak.steps.ingress import INGRESS_RESTART_LIMITS
from fairlead_wire.kubernetes.encryption import CONFIG_PATH, get_value_prefix, list_key_ids

KUBELET_PORT = 10250
AUTHENTICATION_CACHE_SECONDS = 15
"""Kubernetes caches a successful token authentication for 10 seconds."""
_CLIENT_CAS = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication"
_TOKEN_SECRET = {
    "apiVersion": "v1",
    "kind": "Secret",
    "metadata": {"name": "robot", "annotations": {"kubernetes.io/service-account.name": "default"}},
    "type": "kubernetes.io/service-account-token",
}


@dataclass(frozen=True)
class Access:
    """A credential, and the endpoints that accept it until its CA or key is rotated."""

    credential: Credential
    endpoints: list[Endpoint]

    def list_accepting(self) -> list[Endpoint]:
        return list(filter(self.credential.is_accepted_by, self.endpoints))


def rotate_cluster_cas(soak: Soak) -> None:
    """Rotate the three CAs and the service account key. The API client gets a new kubeconfig during the pause."""
    soak.apply_objects(_TOKEN_SECRET)
    soak.kubectl("wait secret/robot --for=jsonpath={.data.token}")
    old = _collect_access(soak)
    old_ca = read_kubeconfig_credentials(soak.user.home / WORKLOAD_KUBECONFIG)["authority"]
    assert soak.user.json(f"fairlead certs rotate {CLUSTER} --ca all --dry-run")["preview"]["ingress_outage"]
    soak.user.run(f"fairlead certs rotate {CLUSTER} --ca all --pause-before-drop --yes {CLUSTER}")
    for name, access in old.items():
        assert access.list_accepting() == access.endpoints, name
    soak.workload.load_credentials(soak.issue_workload_kubeconfig())
    soak.kubectl(f"rollout restart deployment/{SITE}")  # The manual's step. It also gives kubectl the new CA.
    soak.kubectl(f"rollout status deployment/{SITE}")
    soak.user.run(f"fairlead rollout confirm {CLUSTER} --yes")
    assert_cluster_is_settled(soak)
    for name, access in _collect_access(soak).items():
        assert access.list_accepting() == access.endpoints, name
    token = old.pop("service-account")
    for name, access in old.items():
        assert access.list_accepting() == [], name
    trusted = soak.workload.request_api("GET", _CLIENT_CAS)["data"]["client-ca-file"]
    assert old_ca.strip() not in trusted
    soak.kubectl("get --raw /apis/metrics.k8s.io/v1beta1/nodes")
    eventually(lambda: not token.list_accepting(), "the old token is refused", AUTHENTICATION_CACHE_SECONDS)


def rotate_encryption_key(soak: Soak) -> None:
    """Rotate the key of the Secrets. A snapshot must contain them only under the new key.

    Each API server restarts three times within a minute. No node may be NotReady because of that.
    """
    old_ids = _read_key_ids(soak)
    ready_since = _read_ready_transitions(soak)
    soak.user.run(f"fairlead secrets rotate-key {CLUSTER} --yes {CLUSTER}")
    [new_id] = _read_key_ids(soak)
    assert new_id not in old_ids
    snapshot, _ = soak.create_snapshot()
    exported = soak.user.home / f"{snapshot}.db"
    soak.user.run(f"fairlead snapshot export {snapshot} --out {exported}")
    content = exported.read_bytes()
    exported.unlink()
    assert get_value_prefix(new_id) in content
    assert PASSWORD.encode() not in content
    assert _read_ready_transitions(soak) == ready_since


def reissue_node_certificates(soak: Soak) -> None:
    def list_key_digests() -> set[str]:
        script = f"find {paths.PKI} -name '*.key' ! -name ca.key ! -name sa.key -exec sha256sum {{}} +"
        return {line for node in soak.model.members for line in run_on_server(node, script).splitlines()}

    before = list_key_digests()
    with soak.expect_no_restart():
        soak.user.run(f"fairlead certs rotate {CLUSTER} --yes {CLUSTER}")
    after = list_key_digests()
    assert (len(after), after & before) == (len(before), set())


def rotate_fleet_ca(soak: Soak) -> None:
    """Rotate the CA of the controller, the agents and the registry. Every node must then pull the user's images."""
    with soak.expect_no_restart():
        soak.user.run("fairlead fleet rotate-ca --yes")
    for name, node in product((SITE, CHART), soak.model.members):
        options = f"--image={soak.read_image(name)} --image-pull-policy=Always --labels=soak=pull"
        placement = f"""--overrides='{{"spec": {{"nodeName": "{node}"}}}}'"""
        soak.kubectl(f"run pull-{name}-{node} {options} {placement}")
    soak.kubectl("wait pods --selector=soak=pull --for=condition=Ready --timeout=5m")
    assert "/pull-" not in soak.kubectl("get events --field-selector=reason=Failed -o name")
    soak.kubectl("delete pods --selector=soak=pull")


def _read_key_ids(soak: Soak) -> list[str]:
    return list_key_ids(run_on_server(soak.model.members[0], f"grep -v secret: {CONFIG_PATH}").encode())


def _read_ready_transitions(soak: Soak) -> str:
    return soak.kubectl("""get nodes -o jsonpath='{..conditions[?(@.type=="Ready")].lastTransitionTime}'""")


def _collect_access(soak: Soak) -> dict[str, Access]:
    """Return a current credential for each CA, and for the service account key."""

    def list_endpoints(port: int, path: str) -> list[Endpoint]:
        return [Endpoint(node, get_server_address(LAB, node), port, path) for node in soak.model.members]

    def read_certificate(path: str) -> str:
        return run_on_server(soak.model.members[0], f"cat {path} {paths.get_key_path(path)}")

    apiservers = partial(list_endpoints, ports.APISERVER)
    admin = read_kubeconfig_credentials(soak.user.home / WORKLOAD_KUBECONFIG)
    secret = soak.workload.request_api("GET", "/api/v1/namespaces/default/secrets/robot")
    token = {"Authorization": f"Bearer {b64decode(secret['data']['token']).decode()}"}
    proxied = {"X-Remote-User": "admin", "X-Remote-Group": certificates.CLUSTER_ADMINS}
    return {
        "cluster": Access(
            Credential(admin["certificate"] + admin["key"]),
            [*apiservers("/api/v1/nodes"), *list_endpoints(KUBELET_PORT, "/pods")],
        ),
        "etcd": Access(
            Credential(read_certificate(certificates.APISERVER_TO_ETCD)), list_endpoints(ports.ETCD_CLIENT, "/version")
        ),
        "front-proxy": Access(
            Credential(read_certificate(certificates.APISERVER_TO_EXTENSIONS), proxied), apiservers("/api/v1/nodes")
        ),
        "service-account": Access(Credential(headers=token), apiservers("/api")),
    }


STEPS = [
    Step("rotate-cluster-cas", rotate_cluster_cas, INGRESS_RESTART_LIMITS),
    Step("rotate-encryption-key", rotate_encryption_key),
    Step("reissue-certificates", reissue_node_certificates),
    Step("rotate-fleet-ca", rotate_fleet_ca),
]
