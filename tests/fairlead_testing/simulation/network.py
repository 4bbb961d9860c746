"""An in-memory gRPC transport whose links can be slow, cut or broken.

A finished call behaves as in grpc.aio: `read` returns EOF or raises the status, and `write` raises InvalidStateError.
Each side notices a broken connection at its own time. Until then, messages wait or arrive late.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from types import TracebackType
from typing import Any

import grpc
import structlog
from grpc.aio import EOF, AbortError, AioRpcError, Metadata

from fairlead_testing.simulation.process import SimulatedProcess
from fairlead_wire.security.channels import USER_AGENT

_log = structlog.get_logger(__name__)

CANCELLED = "Locally cancelled by application!"


@dataclass(frozen=True)
class CallStatus:
    """The final gRPC status of a call."""

    code: grpc.StatusCode
    details: str = ""
    trailing: tuple[tuple[str, Any], ...] = ()

    @property
    def error(self) -> AioRpcError:
        return AioRpcError(self.code, Metadata(), Metadata(*self.trailing), self.details)


BROKEN = CallStatus(grpc.StatusCode.UNAVAILABLE, "Socket closed")
REFUSED = CallStatus(grpc.StatusCode.UNAVAILABLE, "connection refused")
DEADLINE_EXCEEDED = CallStatus(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")


class MessagePipe:
    """One direction of a call. Delivers messages in order after a delay, and holds them while the link is cut."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._in_flight: deque[Any] = deque()
        self._arrived: deque[Any] = deque()
        self._last = 0.0
        self._reader: asyncio.Future[None] | None = None
        self.ending: CallStatus | None = None

    def put(self, message: Any) -> None:
        loop = asyncio.get_running_loop()
        self._last = max(self._last, loop.time() + self._link.delay())
        self._in_flight.append(message)
        loop.call_at(self._last, self._arrive)

    def flush(self) -> None:
        """Deliver the messages that were held while the link was cut."""
        while self._in_flight and not self._link.is_cut:
            self._deliver(self._in_flight.popleft())

    def end(self, ending: CallStatus) -> None:
        """Close the pipe. Delivered messages remain readable only if the status is OK."""
        if self.ending is None:
            self.ending = ending
            if ending.code is not grpc.StatusCode.OK:
                self._arrived.clear()
            self._wake()

    async def get(self) -> Any:
        """Return the next message, or EOF once the pipe has ended with any status."""
        while not self._arrived:
            if self.ending is not None:
                return EOF
            self._reader = asyncio.get_running_loop().create_future()
            await self._reader
        return self._arrived.popleft()

    def _arrive(self) -> None:
        if self._in_flight and not self._link.is_cut:
            self._deliver(self._in_flight.popleft())

    def _deliver(self, message: Any) -> None:
        if isinstance(message, CallStatus):
            self.end(message)
        elif self.ending is None:
            self._arrived.append(message)
            self._wake()

    def _wake(self) -> None:
        if self._reader is not None and not self._reader.done():
            self._reader.set_result(None)


@dataclass
class Link:
    """The network path between one client and the controller. `delay` returns each message's latency in seconds."""

    delay: Callable[[], float]
    is_cut: bool = False
    calls: list[SimulatedCall] = field(default_factory=list)

    def cut(self) -> None:
        self.is_cut = True

    def mend(self) -> None:
        """Restore the link and deliver the held messages, including the end of calls."""
        self.is_cut = False
        for call in self._list_open_calls():
            call.up.flush()
            call.down.flush()
            if call.down.ending is not None:
                asyncio.get_running_loop().call_later(self.delay(), call.abandon)

    def break_connections(self, client_after: float, server_after: float) -> None:
        """Break all calls. Each side notices after the given delay and continues to receive until then."""
        loop = asyncio.get_running_loop()
        for call in self._list_open_calls():
            loop.call_later(client_after, call.down.end, BROKEN)
            loop.call_later(server_after, call.abandon)

    def add(self, call: SimulatedCall) -> None:
        self.calls = [*self._list_open_calls(), call]

    def _list_open_calls(self) -> list[SimulatedCall]:
        """Return the calls that at least one side still considers open."""
        return [call for call in self.calls if call.up.ending is None or call.down.ending is None]


