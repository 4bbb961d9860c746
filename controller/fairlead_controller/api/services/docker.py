"""The gRPC service that forwards Docker calls to the agents on nodes.

Only the first request of a call is decoded, to find the node and for the audit log. Later requests and all responses
are forwarded as bytes, so a block of log output is never parsed on the way.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing
from typing import Any

import grpc
from google.protobuf.message import DecodeError

from fairlead.agent.v1 import docker_pb2 as agent_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import NODES, build_not_found_error, parse_resource_name
from fairlead_controller.grpc_server.handlers import make_raw_handler
from fairlead_controller.model.node import Node
from fairlead_controller.wiring.ports import RelayPipe
from fairlead_wire.errors import BY_CODE, FairleadError, Invalid, Unreachable
from fairlead_wire.images.own_images import check_pull_allowed
from fairlead_wire.protocol.docker_calls import MAX_FRAME_BYTES, NEEDS_WRITE_ACCESS, RELAY_TARGET, SERVICE
from fairlead_wire.protocol.docker_requests import METHODS, REQUEST_TYPES, get_request_target
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import Role

OPEN_TIMEOUT_SECONDS = 10.0


class DockerService:
    """Forwards Docker RPCs to agents, with requests and responses as serialized messages."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    def build_rpc_handler(self) -> grpc.GenericRpcHandler:
        """Build the generic gRPC handler for all Docker methods."""
        method_handlers = {method.name: self._build_method_handler(method) for method in METHODS}
        return grpc.method_handlers_generic_handler(SERVICE, method_handlers)

    def _build_method_handler(self, method: Any) -> Any:
        """Build the gRPC handler that forwards one Docker method, according to its streaming kind."""
        name = method.name

        async def forward_unary(request: bytes, context: Any) -> bytes:
            async with aclosing(self.forward_call(name, request)) as responses:
                async for response in responses:
                    return response
            raise FairleadError(
                f"The agent returned no response to {name}.", "Upgrade the agent to the controller's version."
            )

        async def forward_server_stream(request: bytes, context: Any) -> AsyncIterator[bytes]:
            async with aclosing(self.forward_call(name, request)) as responses:
                async for response in responses:
                    yield response

        async def forward_bidirectional(requests: AsyncIterator[bytes], context: Any) -> AsyncIterator[bytes]:
            later_requests = aiter(requests)
            async with aclosing(self.forward_call(name, await anext(later_requests, b""), later_requests)) as responses:
                async for response in responses:
                    yield response

        behavior: Any
        if method.client_streaming:
            behavior = forward_bidirectional
        elif method.server_streaming:
            behavior = forward_server_stream
        else:
            behavior = forward_unary
        return make_raw_handler(method.client_streaming, method.server_streaming, behavior)

    async def forward_call(
        self, method: str, first_request: bytes, later_requests: AsyncIterator[bytes] | None = None
    ) -> AsyncGenerator[bytes]:
        """Forward an authorized Docker call to the node's agent, and yield the serialized responses."""
        subject = _decode_subject(method, first_request)
        node = await self._require_connected_node(subject.node)
        if method == "PullImage":
            check_pull_allowed(subject.reference)  # Older agents do not check this.
        if NEEDS_WRITE_ACCESS[method]:
            await self._record_event(method, subject, node)
        # Encode before opening the relay, since the frame may be too large.
        first_frame = _encode_call_frame(method, first_request)
        pipe = await self._deps.relays.open(node.id, RELAY_TARGET, OPEN_TIMEOUT_SECONDS)
        sender = asyncio.create_task(_forward_requests(first_frame, later_requests, pipe))
        try:
            while frame := await pipe.read():
                response = agent_pb2.DockerAnswer.FromString(frame)
                match response.WhichOneof("answer"):
                    case "response":
                        yield response.response
                    case "failure":
                        raise _convert_agent_failure(response.failure)
                    case "done":
                        return
            raise _build_node_lost_error(node.name)
        except Unreachable as relay_error:
            # An invalid request also breaks the relay, and its error is more informative.
            if sender.done() and not sender.cancelled() and isinstance(error := sender.exception(), Invalid):
                raise error from None
            # A failing agent may close or break its stream. The caller gets the same error in both cases.
            raise _build_node_lost_error(node.name) if relay_error.reason == Reason.NODE_LOST else relay_error from None
        finally:
            sender.cancel()
            await pipe.close()
            await asyncio.gather(sender, return_exceptions=True)

    async def _require_connected_node(self, name: str) -> Node:
        """Return the node with this resource name. Raises `Missing`, or `Unreachable` if its agent is not connected."""
        node_name = parse_resource_name(NODES, name, "node")
        node = await self._deps.store.read(lambda repositories: repositories.nodes.get_by_name(node_name))
        if node is None or node.revoked:
            raise build_not_found_error(NODES, node_name)
        if node.id not in self._deps.sessions.get_connected_ids():
            raise Unreachable(
                f"Node {node.name} is unreachable.",
                "Run `fairlead node ls` to check the node, and try again when it is connected.",
                reason=Reason.NODE_AWAY,
            )
        return node

    async def _record_event(self, method: str, subject: Any, node: Node) -> None:
        """Record an event for a Docker call. It omits the command line and environment, which may contain secrets."""
        at = self._deps.clock.now()
        message = _describe_call(method, subject)
        await mutations.commit_change(
            self._deps,
            lambda repositories: mutations.record_event(repositories, at, "docker-called", message, node=node.name),
        )


