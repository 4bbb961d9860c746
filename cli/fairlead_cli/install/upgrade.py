"""Plans `fairlead install --upgrade`: a backup, the controller, the images and the agents."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from fairlead.api.v1 import agents_pb2, fleet_pb2
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.connection import request_id
from fairlead_cli.install import checks, disk_space
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.hosts import CHANGE_TIMEOUT_SECONDS
from fairlead_cli.install.image_needs import add_other_release_steps, check_supply, read_fleet_needs, select_for_upgrade
from fairlead_cli.install.images import ImageSupply
from fairlead_cli.install.plans import Plan
from fairlead_cli.install.replacement import upgrade_controller
from fairlead_cli.install.workstation import save_encryption_key
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import get_short_name

RECONNECT_SECONDS = 60.0
NODES_SKIPPED = 2


def plan_upgrade(images: ImageSupply, access: FleetAccess) -> Plan:
    """Check the controller's server, and return the steps. Agents are upgraded through the controller."""
    plan = Plan()
    server = images.server
    name = server.host.name
    facts = server.facts
    failures = [
        *checks.check_system(server, images.platforms),
        *checks.check_controller(server, images.controller_image),
    ]
    if not failures and not facts.fleet_id:
        failures.append(
            checks.Failure(server, "controller", "The server has no controller. Specify the controller's server.")
        )
    checks.require_no_failures(
        [*failures, *(() if images.bundle else checks.check_build(server))], access.skipped_checks
    )
    if facts.fleet_port in facts.ports:
        access.connect(server, facts.controller_fleet)
        access.require_confirmed_fleet()
    needs = read_fleet_needs(access)
    images = select_for_upgrade(images, needs)
    check_supply(images, access)  # the fleet's Kubernetes version may have no bundle
    images.verify()
    last = plan.add("Images", images.provide_controller, on=name, change=images.describe())
    # The upgrade must be able to repair a controller that is down, although its reserve is then unknown.
    if access.context and disk_space.CHECK not in access.skipped_checks:
        last = plan.add("Disk space", partial(disk_space.require_import_space, images, access), last)
    change = f"back up the database, and replace {facts.controller_image} with {images.controller_image}"
    if facts.controller_image == images.controller_image:
        change = f"if {images.controller_image} is a new build, back up the database and replace the controller"
    last = plan.add("Controller", partial(_upgrade_controller, plan, images, access), last, on=name, change=change)
    plan.add("Fleet registry", partial(images.import_into_fleet, access), last)
    add_other_release_steps(plan, images, access, needs)
    change = "upgrade the agents in waves, without restarting components or pods"
    last = plan.add("Agents", partial(_upgrade_agents, plan, access), *plan.titles, on="All nodes", change=change)
    if not images.has_fixed_bundle:
        plan.add(
            "Build cache",
            lambda report: "kept for the skipped nodes" if plan.exit_code else images.remove_build(report),
            last,
        )
    plan.notes.append(
        "Clusters are unchanged. Run `fairlead plan` with each spec to preview the new images and defaults."
    )
    return plan


def _upgrade_controller(plan: Plan, images: ImageSupply, access: FleetAccess, report: ReportStatus) -> str:
    host, fleet = images.server.host, images.server.facts.controller_fleet
    report("backing up and replacing")
    if backup := upgrade_controller(images.server, images.controller_image, report):
        plan.result["backup"] = backup
        plan.notes.append(f"For a rollback, {host.name} keeps {backup} and the image fairlead/controller:previous.")
    access.connect(images.server, fleet)
    save_encryption_key(plan, images.server, access)
    return f"{images.controller_image}, backup in {backup}" if backup else "up to date"


def _upgrade_agents(plan: Plan, access: FleetAccess, report: ReportStatus) -> str:
    def are_all_connected() -> bool:
        fleet = access.call(lambda client: client.fleet.GetFleet, fleet_pb2.GetFleetRequest()).fleet
        report(f"{fleet.connected_nodes} of {fleet.nodes} agents have reconnected")
        return bool(fleet.connected_nodes >= fleet.nodes)

    def find_finished() -> agents_pb2.AgentUpgrade | None:
        latest: agents_pb2.AgentUpgrade = access.call(
            lambda client: client.agents.GetAgentUpgrade, agents_pb2.GetAgentUpgradeRequest()
        ).upgrade
        if active := [node for node in latest.nodes if node.state == agents_pb2.NODE_UPGRADE_STATE_UPGRADING]:
            report(f"wave {active[0].wave}, {get_short_name(active[0].node)}: {active[0].message}")
        return None if latest.state == agents_pb2.AGENT_UPGRADE_STATE_RUNNING else latest

    advice = "Run `fairlead fleet agents status` for details"
    wait = partial(
        wait_until,
        find_finished,
        description="the agents are upgraded",
        timeout=CHANGE_TIMEOUT_SECONDS,
        advice=lambda: advice,
        period=1.0,
    )
    with suppress(StepError):  # the result lists an unreachable node as skipped
        wait_until(
            are_all_connected, description="the agents reconnect", timeout=RECONNECT_SECONDS, advice=str, period=1.0
        )
    wait()  # for the upgrade of an interrupted run
    access.call(
        lambda client: client.agents.UpgradeAgents,
        agents_pb2.UpgradeAgentsRequest(request_id=request_id.allocate_for_mutation()),
    )
    upgrade = wait()
    plan.result["agents"] = to_plain(upgrade)
    if upgrade.state != agents_pb2.AGENT_UPGRADE_STATE_SUCCEEDED:
        raise StepError(
            "the controller is upgraded, but the agent upgrade has stopped", f"{advice}, then run this command again"
        )
    skipped = [node for node in upgrade.nodes if node.state == agents_pb2.NODE_UPGRADE_STATE_SKIPPED]
    plan.notes += (f"Skipped the agent on {get_short_name(node.node)}: {node.message}" for node in skipped)
    plan.exit_code = NODES_SKIPPED if skipped else 0
    return f"{len(upgrade.nodes) - len(skipped)} of {len(upgrade.nodes)} up to date"
