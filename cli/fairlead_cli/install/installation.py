"""Plans `fairlead install`. Start with `Installation.build_plan`, which lists all phases in order.

There is no state file: the servers and the fleet show which steps are still necessary, so a repeated command resumes.
The phases change nothing. They observe the servers, and add steps to a plan, which runs after the user's confirmation.
Steps run in parallel, unless one names the other as a prerequisite.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from fairlead_cli.bringup.kubectl import find_kubectl
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.connection.lookup import list_clusters
from fairlead_cli.install import checks
from fairlead_cli.install.access import FleetAccess, choose_unused_name
from fairlead_cli.install.addresses import list_outside_names
from fairlead_cli.install.cidrs import UsedNetworks, read_used_networks
from fairlead_cli.install.cluster_creation import ClusterCreation
from fairlead_cli.install.connections import Topology, check_connections, find_network, read_topology
from fairlead_cli.install.downloads import require_downloads
from fairlead_cli.install.exposure import add_network_preview, check_wireguard
from fairlead_cli.install.facts import Server
from fairlead_cli.install.https import (
    HttpsChange,
    add_file_step,
    build_https_change,
    enable_https,
    require_accepted_email,
)
from fairlead_cli.install.image_needs import (
    adopt_fleet_kubernetes_release,
    check_controller_version,
    read_fleet_needs,
    select_missing,
)
from fairlead_cli.install.images import ImageSupply
from fairlead_cli.install.network import Network, choose_network
from fairlead_cli.install.nodes import (
    JoinOptions,
    add_agent_step,
    add_docker_step,
    list_agent_platforms,
    read_node_ids,
    wait_for_node,
)
from fairlead_cli.install.plans import WORKSTATION, Plan
from fairlead_cli.install.remaining_step import add_remaining_tasks
from fairlead_cli.install.replacement import set_web_port
from fairlead_cli.install.spec import can_serve_ingress, count_control_planes, render_spec
from fairlead_cli.install.workstation import (
    find_route_repairs,
    is_used_by_other_fleet,
    list_kubeconfig_clusters,
    needs_kubeconfigs,
    provide_kubectl,
    save_encryption_key,
    verify_access,
    write_kubeconfigs,
)
from fairlead_cli.kubeconfigs.kubeconfig_file import get_default_path
from fairlead_controller.offline.specs import ClusterConfig, parse_spec_text
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.images.platforms import SUPPORTED_PLATFORMS
from fairlead_wire.util.text_files import read_text

DEFAULT_CLUSTER = "main"
INCOMPLETE = 2


def put_controller_first(servers: Sequence[Server]) -> list[Server]:
    """Return the servers, starting with the one that has a controller or its data. A running controller wins."""
    return sorted(
        servers,
        key=lambda server: (
            server.facts.controller_state != "running",
            not server.facts.controller_state,
            not server.facts.has_database,
        ),
    )


@dataclass
class Installation:
    """The planner of one run. The first server gets the controller, which the others reach at `address`.

    `acme` is the email address for HTTPS certificates, or empty to leave that setting as it is.
    """

    servers: Sequence[Server]
    images: ImageSupply
    access: FleetAccess
    spec_file: Path
    address: str = ""
    join: JoinOptions = field(default_factory=JoinOptions)
    web_port: int | None = None
    acme: str = ""
    plan: Plan = field(default_factory=Plan)

    # The phases set these fields, in this order.
    _has_cluster: bool = field(init=False)
    _network: Network = field(init=False)
    _used_networks: UsedNetworks = field(init=False)
    _https: HttpsChange | None = field(init=False)
    _spec_yaml: str = field(init=False)
    _config: ClusterConfig = field(init=False)
    _topology: Topology = field(init=False)
    _needs_images: bool = field(init=False)

    def build_plan(self) -> Plan:
        """Check all servers, and return the missing steps. Raises `Refused` if a server is unsuitable."""
        if self._needs_web_port_repair:
            return self._plan_web_port_repair()

        self._connect_to_existing_fleet()
        self._choose_cluster()
        self._choose_network()
        self._choose_release()
        self._choose_spec()
        self._read_topology()
        self._choose_images()

        self._check_servers()
        self._check_kubectl_context()
        self._check_connections()
        self._check_downloads()
        self._verify_images()

        self._add_network_preview()
        dockers = self._add_docker_steps()
        images = self._add_images_step(after=dockers[0])
        controller = self._add_controller_step(after=images)
        self._add_kubectl_step(after=controller)
        registry = self._add_registry_steps(after=controller)
        self._add_agent_steps(dockers, after=registry)
        self._add_spec_file_step()
        self._add_cluster_step()
        self._add_kubeconfig_step()
        self._add_rollout_steps()
        self._add_https_step()
        self._add_verification_step()
        return self.plan

    @property
    def first(self) -> Server:
        """The controller's server."""
        return self.servers[0]

    @property
    def _control_planes(self) -> Sequence[Server]:
        return self.servers[: count_control_planes(self.servers)]

    @property
    def _creation(self) -> ClusterCreation:
        return ClusterCreation(self.access, self.spec_file, self._spec_yaml, self._has_cluster)

    @property
    def _changes_web_port(self) -> bool:
        return bool(self.first.facts.controller_state) and self.web_port not in (None, self.first.facts.web_port)

    @property
    def _needs_web_port_repair(self) -> bool:
        """Whether the controller is down and gets another web port. It exits if another program has that port."""
        facts = self.first.facts
        is_down = bool(facts.fleet_id) and facts.fleet_port not in facts.ports
        return is_down and self._changes_web_port

    def _plan_web_port_repair(self) -> Plan:
        """Plan only the new web port, because all other phases need a running controller."""
        checks.require_no_failures([*checks.check_controller(self.first), *self._list_fleet_failures()])
        change = f"start the controller with web port {self.web_port}"
        self.plan.add("Controller", self._set_web_port, on=self.first.host.name, change=change)
        self.plan.notes.append("Run the command again to check the rest of the installation.")
        self.plan.exit_code = INCOMPLETE
        return self.plan

    # Phases that observe and choose

    def _connect_to_existing_fleet(self) -> None:
        facts = self.first.facts
        if facts.controller_state:
            checks.require_no_failures([*checks.check_existing_controller(self.first), *self._list_fleet_failures()])
            self.access.connect(self.first, facts.controller_fleet)
            self.access.require_confirmed_fleet()
        elif any(server.facts.node_id for server in self.servers):
            checks.require_no_failures(checks.check_container(self.first))

    def _choose_cluster(self) -> None:
        """Set the cluster's name, and whether it exists."""
        access = self.access
        used = list_kubeconfig_clusters()
        names = [get_short_name(cluster.name) for cluster in access.run(list_clusters)] if access.context else []
        if not access.cluster:
            access.cluster = names[0] if len(names) == 1 else choose_unused_name(DEFAULT_CLUSTER, used)
        if names and access.cluster not in names:
            raise Refused(
                f"The fleet on {self.first.host.name} already has other clusters: {', '.join(names)}.",
                "Select one with --cluster and --file. For another, use `fairlead node add` and `fairlead apply`.",
            )
        self._has_cluster = bool(names)

    def _choose_network(self) -> None:
        """Set the addresses of the controller and the nodes. Those that exist stay."""
        if self.access.context:
            network = find_network(self.servers, self.access)
            if self.address not in ("", network.controller):
                raise Refused(
                    f"The controller already has the address {network.controller}. Nothing was changed.",
                    "Omit --address. To use another network, first run `fairlead fleet uninstall --destroy-data` for "
                    "the servers, which deletes any cluster, and delete the generated spec.",
                )
        else:
            checks.require_no_failures(checks.check_address([self.first], self.address or self.first.address))
            network = choose_network(self.servers, self.address)
            if self.first.facts.has_database:  # the controller keeps its earlier address, which is unknown here
                network = replace(network, servers=[replace(item, is_address_pinned=True) for item in network.servers])
        self._network = network
        self.servers = network.servers
        self.address = network.controller
        self._used_networks = read_used_networks(self.servers, self.address)

    def _choose_release(self) -> None:
        self.images = adopt_fleet_kubernetes_release(self.images, read_fleet_needs(self.access))

    def _choose_spec(self) -> None:
        self._https = None
        if self._has_cluster and self.acme:
            self._https = build_https_change(self.access, self.spec_file, self.acme)
            self._spec_yaml = self._https.spec_yaml
        elif self.spec_file.exists():
            text = read_text(self.spec_file, "#")
            self._spec_yaml = enable_https(text, self.acme) if self.acme else text
        else:
            self._spec_yaml = self._generate_spec()
        self._config = parse_spec_text(self._spec_yaml, str(self.spec_file)).spec
        if self.acme:
            require_accepted_email(self._config, self.acme)

    def _generate_spec(self) -> str:
        if self.acme and not can_serve_ingress(self.servers):
            raise Refused(
                "--acme requires ports 80 and 443 on every server, but one is in use. Nothing was changed.",
                "Stop the program that uses the port, or omit --acme.",
            )
        names = [
            name
            for server in self._control_planes
            for name in list_outside_names(server)
            if name != server.node_address
        ]
        cidrs = self._used_networks.choose_cidrs()
        return render_spec(self.access.cluster, self.images.release, self.servers, names, self.acme, cidrs=cidrs)

    def _read_topology(self) -> None:
        if self.access.context:
            self._topology = read_topology(self.access, self._config, self.web_port)
        else:
            user_ports = [checks.FLEET_PORT, self.web_port] if self.web_port else [checks.FLEET_PORT]
            self._topology = Topology(self.address, self._config, user_ports=user_ports, is_new_fleet=True)

    def _choose_images(self) -> None:
        self.images = select_missing(self.images, self._config, self.access)
        applies_spec = not self._https.is_applied if self._https else not self._has_cluster
        self._needs_images = applies_spec and bool(self.images.names)

    # Phases that check

    def _check_servers(self) -> None:
        failures = [
            *checks.check_existing_controller(self.first),
            *self._list_fleet_failures(),
            *self._list_node_failures(),
            *self._list_image_failures(),
        ]
        self._require_writable_spec_file()
        failures += check_wireguard(self.servers, self._topology.config)
        failures += self._used_networks.list_failures(self._topology.config)
        checks.require_no_failures(failures, self.access.skipped_checks)

    def _list_fleet_failures(self) -> Iterator[checks.Failure]:
        yield from checks.check_fleet(self.servers, self.first.facts.fleet_id)
        if self.web_port:
            yield from checks.check_web_port(self.first, self.web_port)

    def _list_node_failures(self) -> Iterator[checks.Failure]:
        platforms: Collection[str] = self.images.platforms
        if not self._needs_images:
            platforms = list_agent_platforms(self.access) or SUPPORTED_PLATFORMS
        for server in self.servers:
            yield from checks.check_system(server, platforms)
        yield from checks.check_nodes(self.servers, 0 if self._has_cluster else len(self._control_planes))
        if self.access.context:
            yield from checks.check_names(self.servers, read_node_ids(self.access))
        else:
            yield from checks.check_address(self.servers, self.address)

    def _list_image_failures(self) -> Iterator[checks.Failure]:
        if not self._needs_images:
            return
        if not self.images.bundle:
            yield from checks.check_build(self.first, self.images.estimate_disk_kib())
        yield from check_controller_version(self.images)

    def _require_writable_spec_file(self) -> None:
        writes_file = not self._has_cluster and not self.spec_file.exists()
        if writes_file and not os.access(self.spec_file.parent, os.W_OK):
            raise Invalid(f"Cannot write {self.spec_file.absolute()}.", "Choose another file with --file.")

    def _check_kubectl_context(self) -> None:
        if is_used_by_other_fleet(self.access.cluster, self.first.facts.fleet_id):
            raise Refused(
                f"kubectl's context fairlead-{self.access.cluster} belongs to another fleet. Nothing was changed.",
                "Choose a new spec with --file and another name with --cluster, or set KUBECONFIG to another file.",
            )

    def _check_connections(self) -> None:
        skipped = self.access.skipped_checks
        checks.require_no_failures(check_connections(self._network, self._topology, skipped), skipped)

    def _check_downloads(self) -> None:
        if self._needs_images:
            facts = self.first.facts
            can_move_controller = not facts.controller_state and not facts.has_database
            require_downloads(self.images, self.access, self.servers[1:] if can_move_controller else ())

    def _verify_images(self) -> None:
        if self._needs_images:
            self.images.verify()

    # Phases that add steps. A returned title is the prerequisite of the next step. It is empty if there is none.

    def _add_network_preview(self) -> None:
        topology = self._topology
        if self._https and not self._https.is_applied:  # the apply also enables the node firewall of an older cluster
            topology = replace(topology, config=self._config, has_node_firewall=True, firewall_warnings=())
        remarks = [*self._network.remarks, *self._used_networks.list_warnings(topology.config)]
        add_network_preview(self.plan, replace(self._network, remarks=remarks), topology, self.web_port)

    def _add_docker_steps(self) -> list[str]:
        return [add_docker_step(self.plan, server) for server in self.servers]

    def _add_images_step(self, after: str) -> str:
        if not self._needs_images:
            return after
        change = self.images.describe()
        title = self.plan.add("Images", self.images.provide_controller, after, on=self.first.host.name, change=change)
        if not self.images.bundle:  # the cluster waits for the deletion of the cache, so most of it starts early
            self.plan.add("Build tools", self.images.remove_build_tools, title)
        return title

    def _add_controller_step(self, after: str) -> str:
        facts = self.first.facts
        if self._changes_web_port:
            change = "restart the controller"
        elif facts.controller_state:
            change = ""
        elif facts.has_database:
            change = "start the controller with the existing data in /var/lib/fairlead-controller"
        else:
            change = f"start the controller at {self.address} (ports 7070 to 7072)"
        if change and self.web_port:
            change += f", and serve the dashboard and metrics on port {self.web_port}"
        return self.plan.add("Controller", self._start_controller, after, on=self.first.host.name, change=change)

    def _add_kubectl_step(self, after: str) -> None:
        if find_kubectl() is None:
            action = partial(provide_kubectl, self.plan, self.images)
            self.plan.add("kubectl", action, after, on=WORKSTATION, change="install kubectl")

    def _add_registry_steps(self, after: str) -> str:
        """Add the steps that import the images and delete the build cache, and return the one that agents wait for."""
        plan = self.plan
        facts = self.first.facts
        last = after
        if self._needs_images:
            last = plan.add("Fleet registry", partial(self.images.import_into_fleet, self.access), after)
        is_building = self._needs_images and not self.images.bundle
        if is_building and facts.free_kib >= checks.BUILD_DISK_KIB:
            # The agent's image fits in addition to the cache, so only the cluster waits for the deletion.
            plan.add("Build cache", self.images.remove_own_build, *plan.titles)
        elif is_building or facts.has_build:
            last = plan.add("Build cache", self.images.remove_build, *plan.titles)
        return last

    def _add_agent_steps(self, dockers: Sequence[str], after: str) -> None:
        for server, docker in zip(self.servers, dockers, strict=True):
            add_agent_step(self.plan, server, self.access, self.join, after, docker)

    def _add_spec_file_step(self) -> None:
        """Add the step that writes --acme into the user's spec."""
        if self._https:
            add_file_step(self.plan, self.spec_file, self._https.file_text)
        elif self.acme and self.spec_file.exists():
            add_file_step(self.plan, self.spec_file, self._spec_yaml)

    def _add_cluster_step(self) -> None:
        change = "" if self._has_cluster else self._describe_new_cluster()
        self.plan.add("Cluster", self._creation.start, *self.plan.titles, on=WORKSTATION, change=change)

    def _describe_new_cluster(self) -> str:
        name = self.access.cluster
        if self.spec_file.exists():
            change = f"create cluster {name} from the existing {self.spec_file}"
        else:
            members = ", ".join(server.facts.hostname for server in self._control_planes)
            ingress = "ingress on ports 80 and 443"
            if not can_serve_ingress(self.servers):
                ingress = "no ingress, because port 80 or 443 is in use"
            pods, services = self._used_networks.choose_cidrs()
            change = (
                f"write {self.spec_file}, and create cluster {name}: Kubernetes {self.images.release}, "
                f"control plane on {members}, pod CIDR {pods}, Service CIDR {services}, {ingress}"
            )
        if self.acme:
            change += ", and accept the terms of service of the certificate authority for HTTPS"
        return change

    def _add_kubeconfig_step(self) -> None:
        plan = self.plan
        if not self._has_cluster or needs_kubeconfigs(self.access):
            change = f"set context fairlead-{self.access.cluster} in {get_default_path()}, and switch to the cluster"
            action = partial(write_kubeconfigs, self.servers, self.access)
            plan.add("Kubeconfig", action, *plan.titles, on=WORKSTATION, change=change)
            return
        for path in find_route_repairs(self.servers, self.access):  # the verification step writes them
            plan.changes.setdefault(WORKSTATION, []).append(f"set API server addresses that work in {path}")

    def _add_rollout_steps(self) -> None:
        rollout = self.plan.add("Components and add-ons", self._creation.finish, *self.plan.titles)
        for server in self.servers:
            self.plan.add(f"Node {server.facts.hostname}", partial(wait_for_node, server, self.access), rollout)

    def _add_https_step(self) -> None:
        if self._https:
            self._https.add_step(self.plan, self.access)

    def _add_verification_step(self) -> None:
        self.plan.add("kubectl get nodes", self._verify_access, *self.plan.titles)

    # Actions, which run after the confirmation

    def _start_controller(self, report: ReportStatus) -> str:
        if self.access.context is None:
            report("starting")
            fleet = self.first.host.change(
                report, "ensure_fleet", self.images.controller_image, self.address, str(self.web_port or "")
            )
            self.access.connect(self.first, fleet)
        elif self._changes_web_port:
            self._set_web_port(report)
        name = self.access.save_context()
        save_encryption_key(self.plan, self.first, self.access)
        return f"context {name}, at {self.access.get_context().endpoint}"

    def _set_web_port(self, report: ReportStatus) -> str:
        report("restarting")
        assert self.web_port is not None
        set_web_port(self.first, self.web_port, report)
        return f"web port {self.web_port}"

    def _verify_access(self, report: ReportStatus) -> str:
        if self._creation.has_unapplied_edits():
            path = self.spec_file
            self.plan.notes.append(
                f"{path} differs from the cluster's spec. To apply it, run `fairlead apply -f {path}`."
            )
        summary = verify_access(self.plan, self.servers, self.access, report)
        add_remaining_tasks(self.plan, self.access, self.spec_file, bool(self.web_port or self.first.facts.web_port))
        return summary
