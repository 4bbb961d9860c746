"""Lists, approves and rejects the servers that are waiting to join the fleet."""

from __future__ import annotations

from dataclasses import replace

from fairlead.api.v1 import nodes_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import TOKENS, WAITING, format_resource_name, parse_resource_name
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.api.views.pending_nodes import list_waiting_servers
from fairlead_controller.model.fleet import TokenRecord
from fairlead_controller.model.label_rule import compute_labels
from fairlead_controller.model.pending_node import WaitingServer
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Exists, Missing


class JoinApprover:
    """Lists, approves and rejects the servers that are waiting to join the fleet."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def list_servers(self, request: nodes_pb2.ListWaitingServersRequest) -> nodes_pb2.ListWaitingServersResponse:
        """Return one page of waiting servers, longest wait first. Servers whose token was revoked are omitted."""
        waiting = await self._deps.store.read(list_waiting_servers)
        visible = [(server, token) for server, token in waiting if get_caller().can_access(token.cluster)]
        entries, next_token = paginate(visible, _get_sort_key, WAITING, request.page_size, request.page_token)
        return nodes_pb2.ListWaitingServersResponse(
            servers=[_build_waiting_server_message(server, token) for server, token in entries],
            next_page_token=next_token,
        )

    async def approve(self, name: str) -> nodes_pb2.WaitingServer:
        """Approve a waiting server, which joins on its next enrollment attempt.

        Raises `Missing` if the server is not waiting, and `Exists` if a node already has its name.
        """
        return await self._record_decision(name, "server-accepted", "was approved to join the fleet")

    async def reject(self, name: str) -> nodes_pb2.WaitingServer:
        """Reject a waiting server. Raises `Missing` if the server is not waiting."""
        return await self._record_decision(name, "server-refused", "was rejected")

    async def _record_decision(self, name: str, kind: str, outcome: str) -> nodes_pb2.WaitingServer:
        """Store the approval or rejection of a server, with an event of the given kind."""
        now = self._deps.clock.now()

        def store_decision(repositories: Repositories) -> nodes_pb2.WaitingServer:
            server, token = _require_waiting_server(repositories, name)
            if kind == "server-accepted":
                _check_name_is_free(repositories, server.name)
                server = replace(server, accepted_at=now)
            else:
                server = replace(server, refused_at=now)
            repositories.waiting.put(server)
            message = f"Server {server.name} {outcome} (key fingerprint {server.key_digest})."
            mutations.record_event(repositories, now, kind, message, token.cluster, server.name)
            return _build_waiting_server_message(server, token)

        return await mutations.commit_change(self._deps, store_decision)


def _get_sort_key(waiting: tuple[WaitingServer, TokenRecord]) -> tuple[float, str]:
    """Return the key that sorts the servers awaiting approval to join, longest wait first."""
    return waiting[0].since, waiting[0].key_digest


def _require_waiting_server(repositories: Repositories, name: str) -> tuple[WaitingServer, TokenRecord]:
    """Return the waiting server with this resource name, and its token. Raises `Missing`."""
    key = parse_resource_name(WAITING, name)
    entry = next(
        (candidate for candidate in list_waiting_servers(repositories) if candidate[0].key_digest == key), None
    )
    if entry is None:
        raise Missing(
            "No server with this key fingerprint is waiting for approval.",
            "Run `fairlead node pending` to list waiting servers.",
        )
    return entry


def _check_name_is_free(repositories: Repositories, name: str) -> None:
    if repositories.nodes.get_by_name(name) is not None:
        raise Exists(
            f"A node named {name} already exists.",
            f"If this server replaces that node, run `fairlead node forget {name}` first. Otherwise, rename the "
            "server with `hostnamectl set-hostname NAME`.",
        )


def _build_waiting_server_message(server: WaitingServer, token: TokenRecord) -> nodes_pb2.WaitingServer:
    facts = server.facts
    return nodes_pb2.WaitingServer(
        name=format_resource_name(WAITING, server.key_digest),
        hostname=server.name,
        address=facts.address,
        os=facts.os,
        kernel=facts.kernel,
        architecture=facts.architecture,
        cpus=facts.cpus,
        memory_bytes=facts.memory_bytes,
        docker_version=facts.docker_version,
        agent_version=facts.agent_version,
        create_time=to_timestamp(server.since),
        last_seen_time=to_timestamp(server.asked_at),
        token=format_resource_name(TOKENS, token.id),
        cluster=token.cluster,
        accept_time=to_timestamp(server.accepted_at),
        labels=dict(compute_labels(token.labels, token.label_rules, facts)),
    )
