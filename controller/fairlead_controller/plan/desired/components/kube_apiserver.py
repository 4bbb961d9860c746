"""kube-apiserver, on each control plane node. It reaches etcd through api-proxy, so member changes do not affect it."""

from __future__ import annotations

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.security.settings import disables_anonymous_auth
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.addresses import join_families
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.desired import certificates
from fairlead_controller.plan.desired.components import apiserver_flags
from fairlead_controller.plan.desired.components.component_spec import (
    ComponentSpec,
    build_ca_files,
    build_https_probe,
    build_secret_file,
    get_user_flags,
    mount_read_only,
    mount_writable,
    replace_on_change,
    reread_on_change,
    split_names,
)
from fairlead_controller.plan.desired.components.secure_defaults.apiserver import (
    AUDIT_DIRECTORY,
    build_apiserver_security,
    build_authentication_file,
)
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import render_flags, split_flag_list
from fairlead_wire.images.proxy import ProxySettings, build_no_proxy, build_proxy_environment
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import Footprint, Limits, TaskSpec, Variable

OWNED_FLAGS = split_names(
    """advertise-address secure-port bind-address client-ca-file etcd-servers etcd-cafile etcd-certfile etcd-keyfile
    kubelet-client-certificate kubelet-client-key kubelet-certificate-authority proxy-client-cert-file
    proxy-client-key-file requestheader-client-ca-file requestheader-allowed-names requestheader-username-headers
    requestheader-group-headers requestheader-extra-headers-prefix service-account-key-file
    service-account-signing-key-file service-account-issuer service-cluster-ip-range tls-cert-file
    tls-private-key-file"""
)
START_TIMEOUT_SECONDS = 180
WATCH_GRACE_PERIOD = "5s"
"""The time for closing watches at shutdown.

Without it, watches keep the process alive with its port closed until it is killed, which adds 30 seconds of outage to
each replacement.
"""
TOLERATION_SECONDS = 30
"""How long a pod stays on a failed node before it is replaced. Kubernetes' default is 300 seconds."""
SMALL_SERVER_BYTES = 8 << 30
SMALL_SERVER_GOGC = 50
"""Lets the heap grow by half between garbage collections, instead of doubling.

Its cost stays proportional to the load. With GOMEMLIMIT, a cluster that outgrows the limit would collect constantly.
"""
SIGNING_KEY = f"{paths.SERVICE_ACCOUNT}/sa.key"
VERIFYING_KEY = f"{paths.SERVICE_ACCOUNT}/sa.pub"
NODE_RESTRICTION = "NodeRestriction"
"""Prevents a node from modifying other nodes, and from setting the labels that isolate pods."""


def build(node: NodeContext) -> ComponentSpec:
    """Build the kube-apiserver component for a node."""
    files = (
        *build_ca_files(node, certificates.CLUSTER, certificates.FRONT_PROXY, certificates.ETCD),
        *build_service_account_key_files(node),
    )
    certs = certificates.build_apiserver_certs(node)
    security = build_apiserver_security(node)
    authentication = build_authentication_file(node)
    plugins = ",".join((NODE_RESTRICTION, *security.admission_plugins))
    flags = {**_build_default_flags(node), apiserver_flags.ENABLE_PLUGINS: plugins, **security.flags}
    overrides = _translate_user_flags(node, plugins)
    if authentication:
        overrides["authentication-config"] = authentication.path
    configuration = (*([authentication] if authentication else []), *security.files)
    log_directories = (AUDIT_DIRECTORY,) if security.has_audit_directory else ()
    directories = (paths.get_cert_dir(APISERVER), *([paths.get_config_dir(APISERVER)] if configuration else []))
    task = TaskSpec(
        APISERVER,
        node.get_image(APISERVER),
        entrypoint=("/usr/local/bin/kube-apiserver",),
        args=render_flags(flags, overrides),
        env=(*_build_proxy_variables(node), *_build_memory_variables(node)),
        mounts=(
            *mount_read_only(*directories, paths.SERVICE_ACCOUNT, paths.CA_DIRECTORY),
            *map(mount_writable, log_directories),
        ),
        inputs=(*map(replace_on_change, configuration), *reread_on_change((*files, *certs))),
        probe=build_https_probe(ports.APISERVER, "/readyz", START_TIMEOUT_SECONDS),
        limits=Limits(stop_seconds=30),
        footprint=Footprint(data_directories=log_directories),
        directories=tuple(f"{directory}:0700" for directory in log_directories),
    )
    return ComponentSpec(task, (*configuration, *files), certs)


def build_service_account_key_files(node: NodeContext) -> tuple[FileSpec, ...]:
    """Build the files of the service account key pair.

    They are the same on all control plane nodes, because every API server must verify the tokens that any node signs.
    """
    verifying = node.cluster.pki.secrets.get("sa.pub", b"")
    return build_secret_file(node, SIGNING_KEY), FileSpec.from_content(VERIFYING_KEY, verifying)


