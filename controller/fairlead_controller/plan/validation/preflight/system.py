"""Preflight checks of the hardware and the operating system."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.addons import NETWORK_POLICIES
from fairlead_controller.plan import catalog
from fairlead_controller.plan.validation.preflight.context import (
    GIB,
    MIB,
    PreflightContext,
    PreflightIssue,
    build_error,
    build_warning,
    format_size,
)
from fairlead_wire.protocol.facts import MUSL, NO_LIBC, Capability, parse_version
from fairlead_wire.protocol.inspection import CGROUP_CONTROLLERS, NFQUEUE, WIREGUARD_MODULE
from fairlead_wire.protocol.overlays import WIREGUARD

CONTROL_PLANE_MEMORY, CONTROL_PLANE_CPUS = 1700 * MIB, 2
"""The minimums of kubeadm (ControlPlaneMem, ControlPlaneNumCPU)."""
WORKER_MEMORY = GIB
OLDEST_KERNEL = (5, 4)
"""The oldest long-term kernel that the Kubernetes preflight checks accept (since 1.34)."""
MAX_CLOCK_SKEW_SECONDS = 5.0
"""etcd warns about a skew of 1 s between members.

Certificates are backdated by an hour, so joins tolerate that much.
"""
MIN_INOTIFY_INSTANCES = 512
"""The value that kind's documentation recommends. Many distributions default to 128."""
CGROUP_DRIVERS = ("systemd", "cgroupfs")
_FEATURE_PURPOSES = {
    "overlay": "Docker's images and containers",
    "vxlan": "pod networking between nodes (flannel)",
    WIREGUARD_MODULE: "encrypting pod traffic (`network.encryption`)",
    "nf_tables": "Services (kube-proxy)",
}
_COMPONENT_FEATURES = {catalog.FLANNEL: "vxlan", catalog.KUBE_PROXY: "nf_tables"}


