"""The kube-controller-manager component. The planner allocates pod CIDRs in its place."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.model.security.settings import resolve_security
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.addresses import join_families
from fairlead_controller.plan.catalog import CONTROLLER_MANAGER, get_minor_number
from fairlead_controller.plan.desired import certificates, kubeconfig
from fairlead_controller.plan.desired.components.component_spec import (
    HEALTH_PATHS,
    ComponentSpec,
    build_ca_files,
    build_https_probe,
    build_secret_file,
    get_user_flags,
    mount_read_only,
    replace_on_change,
    reread_on_change,
    split_names,
)
from fairlead_controller.plan.desired.components.kube_apiserver import SIGNING_KEY, build_service_account_key_files
from fairlead_controller.plan.desired.components.metrics_listeners import BIND_ADDRESS
from fairlead_controller.plan.desired.components.secure_defaults.ciphers import build_cipher_flags
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import render_flags, split_flag_list
from fairlead_controller.plan.rolling_tables import get_emulated_versions
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import TaskSpec

OWNED_FLAGS = split_names(
    """kubeconfig authentication-kubeconfig authorization-kubeconfig secure-port leader-elect
    allocate-node-cidrs cluster-cidr client-ca-file requestheader-client-ca-file root-ca-file tls-cert-file
    tls-private-key-file cluster-signing-cert-file cluster-signing-key-file service-account-private-key-file
    use-service-account-credentials master"""
)
START_TIMEOUT_SECONDS = 180
API_BURST = 200
"""Before its controllers run, the leader sends about 130 requests to set up their ServiceAccounts.

With the default burst of 30, it waits 5 seconds for its own rate limiter. The sustained rate stays at the default.
"""
_NODE_FAILURE_FLAGS = {"node-monitor-grace-period": "20s", "node-monitor-period": "2s"}
"""The default is 50 seconds, during which Services send requests to a failed node. Kubelets report every 5 seconds."""
_FIRST_MINOR_WITH_LEASE_CHECK = 37
"""With the feature gate NodeControllerLeaseCircuitBreaker, the live Lease is read before a node is marked NotReady."""
SIGNER_KEY = f"{paths.get_cert_dir(CONTROLLER_MANAGER)}/ca.key"
"""The cluster CA key, in a directory that only this component mounts."""
SIGNER_CERTIFICATE = f"{paths.get_cert_dir(CONTROLLER_MANAGER)}/ca.crt"


def validate_options(options: ComponentOptions) -> Iterator[tuple[str, str]]:
    """Yield the spec path and message of each kube-controller-manager flag that would break the cluster."""
    yield from BIND_ADDRESS.validate_options(options)
    controllers = options.args.get("controllers", "*")
    if not {"*", "serviceaccount", "serviceaccount-controller"} & set(split_flag_list(controllers)):
        yield "args.controllers", f"disables the default controllers, so no pods could be created (use *,{controllers})"


def build(node: NodeContext) -> ComponentSpec:
    """Build the kube-controller-manager component for a node."""
    kubeconfig_file = kubeconfig.build_kubeconfig(CONTROLLER_MANAGER, node)
    keys = (
        *build_ca_files(node, certificates.CLUSTER, certificates.FRONT_PROXY),
        *build_service_account_key_files(node),
        build_secret_file(node, SIGNER_KEY),
        *_build_signer_certificate(node),
    )
    certs = (
        certificates.build_client_cert(CONTROLLER_MANAGER, "system:kube-controller-manager"),
        certificates.build_loopback_serving_cert(CONTROLLER_MANAGER, node),
    )
    directories = (paths.get_config_dir(CONTROLLER_MANAGER), paths.get_cert_dir(CONTROLLER_MANAGER))
    task = TaskSpec(
        CONTROLLER_MANAGER,
        node.get_image(CONTROLLER_MANAGER),
        entrypoint=("/usr/local/bin/kube-controller-manager",),
        args=render_flags(_build_default_flags(node), get_user_flags(node, CONTROLLER_MANAGER, HEALTH_PATHS)),
        mounts=mount_read_only(*directories, paths.SERVICE_ACCOUNT, paths.CA_DIRECTORY),
        inputs=(replace_on_change(kubeconfig_file), *reread_on_change((*keys, *certs))),
        probe=build_https_probe(ports.CONTROLLER_MANAGER, "/healthz", START_TIMEOUT_SECONDS),
    )
    return ComponentSpec(task, (kubeconfig_file, *keys), certs)


def _build_signer_certificate(node: NodeContext) -> tuple[FileSpec, ...]:
    """Build a file with only the active CA, because the component does not start with a bundle as its signer.

    Older editions get the file with their first rotation. A container that exits then stays down until it is replaced.
    """
    ring = node.cluster.pki.rings.get(KeyName.CLUSTER)
    if node.edition < Edition.ACCESS_AND_ROTATION and not (ring and ring.first):
        return ()
    return (FileSpec.from_content(SIGNER_CERTIFICATE, ring.active.public if ring else b""),)


def _has_short_grace_period(node: NodeContext) -> bool:
    """Return whether silent nodes can be marked NotReady early without false alarms.

    After the only API server restarts, the cache of node Leases can be outdated for longer than the short period.
    """
    config = node.cluster.spec.spec
    version = get_emulated_versions(node.cluster.cluster).get(CONTROLLER_MANAGER, config.kubernetes)
    is_emulated_by_spec = "emulated-version" in node.cluster.get_options(CONTROLLER_MANAGER).args
    checks_lease = get_minor_number(version) >= _FIRST_MINOR_WITH_LEASE_CHECK and not is_emulated_by_spec
    return node.edition >= Edition.APPLICATION_UPTIME and (checks_lease or config.control_plane.size > 1)


def _build_default_flags(node: NodeContext) -> dict[str, str]:
    """Return the default command-line flags of kube-controller-manager."""
    kubeconfig_path = kubeconfig.get_path(CONTROLLER_MANAGER)
    serving = certificates.get_serving_cert_path(CONTROLLER_MANAGER)
    return {
        "kubeconfig": kubeconfig_path,
        "authentication-kubeconfig": kubeconfig_path,
        "authorization-kubeconfig": kubeconfig_path,
        **BIND_ADDRESS.build_default(node),
        "leader-elect": "true",
        "use-service-account-credentials": "true",
        "allocate-node-cidrs": "false",
        "cluster-cidr": join_families(node.network.pod_cidrs),
        "client-ca-file": paths.CLUSTER_CA,
        "requestheader-client-ca-file": paths.FRONT_PROXY_CA,
        "root-ca-file": paths.CLUSTER_CA,
        "cluster-signing-cert-file": SIGNER_CERTIFICATE if _build_signer_certificate(node) else paths.CLUSTER_CA,
        "cluster-signing-key-file": SIGNER_KEY,
        "service-account-private-key-file": SIGNING_KEY,
        "tls-cert-file": serving,
        "tls-private-key-file": paths.get_key_path(serving),
        "profiling": "false",
        **({"kube-api-burst": str(API_BURST)} if node.cluster.cluster.edition >= Edition.REAL_HOSTS else {}),
        **(_NODE_FAILURE_FLAGS if _has_short_grace_period(node) else {}),
        **build_cipher_flags(node, CONTROLLER_MANAGER),
        **({"terminated-pod-gc-threshold": "1000"} if resolve_security(node.cluster.cluster).is_cis else {}),
    }
