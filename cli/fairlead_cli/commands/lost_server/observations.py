"""Reads the state of the lost node, its cluster and its volumes. Changes nothing."""

from __future__ import annotations

import re
import time
from collections.abc import Sequence, Set
from contextlib import ExitStack, suppress
from functools import partial
from typing import cast

from fairlead.api.v1 import clusters_pb2, nodes_pb2, volumes_pb2
from fairlead_cli.commands.install import open_servers
from fairlead_cli.commands.lost_server.options import RestoreOptions
from fairlead_cli.commands.lost_server.sites import connect_to_cluster
from fairlead_cli.commands.node.impact import NODE_FORGOTTEN_EVENT, find_departure_event
from fairlead_cli.commands.volume_changes import PATIENCE_SECONDS, RETRY_SECONDS
from fairlead_cli.connection.lookup import get_cluster, get_config, list_nodes
from fairlead_cli.deploy.decisions.releases import CLAIM
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.framework.operation import OperationRun, format_command
from fairlead_cli.framework.options import get_global_options
from fairlead_cli.framework.volume_operations import send_request
from fairlead_cli.install import workstation
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.facts import Server
from fairlead_cli.install.takeover.next_steps import has_quorum, list_repair_steps
from fairlead_cli.kubeconfigs.kubeconfig_file import get_default_path, get_servers, read_kubeconfig
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.image_origin import read_image_origin
from fairlead_cli.recovery import loss
from fairlead_cli.recovery.lost_node_view import LostNodeView, read_lost_node_view
from fairlead_cli.recovery.site_return import RestoreOutcome, read_outcome
from fairlead_cli.recovery.volume_listing import list_volumes
from fairlead_cli.render.console import print_err
from fairlead_controller.offline.specs import ClusterConfig
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Missing, Refused, Unreachable
from fairlead_wire.reasons import Reason

VIEW_ATTEMPTS = 3
_DESTINATION = re.compile(r"(?P<user>[^@/]+@)?(?P<name>[a-zA-Z][\w-]*$)?")


