"""Preflight checks of disks, and of leftovers from an earlier Kubernetes installation."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from fairlead_controller.plan import paths
from fairlead_controller.plan.desired.eviction import (
    compute_threshold_bytes,
)
from fairlead_controller.plan.validation.preflight.context import (
    GIB,
    PreflightContext,
    PreflightIssue,
    build_error,
    build_warning,
    format_size,
)
from fairlead_wire.protocol.cni import CNI_CONFIG_DIRECTORY, CNI_PLUGINS, CONFLIST
from fairlead_wire.protocol.inspection import CONTAINERD_DIRECTORY, ETCD_DIRECTORY, KUBELET_DIRECTORY, Disk
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_HOME

FSYNC_P99_MS = 10
"""etcd's guidance: the 99th percentile of a synced write is under 10 ms (etcd.io, hardware recommendations)."""
FSYNC_MEDIAN_MS = 100
"""etcd's heartbeat interval. A disk that is usually slower makes followers start elections.

The median is used, because one slow write in fifty mostly reflects other activity on the disk.
"""
MIN_FREE_INODES_PERCENT = 5
"""The kubelet evicts pods below this value (nodefs.inodesFree, imagefs.inodesFree)."""
_MAX_LISTED_FILES = 5


@dataclass(frozen=True)
class DiskRequirement:
    """The minimum and recommended free space on a directory's disk."""

    purpose: str
    min_bytes: int
    recommended_bytes: int


ETCD_REQUIREMENT = DiskRequirement("etcd data", GIB, 8 * GIB)
"""8 GiB is the largest database that etcd's documentation suggests."""
KUBELET_REQUIREMENT = DiskRequirement("pod volumes and logs", GIB, 5 * GIB)
IMAGES_REQUIREMENT = DiskRequirement("images and containers", 2 * GIB, 10 * GIB)
"""The components' images take about 1 GiB."""
CONTAINERD_IMAGES_REQUIREMENT = DiskRequirement("images and containers", 4 * GIB, 12 * GIB)
"""containerd's image store keeps each image both compressed and unpacked."""