class SimulatedCall:
    """The state of one gRPC call that client and server share. `up` leads to the server."""

    def __init__(self, link: Link, peer: Peer, duplicate: Callable[[Any], bool]) -> None:
        self.link, self.peer, self.duplicate = link, peer, duplicate
        self.up, self.down = MessagePipe(link), MessagePipe(link)
        self.handler: asyncio.Task[None] | None = None
        self.abandoned = False
        link.add(self)

    def abandon(self) -> None:
        """Notify the server that the client is gone."""
        self.abandoned = True
        self.up.end(BROKEN)
        if self.handler is not None:
            self.handler.cancel()


@dataclass(frozen=True)
class Peer:
    """A caller's client certificate (PEM) and source address."""

    certificate: bytes
    address: str


@dataclass(frozen=True)
class CallDetails:
    """The call details that an interceptor receives."""

    method: str
    invocation_metadata: tuple[Any, ...] = ()


class SimulatedServicerContext:
    """The server's side of a call, with the interface of a gRPC servicer context."""

    def __init__(self, call: SimulatedCall) -> None:
        self._call = call
        self.status: CallStatus | None = None

    def auth_context(self) -> Mapping[str, Sequence[bytes]]:
        return {"x509_pem_cert": [self._call.peer.certificate]}

    def invocation_metadata(self) -> Sequence[tuple[str, str]]:
        return (("user-agent", USER_AGENT),)

    def peer(self) -> str:
        return f"ipv4:{self._call.peer.address}:40000"

    def time_remaining(self) -> float | None:
        return None

    async def send_initial_metadata(self, metadata: object) -> None:
        pass

    async def read(self) -> Any:
        return await self._call.up.get()

    async def write(self, message: Any) -> None:
        if not self._call.abandoned:
            self._call.down.put(message)

    async def abort_with_status(self, status: Any) -> None:
        self.status = CallStatus(status.code, status.details, tuple(status.trailing_metadata or ()))
        raise AbortError

    def cancelled(self) -> bool:
        return self._call.abandoned

    def done(self) -> bool:
        return self.status is not None


class SimulatedGrpcServer:
    """Registers handlers like grpc.aio.Server and runs each call as a task of its simulated process."""

    def __init__(self, process: SimulatedProcess, interceptors: Sequence[grpc.aio.ServerInterceptor]) -> None:
        self._process, self._interceptors = process, interceptors
        self._handlers: dict[str, Any] = {}

    def add_generic_rpc_handlers(self, handlers: object) -> None:
        pass

    def add_registered_method_handlers(self, service: str, handlers: Mapping[str, Any]) -> None:
        self._handlers |= {f"/{service}/{method}": handler for method, handler in handlers.items()}

    def accept_stream(self, method: str, call: SimulatedCall, request: Any = None) -> None:
        """Start the handler of a stream, which is bidirectional without `request`. It ends when the handler returns."""
        if self._process.alive and not call.abandoned:
            call.handler = self._process.start(self._serve_stream(method, call, request))

    def accept_unary(self, method: str, request: Any, call: SimulatedCall) -> None:
        """Start the handler of a unary call."""
        if self._process.alive and not call.abandoned:
            call.handler = self._process.start(self._serve_unary(method, request, call))

    async def _serve_stream(self, method: str, call: SimulatedCall, request: Any) -> None:
        context = SimulatedServicerContext(call)
        try:
            handler = await self._resolve_handler(method)
            if request is None:
                responses = handler.stream_stream(None, context)
            else:
                responses = handler.unary_stream(_receive_request(handler, request), context)
            async for message in _iter_responses(responses):
                await context.write(message)
        except AbortError:
            pass
        except Exception:
            _log.exception("a handler raised something else than an error of ours", method=method)
        self._finish(call, context.status or CallStatus(grpc.StatusCode.OK))

    async def _serve_unary(self, method: str, request: Any, call: SimulatedCall) -> None:
        context = SimulatedServicerContext(call)
        try:
            handler = await self._resolve_handler(method)
            call.down.put(await handler.unary_unary(_receive_request(handler, request), context))
        except AbortError:
            pass
        except Exception:
            _log.exception("a handler raised something else than an error of ours", method=method)
        self._finish(call, context.status or CallStatus(grpc.StatusCode.OK))

    def _finish(self, call: SimulatedCall, ending: CallStatus) -> None:
        self._process.check()
        call.down.put(ending)
        call.up.end(ending)

    async def _resolve_handler(self, method: str) -> Any:
        async def innermost(details: CallDetails) -> Any:
            return self._handlers[details.method]

        chain: Any = innermost
        for interceptor in reversed(self._interceptors):
            chain = _chain_interceptor(interceptor, chain)
        return await chain(CallDetails(method))


