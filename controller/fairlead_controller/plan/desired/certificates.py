"""The subject, CA and usage of every certificate in a cluster. Each is valid for a year and has a P-256 key.

- The cluster CA signs for kube-apiserver, its clients and the kubelets. It also signs the serving certificates of
  kube-controller-manager and kube-scheduler, because probes could not verify self-signed ones.
- The front-proxy CA signs for kube-apiserver as a client of aggregated APIs. With the cluster CA, any client
  could impersonate the proxy.
- The etcd CA signs for etcd members and their clients.
"""

from __future__ import annotations

from ipaddress import ip_address

from fairlead_controller.plan import addresses, catalog, paths, ports
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_wire.protocol.assignment import CertificateSpec

CLUSTER = "cluster"
FRONT_PROXY = "front-proxy"
ETCD = "etcd"

CLUSTER_ADMINS = "fairlead:cluster-admins"
"""The group of admin users. It gets cluster-admin from a binding, which can be deleted, unlike system:masters."""
READERS = "fairlead:readers"
"""The group of users with read-only access."""
KUBELET_CLIENT = "kube-apiserver-kubelet-client"
FRONT_PROXY_CLIENT = "front-proxy-client"
FLANNEL_USER = "fairlead:flannel"
COREDNS_USER = "fairlead:coredns"
POLICIES_USER = "fairlead:network-policies"


def get_admin_subject(principal: str) -> tuple[str, str]:
    """Return the common name and organization of the certificate in an admin's kubeconfig."""
    return f"fairlead:{principal}", CLUSTER_ADMINS


def get_limited_user_name(user: str) -> str:
    """Return the common name in a read-only or per-group kubeconfig.

    The prefix differs from an admin's, so that a user named `flannel` does not get the permissions of that component.
    """
    return f"fairlead:user:{user}"


def get_tenant_user_name(tenant: str, admin: str) -> str:
    """Return the common name of a tenant admin's certificate.

    The certificate has no group, so an admin who is removed from the spec loses all permissions.
    """
    return f"tenant:{tenant}:{admin}"


def get_tenant_group_name(tenant: str, is_read_only: bool) -> str:
    """Return the group of a tenant's members. Only short-lived certificates have it."""
    return f"fairlead:tenant:{tenant}:{'readers' if is_read_only else 'developers'}"


def _get_cert_path(component: str, name: str) -> str:
    return f"{paths.get_cert_dir(component)}/{name}.crt"


ETCD_SERVER = _get_cert_path(catalog.ETCD, "server")
ETCD_PEER = _get_cert_path(catalog.ETCD, "peer")
ETCD_HEALTHCHECK_CLIENT = _get_cert_path(catalog.ETCD, "healthcheck-client")
APISERVER_SERVING = _get_cert_path(catalog.APISERVER, "apiserver")
APISERVER_TO_KUBELET = _get_cert_path(catalog.APISERVER, "apiserver-kubelet-client")
APISERVER_TO_ETCD = _get_cert_path(catalog.APISERVER, "apiserver-etcd-client")
APISERVER_TO_EXTENSIONS = _get_cert_path(catalog.APISERVER, "front-proxy-client")
AGENT_CLIENT = _get_cert_path("agent", "client")


def get_client_cert_path(component: str) -> str:
    """Return the path of the certificate that a component uses to call the API server."""
    return _get_cert_path(component, "client")


def get_serving_cert_path(component: str) -> str:
    """Return the path of a component's serving certificate."""
    return _get_cert_path(component, "serving")


def build_etcd_certs(node: NodeContext) -> tuple[CertificateSpec, ...]:
    """Build the specs of etcd's server, peer and health check certificates.

    The first two are also client certificates, because etcd's gateway calls itself and members call each other.
    """
    names = (node.name, "localhost")
    ips = (node.address, ports.LOCALHOST, "::1")
    return (
        CertificateSpec(ETCD_SERVER, ETCD, node.name, "", names, ips, server=True, client=True),
        CertificateSpec(ETCD_PEER, ETCD, node.name, "", names, ips, server=True, client=True),
        CertificateSpec(ETCD_HEALTHCHECK_CLIENT, ETCD, "kube-etcd-healthcheck-client", client=True),
    )


def build_apiserver_certs(node: NodeContext) -> tuple[CertificateSpec, ...]:
    """Build the specs of the API server's serving and client certificates.

    The kubelet client has no organization. An RBAC binding grants it exactly the permissions that it needs.
    """
    names, ips = _list_apiserver_sans(node)
    return (
        CertificateSpec(APISERVER_SERVING, CLUSTER, "kube-apiserver", "", names, ips, server=True),
        CertificateSpec(APISERVER_TO_KUBELET, CLUSTER, KUBELET_CLIENT, client=True),
        CertificateSpec(APISERVER_TO_ETCD, ETCD, "kube-apiserver-etcd-client", client=True),
        CertificateSpec(APISERVER_TO_EXTENSIONS, FRONT_PROXY, FRONT_PROXY_CLIENT, client=True),
    )


def _list_apiserver_sans(node: NodeContext) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the DNS names and IP addresses for the API server's serving certificate."""
    spec = node.cluster.spec.spec
    service = f"kubernetes.default.svc.{spec.network.domain}"
    names = [node.name, "kubernetes", "kubernetes.default", "kubernetes.default.svc", service, "localhost"]
    ips = [node.address, ports.LOCALHOST, str(addresses.get_apiserver_service_ip(spec.network))]
    if spec.endpoint:
        host, _ = addresses.split_endpoint(spec.endpoint)
        (ips if host.replace(".", "").isdigit() else names).append(host)
    if spec.control_plane.address:
        ips.append(str(spec.control_plane.address))
    for san in spec.control_plane.extra_sans:
        try:
            ips.append(str(ip_address(san)))
        except ValueError:
            names.append(san.lower())
    return tuple(dict.fromkeys(names)), tuple(dict.fromkeys(ips))


def build_loopback_serving_cert(component: str, node: NodeContext) -> CertificateSpec:
    """Build the serving certificate spec of a component that listens on 127.0.0.1 by default."""
    return CertificateSpec(
        get_serving_cert_path(component),
        CLUSTER,
        component,
        "",
        (node.name, "localhost"),
        (ports.LOCALHOST,),
        server=True,
    )


def build_kubelet_certs(node: NodeContext) -> tuple[CertificateSpec, ...]:
    """Build the specs of the kubelet's client and serving certificates.

    The Node authorizer requires the node's name in the common name.
    """
    name = f"system:node:{node.name}"
    group = "system:nodes"
    return (
        CertificateSpec(get_client_cert_path(catalog.KUBELET), CLUSTER, name, group, client=True),
        CertificateSpec(
            get_serving_cert_path(catalog.KUBELET), CLUSTER, name, group, (node.name,), (node.address,), server=True
        ),
    )


def build_client_cert(component: str, common_name: str) -> CertificateSpec:
    """Build the spec of the certificate that a component uses to call the API server."""
    return CertificateSpec(get_client_cert_path(component), CLUSTER, common_name, client=True)


def build_agent_cert(node: NodeContext) -> CertificateSpec:
    """Build the spec of the certificate that a control plane node's agent uses to apply Kubernetes objects.

    It is in system:masters, because the agent itself applies the bindings that could otherwise authorize it. The key
    stays on control plane nodes, which already store the cluster CA key.
    """
    return CertificateSpec(AGENT_CLIENT, CLUSTER, f"fairlead:agent:{node.name}", "system:masters", client=True)
