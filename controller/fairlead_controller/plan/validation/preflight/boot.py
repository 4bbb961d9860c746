"""Preflight checks of a server's reboots."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.plan.validation.preflight.context import PreflightContext, PreflightIssue, build_warning
from fairlead_wire.protocol.inspection import OPENRC


def check_docker_at_boot(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if Docker does not start at boot. Docker starts the agent, and the agent starts the components."""
    if init_system := context.inspection.init_without_docker:
        command = "rc-update add docker default" if init_system == OPENRC else "systemctl enable docker.service"
        yield build_warning(
            "Docker does not start at boot, so the node stays down after a reboot.", f"Run `{command}` on the server."
        )


def check_automatic_reboots(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if the server reboots after operating system updates without regard to other nodes."""
    if context.inspection.uncoordinated_reboots:
        consequence = "etcd can lose quorum" if context.is_control_plane else "all replicas of a workload can stop"
        yield build_warning(
            "Flatcar reboots the server after each update without draining it. Several nodes can reboot at the same "
            f"time, so {consequence}.",
            "Run `systemctl mask --now locksmithd.service` on the server. Then reboot the nodes after updates with "
            "`fairlead node reboot`.",
        )
