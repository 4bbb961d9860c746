"""Host paths of the components' files.

Each component has its own directories and mounts only what it needs. For example, a compromised etcd cannot read the
cluster CA key.

Only directories are mounted. A mount of a single file would keep the old content after the file is replaced by a
rename.
"""

from __future__ import annotations

ROOT = "/etc/kubernetes"
PKI = f"{ROOT}/pki"
CA_DIRECTORY = f"{PKI}/authorities"
"""Contains only public certificates, which every component may read."""
SERVICE_ACCOUNT = f"{PKI}/service-account"

CLUSTER_CA = f"{CA_DIRECTORY}/ca.crt"
FRONT_PROXY_CA = f"{CA_DIRECTORY}/front-proxy-ca.crt"
ETCD_CA = f"{CA_DIRECTORY}/etcd-ca.crt"
CA_FILES = {
    "cluster": CLUSTER_CA,
    "front-proxy": FRONT_PROXY_CA,
    "etcd": ETCD_CA,
}
"""The certificate path of each CA in `ClusterPki.authorities`."""

CRI_SOCKET = "/run/cri-dockerd.sock"
CNI_STATE = "/var/lib/cni"
KUBELET = "/var/lib/kubelet"
ETCD = "/var/lib/etcd"
ETCD_DATA = f"{ETCD}/data"
"""A subdirectory, because a restore must rename it and a mount point cannot be renamed."""
ETCD_SNAPSHOTS = f"{ETCD}/snapshots"
"""The agent stores snapshots here, on the same disk as the data and inside the etcd container's mount."""
ETCD_USER_PKI = f"{ROOT}/etcd-pki"
"""The server and peer certificates of a non-root etcd. The CIS Benchmark requires that root own all of `PKI`."""
POD_LOGS = ("/var/log/pods", "/var/log/containers")


def get_config_dir(component: str) -> str:
    """Return the directory of a component's configuration files."""
    return f"{ROOT}/{component}"


def get_cert_dir(component: str) -> str:
    """Return the directory of a component's certificates and keys."""
    return f"{PKI}/{component}"


def get_key_path(certificate: str) -> str:
    """Return the path of the private key for the certificate at this path."""
    return certificate.removesuffix(".crt") + ".key"
