"""What many sessions ask of the store at the same time, in one transaction. Who is alone waits for nobody."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from math import inf
from typing import Generic, TypeVar

from fairlead_controller.background import Background

Q = TypeVar("Q")
A = TypeVar("A")
MOST = 250
"""In one batch: people's calls get their turn between two."""
GAP_SECONDS, BURST = 0.05, 20
"""After so many in quick succession, batches that are not full keep this distance: a transaction costs as much as
several questions."""


class Batches(Generic[Q, A]):
    """`work` gives an answer for each question, in their order, or raises and has done nothing."""

    def __init__(
        self, name: str, work: Callable[[Sequence[Q]], Awaitable[Sequence[A]]], background: Background
    ) -> None:
        self._name, self._work, self._background = name, work, background
        self._waiting: deque[tuple[Q, asyncio.Future[A]]] = deque()
        self._working, self._due = False, -inf

    async def ask(self, question: Q) -> A:
        """Answered by work that begins after this call, so never with something older."""
        answer: asyncio.Future[A] = asyncio.get_running_loop().create_future()
        self._waiting.append((question, answer))
        if not self._working:
            self._working = True
            self._background.start(self._work_off(), self._name)
        return await answer

    async def _work_off(self) -> None:
        batch: list[tuple[Q, asyncio.Future[A]]] = []
        try:
            while self._waiting:
                await self._let_gather()
                batch = [self._waiting.popleft() for _ in range(min(MOST, len(self._waiting)))]
                await self._answer(batch)
        finally:
            self._working = False
            for _, answer in (*batch, *self._waiting):
                answer.cancel()

    async def _let_gather(self) -> None:
        if len(self._waiting) < MOST:
            now = asyncio.get_running_loop().time()
            self._due = max(self._due, now - BURST * GAP_SECONDS) + GAP_SECONDS
            if self._due > now:
                await asyncio.sleep(self._due - now)

    async def _answer(self, batch: Sequence[tuple[Q, asyncio.Future[A]]]) -> None:
        """Nothing is done for who has given up. After a failure each is tried alone: it may be the fault of one."""
        wanted = [(question, answer) for question, answer in batch if not answer.done()]
        try:
            results = await self._work([question for question, _ in wanted]) if wanted else ()
        except Exception as error:
            for question, answer in wanted:
                if len(wanted) > 1:
                    await self._answer([(question, answer)])
                elif not answer.done():
                    answer.set_exception(error)
            return
        for (_, answer), result in zip(wanted, results, strict=True):
            if not answer.done():
                answer.set_result(result)
