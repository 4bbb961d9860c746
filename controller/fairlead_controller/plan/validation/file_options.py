"""Finds the flags and settings that name a file which the component cannot read or write."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from posixpath import basename, join, normpath

from fairlead_controller.model.cluster_spec import ClusterConfig, ClusterSpec
from fairlead_controller.model.spec_sections.nodes import ComponentOptions
from fairlead_controller.plan import paths
from fairlead_controller.plan.catalog import APISERVER, CONTROLLER_MANAGER, ETCD, KUBELET, SCHEDULER
from fairlead_controller.plan.desired.components.component_spec import split_names
from fairlead_controller.plan.desired.rendering import split_flag_list
from fairlead_controller.plan.desired.user_files import AUDIT_LOG_DIRECTORY
from fairlead_wire.errors import Problem
from fairlead_wire.kubernetes.manifest_paths import is_under
from fairlead_wire.protocol.component_files import COMPONENT_FILES_DIRECTORY, get_files_directory

_SNI_FLAG = "tls-sni-cert-key"
_AUDIT_LOG_FLAG = "audit-log-path"
FILE_FLAGS: Mapping[str, frozenset[str]] = {
    APISERVER: split_names(
        """admission-control-config-file audit-policy-file audit-webhook-config-file authentication-config
        authentication-token-webhook-config-file authorization-policy-file authorization-webhook-config-file
        egress-selector-config-file encryption-provider-config oidc-ca-file peer-ca-file tls-sni-cert-key
        token-auth-file tracing-config-file"""
    ),
    CONTROLLER_MANAGER: split_names(
        """cloud-config leader-migration-config pv-recycler-pod-template-filepath-hostpath
        pv-recycler-pod-template-filepath-nfs tls-sni-cert-key"""
    )
    | {
        f"cluster-signing-{signer}-{part}-file"
        for signer in ("kube-apiserver-client", "kubelet-client", "kubelet-serving", "legacy-unknown")
        for part in ("cert", "key")
    },
    SCHEDULER: frozenset({_SNI_FLAG}),
    ETCD: split_names(
        """client-cert-file client-crl-file client-key-file peer-client-cert-file peer-client-key-file
        peer-crl-file"""
    ),
    KUBELET: split_names("image-credential-provider-config pod-manifest-path resolv-conf"),
}
"""The flags that a spec may set and that name a file to read."""
_KUBELET_FILE_FIELDS = ("authentication.x509.clientCAFile", "resolvConf", "staticPodPath")
_OTHER_MOUNTS: Mapping[str, tuple[str, ...]] = {
    APISERVER: (paths.get_config_dir(APISERVER), paths.SERVICE_ACCOUNT),
    CONTROLLER_MANAGER: (paths.get_config_dir(CONTROLLER_MANAGER), paths.SERVICE_ACCOUNT),
    SCHEDULER: (paths.get_config_dir(SCHEDULER),),
    ETCD: (paths.ETCD,),
}
_DEVICES = ("/dev", "/proc")
_IMAGE_PATHS = ("/etc/ssl/certs/ca-certificates.crt", "/etc/hosts", "/etc/resolv.conf", *_DEVICES)


def find_unreachable_files(spec: ClusterSpec) -> Iterator[Problem]:
    """Yield a problem for each option in `spec.components` with a path that the component cannot use."""
    for component, options in spec.spec.components.items():
        for field, path in _list_read_paths(component, options):
            if message := explain_unreadable_path(component, options, path):
                yield Problem(f"spec.components.{component}.{field}", message)
    for flag, path in spec.spec.components.get(APISERVER, ComponentOptions()).args.items():
        if flag.replace("_", "-") == _AUDIT_LOG_FLAG and (message := _explain_lost_audit_log(spec.spec, path)):
            yield Problem(f"spec.components.{APISERVER}.args.{flag}", message)


def list_visible_paths(component: str) -> tuple[str, ...]:
    """Return the host directories that a control plane component can mount, and the files in its image."""
    return (paths.get_cert_dir(component), paths.CA_DIRECTORY, *_OTHER_MOUNTS[component], *_IMAGE_PATHS)


def explain_unreadable_path(component: str, options: ComponentOptions, path: str) -> str:
    """Return why a component cannot read a path and how to fix that, or "" if it may be able to."""
    directory = get_files_directory(component)
    absolute = _make_absolute(path)
    name = basename(absolute) or "NAME"
    match = next((key for key, source in options.files.items() if name in (key, basename(source))), "")
    if _may_be_readable(component, options, path, resembles_provided_file=bool(match)):
        return ""
    if match:
        return f"{component} cannot read {path}. Use {directory}/{match}, which is the path of that file on the node."
    fix = f"Add `{name}: PATH` to the component's `files`, with a path relative to the spec"
    if absolute == f"{directory}/{name}":
        return f"{component} has no file named {name}. {fix}."
    return f"{component} cannot read {path}, because it is not mounted. {fix}, and use {directory}/{name} here."


def _may_be_readable(component: str, options: ComponentOptions, path: str, resembles_provided_file: bool) -> bool:
    """Return whether a path is among the component's `files`, or in a place that may exist on the node."""
    directory = get_files_directory(component)
    absolute = _make_absolute(path)
    if any(absolute == f"{directory}/{name}" for name in options.files):
        return True
    if component != KUBELET:
        return any(is_under(absolute, visible) for visible in list_visible_paths(component))
    if options.files and absolute == directory:
        return True
    if is_under(absolute, COMPONENT_FILES_DIRECTORY):
        return False
    # The kubelet can read any file on the host, and only the node knows which exist.
    return path.startswith("/") or not resembles_provided_file


def _list_read_paths(component: str, options: ComponentOptions) -> Iterator[tuple[str, str]]:
    """Yield the spec field and the path of each file that a component's options name."""
    for flag, value in options.args.items():
        name = flag.replace("_", "-")
        if value and name in FILE_FLAGS.get(component, ()):
            # This flag has the form CERTIFICATE,KEY[:DOMAINS].
            named = split_flag_list(value.partition(":")[0]) if name == _SNI_FLAG else [value]
            yield from ((f"args.{flag}", path) for path in named)
    if component != KUBELET:
        return
    for field in _KUBELET_FILE_FIELDS:
        setting: object = options.config
        for key in field.split("."):
            setting = setting.get(key) if isinstance(setting, Mapping) else None
        if setting and isinstance(setting, str):
            yield f"config.{field}", setting


def _explain_lost_audit_log(config: ClusterConfig, path: str) -> str:
    """Return why the API server cannot keep its audit log at a path and how to fix that, or ""."""
    absolute = _make_absolute(path)
    if path in ("", "-") or any(is_under(absolute, device) for device in _DEVICES):
        return ""
    if not absolute.startswith(f"{AUDIT_LOG_DIRECTORY}/"):
        return (
            f"{path} is not a file in a writable directory of the node, so the audit log would be lost with the "
            f'container. Use {AUDIT_LOG_DIRECTORY}/audit.log, or "-" for the container\'s log.'
        )
    audit = config.security.audit if config.security else None
    if audit is not None and not audit.enabled and not config.components[APISERVER].files:
        return f"{AUDIT_LOG_DIRECTORY} is not mounted, because spec.security.audit is false. Remove one of the two."
    return ""


def _make_absolute(path: str) -> str:
    """Resolve a path as a component does, whose working directory is the root."""
    return normpath(join("/", path.lstrip("/")))