class Observer:
    """The connections of one run. `connections` keeps SSH open, also for a tunnel to the controller."""

    def __init__(self, options: RestoreOptions, connections: ExitStack) -> None:
        self.options = options
        self.connections = connections
        self.run = OperationRun(options.context, output=options.output)
        self.access = FleetAccess(format_command(options.context), options.skip_checks or ())
        self.addresses: Sequence[str] = ()
        self.load_context()

    def find_lost_node(self) -> nodes_pb2.Node | None:
        """Return the lost node unless it is forgotten, and select its cluster. Raises if it must not be replaced."""
        lost = self.options.lost
        if (node := self.list_nodes().get(lost)) and node.state == nodes_pb2.NODE_STATE_REACHABLE:
            with suppress(Refused):  # The preview waits until a node that has just failed counts as unreachable.
                request = nodes_pb2.ForgetNodeRequest(name=node.name, validate_only=True)
                self.access.call(lambda client: client.nodes.ForgetNode, request)
            if self.list_nodes()[lost].state == nodes_pb2.NODE_STATE_REACHABLE:
                raise self._build_running_error()
        if node:
            cluster = node.cluster
            self.addresses = [node.address, *node.external_addresses]
        else:
            event = self.access.run(partial(find_departure_event, name=lost))
            cluster = event.cluster if event.kind == NODE_FORGOTTEN_EVENT else ""
        if not cluster:
            raise Missing(
                f"No cluster has lost a node {lost}.", "Run `fairlead node ls`.", reason=Reason.NODE_NOT_FOUND
            )
        self.access.cluster = get_short_name(cluster)
        members = [*self.list_nodes(self.access.cluster).values()]
        if not has_quorum(members):
            steps = list_repair_steps(self.read_cluster(), self.read_config(), members)
            raise Refused(
                f"Cluster {self.access.cluster} has lost etcd quorum, so it cannot continue without {lost}.",
                f"Start the servers again, or run {', then '.join(f'`{step.format()}`' for step in steps)}.",
                reason=Reason.NODE_NEEDED,
            )
        return node

    def read_view(self) -> LostNodeView:
        """Return what the API servers report about the lost node. Raises `Refused` if the node still runs."""
        for attempt in range(VIEW_ATTEMPTS):
            if attempt:
                time.sleep(RETRY_SECONDS)
            view = read_lost_node_view(self.access.get_context(), self.options.lost)
            if view.is_running:
                raise self._build_running_error()
            if view.cluster:
                return view
        return LostNodeView()

    def _build_running_error(self) -> Refused:
        lost = self.options.lost
        return Refused(
            f"Server {lost} still responds, so its volumes can have newer data than their copies.",
            f"Start its agent or controller if one has stopped. To retire it, run `fairlead node replace {lost}`.",
            reason=Reason.NODE_CONNECTED,
        )

    def list_copies(self) -> loss.Copies:
        """Return the newest usable copy of each volume on the lost node. Raises `Refused` if the listing fails."""
        listing = self._list_volumes(f"{self.options.lost} was not removed")
        for warning in listing.warnings:
            print_err(f"Warning: {warning}")
        return loss.find_copies(listing, self.options.lost)

    def _list_volumes(self, consequence: str) -> volumes_pb2.ListVolumesResponse:
        deadline = time.monotonic() + PATIENCE_SECONDS
        read = partial(list_volumes, cluster=self.access.cluster)
        while (listing := self.access.run(read)).cluster_listing_failed:
            if time.monotonic() >= deadline:
                raise Refused(
                    f"Cannot list the volumes, so {consequence}. {' '.join(listing.warnings)}",
                    f"Fix the cause, and run `{self.access.retry_command}`.",
                    reason=Reason.NODE_NEEDED,
                )
            time.sleep(RETRY_SECONDS)
        return listing

    def build_volume_request(self) -> volumes_pb2.RestoreMissingVolumesRequest:
        """Return the request for the missing volumes. A copy that has shrunk is used, with a warning."""
        return volumes_pb2.RestoreMissingVolumesRequest(
            cluster=f"clusters/{self.access.cluster}",
            ignore_unreachable=self.options.ignore_unreachable,
            ignore_s3=self.options.ignore_unreachable,
            accept_shrunk=True,
        )

    def preview_volumes(self) -> volumes_pb2.VolumeChange:
        """Return the preview of the restore of the missing volumes."""
        request = self.build_volume_request()
        request.validate_only = True
        deadline = time.monotonic() + PATIENCE_SECONDS
        while time.monotonic() < deadline:
            with suppress(Unreachable):  # the API can pause while etcd removes the lost member
                return cast(volumes_pb2.VolumeChange, send_request(self.run, request).change)
            time.sleep(RETRY_SECONDS)
        return cast(volumes_pb2.VolumeChange, send_request(self.run, request).change)

    def read_outcome(self, restored: Set[str] = frozenset()) -> RestoreOutcome:
        """Return which volumes have returned, given the PVCs that this run has restored."""
        listing = self._list_volumes("the sites were not checked")
        with connect_to_cluster(self.run, self.access) as session:
            claims = Namespace(session.api, "").list_objects(CLAIM)
        return read_outcome(listing, claims, self.options.lost, restored)

    def is_kubeconfig_outdated(self) -> bool:
        """Return whether the user's kubeconfig has contexts for other nodes than the cluster's control plane nodes."""
        prefix = f"fairlead-{self.access.cluster}@"
        names = get_servers(read_kubeconfig(get_default_path()))
        listed = {name.removeprefix(prefix) for name in names if name.startswith(prefix)}
        if not listed or workstation.is_used_by_other_fleet(self.access.cluster, self.access.get_context().fleet_id):
            return False
        return listed != set(filter(self.is_control_plane, self.list_nodes(self.access.cluster)))

    def is_control_plane(self, name: str) -> bool:
        """Return whether a node is in the cluster's control plane."""
        return self.list_nodes(self.access.cluster).get(name, nodes_pb2.Node()).role == "control-plane"

    def list_nodes(self, cluster: str = "") -> dict[str, nodes_pb2.Node]:
        """Return the nodes of a cluster, or of the fleet, by name."""
        return {get_short_name(node.name): node for node in self.access.run(partial(list_nodes, cluster=cluster))}

    def read_cluster(self) -> clusters_pb2.Cluster:
        """Return the lost node's cluster."""
        return self.access.run(partial(get_cluster, name=self.access.cluster))

    def read_config(self) -> ClusterConfig:
        """Return the spec of the lost node's cluster."""
        return self.access.run(partial(get_config, name=self.access.cluster))

    def load_context(self) -> None:
        """Read the user's context, which a takeover changes."""
        self.access.context = contexts.find(get_global_options(self.run.context).context)

    def connect_survivor(self, node: str, address: str) -> Server:
        """Connect to --host, or else to a node in the way that `fairlead install` reached the controller's server.

        Another admin's machine has no such record, and tries the node's name and then its address.
        """
        if self.options.survivor:
            return self.connect(self.options.survivor)
        origin = read_image_origin(self.access.get_context()).host
        if not origin and node != address:
            with suppress(Refused):
                return self.connect(node)
        match = _DESTINATION.match(origin or "")
        assert match is not None
        try:
            return self.connect(f"{match['user'] or ''}{node if match['name'] else address}")
        except Refused as error:
            error.next_step += f" To use another SSH user or server, add `--host USER@{address}`."
            raise

    def connect(self, target: str) -> Server:
        """Connect to a server over SSH until the command exits."""
        servers = open_servers([target], self.options.ssh_config, self.options.password_file)
        return self.connections.enter_context(servers)[0]