def check_disk_space(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check the free space and inodes of the disks for etcd, the kubelet and images."""
    images = CONTAINERD_IMAGES_REQUIREMENT if context.inspection.engine.containerd_store else IMAGES_REQUIREMENT
    # If the pods' images have their own disk, the kubelet does not monitor Docker's.
    has_image_disk = any(disk.path == CONTAINERD_DIRECTORY for disk in context.inspection.disks)
    monitors_docker = context.runs_pods_in_docker or not has_image_disk
    for disk in context.inspection.disks:
        if disk.path == ETCD_DIRECTORY and not context.is_control_plane:
            continue
        eviction = context.eviction.fit_disk(disk.total_bytes)
        requirements = {
            ETCD_DIRECTORY: (ETCD_REQUIREMENT, "0"),
            KUBELET_DIRECTORY: (KUBELET_REQUIREMENT, eviction.nodefs),
            CONTAINERD_DIRECTORY: (CONTAINERD_IMAGES_REQUIREMENT, eviction.imagefs),
        }
        docker_threshold = eviction.imagefs if monitors_docker else "0"
        yield from _check_free_space(disk, *requirements.get(disk.path, (images, docker_threshold)))


def _check_free_space(disk: Disk, requirement: DiskRequirement, threshold: str) -> Iterator[PreflightIssue]:
    if not disk.total_bytes:
        return
    percent = 100 * disk.free_bytes / disk.total_bytes
    free = f"{format_size(disk.free_bytes)} ({percent:.0f}%) is free at {disk.path} for {requirement.purpose}"
    remedy = f"Free up disk space, or mount a larger disk at {disk.path}."
    spare = disk.free_bytes - compute_threshold_bytes(threshold, disk.total_bytes)
    if disk.free_bytes < requirement.min_bytes:
        yield build_error(f"Only {free}. At least {format_size(requirement.min_bytes)} is required.", remedy)
    elif spare < 0:
        yield build_error(
            f"Only {free}. The kubelet evicts pods below {threshold} free space.",
            f"{remedy} Alternatively, lower `spec.components.kubelet.config.evictionHard`.",
        )
    elif disk.free_bytes < requirement.recommended_bytes:
        yield build_warning(
            f"Only {free}. At least {format_size(requirement.recommended_bytes)} is recommended.", remedy
        )
    elif spare < requirement.recommended_bytes:
        yield build_warning(
            f"Only {free}. If another {format_size(spare)} is used, the kubelet deletes images and evicts pods.", remedy
        )
    if disk.total_inodes and 100 * disk.free_inodes < MIN_FREE_INODES_PERCENT * disk.total_inodes:
        yield build_error(
            f"The file system at {disk.path} has only {disk.free_inodes} free inodes. The kubelet evicts pods below "
            f"{MIN_FREE_INODES_PERCENT}% free inodes.",
            "Delete unneeded files, or recreate the file system with more inodes.",
        )


def check_etcd_disk(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the etcd disk's median fsync latency is at most 100 ms. Warn if a write exceeds 10 ms."""
    sync = context.inspection.etcd_sync
    if not context.is_control_plane or not sync.samples:
        return
    median, p99 = sync.median_us / 1000, sync.p99_us / 1000
    remedy = f"Put {ETCD_DIRECTORY} on a dedicated local SSD. Network storage and spinning disks are too slow for etcd."
    if median > FSYNC_MEDIAN_MS:
        yield build_error(
            f"The disk at {ETCD_DIRECTORY} has a median fsync latency of {median:.0f} ms, which exceeds etcd's "
            f"heartbeat interval of {FSYNC_MEDIAN_MS} ms.",
            remedy,
        )
    elif p99 > FSYNC_P99_MS:
        yield build_warning(
            f"The disk at {ETCD_DIRECTORY} has a 99th percentile fsync latency of {p99:.1f} ms (median {median:.1f} "
            f"ms). etcd recommends less than {FSYNC_P99_MS} ms.",
            remedy,
        )


def check_etcd_data(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that a new control plane node has no data from an earlier etcd member."""
    if context.inspection.etcd_data and context.is_control_plane and not context.claimed:
        yield build_error(
            f"{paths.ETCD_DATA} contains data from a previous etcd member, which the new member would load.",
            f"Run `mv {paths.ETCD_DATA} {ETCD_DIRECTORY}/earlier`, or delete the data if you no longer need it.",
        )


def check_leftovers(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check for processes and files of another Kubernetes installation."""
    for process in context.inspection.foreign_processes:
        yield build_error(
            f"Another Kubernetes installation is running on this server: {process}.",
            "Uninstall it, for example with `kubeadm reset`, `k3s-uninstall.sh` or `rke remove`.",
        )
    # On a member, `status` reports whether the pod network works with other programs' CNI files.
    allows_cni_files = context.claimed or context.network.has_custom_cni
    foreign = [path for path in context.inspection.foreign_files if not (allows_cni_files and is_cni_config(path))]
    unused_cni_files = [path for path in foreign if is_cni_config(path) and path > CONFLIST]
    files = [path for path in foreign if path not in unused_cni_files]
    if files:
        yield build_error(
            f"Files from another Kubernetes installation conflict with Fairlead's: {_format_file_list(files)}.",
            "Move or delete these files. Pods use whichever CNI configuration in /etc/cni/net.d sorts first by name.",
        )
    if unused_cni_files:
        yield build_warning(
            f"Other CNI configurations exist in /etc/cni/net.d: {_format_file_list(unused_cni_files)}. Pods do not "
            "use them, because Fairlead's configuration sorts first by file name.",
            "Keep them if other software on the server, such as Podman, uses them. Otherwise, remove them.",
        )


def is_cni_config(path: str) -> bool:
    """Return whether a path is in the CNI configuration directory."""
    return path.startswith(f"{CNI_CONFIG_DIRECTORY}/")


def check_noexec(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that containerd and the plugins of a custom CNI can run from their directories in /opt."""
    for path, programs, is_needed in (
        (CONTAINERD_HOME, "containerd", not context.runs_pods_in_docker),
        (CNI_PLUGINS, "CNI plugins", context.network.has_custom_cni),
    ):
        if is_needed and path in context.inspection.noexec_directories:
            yield build_error(
                f"The file system for {path} is mounted with noexec, so {programs} cannot run.",
                "Remove `noexec` from its line in /etc/fstab, and remount it, for example with "
                "`mount -o remount,exec /opt`.",
            )


def _format_file_list(files: Sequence[str]) -> str:
    return ", ".join(files[:_MAX_LISTED_FILES]) + (
        f" and {len(files) - _MAX_LISTED_FILES} more" if len(files) > _MAX_LISTED_FILES else ""
    )
