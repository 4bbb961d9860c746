"""Lists the changes that are still missing, and prompts for them."""

from __future__ import annotations

import time
from typing import ClassVar

from fairlead.api.v1 import clusters_pb2, fleet_pb2
from fairlead.client.proxy import host_and_port
from fairlead_cli.commands.lost_server.observations import Observer
from fairlead_cli.commands.lost_server.options import SPEC_FILE
from fairlead_cli.framework.prompts import require_consent
from fairlead_cli.images.upload import list_fleet_images
from fairlead_cli.install import checks
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.facts import Server
from fairlead_cli.install.images import choose_images
from fairlead_cli.install.plans import WORKSTATION, Plan
from fairlead_cli.install.takeover.steps import TakeoverPlanner
from fairlead_cli.kubeconfigs.emergency_kubeconfig import find_own
from fairlead_cli.local_state.recovery_files import get_key_path, list_clusters
from fairlead_cli.recovery import loss
from fairlead_cli.recovery.lost_node_view import LostNodeView
from fairlead_cli.render.console import print_err
from fairlead_cli.render.fleet import needs_confirmation
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.reasons import Reason


class _Takeover(TakeoverPlanner):
    waits_for_refill: ClassVar[bool] = False

    def _needs_dns_change(self) -> bool:
        return False  # the running command lists the records

    def _list_repair_commands(self) -> list[str]:
        return []  # the running command repairs the cluster


