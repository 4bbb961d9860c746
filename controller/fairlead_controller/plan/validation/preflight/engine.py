"""Preflight checks of the Docker Engine."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.plan import catalog
from fairlead_controller.plan.validation.preflight.context import (
    PreflightContext,
    PreflightIssue,
    build_error,
    build_warning,
)
from fairlead_wire.protocol.facts import parse_version
from fairlead_wire.protocol.inspection import CONTAINERD_DIRECTORY

DAEMON_CONFIG = "/etc/docker/daemon.json"
RESTART_HINT = f"in {DAEMON_CONFIG} and restart Docker"
MIN_OPEN_FILES = 2**14
"""Docker 29 passes on systemd's soft limit of 1,024, which databases and proxies exceed."""
MAX_OPEN_FILES = 2**20
"""The kernel's default for `fs.nr_open`. Where systemd raises that, `LimitNOFILE=infinity` means about 2**30."""


def check_docker(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that Docker responds and supports an API version that cri-dockerd can use.

    cri-dockerd uses one API version and does not negotiate. The planner configures the lower of the two versions.
    """
    engine, api = context.inspection.engine, parse_version(context.facts.docker_api)
    if not engine.answers and not context.inspected.has_facts:
        yield build_error(
            "Docker did not respond in time.",
            "Run `docker info` on the server, and check whether Docker is overloaded.",
        )
        return
    if not engine.answers:
        yield build_error(
            "Docker is not responding.", "Run `systemctl start docker` on the server, and check Docker's logs."
        )
        return
    if api and api < catalog.MIN_DOCKER_API:
        oldest = ".".join(map(str, catalog.MIN_DOCKER_API))
        yield build_error(
            f"Docker Engine {context.facts.docker_version} supports API version {context.facts.docker_api}, but "
            f"cri-dockerd requires {oldest} or newer.",
            "Install Docker Engine 23 or newer, from docker.com or Debian 13's `docker.io` package.",
        )
    if context.runs_pods_in_docker and parse_version(engine.oldest_api) > parse_version(catalog.CRI_DOCKER_API):
        yield build_error(
            f"Docker Engine {context.facts.docker_version} requires API version {engine.oldest_api} or newer, but "
            f"cri-dockerd uses {catalog.CRI_DOCKER_API}.",
            f'Set "min-api-version": "{catalog.CRI_DOCKER_API}" {RESTART_HINT}.',
        )


def check_image_store(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if Docker stores images outside its root file system or uses the vfs driver.

    The kubelet frees space based only on the disk of Docker's root directory, because cri-dockerd reports no other.
    """
    if context.runs_pods_in_docker and CONTAINERD_DIRECTORY in {disk.path for disk in context.inspection.disks}:
        yield build_warning(
            f"Docker stores images in {CONTAINERD_DIRECTORY}, on a different file system than Docker's data root. "
            "The kubelet monitors only the data root, so it does not delete unused images when the image disk fills "
            "up.",
            "Run `docker image prune --all --force` on the server regularly.",
        )
    if context.inspection.engine.storage_driver == "vfs":
        yield build_warning(
            "Docker's storage driver is vfs, which copies a whole image for every container.",
            _format_destructive_remedy(context, f'set "storage-driver": "overlay2" {RESTART_HINT}'),
        )


def check_logging_driver(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that Docker uses the json-file logging driver with a size limit."""
    driver = context.inspection.engine.logging_driver
    if driver != "json-file" and context.runs_pods_in_docker:
        yield build_error(
            f"Docker's logging driver is {driver or 'not set'}, but `kubectl logs` requires json-file.",
            f'Set "log-driver": "json-file" {RESTART_HINT}.',
        )
    elif driver == "json-file" and context.inspection.unbounded_logs:
        source = "a pod" if context.runs_pods_in_docker else "a Docker container without its own limit"
        yield build_warning(
            f"Docker does not limit the size of container logs, so {source} can fill the disk.",
            f'Set "log-opts": {{"max-size": "50m", "max-file": "3"}} {RESTART_HINT}. The limit applies only to new '
            "containers.",
        )


def check_user_namespaces(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that Docker is not rootless and does not remap users."""
    if context.inspection.engine.rootless:
        yield build_error(
            "Docker runs in rootless mode, but the kubelet and kube-proxy require root on the host.",
            "Install the standard (rootful) Docker Engine, and use it to run the agent.",
        )
    elif context.inspection.engine.userns_remap:
        yield build_error(
            "Docker remaps user IDs (userns-remap), but Kubernetes components require root on the host.",
            _format_destructive_remedy(context, f'remove "userns-remap" from {DAEMON_CONFIG} and restart Docker'),
        )


def check_live_restore(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if Docker's live-restore is off."""
    if context.inspection.engine.answers and not context.facts.live_restore:
        victim = "pod" if context.runs_pods_in_docker else "component"
        yield build_warning(
            f"Docker's live-restore is disabled, so restarting Docker stops every {victim} on this node.",
            f'Set "live-restore": true in {DAEMON_CONFIG}, then run `systemctl reload docker`.',
        )


def check_mount_propagation(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that Docker does not run in its own mount namespace.

    The host's `/` need not be shared, because the agent makes /var/lib/kubelet a shared mount.
    """
    if context.inspection.engine.private_mounts:
        yield build_error(
            "Docker runs in its own mount namespace, so pods cannot see volumes that the kubelet mounts.",
            "Remove MountFlags= and PrivateMounts= from docker.service, run `systemctl daemon-reload`, and restart "
            "Docker. If Docker is a snap, replace it with a standard package.",
        )


def check_selinux(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that SELinux does not block the volumes of Docker's pods, and warn that it does not confine containerd's.

    cri-dockerd relabels a pod's volumes only if the pod has `seLinuxOptions`, so other pods cannot access theirs.
    """
    if context.runs_pods_in_docker and context.inspection.engine.selinux and context.inspection.selinux_enforcing:
        yield build_error(
            "SELinux is enforcing and Docker has SELinux support enabled, so pods cannot access their ConfigMap, "
            "Secret and emptyDir volumes.",
            f'Remove "selinux-enabled" from {DAEMON_CONFIG}, or `--selinux-enabled` from the options that `systemctl '
            "cat docker.service` shows, and restart Docker. The server can stay in enforcing mode.",
        )
    elif not context.runs_pods_in_docker and context.inspection.selinux_enforcing:
        yield build_warning(
            "SELinux is enforcing, but does not confine pods on containerd. Their `seLinuxOptions` have no effect.",
            "To limit untrusted pods, enforce the `restricted` Pod Security Standard in their namespaces.",
        )


def check_open_files(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if containers inherit a low or practically unlimited number of open files."""
    limit = context.inspection.inherited_open_files
    remedy = (
        f'Set "default-ulimits": {{"nofile": {{"Name": "nofile", "Soft": {MAX_OPEN_FILES}, "Hard": '
        f"{MAX_OPEN_FILES}}}}} {RESTART_HINT}. Running containers keep their limit."
    )
    if context.runs_pods_in_docker and 0 < limit < MIN_OPEN_FILES:
        yield build_warning(
            f'Pods inherit a limit of only {limit} open files (nofile), so they can fail with "too many open files".',
            remedy,
        )
    elif limit > MAX_OPEN_FILES:
        yield build_warning(
            f"Containers inherit a limit of {limit} open files (nofile). Programs that allocate memory for every "
            "possible file descriptor can run out of memory or start slowly.",
            remedy,
        )


def _format_destructive_remedy(context: PreflightContext, change: str) -> str:
    """Return the remedy for a configuration change that makes Docker lose its images and containers."""
    first = "Remove the node from its cluster first. Then" if context.claimed else "On the server,"
    return (
        f"{first} {change}. Docker loses its images and containers, including the agent, so load the agent image and "
        "start the agent again afterward."
    )
