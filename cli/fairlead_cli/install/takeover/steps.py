"""Plans and runs a takeover. Only the survivor needs SSH, because the agents look for a new controller there.

A marker on the survivor lasts from the restore to the last step. While it exists, the same command resumes: it starts
the restored controller, and restores again only if that controller is unconfirmed and has found a newer backup.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import ClassVar

from fairlead.api.v1 import backups_pb2, dns_pb2, fleet_pb2, nodes_pb2
from fairlead.client.proxy import host_and_port
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS, wait_until
from fairlead_cli.connection.lookup import get_config, list_clusters, list_nodes
from fairlead_cli.install import checks, workstation
from fairlead_cli.install.access import PROBE_SECONDS, FleetAccess, Route, list_fleet_contexts
from fairlead_cli.install.administration import parse_command, run_remotely
from fairlead_cli.install.connections import check_controller_access
from fairlead_cli.install.downloads import require_downloads
from fairlead_cli.install.facts import Server
from fairlead_cli.install.images import ImageSupply
from fairlead_cli.install.installation import INCOMPLETE
from fairlead_cli.install.plans import WORKSTATION, Plan
from fairlead_cli.install.refill import wait_for_refill
from fairlead_cli.install.takeover.next_steps import list_repair_steps
from fairlead_cli.install.takeover.survivor import Survivor, check_survivor, inspect_survivor
from fairlead_cli.local_state import contexts, recovery_files
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError, Missing, Refused
from fairlead_wire.reasons import Reason

RECONNECT_SECONDS = 45.0
_KEY_OPTIONS = {"--key-file", "--passphrase-file"}


@dataclass
class TakeoverPlanner:
    """The planner of one run. `options` are for `fairlead-controller take-over`, with this machine's paths."""

    last_title: ClassVar[str] = "Lost nodes"
    waits_for_refill: ClassVar[bool] = True

    images: ImageSupply
    access: FleetAccess
    options: Sequence[str]
    plan: Plan = field(default_factory=Plan)
    _survivor: Survivor = field(default_factory=Survivor)
    _stale_contexts: list[contexts.Context] = field(default_factory=list)

    @property
    def server(self) -> Server:
        """The survivor, in its state before the command."""
        return self.images.server

    def build_plan(self) -> Plan:
        """Check the survivor and the old controller, and return the steps. Raises `Refused` or `Missing`."""
        plan = self.plan
        name = self.server.host.name
        self._survivor = inspect_survivor(self.server)
        checks.require_no_failures(check_survivor(self.server, self._survivor))
        assert self._survivor.newest is not None
        self._add_saved_key()
        self._stale_contexts = self._list_stale_contexts()
        peers = [endpoint.host for endpoint in (*self._survivor.controllers, *self._survivor.holders)]
        checks.require_no_failures(check_controller_access(self.server, peers), self.access.skipped_checks)
        if not self._survivor.image:
            self._add_image_step()
        change = f"restore the controller from the backup of {self._survivor.newest.time_text}, or a newer one"
        if self.server.facts.has_database:
            change = "resume the takeover"
        plan.add("Controller", self._start_controller, *plan.titles, on=name, change=change)
        change = "connect the agents to the new controller, and permanently disable the old controller"
        plan.add("Agents", self._wait_for_agents, *plan.titles, on="The fleet", change=change)
        plan.add("Newest backup", self._restore_newer_backup, *plan.titles)
        change = "confirm the restore, except for a cluster from which it would remove something"
        confirmed = plan.add("Confirmation", self._confirm, *plan.titles, on="The fleet", change=change)
        change = "point the fleet's contexts and kubeconfigs to the surviving servers"
        plan.add("Kubeconfig", self.write_kubeconfigs, confirmed, on=WORKSTATION, change=change)
        if self.waits_for_refill:
            change = "refill the fleet's registry from the nodes' images"
            plan.add("Fleet registry", self._wait_for_refill, confirmed, on=name, change=change)
        plan.add(self.last_title, self._finish, *plan.titles)
        return plan

    def _wait_for_refill(self, report: ReportStatus) -> str:
        return wait_for_refill(self.access, report)

    def _add_saved_key(self) -> None:
        if _KEY_OPTIONS.isdisjoint(self.options):
            path = recovery_files.get_key_path(self.server.facts.node_fleet)
            if not path.is_file():
                raise Missing(
                    f"The fleet's encryption key is not at {path}. Nothing was changed.",
                    "Pass a copy with --key-file. Or run the command on a machine on which a fleet admin has run "
                    "`fairlead install` or `fairlead login`.",
                )
            self.options = [*self.options, "--key-file", str(path)]
        parse_command(["take-over", *self.options])  # report a missing file before the prompt

    def _list_stale_contexts(self) -> list[contexts.Context]:
        """Return the fleet's contexts whose controller does not respond. Raises `Refused` if the old one does.

        The survivor checks this too, but it may be the server that has lost the network.
        """
        addresses = {endpoint.fleet for endpoint in (*self._survivor.controllers, *self._survivor.holders)}
        saved = list_fleet_contexts(self.server.facts.node_fleet)
        if self.server.host.target:  # a stopped drill also has the fleet's ID
            saved = [context for context in saved if host_and_port(context.endpoint)[0] != "localhost"]
        own_generation = "".join(self.server.facts.controller_fleet.split()[1:2])
        by_endpoint = {context.endpoint: context for context in reversed(saved)}
        fleets = {endpoint: self._query_fleet(context) for endpoint, context in by_endpoint.items()}
        for endpoint, fleet in fleets.items():
            is_resumed = fleet is not None and f"{fleet.generation}{fleet.lineage}" == own_generation
            if fleet is not None and fleet.fleet_endpoint in addresses and not is_resumed:
                raise Refused(
                    f"The fleet's controller is still serving at {endpoint}. Nothing was changed.",
                    "To move the controller, first run `docker stop fairlead-controller` on its server.",
                    reason=Reason.CONTROLLER_SERVING,
                )
        return [context for context in saved if fleets[context.endpoint] is None]

    def _query_fleet(self, context: contexts.Context) -> fleet_pb2.Fleet | None:
        request = fleet_pb2.GetFleetRequest()
        context = replace(context, takeover_endpoints=())
        with suppress(FairleadError, TimeoutError):
            response: fleet_pb2.GetFleetResponse = replace(self.access, context=context).run(
                lambda client: asyncio.wait_for(client.call(client.fleet.GetFleet, request), PROBE_SECONDS)
            )
            return response.fleet
        return None

    def _add_image_step(self) -> None:
        """Obtain the controller's image, which a node does not have in the first minutes or after a prune."""
        images = replace(self.images, names=frozenset({"controller"}))
        if not images.bundle:
            checks.require_no_failures(checks.check_build(self.server), self.access.skipped_checks)
            require_downloads(images, self.access)
        images.verify()
        self.plan.add("Images", images.provide_controller, on=self.server.host.name, change=images.describe())
        if not images.has_fixed_bundle:
            self.plan.add("Build cache", images.remove_build, "Images")

    def _start_controller(self, report: ReportStatus) -> str:
        if self.server.facts.has_database:
            self.server.host.change(report, "start_controller", self._survivor.image, self._survivor.web_port)
            self._connect(self._survivor.image)
        else:
            self._restore(report)
        return f"serving at {self._read_fleet().fleet_endpoint}"

    def _restore(self, report: ReportStatus) -> None:
        survivor = inspect_survivor(self.server)
        if not survivor.image:
            raise StepError(
                "the newest backup needs a newer controller image than this server has",
                "Run the command again with the CLI of the lost controller's version",
            )
        command = parse_command(["take-over", *self.options])
        call = ("take_over", survivor.image, survivor.web_port)
        self.plan.result["output"] = run_remotely(self.server.host, call, command, report)
        self._connect(survivor.image)

    def _connect(self, image: str) -> None:
        image = image or self.images.controller_image
        self.access.follow_move(self.server, self.server.host.read("read_fleet", image), self._stale_contexts)
        contexts.use(self.access.save_context())

    def _wait_for_agents(self, report: ReportStatus) -> str:
        """Wait for this server, the holders, and all other nodes but the lost one. More servers may be lost."""
        holders = self._survivor.list_other_holders(self.server)

        def have_connected() -> bool:
            missing = self._list_unreachable()
            report(f"{len(missing)} not connected")
            is_needed = (node.address in holders or node.id == self.server.facts.node_id for node in missing)
            return len(missing) <= 1 and not any(is_needed)

        with suppress(StepError):
            wait_until(have_connected, description="agents connect", timeout=RECONNECT_SECONDS, advice=str, period=1)
        if any(node.id == self.server.facts.node_id for node in self._list_unreachable()):
            raise StepError(
                f"the agent on {self.server.host.name} has not connected to the new controller",
                f"Run `fairlead node reconnect {self.server.host.name}`, and then run this command again",
            )
        fleet = self._read_fleet()
        return f"{fleet.connected_nodes} of {fleet.nodes} connected"

    def _restore_newer_backup(self, report: ReportStatus) -> str:
        def read_comparison() -> backups_pb2.BackupSettings | None:
            request = backups_pb2.GetBackupSettingsRequest()
            settings = self.access.call(lambda client: client.backups.GetBackupSettings, request).settings
            return None if settings.is_comparing else settings

        if not self._read_fleet().HasField("restore_time"):
            return "already confirmed"
        comparison = wait_until(
            read_comparison,
            description="the controller has compared the nodes' backups",
            timeout=STALL_TIMEOUT_SECONDS,
            advice=lambda: "Run `fairlead backup show`",
            period=0.5,
        )
        if not comparison.newer_file:
            self._require_second_backup(comparison)
            return "no connected node has a newer one"
        self._restore(report)
        self._wait_for_agents(report)
        return "restored a newer one from another node"

    def _require_second_backup(self, comparison: backups_pb2.BackupSettings) -> None:
        """Raise StepError if a newer backup may exist. After the confirmation, the restored one would replace it."""
        problems = [backup.failure for backup in comparison.node_backups if backup.failure]
        holders = self._survivor.list_other_holders(self.server)
        own = {node.name for node in self.access.run(list_nodes) if node.id == self.server.facts.node_id}
        has_compared = any(backup.node not in own for backup in comparison.node_backups)
        if holders and not has_compared:
            problems.append(
                f"The node at {min(holders)} has reported no backup. If it runs, allow its connections to TCP ports "
                f"7070 to 7072 of {self.server.host.name}."
            )
        if problems:
            raise StepError(
                f"another node may have a newer backup. {' '.join(problems).rstrip('.')}",
                "Fix that, or accept the restored backup with `fairlead fleet confirm`. Then run this command again",
            )

    def _confirm(self, report: ReportStatus) -> str:
        wait_until(
            lambda: all(node.told for node in self._read_fleet().ahead_nodes),
            description="the agents have reported what they run",
            timeout=STALL_TIMEOUT_SECONDS,
            advice=lambda: "Review `fairlead fleet show`, and run `fairlead fleet confirm`",
        )
        fleet = self.access.call(lambda client: client.fleet.ConfirmFleet, fleet_pb2.ConfirmFleetRequest()).fleet
        problems = [(blocked.cluster, blocked.next_step) for blocked in fleet.blocked_clusters]
        unknown = [node for node in fleet.recovering_nodes if node.state == fleet_pb2.RECOVERY_STATE_UNKNOWN]
        problems += ((node.node, node.next_step) for node in unknown)
        if problems:
            self.plan.exit_code = INCOMPLETE
            self.plan.notes += (f"{get_short_name(name)}: {next_step}" for name, next_step in problems)
        return "incomplete" if problems else "the controller applies changes again"

    def write_kubeconfigs(self, report: ReportStatus) -> str:
        """Rewrite the kubeconfigs that `install` created. A new workstation gets those of all clusters."""
        context = self.access.get_context()
        existing = [get_short_name(cluster.name) for cluster in self.access.run(list_clusters)]
        installed = recovery_files.list_clusters(context) or existing
        names = [
            name
            for name in existing
            if name in installed and not workstation.is_used_by_other_fleet(name, context.fleet_id)
        ]
        for name in names:
            workstation.write_kubeconfigs([self.server], replace(self.access, cluster=name), report)
        return ", ".join(f"fairlead-{name}" for name in names) or "none"

    def _finish(self, report: ReportStatus) -> str:
        plan = self.plan
        unreachable = self._list_unreachable()
        lost = [get_short_name(node.name) for node in unreachable]
        if output := plan.result.get("output"):
            plan.notes.insert(0, str(output))
        endpoint = self._read_fleet().fleet_endpoint
        plan.result |= {"controller": endpoint, "context": self.access.get_context().name, "lost_nodes": lost}
        self._add_route_notes()
        if len(lost) > 1:
            blocked = check_controller_access(self.server, [node.address for node in unreachable])
            plan.notes += (f"{self.server.host.name}: {failure.message}" for failure in blocked)
            plan.notes.append("If an unreachable server is still running, run `fairlead node reconnect HOST` for it.")
        plan.result["next_steps"] = commands = self._list_repair_commands()
        if commands:
            plan.notes.append("\n  ".join((f"If you cannot repair {', '.join(lost)}, use a new server:", *commands)))
            plan.notes.append("Then run `fairlead volume restore --missing` to find and restore the lost volumes.")
        records = "in your DNS records, " if self._needs_dns_change() else ""
        plan.notes.append(
            f"Replace the old controller's address {records}in Prometheus and in image names.\n"
            "The old controller's disk still contains the fleet's keys, which decrypt all backups. If you cannot erase "
            "the disk, replace any S3 access key, and then rotate the CAs."
        )
        self.server.host.change(report, "finish_takeover")
        return ", ".join(lost) or "none"

    def _needs_dns_change(self) -> bool:
        """Return whether a cluster has no DNS failover, which would remove the lost server's address."""
        requests = (dns_pb2.GetDnsFailoverRequest(name=cluster.name) for cluster in self.access.run(list_clusters))
        responses = (self.access.call(lambda client: client.dns.GetDnsFailover, request) for request in requests)
        return not all(response.failover.provider for response in responses)

    def _add_route_notes(self) -> None:
        plan = self.plan
        endpoint = self._read_fleet().fleet_endpoint
        plan.notes.append(f"Contexts and CI credentials that can reach {endpoint} find the controller automatically.")
        if self.access.find_route(self.server) is Route.PUBLIC:
            public = self.access.get_context().endpoint
            plan.notes.append(
                f"Users outside that network need a new invitation or credential, which has the address {public}."
            )
        cluster = next(iter(recovery_files.list_clusters(self.access.get_context())), "")
        workstation.add_tunnel_note(plan, self.server, replace(self.access, cluster=cluster))

    def _list_repair_commands(self) -> list[str]:
        nodes = self.access.run(list_nodes)
        commands = []
        for cluster in self.access.run(list_clusters):
            config = self.access.run(partial(get_config, name=get_short_name(cluster.name)))
            commands += [step.format() for step in list_repair_steps(cluster, config, nodes)]
        return commands

    def _list_unreachable(self) -> list[nodes_pb2.Node]:
        return [node for node in self.access.run(list_nodes) if node.state == nodes_pb2.NODE_STATE_UNREACHABLE]

    def _read_fleet(self) -> fleet_pb2.Fleet:
        response: fleet_pb2.GetFleetResponse = self.access.call(
            lambda client: client.fleet.GetFleet, fleet_pb2.GetFleetRequest()
        )
        return response.fleet