def _translate_user_flags(node: NodeContext, plugins: str) -> dict[str, str]:
    """Return the user's flags, adjusted so that required plugins, audiences and health checks keep working."""
    required = {
        apiserver_flags.ENABLE_PLUGINS: plugins,
        apiserver_flags.DISABLE_PLUGINS: "",
        apiserver_flags.AUTHORIZATION_MODE: "",
        # Without this audience, the tokens of all existing pods would become invalid.
        "api-audiences": _get_issuer_url(node),
    }
    user_flags = get_user_flags(node, APISERVER, required)
    if node.edition < Edition.ORDINARY_SERVERS:
        return user_flags
    if disables_anonymous_auth(user_flags):
        del user_flags[apiserver_flags.ANONYMOUS_AUTH]  # The AuthenticationConfiguration replaces it.
    disabled = split_flag_list(user_flags.get(apiserver_flags.DISABLE_PLUGINS, ""))
    if NODE_RESTRICTION in disabled:
        # The API server does not start if a plugin is in both lists.
        enabled = split_flag_list(user_flags.get(apiserver_flags.ENABLE_PLUGINS, plugins))
        user_flags[apiserver_flags.ENABLE_PLUGINS] = ",".join(name for name in enabled if name not in disabled)
    return user_flags


def _build_proxy_variables(node: NodeContext) -> tuple[Variable, ...]:
    """Return the environment for the spec's HTTP proxy. Kubelets, etcd and webhooks in the cluster bypass the proxy."""
    spec = node.cluster.spec.spec
    if spec.proxy is None:
        return ()
    bypassed = (*spec.proxy.no_proxy, "::/0") if spec.network.is_dual_stack else spec.proxy.no_proxy
    proxy = ProxySettings(spec.proxy.url, no_proxy=build_no_proxy(bypassed, spec.network.domain))
    return tuple(Variable(name, value) for name, value in build_proxy_environment(proxy).items())


def _build_memory_variables(node: NodeContext) -> tuple[Variable, ...]:
    """Return the environment that saves memory on a small server. A large cluster needs the CPU time more."""
    if node.edition < Edition.APPLICATION_UPTIME or not 0 < node.facts.memory_bytes <= SMALL_SERVER_BYTES:
        return ()
    return (Variable("GOGC", str(SMALL_SERVER_GOGC)),)


def _get_issuer_url(node: NodeContext) -> str:
    return f"https://kubernetes.default.svc.{node.cluster.spec.spec.network.domain}"


def _build_default_flags(node: NodeContext) -> dict[str, str]:
    """Return the default command-line flags of kube-apiserver."""
    network = node.cluster.spec.spec.network
    return {
        "advertise-address": node.address,
        "secure-port": str(ports.APISERVER),
        "allow-privileged": "true",
        apiserver_flags.AUTHORIZATION_MODE: ",".join(apiserver_flags.REQUIRED_MODES),
        apiserver_flags.ENABLE_PLUGINS: NODE_RESTRICTION,
        "client-ca-file": paths.CLUSTER_CA,
        **_build_etcd_flags(node),
        **_build_cert_and_key_flags(
            "kubelet-client-certificate", "kubelet-client-key", certificates.APISERVER_TO_KUBELET
        ),
        "kubelet-certificate-authority": paths.CLUSTER_CA,
        "kubelet-preferred-address-types": "InternalIP,ExternalIP,Hostname",
        **_build_cert_and_key_flags(
            "proxy-client-cert-file", "proxy-client-key-file", certificates.APISERVER_TO_EXTENSIONS
        ),
        "requestheader-client-ca-file": paths.FRONT_PROXY_CA,
        "requestheader-allowed-names": certificates.FRONT_PROXY_CLIENT,
        "requestheader-username-headers": "X-Remote-User",
        "requestheader-group-headers": "X-Remote-Group",
        "requestheader-extra-headers-prefix": "X-Remote-Extra-",
        "service-account-issuer": _get_issuer_url(node),
        "service-account-key-file": VERIFYING_KEY,
        "service-account-signing-key-file": SIGNING_KEY,
        "service-cluster-ip-range": join_families(network.service_cidrs),
        **_build_cert_and_key_flags("tls-cert-file", "tls-private-key-file", certificates.APISERVER_SERVING),
        "profiling": "false",
        **(
            {"shutdown-watch-termination-grace-period": WATCH_GRACE_PERIOD}
            if node.edition >= Edition.ORDINARY_SERVERS
            else {}
        ),
        **_build_toleration_flags(node),
    }


def _build_toleration_flags(node: NodeContext) -> dict[str, str]:
    if node.edition < Edition.APPLICATION_UPTIME:
        return {}
    return {
        "default-not-ready-toleration-seconds": str(TOLERATION_SECONDS),
        "default-unreachable-toleration-seconds": str(TOLERATION_SECONDS),
    }


def _build_etcd_flags(node: NodeContext) -> dict[str, str]:
    hosts = (ports.LOCALHOST, *(member.address for member in node.other_control_planes))
    all_members = ",".join(ports.format_url(host, ports.ETCD_CLIENT) for host in hosts)
    uses_proxy = node.edition >= Edition.ORDINARY_SERVERS
    return {
        "etcd-servers": ports.format_url(ports.LOCALHOST, ports.ETCD_PROXY) if uses_proxy else all_members,
        "etcd-cafile": paths.ETCD_CA,
        **_build_cert_and_key_flags("etcd-certfile", "etcd-keyfile", certificates.APISERVER_TO_ETCD),
    }


def _build_cert_and_key_flags(certificate_flag: str, key_flag: str, path: str) -> dict[str, str]:
    return {certificate_flag: path, key_flag: paths.get_key_path(path)}
