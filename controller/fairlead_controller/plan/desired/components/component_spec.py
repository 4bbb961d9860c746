"""The `ComponentSpec` type, and helpers that build its mounts, inputs and probes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan import paths
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext, cache_per_cluster
from fairlead_controller.plan.desired.rendering import merge_flag_lists
from fairlead_wire.protocol.assignment import CertificateSpec, FileSpec
from fairlead_wire.protocol.task import Input, Mount, OnChange, Probe, ProbeKind, Propagation, TaskSpec

HEALTH_PATHS = {"authorization-always-allow-paths": "/healthz,/readyz,/livez"}
"""Paths that kube-controller-manager and kube-scheduler must serve anonymously, for the agent's probes."""


@dataclass(frozen=True)
class ComponentSpec:
    """The container task, files and certificates of one component on one node.

    The task's inputs list each of the files and certificates.
    """

    task: TaskSpec
    files: tuple[FileSpec, ...] = ()
    certificates: tuple[CertificateSpec, ...] = ()


def split_names(text: str) -> frozenset[str]:
    """Split whitespace-separated names into a set."""
    return frozenset(text.split())


def get_user_flags(node: NodeContext, component: str, required: Mapping[str, str]) -> dict[str, str]:
    """Return the user's flags for a component, with required entries merged into list-valued flags.

    `required` maps each such flag to the entries that it must always contain.
    """
    overrides = dict(node.cluster.get_options(component).args)
    if node.edition < Edition.ORDINARY_SERVERS:
        return overrides  # in the first edition, the user's list replaces the default
    return overrides | {
        flag: merge_flag_lists(entries_to_keep, overrides[flag])
        for flag, entries_to_keep in required.items()
        if flag in overrides
    }


def replace_on_change(file: FileSpec) -> Input:
    """Return a task input that replaces the container when the file changes, for files read only at startup."""
    return Input(file.path, OnChange.REPLACE, digest=file.digest)


def reread_on_change(entries: Iterable[FileSpec | CertificateSpec]) -> tuple[Input, ...]:
    """Return task inputs for files and certificates that the component reloads itself. The task hash omits them."""
    return tuple(Input(entry.path) for entry in entries)


def build_ca_files(node: NodeContext, *names: str) -> tuple[FileSpec, ...]:
    """Build the files with the public certificates of the named CAs."""
    return tuple(_build_ca_file(node.cluster, name) for name in names)


@cache_per_cluster
def _build_ca_file(cluster: ClusterContext, name: str) -> FileSpec:
    return FileSpec.from_content(paths.CA_FILES[name], cluster.pki.authorities.get(name, b""))


def build_secret_file(node: NodeContext, path: str) -> FileSpec:
    """Build a private key file that all control plane nodes share. The base name of `path` selects the key."""
    content = node.cluster.pki.secrets.get(path.rpartition("/")[2], b"")
    return FileSpec.from_content(path, content, secret=True)


@lru_cache(maxsize=1024)
def mount_writable(path: str, propagation: Propagation = Propagation.PRIVATE) -> Mount:
    """Return a read-write mount of a host directory at the same path."""
    return Mount(path, path, read_only=False, propagation=propagation)


@lru_cache(maxsize=1024)
def mount_read_only(*directories: str) -> tuple[Mount, ...]:
    """Return read-only mounts of host directories at the same paths."""
    return tuple(Mount(path, path, read_only=True) for path in directories)


@lru_cache(maxsize=1024)
def build_http_probe(port: int, path: str, start_seconds: int) -> Probe:
    """Build an HTTP health probe of a port on 127.0.0.1."""
    return Probe(ProbeKind.HTTP, "127.0.0.1", port, path, start_timeout_ms=start_seconds * 1000)


@lru_cache(maxsize=1024)
def build_https_probe(port: int, path: str, start_seconds: int) -> Probe:
    """Build an HTTPS health probe of a port on 127.0.0.1, verified with the cluster CA."""
    return Probe(ProbeKind.HTTPS, "127.0.0.1", port, path, paths.CLUSTER_CA, start_timeout_ms=start_seconds * 1000)
