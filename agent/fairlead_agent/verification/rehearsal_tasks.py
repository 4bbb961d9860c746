"""Derives the containers of a rehearsal from the target tasks of the control plane. No I/O.

A rehearsal keeps every flag that does not connect a component to the live cluster, so a bad value fails here too.
Certificates, keys and kubeconfig files are replaced with the sandbox's single-use credentials.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

from fairlead_agent.verification import tasks
from fairlead_agent.verification.tasks import APISERVER, CREDENTIALS_PATH, LOCALHOST
from fairlead_wire.protocol.component_files import is_component_file
from fairlead_wire.protocol.task import Mount, TaskSpec

CONTROLLER_MANAGER = "kube-controller-manager"
SCHEDULER = "kube-scheduler"
PORTS = {APISERVER: tasks.APISERVER_PORT, CONTROLLER_MANAGER: 16257, SCHEDULER: 16259}
EMULATION_FLAG = "--emulated-version"
KUBECONFIG_FILE = "kubeconfig"

_CERTIFICATE_FLAGS = """client-ca-file cluster-signing-cert-file kubelet-certificate-authority
    kubelet-client-certificate proxy-client-cert-file requestheader-client-ca-file root-ca-file
    service-account-key-file tls-cert-file"""
_KEY_FLAGS = """cluster-signing-key-file kubelet-client-key proxy-client-key-file service-account-private-key-file
    service-account-signing-key-file tls-private-key-file"""
_REPLACED_VALUES = {
    **{f"--{name}": f"{CREDENTIALS_PATH}/{tasks.CERTIFICATE_FILE}" for name in _CERTIFICATE_FLAGS.split()},
    **{f"--{name}": f"{CREDENTIALS_PATH}/{tasks.KEY_FILE}" for name in _KEY_FLAGS.split()},
    **{
        f"--{prefix}kubeconfig": f"{CREDENTIALS_PATH}/{KUBECONFIG_FILE}"
        for prefix in ("", "authentication-", "authorization-")
    },
    "--etcd-servers": tasks.CLIENT_URL,
    # The container's file system is read-only, and audit events in the log would hide a startup error.
    "--audit-log-path": "/dev/null",
}
_OMITTED_FLAGS = ("--etcd-cafile", "--etcd-certfile", "--etcd-keyfile", "--etcd-servers-overrides")
_OMITTED_ETCD_FLAGS = frozenset(
    f"--{name}"
    for name in """name data-dir wal-dir listen-client-urls listen-client-http-urls advertise-client-urls
    listen-peer-urls initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token cert-file
    key-file trusted-ca-file client-cert-auth peer-cert-file peer-key-file peer-trusted-ca-file peer-client-cert-auth
    listen-metrics-urls log-outputs enable-log-rotation""".split()  # noqa: SIM905
)
_ENABLE_PLUGINS = "--enable-admission-plugins"
_APISERVER_OVERRIDES = (
    f"--token-auth-file={CREDENTIALS_PATH}/{tasks.TOKEN_FILE}",
    "--endpoint-reconciler-type=none",
    f"--disable-admission-plugins={','.join(tasks.DISABLED_ADMISSION_PLUGINS)}",
    "--watch-cache=false",
    "--etcd-compaction-interval=0",
)
"""`tasks.build_apiserver_task` gives the reasons. They follow the user's flags, whose values are still parsed."""


def list_etcd_flags(etcd: TaskSpec) -> tuple[str, ...]:
    """Return etcd's flags, except those for its identity, addresses, certificates and files."""
    return tuple(argument for argument in etcd.args if argument.partition("=")[0] not in _OMITTED_ETCD_FLAGS)


def has_emulation_flag(task: TaskSpec) -> bool:
    """Return whether the spec sets a component's emulated version, which an upgrade then leaves unchanged."""
    return any(argument.partition("=")[0] == EMULATION_FLAG for argument in task.args)


def list_file_mounts(task: TaskSpec) -> Iterator[Mount]:
    """Yield a read-only mount for each file in the task's mounts that a flag refers to, except the credentials.

    All files from the spec are included, because one of them can refer to another.
    """
    values = [argument.partition("=")[2] for argument in _translate_flags(task)]
    for path in dict.fromkeys((*values, *(item.path for item in task.inputs if is_component_file(item.path)))):
        if path.startswith("/") and ".." not in path.split("/"):
            yield from tasks.find_file_mount(task, path)


def build_server_task(
    task: TaskSpec, scratch: str, memory_bytes: int, files: Mapping[str, str], emulated_version: str
) -> TaskSpec:
    """Build the sandbox's copy of a Kubernetes component. `files` maps paths in the container to host paths."""
    args = (
        *_translate_flags(task),
        f"--bind-address={LOCALHOST}",
        f"--secure-port={PORTS[task.component]}",
        *(_APISERVER_OVERRIDES if task.component == APISERVER else ()),
        *([f"{EMULATION_FLAG}={emulated_version}"] if emulated_version and not has_emulation_flag(task) else []),
    )
    mounts = (
        Mount(f"{scratch}/{tasks.CREDENTIALS_DIRECTORY}", CREDENTIALS_PATH, read_only=True),
        *(Mount(source, target, read_only=True) for target, source in files.items()),
    )
    return tasks.build_task(task.component, task.image, args, mounts, memory_bytes)


def render_kubeconfig(token: str) -> str:
    """Return a kubeconfig for the sandbox's API server. No other process can listen in its network namespace."""
    cluster = {"server": f"https://{LOCALHOST}:{tasks.APISERVER_PORT}", "insecure-skip-tls-verify": True}
    return json.dumps(
        {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "sandbox", "cluster": cluster}],
            "users": [{"name": "sandbox", "user": {"token": token}}],
            "contexts": [{"name": "sandbox", "context": {"cluster": "sandbox", "user": "sandbox"}}],
            "current-context": "sandbox",
        }
    )


def _translate_flags(task: TaskSpec) -> Iterator[str]:
    for argument in task.args:
        flag, _, value = argument.partition("=")
        if flag == _ENABLE_PLUGINS:
            # The API server does not start if a plugin is both enabled and disabled.
            plugins = (name for name in value.split(",") if name not in tasks.DISABLED_ADMISSION_PLUGINS)
            yield f"{flag}={','.join(plugins)}"
        elif flag in _REPLACED_VALUES:
            yield f"{flag}={_REPLACED_VALUES[flag]}"
        elif flag not in _OMITTED_FLAGS:
            yield argument
