"""Plans how `fairlead fleet uninstall` removes Kubernetes from a server whose controller can no longer do that."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, partial

from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.install.access import probe_membership
from fairlead_cli.install.agent_code import build_archive
from fairlead_cli.install.checks import Failure
from fairlead_cli.install.facts import Server
from fairlead_cli.install.plans import Plan

_ENTRY_POINT = "from fairlead_agent.reset import run_reset\nrun_reset()\n"
NO_STATE = "The server runs Kubernetes components, but the agent's state is missing. Reinstall its operating system."


def check_left_fleet(server: Server, force: bool) -> Iterator[Failure]:
    """Check that a server with components is no longer a node. `force` only replaces the response of a controller."""
    fail = partial(Failure, server, "cluster")
    if not server.facts.node_id:
        yield fail(NO_STATE)
        return
    is_member = probe_membership(server.facts.node_fleet, server.facts.node_id)
    if is_member is None and not force:
        yield fail(
            "The server may be in a cluster, because no context reaches a controller that can confirm its removal. "
            "Also list the controller's server. If the node was forgotten or the fleet is permanently lost, add "
            "--force."
        )
    elif is_member:
        yield fail(
            "The server is in a cluster. Run `fairlead node remove` for it first, or also list the controller's server."
        )


def add_reset_check(plan: Plan, server: Server) -> str:
    """Add a step that fails if the server cannot be reset, and return its title."""

    def check(report: ReportStatus) -> str:
        _run_with_reset_code(server, "check_reset", report)
        return "readable"

    return plan.add(f"Agent state on {server.host.name}", check)


def add_reset_step(plan: Plan, server: Server, *after: str) -> str:
    """Add the step that removes a server's components, and return its title."""
    host = server.host

    def reset(report: ReportStatus) -> str:
        report("removing the components and pods")
        remaining = _run_with_reset_code(server, "reset_node", report)
        plan.notes += (f"{host.name}: {line}" for line in remaining.splitlines())
        return "removed"

    change = "remove the Kubernetes components and pods, with their `emptyDir` volumes, mounts and firewall rules"
    return plan.add(f"Kubernetes on {host.name}", reset, *after, on=host.name, change=change)


def _run_with_reset_code(server: Server, function: str, report: ReportStatus) -> str:
    code = build_reset_archive()
    return server.host.change(report, function, str(len(code)), write_input=lambda stream: stream.write(code))


@cache
def build_reset_archive() -> bytes:
    """Return the agent's reset as a zip archive that Python can run. Reading the journal requires `fairlead`."""
    return build_archive(_ENTRY_POINT, ("fairlead", "fairlead_agent", "fairlead_wire"))
