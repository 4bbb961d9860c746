"""The kube-scheduler component."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan import paths, ports
from fairlead_controller.plan.catalog import SCHEDULER
from fairlead_controller.plan.desired import certificates, kubeconfig
from fairlead_controller.plan.desired.components.component_spec import (
    HEALTH_PATHS,
    ComponentSpec,
    build_ca_files,
    build_https_probe,
    get_user_flags,
    mount_read_only,
    replace_on_change,
    reread_on_change,
    split_names,
)
from fairlead_controller.plan.desired.components.metrics_listeners import BIND_ADDRESS
from fairlead_controller.plan.desired.components.secure_defaults.ciphers import build_cipher_flags
from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.rendering import render_config, render_flags
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.task import TaskSpec

OWNED_FLAGS = split_names(
    """kubeconfig authentication-kubeconfig authorization-kubeconfig secure-port leader-elect
    tls-cert-file tls-private-key-file client-ca-file requestheader-client-ca-file master config"""
)
START_TIMEOUT_SECONDS = 180
CONFIG_PATH = f"{paths.get_config_dir(SCHEDULER)}/config.yaml"
_TRUE = ("true", "t", "1")
_SCORE_WEIGHTS = {"TaintToleration": 9, "NodeAffinity": 6, "PodTopologySpread": 6, "InterPodAffinity": 6}
"""Three times the defaults, so that spreading replicas outweighs free resources and a cached image.

A pod's own preferences keep their weight relative to the spreading.
"""


def build(node: NodeContext) -> ComponentSpec:
    """Build the kube-scheduler component for a node."""
    kubeconfig_file = kubeconfig.build_kubeconfig(SCHEDULER, node)
    ca = build_ca_files(node, certificates.CLUSTER, certificates.FRONT_PROXY)
    certs = (
        certificates.build_client_cert(SCHEDULER, "system:kube-scheduler"),
        certificates.build_loopback_serving_cert(SCHEDULER, node),
    )
    directories = (paths.get_config_dir(SCHEDULER), paths.get_cert_dir(SCHEDULER))
    defaults = _build_default_flags(node)
    user_flags = get_user_flags(node, SCHEDULER, HEALTH_PATHS)
    files = [kubeconfig_file]
    if node.edition >= Edition.APPLICATION_UPTIME:
        defaults["config"] = CONFIG_PATH
        files.append(_build_config_file(defaults | user_flags))
    task = TaskSpec(
        SCHEDULER,
        node.get_image(SCHEDULER),
        entrypoint=("/usr/local/bin/kube-scheduler",),
        args=render_flags(defaults, user_flags),
        mounts=mount_read_only(*directories, paths.CA_DIRECTORY),
        inputs=(*map(replace_on_change, files), *reread_on_change((*ca, *certs))),
        probe=build_https_probe(ports.SCHEDULER, "/readyz", START_TIMEOUT_SECONDS),
    )
    return ComponentSpec(task, (*files, *ca), certs)


def _build_config_file(flags: Mapping[str, str]) -> FileSpec:
    """Build the configuration file. It repeats the flags that kube-scheduler ignores if it has such a file."""
    connection: dict[str, object] = {"kubeconfig": flags["kubeconfig"]}
    for name, key, convert in (("content-type", "contentType", str), ("qps", "qps", float), ("burst", "burst", int)):
        with suppress(ValueError):  # kube-scheduler reports an invalid flag
            if value := flags.get(f"kube-api-{name}"):
                connection[key] = convert(value)
    weights = [{"name": name, "weight": weight} for name, weight in _SCORE_WEIGHTS.items()]
    content = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": connection,
        "enableProfiling": flags["profiling"].lower() in _TRUE,
        "enableContentionProfiling": flags.get("contention-profiling", "true").lower() in _TRUE,
        "profiles": [{"schedulerName": "default-scheduler", "plugins": {"multiPoint": {"enabled": weights}}}],
    }
    return FileSpec.from_content(CONFIG_PATH, render_config(content), mode=0o600)


def _build_default_flags(node: NodeContext) -> dict[str, str]:
    """Return the default command-line flags of kube-scheduler."""
    kubeconfig_path = kubeconfig.get_path(SCHEDULER)
    serving = certificates.get_serving_cert_path(SCHEDULER)
    return {
        "kubeconfig": kubeconfig_path,
        "authentication-kubeconfig": kubeconfig_path,
        "authorization-kubeconfig": kubeconfig_path,
        **BIND_ADDRESS.build_default(node),
        "leader-elect": "true",
        "client-ca-file": paths.CLUSTER_CA,
        "requestheader-client-ca-file": paths.FRONT_PROXY_CA,
        "tls-cert-file": serving,
        "tls-private-key-file": paths.get_key_path(serving),
        "profiling": "false",
        **build_cipher_flags(node, SCHEDULER),
    }
