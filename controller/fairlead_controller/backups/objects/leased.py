"""An object store that only the leader can change."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing

from fairlead_controller.backups.objects.store import Chunks, ObjectStore


class LeasedStore:
    """Calls `check_lease()` before each change to another store. Implements `store.ObjectStore`.

    The database rejects the writes of a former leader, but a shared directory or a bucket does not.
    `guard_deletion(name)` can also delay or refuse a deletion.
    """

    def __init__(
        self,
        store: ObjectStore,
        check_lease: Callable[[], None],
        guard_deletion: Callable[[str], Awaitable[None]] | None = None,
    ) -> None:
        self._guard_deletion = guard_deletion
        self._store, self._check_lease = store, check_lease

    def locate(self, name: str) -> str:
        return self._store.locate(name)

    async def write(self, name: str, chunks: AsyncIterator[bytes], size: int) -> None:
        async with aclosing(self._check_at_end(chunks)) as checked:
            await self._store.write(name, checked, size)

    def read(self, name: str) -> Chunks:
        return self._store.read(name)

    async def delete(self, name: str) -> None:
        if self._guard_deletion is not None:
            await self._guard_deletion(name)
        self._check_lease()
        await self._store.delete(name)

    async def list_names(self, directory: str) -> tuple[str, ...]:
        return await self._store.list_names(directory)

    async def _check_at_end(self, chunks: AsyncIterator[bytes]) -> Chunks:
        """Yield the chunks and then check the lease. An object is replaced only after its last chunk."""
        async for chunk in chunks:
            yield chunk
        self._check_lease()