class Preview:
    """The changes that the user accepts. `server` is the new server, unless --with names a node."""

    def __init__(self, observer: Observer) -> None:
        self.observer = observer
        self.options = observer.options
        self.plan = Plan()
        self.server: Server | None = None
        self.new_node = ""
        self.may_be_running = False
        self._access = observer.access
        self._accepted: loss.Copies = {}

    def plan_without_controller(self) -> TakeoverPlanner:
        """Add the takeover and all later changes, and return the takeover."""
        lost = self.options.lost
        view = self._check_stopped()
        # If the controller's address is another node's, only an interrupted takeover can have put it there.
        owner = view.addresses.get(host_and_port(self._access.get_context().endpoint)[0], lost)
        survivor = owner if owner != lost else next(iter(view.survivors), "")
        if not (survivor or self.options.survivor):
            raise Refused(
                f"The controller is unreachable, and {self._explain_missing_view()}. Nothing was changed.",
                "If only that server is lost, select a survivor with --host. If more are lost, run `fairlead fleet "
                "controller --host SURVIVOR restore`, and then `fairlead cluster recover CLUSTER`. If no control "
                "plane node is left, run `fairlead backup snapshot restore SNAPSHOT` instead of `cluster recover`.",
                reason=Reason.NODE_NEEDED,
            )
        if not view.survivors:
            self.plan.preview.append(
                "The command may stop after the takeover. A cluster without etcd quorum first requires `fairlead "
                "cluster recover`, or `fairlead backup snapshot restore` if no control plane node is left."
            )
        takeover = self._plan_takeover(self.observer.connect_survivor(survivor, view.survivors.get(survivor, survivor)))
        self._access.cluster = view.cluster
        self._add_forget_change()
        self._accepted = dict.fromkeys(view.claims, time.time() - loss.USUAL_AGE_SECONDS)
        self._add("Volumes", *(f"restore {claim} from its newest copy or backup" for claim in view.claims))
        self._add_project_change(self._accepted)
        self.plan.preview.append(
            "Only the controller can list the copies of the volumes. Writes since the newest copy are lost. The "
            "command prompts again if a volume is not listed below, has no copy, or has none from the last 2 hours."
        )
        self._plan_successor(set(view.addresses.values()), True)
        self._add("DNS", "wait for DNS failover, or list the records to change")
        return takeover

    def plan_with_controller(self) -> TakeoverPlanner | None:
        """Add the missing changes, and return an unfinished takeover, if any."""
        self._access.require_fleet_admin()
        node = self.observer.find_lost_node()
        takeover = self._plan_unfinished_takeover()
        if node:
            self._check_stopped()
            self._add_forget_change()
            self._accepted = self.observer.list_copies()
        else:
            volumes = self.observer.preview_volumes()
            self._accepted = loss.read_planned_copies(volumes, time.time())
            self.plan.preview += (f"Warning: {warning}" for warning in volumes.warnings)
            for name in sorted(self.observer.read_outcome().used_projects):
                self._add("Projects", f"run any migration that {name} is missing, after a copy of its volumes")
        changed = {claim: created for claim, created in self._accepted.items() if node or created != loss.NO_COPY}
        self._add("Volumes", *loss.describe_copies(changed, time.time()))
        self._add_project_change(changed)
        is_ready = self.observer.read_cluster().state == clusters_pb2.CLUSTER_STATE_READY
        is_listed = self.options.lost in self.observer.read_config().control_plane.nodes
        self._plan_successor(set(self.observer.list_nodes()), bool(node) or not is_ready or is_listed)
        if node and node.role == "control-plane" and self.observer.is_control_plane(self.new_node):
            raise Invalid(f"{self.new_node} is already a control plane node.", "Name a new server or a worker.")
        if self.plan.changes or self.observer.is_kubeconfig_outdated():
            self._add(WORKSTATION, f"update the kubectl context fairlead-{self._access.cluster}, if necessary")
        return takeover

    def _explain_missing_view(self) -> str:
        context = self._access.get_context()
        if any(find_own(context, cluster) for cluster in list_clusters(context)):
            return f"no API server reports a node {self.options.lost}"
        cause = "this machine has no emergency kubeconfig of yours with which to find a surviving server"
        key = get_key_path(context.fleet_id)
        if self.options.key_file or key.is_file():
            return cause
        return f"{cause}. The encryption key is not at {key} either, so --key-file must name a copy"

    def _check_stopped(self) -> LostNodeView:
        view = self.observer.read_view()
        if not view.cluster:
            self.may_be_running = True
            self.plan.preview.append(
                f"Cannot check whether {self.options.lost} still runs: the emergency kubeconfig is missing, or no API "
                "server reports the node. Make sure that the server is powered off."
            )
        return view

    def _plan_unfinished_takeover(self) -> TakeoverPlanner | None:
        fleet = self._access.call(lambda client: client.fleet.GetFleet, fleet_pb2.GetFleetRequest()).fleet
        if needs_confirmation(fleet) or self._access.run(list_fleet_images).refilling:
            address = host_and_port(fleet.fleet_endpoint)[0]
            for name in (name for name, node in self.observer.list_nodes().items() if node.address == address):
                server = self.observer.connect_survivor(name, host_and_port(self._access.get_context().endpoint)[0])
                if server.facts.is_takeover_unfinished:
                    return self._plan_takeover(server)
        self._access.require_confirmed_fleet()
        return None

    def _plan_takeover(self, server: Server) -> TakeoverPlanner:
        checks.require_no_failures(checks.check_fleet([server], self._access.get_context().fleet_id))
        access = FleetAccess(self._access.retry_command, self._access.skipped_checks)
        key_options = ["--key-file", self.options.key_file] if self.options.key_file else []
        takeover = _Takeover(choose_images(server, None, ""), access, key_options)
        for machine, changes in takeover.build_plan().changes.items():
            self._add(machine, *changes)
        return takeover

    def _plan_successor(self, nodes: set[str], is_incomplete: bool) -> None:
        name = self.options.successor
        if name and name not in nodes - {self.options.lost}:
            self.server = self.observer.connect(name)
            name = self.server.facts.hostname
            if name == self.options.lost:  # a later run could not distinguish the two servers
                raise Invalid(
                    f"The new server has the lost node's name, {name}. Nothing was changed.",
                    "Change its hostname. Or omit --with, and add the server afterward with `fairlead node add`.",
                )
            if not self.server.facts.has_components or name not in nodes:
                is_incomplete = True
                self._add(name, "install Docker if it is missing, start the agent, and join the cluster")
        if name and is_incomplete:
            self.new_node = name
            self._add(name, f"replace {self.options.lost}, also in the control plane and in {SPEC_FILE} if necessary")

    def _add_forget_change(self) -> None:
        self._add(
            self.options.lost,
            "remove the node from etcd, Kubernetes and the fleet. Nothing is deleted from its disk",
            "if the spec selects control plane nodes by count, promote an available node in its place",
        )

    def _add_project_change(self, copies: loss.Copies) -> None:
        for name in sorted({claim.partition("/")[0] for claim, created in copies.items() if created != loss.NO_COPY}):
            self._add("Projects", f"run any migration that {name} is missing, and restart its crashing pods")

    def _add(self, machine: str, *changes: str) -> None:
        if changes:
            self.plan.changes.setdefault(machine, []).extend(changes)

    def confirm(self, preview: str) -> None:
        """Print a preview, and prompt unless --yes is set."""
        print_err(f"\n{preview}\n")
        if not self.options.yes:
            require_consent(f"Is {self.options.lost} permanently lost, and do you accept these changes?")

    def confirm_if_worse(self, copies: loss.Copies) -> None:
        """Prompt again if these copies lose more data than the user has accepted."""
        if worse := loss.list_worse(copies, self._accepted):
            self._accepted = {**self._accepted, **worse}
            lines = loss.describe_copies(worse, time.time())
            self._add("Volumes", *lines)
            try:
                self.confirm("\n  - ".join(("These volumes differ from the preview:", *lines)))
            except Invalid:
                raise Invalid("No volume was restored.", f"To continue, run `{self._access.retry_command}`.") from None

    def build_document(self) -> dict[str, object]:
        """Return the JSON or YAML output."""
        summary = {"lost": self.options.lost, "cluster": self._access.cluster, "changes": self.plan.changes}
        return {**summary, **self.plan.result, "notes": self.plan.notes}
