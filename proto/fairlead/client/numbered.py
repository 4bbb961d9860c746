"""Adds a request ID to the metadata of each call.

gRPC interceptors are not used, because they wrap each call in a task and an object that hide its status from `Duplex`.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partialmethod
from typing import Any

METADATA = "fairlead-request"


def new_number() -> str:
    """Generate a random request ID of 16 hexadecimal digits."""
    return os.urandom(8).hex()


class NumberedChannel:
    """A channel for gRPC stubs that adds a request ID to each call.

    `channel` returns the real channel for a method's kind and path. It runs on every call, because certificate renewal
    replaces the channels.
    """

    def __init__(self, channel: Callable[[str, str], object], number: str) -> None:
        self._select_channel, self._request_id = channel, number

    def method(self, kind: str, path: str, **codecs: Any) -> Callable[..., Any]:
        """Return a callable for a gRPC method. `kind` is its streaming type, such as "unary_stream".

        With `as_stream`, a unary method is called as a stream. That is the same on the wire, but gRPC then returns the
        initial metadata before the response.
        """

        def call(*request: Any, metadata: Any = None, as_stream: bool = False, **options: Any) -> Any:
            method = getattr(self._select_channel(kind, path), "unary_stream" if as_stream else kind)(path, **codecs)
            return method(*request, metadata=((METADATA, self._request_id), *(metadata or ())), **options)

        return call

    unary_unary = partialmethod(method, "unary_unary")
    unary_stream = partialmethod(method, "unary_stream")
    stream_unary = partialmethod(method, "stream_unary")
    stream_stream = partialmethod(method, "stream_stream")