def check_memory(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the server has enough memory for its role."""
    memory_bytes = context.facts.memory_bytes
    if context.is_control_plane and memory_bytes < CONTROL_PLANE_MEMORY:
        yield build_error(
            f"The server has {format_size(memory_bytes)} of memory, but a control plane node requires "
            f"{format_size(CONTROL_PLANE_MEMORY)}.",
            "Add memory, or use the server as a worker node.",
        )
    elif memory_bytes < WORKER_MEMORY:
        yield build_warning(
            f"The server has {format_size(memory_bytes)} of memory, which leaves little for pods.",
            "Increase the server's memory to at least 2 GiB.",
        )


def check_cpus(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that a control plane node has enough CPUs."""
    if context.is_control_plane and context.facts.cpus < CONTROL_PLANE_CPUS:
        yield build_error(
            f"The server has {context.facts.cpus} CPU, but a control plane node requires {CONTROL_PLANE_CPUS}.",
            "Add CPUs, or use the server as a worker node.",
        )


def check_cgroups(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check the cpu, cpuset, memory and pids cgroup controllers, the cgroup version and Docker's cgroup driver."""
    missing = [name for name in CGROUP_CONTROLLERS if name not in context.inspection.cgroup_controllers]
    if missing:
        yield build_error(
            f"Required cgroup controllers are not enabled in the kernel: {', '.join(missing)}.",
            "Remove cgroup_disable= from the kernel command line. On a Raspberry Pi, add `cgroup_enable=memory`.",
        )
    if context.facts.cgroup_version < 2:
        yield build_warning(
            "The server uses cgroup v1, which Kubernetes has deprecated.",
            "Add `systemd.unified_cgroup_hierarchy=1` to the kernel command line, and reboot before the node runs "
            "pods.",
        )
    yield from _check_cgroup_driver(context)


def _check_cgroup_driver(context: PreflightContext) -> Iterator[PreflightIssue]:
    driver = context.facts.cgroup_driver
    if driver not in CGROUP_DRIVERS:
        yield build_error(
            f"Docker's cgroup driver is {driver or 'unknown'}, but the kubelet supports only "
            f"{' and '.join(CGROUP_DRIVERS)}.",
            'Set "exec-opts": ["native.cgroupdriver=systemd"] in /etc/docker/daemon.json and restart Docker.',
        )
    elif context.inspection.systemd and driver == "cgroupfs":
        yield build_warning(
            "Docker uses the cgroupfs driver on a systemd host, so both Docker and systemd manage cgroups. This can "
            "make the node unstable under memory pressure.",
            'Set "exec-opts": ["native.cgroupdriver=systemd"] in /etc/docker/daemon.json and restart Docker.',
        )


def check_kernel(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check the kernel version and the required kernel modules."""
    version = parse_version(context.facts.kernel)
    if version and version[:2] < OLDEST_KERNEL:
        oldest = ".".join(map(str, OLDEST_KERNEL))
        yield build_warning(
            f"The server runs kernel {context.facts.kernel}, but Kubernetes is tested only with {oldest} and newer.",
            "Upgrade the operating system.",
        )
    unneeded = {NFQUEUE, *map(_COMPONENT_FEATURES.get, catalog.list_omitted_components(context.network))}
    uses_wireguard = context.network.overlay is WIREGUARD
    unneeded.add("vxlan" if uses_wireguard else WIREGUARD_MODULE)
    if uses_wireguard and Capability.WIREGUARD not in context.facts.capabilities:
        yield build_error(
            "The agent is too old to test the kernel for WireGuard, which `network.encryption` requires.",
            "Run `fairlead fleet agents upgrade`.",
        )
    for feature in (name for name in context.inspection.missing_features if name not in unneeded):
        purpose = _FEATURE_PURPOSES.get(feature, "Kubernetes")
        yield build_error(
            f"The kernel does not support {feature}, which is required for {purpose}.",
            f"Run `modprobe {feature}`. If the module does not exist, install your distribution's standard kernel.",
        )


def check_libc(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if the server has no glibc, which upstream's kubelet loads from the server's file system."""
    if context.facts.libc in (MUSL, NO_LIBC):
        state = "uses musl instead of glibc" if context.facts.libc == MUSL else "has no glibc at the standard path"
        yield build_warning(
            f"The server {state}, so it can run only a kubelet that was built from source.",
            "Create every image bundle for this fleet with `fairlead images bundle create --from source`.",
        )


def check_network_policies(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the kernel can enforce NetworkPolicies if that add-on is enabled."""
    if NETWORK_POLICIES in context.addons and NFQUEUE in context.inspection.missing_features:
        yield build_error(
            f"The kernel does not support {NFQUEUE}, so NetworkPolicies would not be enforced on this server.",
            f"Run `modprobe {NFQUEUE}`. If the module does not exist, install your distribution's standard kernel, "
            f"or set `addons: {{networkPolicies: false}}` in the spec.",
        )


def check_swap(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if swap is on."""
    if context.inspection.swap_bytes:
        yield build_warning(
            f"Swap is enabled ({format_size(context.inspection.swap_bytes)}). Pods that use swap can become slow "
            "without failing their health checks.",
            "Run `swapoff -a` and remove swap from /etc/fstab, unless other software on the server needs it.",
        )


def check_inotify(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if the limit of inotify instances per user is below 512."""
    allowed = context.inspection.inotify_instances
    if 0 < allowed < MIN_INOTIFY_INSTANCES:
        yield build_warning(
            f"The kernel allows only {allowed} inotify instances per user, so pods and `kubectl logs -f` can fail "
            'with "too many open files".',
            f"Add `fs.inotify.max_user_instances = {MIN_INOTIFY_INSTANCES}` to /etc/sysctl.d/99-kubernetes.conf, "
            "then run `sysctl --system`.",
        )


def check_clock(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check the skew between the server's clock and the controller's. It is an error only on a control plane node."""
    offset = context.inspected.clock_offset
    if abs(offset) - context.inspected.round_trip / 2 <= MAX_CLOCK_SKEW_SECONDS:
        return
    direction = "ahead of" if offset > 0 else "behind"
    reason = f"The server's clock is {abs(offset):.1f} s {direction} the controller's."
    remedy = (
        "Synchronize the clock with NTP, for example with `apt-get install chrony`. Check that the controller's "
        "clock is correct too."
    )
    yield build_error(reason, remedy) if context.is_control_plane else build_warning(reason, remedy)


def check_machine_id(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the server has an /etc/machine-id that is unique in the fleet."""
    machine_id = context.facts.machine_id
    remedy = "Run `rm /etc/machine-id && systemd-machine-id-setup`, reboot, and start the agent again."
    if not machine_id:
        yield build_error("The server has no /etc/machine-id.", remedy)
        return
    for other in context.fleet.list_with_machine_id(machine_id, context.node):
        yield build_error(
            f"The server has the same /etc/machine-id as node {other.name}, probably because it was cloned.", remedy
        )