def _chain_interceptor(interceptor: grpc.aio.ServerInterceptor, continuation: Any) -> Any:
    async def intercept(details: CallDetails) -> Any:
        return await interceptor.intercept_service(continuation, details)  # type: ignore[arg-type]

    return intercept


def _receive_request(handler: Any, request: Any) -> Any:
    """Return a unary request as gRPC passes it to a handler: decoded by the handler's deserializer, or as bytes."""
    content = request.SerializeToString()
    return handler.request_deserializer(content) if handler.request_deserializer else content


async def _iter_responses(response: Any) -> Any:
    if hasattr(response, "__aiter__"):
        async for message in response:
            yield message
    else:
        await response


class ClientStream:
    """The client's side of a stream, with the interface of StreamStreamCall."""

    def __init__(self, call: SimulatedCall) -> None:
        self._call = call

    async def write(self, message: Any) -> None:
        if self._call.down.ending is not None:
            raise asyncio.InvalidStateError("RPC already finished.")
        self._call.up.put(message)
        if self._call.duplicate(message):
            self._call.up.put(message)

    async def done_writing(self) -> None:
        self._call.up.put(CallStatus(grpc.StatusCode.OK))

    async def read(self) -> Any:
        message = await self._call.down.get()
        if message is EOF and (ending := self._call.down.ending) is not None and ending.code is not grpc.StatusCode.OK:
            raise ending.error
        return message

    def cancel(self) -> bool:
        cancel_call(self._call)
        return True


def cancel_call(call: SimulatedCall) -> None:
    """Cancel a call on the client. The server notices after the link's delay."""
    if call.down.ending is None:
        call.down.end(CallStatus(grpc.StatusCode.CANCELLED, CANCELLED))
        if not call.link.is_cut:
            asyncio.get_running_loop().call_later(call.link.delay(), call.abandon)


class SimulatedChannel:
    """A stand-in for grpc.aio.Channel that connects each call to the server that `get_server` returns."""

    def __init__(
        self,
        link: Link,
        peer: Peer,
        get_server: Callable[[], SimulatedGrpcServer | None],
        duplicate: Callable[[Any], bool] = lambda message: False,
    ) -> None:
        self._link, self._peer, self._get_server, self._duplicate = link, peer, get_server, duplicate
        self._calls: list[SimulatedCall] = []

    async def __aenter__(self) -> SimulatedChannel:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for call in self._calls:
            cancel_call(call)

    def stream_stream(self, method: str, *serializers: object, **options: object) -> Callable[..., ClientStream]:
        def open_stream(request: Any = None) -> ClientStream:
            call = self._create_call()
            self._connect(call, lambda server: server.accept_stream(method, call, request))
            return ClientStream(call)

        return open_stream

    unary_stream = stream_stream

    def unary_unary(self, method: str, *serializers: object, **options: object) -> Any:
        async def call_unary(request: Any, timeout: float | None = None) -> Any:
            call = self._create_call()
            self._connect(call, lambda server: server.accept_unary(method, request, call))
            try:
                async with asyncio.timeout(timeout):
                    response = await call.down.get()
            except TimeoutError:
                raise DEADLINE_EXCEEDED.error from None
            finally:
                cancel_call(call)
            if response is EOF:
                raise (call.down.ending or BROKEN).error
            return response

        return call_unary

    def _ignore_call_type(self, method: str, *serializers: object, **options: object) -> None:
        """Accept an unsupported call type, because stubs register every method of their service."""

    stream_unary = _ignore_call_type

    def _create_call(self) -> SimulatedCall:
        call = SimulatedCall(self._link, self._peer, self._duplicate)
        self._calls.append(call)
        return call

    def _connect(self, call: SimulatedCall, begin: Callable[[SimulatedGrpcServer], None]) -> None:
        def arrive() -> None:
            server = self._get_server()
            if call.link.is_cut:
                return  # no response, so the caller's deadline expires
            if server is None:
                call.up.end(REFUSED)
                call.down.end(REFUSED)
            else:
                begin(server)

        asyncio.get_running_loop().call_later(self._link.delay(), arrive)
