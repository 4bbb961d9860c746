"""Reads a blocking stream on its own thread and delivers its items to the event loop."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from typing import Any, Generic, Protocol, TypeVar

Item = TypeVar("Item")


class CloseableStream(Protocol):
    """A stream that one thread iterates and another can close, like the Docker SDK's `CancellableStream`."""

    def __iter__(self) -> Iterator[Any]: ...

    def close(self) -> None: ...


class ThreadedStream(Generic[Item]):
    """Exposes a blocking stream as an async iterator by opening and reading it on its own thread.

    `translate` converts an exception from the thread into the one that the iterator raises. `close` can be called at
    any time, even while the stream is still opening.
    """

    def __init__(
        self, opener: Callable[[], CloseableStream], translate: Callable[[Exception], Exception], name: str
    ) -> None:
        self._opener = opener
        self._translate = translate
        self._loop = asyncio.get_running_loop()
        self._items: asyncio.Queue[tuple[Item | None, Exception | None]] = asyncio.Queue()
        self._lock = threading.Lock()
        self._source: CloseableStream | None = None
        self._closed = False
        self._thread = threading.Thread(target=self._read_all, name=name, daemon=True)
        self._thread.start()

    async def __aiter__(self) -> AsyncIterator[Item]:
        while True:
            item, failure = await self._items.get()
            if failure is not None:
                raise failure
            if item is None:
                return
            yield item

    def close(self) -> None:
        """Close the stream, which interrupts the blocked read and stops the thread."""
        with self._lock:
            self._closed = True
            source = self._source
        if source is not None:
            with suppress(Exception):  # the Docker SDK raises even AttributeError for a stream that has ended
                source.close()

    def _read_all(self) -> None:
        """Read the blocking stream to its end and pass each item, then the end marker or error, to the event loop.

        Runs on the thread.
        """
        failure: Exception | None = None
        try:
            for item in self._open_source():
                self._send_to_loop(item, None)
        except Exception as error:
            failure = self._translate(error)
        self._send_to_loop(None, None if self._closed else failure)

    def _open_source(self) -> Iterator[Any]:
        """Open the underlying blocking stream and return its iterator, which is empty if `close` was called.

        In that case the stream is closed again.
        """
        source = self._opener()
        with self._lock:
            self._source = source
            closed = self._closed
        if closed:
            source.close()
            return iter(())
        return iter(source)

    def _send_to_loop(self, item: Item | None, failure: Exception | None) -> None:
        """Pass an item or error of the blocking stream from the reading thread to the event loop.

        If both are None, the stream has ended.
        """
        with suppress(RuntimeError):  # The event loop is closed.
            self._loop.call_soon_threadsafe(self._items.put_nowait, (item, failure))
