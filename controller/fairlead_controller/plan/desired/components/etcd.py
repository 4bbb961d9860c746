"""etcd, the cluster's data store. Its data is in a subdirectory, which a restore can move aside.

A non-root etcd owns only its data and its own keys. The snapshots and the client key belong to root, as which the
agent runs etcdctl in the container.
"""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.model.security.settings import resolve_security
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.catalog import ETCD
from fairlead_controller.plan.desired import certificates
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    build_ca_files,
    build_http_probe,
    get_user_flags,
    mount_read_only,
    mount_writable,
    reread_on_change,
    split_names,
)
from fairlead_controller.plan.desired.components.metrics_listeners import ETCD_METRICS_URLS
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import render_flags
from fairlead_wire.protocol.assignment import CertificateSpec
from fairlead_wire.protocol.component_files import get_files_directory
from fairlead_wire.protocol.task import Footprint, Limits, TaskSpec, compute_digest

OWNED_FLAGS = split_names(
    """name data-dir wal-dir listen-client-urls advertise-client-urls listen-peer-urls initial-advertise-peer-urls
    initial-cluster initial-cluster-state initial-cluster-token cert-file key-file trusted-ca-file client-cert-auth
    peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-auth config-file
    force-new-cluster auto-tls peer-auto-tls"""
)
CORRUPTION_CHECK_GATE = "InitialCorruptCheck=true"
STOP_TIMEOUT_SECONDS = 30
"""Time for etcd to transfer leadership and flush its log."""
QUOTA_BYTES = 8 << 30
"""The maximum that the etcd documentation recommends. With the default, etcd rejects all writes at 2 GiB."""
START_TIMEOUT_SECONDS = 120
"""In a multi-member cluster, each member waits for the others."""
USER_ID = 61079
"""The user and group of a non-root etcd. Neither useradd nor systemd assigns this ID, so no host user shares it."""
CIPHER_SUITES = (
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
)


def build(node: NodeContext) -> ComponentSpec:
    """Build the etcd component for a node."""
    ca = build_ca_files(node, certificates.ETCD)
    server, peer, client = certificates.build_etcd_certs(node)
    is_non_root = resolve_security(node.cluster.cluster).runs_etcd_as_non_root
    if is_non_root:
        server = _assign_to_user(server)
        peer = _assign_to_user(peer)
    certs = (server, peer, client)
    task = TaskSpec(
        ETCD,
        node.get_image(ETCD),
        entrypoint=("/usr/local/bin/etcd",),
        args=render_flags(
            _build_default_flags(node, server.path, peer.path) | _build_cipher_flags(node),
            get_user_flags(node, ETCD, {"feature-gates": CORRUPTION_CHECK_GATE}),
        ),
        mounts=(mount_writable(paths.ETCD), *mount_read_only(paths.get_cert_dir(ETCD), paths.CA_DIRECTORY)),
        inputs=reread_on_change((*ca, *certs)),
        probe=build_http_probe(ports.ETCD_METRICS, "/readyz", START_TIMEOUT_SECONDS),
        limits=Limits(stop_seconds=STOP_TIMEOUT_SECONDS),
        footprint=Footprint(data_directories=(paths.ETCD_DATA,)),
        directories=(paths.ETCD,),
    )
    return ComponentSpec(_run_as_user(node, task) if is_non_root else task, ca, certs)


def _assign_to_user(spec: CertificateSpec) -> CertificateSpec:
    """Return a certificate for a non-root etcd. The new path leaves a root container's files intact for a rollback."""
    return replace(spec, path=f"{paths.ETCD_USER_PKI}/{spec.path.rpartition('/')[2]}", owner=USER_ID)


def _run_as_user(node: NodeContext, task: TaskSpec) -> TaskSpec:
    """Return the task of a non-root etcd, whose user owns everything that etcd reads or writes."""
    user_files = (get_files_directory(ETCD),) if node.cluster.get_options(ETCD).files else ()
    return replace(
        task,
        user=USER_ID,
        mounts=(*task.mounts, *mount_read_only(paths.ETCD_USER_PKI)),
        owned_directories=(paths.ETCD_DATA, paths.ETCD_USER_PKI, *user_files),
    )


def _build_cipher_flags(node: NodeContext) -> dict[str, str]:
    """Return the flag that limits TLS 1.2 to modern ciphers. etcd rejects it if the user allows only TLS 1.3."""
    allows_tls12 = node.cluster.get_options(ETCD).args.get("tls-min-version") != "TLS1.3"
    is_needed = allows_tls12 and resolve_security(node.cluster.cluster).has_modern_ciphers
    return {"cipher-suites": ",".join(CIPHER_SUITES)} if is_needed else {}


def _build_default_flags(node: NodeContext, server: str, peer: str) -> dict[str, str]:
    """Return the default command-line flags of etcd. `server` and `peer` are the paths of its certificates."""
    client_url = ports.format_url(node.address, ports.ETCD_CLIENT)
    peer_url = ports.format_url(node.address, ports.ETCD_PEER)
    return {
        "name": node.name,
        "data-dir": paths.ETCD_DATA,
        "listen-client-urls": f"{ports.format_url(ports.LOCALHOST, ports.ETCD_CLIENT)},{client_url}",
        "advertise-client-urls": client_url,
        "listen-peer-urls": peer_url,
        "initial-advertise-peer-urls": peer_url,
        "initial-cluster": node.birth.members,
        "initial-cluster-state": "existing" if node.birth.joined else "new",
        "initial-cluster-token": _compute_cluster_token(node),
        "cert-file": server,
        "key-file": paths.get_key_path(server),
        "trusted-ca-file": paths.ETCD_CA,
        "client-cert-auth": "true",
        "peer-cert-file": peer,
        "peer-key-file": paths.get_key_path(peer),
        "peer-trusted-ca-file": paths.ETCD_CA,
        "peer-client-cert-auth": "true",
        **ETCD_METRICS_URLS.build_default(node),
        "snapshot-count": _choose_snapshot_count(node),
        "feature-gates": CORRUPTION_CHECK_GATE,
        "watch-progress-notify-interval": "5s",
        **({"quota-backend-bytes": str(QUOTA_BYTES)} if node.edition >= Edition.ORDINARY_SERVERS else {}),
    }


def _choose_snapshot_count(node: NodeContext) -> str:
    """Return the number of log entries after which etcd saves a Raft snapshot.

    Until its first Raft snapshot, a restart of etcd 3.6 can save one that mixes old and new members. The next restart
    then discards every later change of members, and the cluster can lose quorum. An early snapshot prevents that, and
    frequent ones replace a faulty one. etcd 3.7 reads the members from its database.
    """
    is_affected = ":3.6." in node.get_image(ETCD)
    return "500" if is_affected and node.edition >= Edition.ETCD_MEMBERSHIP else "10000"


def _compute_cluster_token(node: NodeContext) -> str:
    """Return `--initial-cluster-token`. It includes a CA digest to differ from an earlier cluster of the same name."""
    name = node.cluster.cluster.name
    ca = node.cluster.pki.get_original(KeyName.ETCD).public
    return name if node.edition < Edition.ORDINARY_SERVERS else f"{name}-{compute_digest(ca)[:8]}"
