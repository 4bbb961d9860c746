"""Sets up relays, which are byte streams to a target on a node.

Agents do not listen for the controller, so the controller cannot open a stream. It offers a relay over the session, and
the agent opens it as a separate gRPC call. Bulk data therefore never delays the session's messages.

A relay is *offered* until the agent's call redeems the offer, and *connected* once the agent has reached the target. An
offer is valid for one node and one use. `open` withdraws the offer when it times out or is canceled, so an agent that
arrives later is denied. If the agent has already redeemed the offer, closing the pipe makes the agent abort the relay.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Any

import grpc

from fairlead.agent.v1.session_pb2_grpc import RelayServiceServicer
from fairlead_controller.dispatch.relay_pipe import AGENT_LOG_HINT, BufferedRelayPipe
from fairlead_controller.dispatch.sessions import SessionRegistry
from fairlead_controller.grpc_server.caller import authenticate_node
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Denied, Invalid, Unreachable
from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow
from fairlead_wire.reasons import Reason

RELAY_ID_BYTES = 16
FIRST_FRAME_TIMEOUT_SECONDS = 10.0


@dataclass(frozen=True)
class PendingRelay:
    """A relay that was offered to a node and that its agent has not opened yet."""

    node_id: str
    pipe: BufferedRelayPipe


class RelayRegistry:
    """Requests agents to open relays (tunneled byte streams), and matches their incoming streams to those requests.

    Implements `ports.Relays`.
    """

    def __init__(self, sessions: SessionRegistry, clock: Clock) -> None:
        self._sessions = sessions
        self._clock = clock
        self._offers: dict[str, PendingRelay] = {}

    async def open(self, node_id: str, target: str, timeout: float) -> BufferedRelayPipe:
        """Open a relay to `target` through the node's agent within `timeout` seconds. Raises `Unreachable`."""
        session = self._sessions.get_session(node_id)
        if session is None:
            raise Unreachable(
                "The node's agent is not connected to the controller.", AGENT_LOG_HINT, reason=Reason.NODE_AWAY
            )
        relay_id = self._clock.random_bytes(RELAY_ID_BYTES).hex()
        pipe = BufferedRelayPipe(partial(session.end_relay, relay_id))
        self._offers[relay_id] = PendingRelay(node_id, pipe)
        session.offer_relay(relay_id, target)
        try:
            async with timeout_unless_slow(timeout, partial(self._sessions.is_slow, node_id)):
                await pipe.wait_connected()
        except BaseException as error:
            await pipe.close()
            if isinstance(error, TimeoutError):
                message = f"The node's agent did not open a relay (a tunnel to the controller) within {timeout:.0f} s."
                raise Unreachable(message, AGENT_LOG_HINT, reason=Reason.NODE_AWAY) from None
            raise
        finally:
            self._offers.pop(relay_id, None)
        return pipe

    def redeem_offer(self, relay_id: str, node_id: str) -> BufferedRelayPipe:
        """Remove a relay offer and return its pipe.

        Raises `Denied` if the relay is unknown, was offered to another node, or is already open.
        """
        offer = self._offers.get(relay_id)
        if offer is None or offer.node_id != node_id:
            raise Denied(
                "The controller is not waiting for a relay (tunnel) with this ID from this node.",
                "Open a relay only with an ID that the controller sent, and use each ID only once.",
            )
        del self._offers[relay_id]
        return offer.pipe


class RelayService(RelayServiceServicer):
    """The gRPC service through which agents open relay streams."""

    def __init__(self, relays: RelayRegistry, store: Store) -> None:
        self._relays = relays
        self._store = store

    async def Relay(self, request_iterator: Any, context: Any) -> None:  # type: ignore[override]
        """Attach the agent's stream to the offered relay that its first frame names.

        The method reads and writes through `context`, so its signature differs from the generated one.
        """
        node = await authenticate_node(context, self._store)
        await self._relays.redeem_offer(await _read_relay_id(context), node.id).serve_stream(context)


async def _read_relay_id(context: Any) -> str:
    """Read the relay ID from the first frame of the stream."""
    try:
        async with asyncio.timeout(FIRST_FRAME_TIMEOUT_SECONDS):
            frame = await context.read()
    except TimeoutError:
        raise Unreachable(
            f"Timed out after {FIRST_FRAME_TIMEOUT_SECONDS:.0f} s waiting for the agent's first message on a relay "
            "(tunnel).",
            "Open the relay again.",
        ) from None
    if frame is grpc.aio.EOF or frame.WhichOneof("frame") != "relay_id":
        raise Invalid(
            "The first message of a relay (tunnel) must contain the relay ID.", "Send the relay ID before any data."
        )
    return str(frame.relay_id)
