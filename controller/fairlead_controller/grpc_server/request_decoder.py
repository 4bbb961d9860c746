"""Decodes the requests of an RPC only after its caller is known.

gRPC decodes a unary request before any handler runs, so any caller could make the event loop parse 16 MiB.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from google.protobuf.message import DecodeError

from fairlead_controller.grpc_server.handlers import GuardedCall
from fairlead_wire.errors import Invalid


class RequestDecoder:
    """Takes the place of one call's deserializer.

    `check_size` receives each message's size first. Without `deserialize`, the messages remain bytes.
    """

    def __init__(self, handler: Any) -> None:
        self.deserialize: Callable[[bytes], Any] | None = handler.request_deserializer
        self.check_size: Callable[[int], None] = lambda size_bytes: None
        self._is_stream: bool = handler.request_streaming
        self._is_decoded = False

    def attach(self, handler: Any) -> Any:
        """Return a handler whose unary request arrives as bytes. A stream's messages are decoded when they are read."""
        return handler._replace(request_deserializer=self._decode if self._is_stream else None)

    def count_bytes(self, call: GuardedCall) -> int:
        """Return the size of a unary request that is not decoded yet, or 0 for a stream."""
        return 0 if self._is_stream else len(call.request)

    def decode_unary(self, call: GuardedCall) -> None:
        """Replace the bytes of a unary request with its message, unless that is done. Raises `Invalid`."""
        if not (self._is_stream or self._is_decoded):
            call.request = self._decode(call.request)
            self._is_decoded = True

    async def peek_request(self, call: GuardedCall) -> Any:
        """Return the decoded request, or the first message of a stream. Raises `Invalid`."""
        self.decode_unary(call)
        return await call.peek_request()

    def _decode(self, content: bytes) -> Any:
        self.check_size(len(content))
        try:
            return self.deserialize(content) if self.deserialize else content
        except DecodeError:
            raise Invalid("The request is not a valid protobuf message.", "Check the request's type.") from None