def _decode_subject(method: str, first_request: bytes) -> Any:
    """Decode a Docker call's first request, and return the message in it that names the target node."""
    try:
        request = REQUEST_TYPES[method].FromString(first_request)
    except DecodeError:
        raise Invalid(
            "Cannot decode the Docker request.", "Send the request message type that this method expects."
        ) from None
    if (subject := get_request_target(request)) is None:
        raise Invalid(
            "The first message of the stream must set the `target` field.",
            "Send a message with `target` before any other message.",
        )
    return subject


def _encode_call_frame(method: str, first_request: bytes) -> bytes:
    """Serialize the first relay frame of a Docker call, with its method, request and caller."""
    caller = get_caller()
    call = agent_pb2.DockerCall(
        method=method, request=first_request, caller=caller.name, admin=caller.role is Role.ADMIN
    )
    return _check_frame_size(call.SerializeToString())


async def _forward_requests(first_frame: bytes, later_requests: AsyncIterator[bytes] | None, pipe: RelayPipe) -> None:
    """Write all of a call's requests to the relay, then close its sending side."""
    try:
        await pipe.write(first_frame)
        if later_requests is not None:
            async for frame in later_requests:
                if frame:
                    await pipe.write(_check_frame_size(frame))
        await pipe.write_eof()
    except Invalid:
        await pipe.close()
        raise


def _check_frame_size(frame: bytes) -> bytes:
    """Return the frame unchanged, or raise `Invalid` if it is too large for a relay."""
    if len(frame) > MAX_FRAME_BYTES:
        raise Invalid(
            f"The message is too large ({len(frame)} bytes).",
            f"Send at most {MAX_FRAME_BYTES // 1024} KiB per message.",
        )
    return frame


def _convert_agent_failure(failure: agent_pb2.DockerFailure) -> FairleadError:
    """Convert a Docker failure that an agent reported to the matching `FairleadError`."""
    error = BY_CODE.get(failure.code, FairleadError)(failure.message, failure.next_step, reason=failure.reason)
    error.code = failure.code
    return error


def _build_node_lost_error(node: str) -> Unreachable:
    return Unreachable(
        f"Lost the connection to node {node} during the request.",
        "Check whether the command took effect on the node before you try again.",
        reason=Reason.NODE_LOST,
    )


def _describe_call(method: str, subject: Any) -> str:
    """Return the event message for a Docker call that needs write access."""
    name = next((str(getattr(subject, field)) for field in _TARGET_FIELDS if getattr(subject, field, "")), "")
    forced = " (forced)" if getattr(subject, "force", False) else ""
    return f"{_EVENT_MESSAGES[method].format(name)}{forced}."


_TARGET_FIELDS = ("container", "image", "reference")
# These say "request" because the event is recorded before the call. Only the caller learns the outcome.
_EVENT_MESSAGES: Mapping[str, str] = {
    "CreateContainer": "Docker request: create a container",
    "StartContainer": "Docker request: start container {}",
    "StopContainer": "Docker request: stop container {}",
    "RestartContainer": "Docker request: restart container {}",
    "RemoveContainer": "Docker request: remove container {}",
    "AttachContainer": "Docker request: attach to container {}",
    "ExecContainer": "Docker request: run a command in container {}",
    "CommitContainer": "Docker request: create an image from container {}",
    "TagImage": "Docker request: tag image {}",
    "PullImage": "Docker request: pull image {}",
    "BuildImage": "Docker request: build an image",
    "CreateContainerWithOptions": "Docker request: create a container",
    "KillContainer": "Docker request: send a signal to container {}",
    "RemoveImage": "Docker request: remove image {}",
    "ReadFiles": "Docker request: copy files from container {}",
    "WriteFiles": "Docker request: copy files to container {}",
}
