"""The watch of ``pentad.aio``.

A watch reads its next event in the executor, but waits without a thread. One thread wakes all watches of a process.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Self

from pentad import _pentad

# The close of a store queues this token.
_ALL = 0
# The wakers of the watches that a task is reading, by process id and token.
_wakers: dict[int, dict[int, Callable[[], object]]] = {}


def _dispatch(wakers: dict[int, Callable[[], object]]) -> None:
    while True:
        tokens = _pentad._wakeups()
        for token in wakers.copy() if _ALL in tokens else tokens:
            # The task may have left, and its loop may be closed.
            with suppress(KeyError, RuntimeError):
                wakers[token]()


def _wakers_of_this_process() -> dict[int, Callable[[], object]]:
    new: dict[int, Callable[[], object]] = {}
    wakers = _wakers.setdefault(os.getpid(), new)
    if wakers is new:
        threading.Thread(target=_dispatch, args=[wakers], name="pentad-wakeups", daemon=True).start()
    return wakers


class Watch:
    """Changes as they are committed, for ``async for``. A cancelled wait loses no event.

    ``resume_at`` is the commit at which a later watch continues: ``await db.watch(start=watch.resume_at)``.
    """

    def __init__(self, watch: _pentad.Watch) -> None:
        self.resume_at = watch.resume_at
        self._watch = watch
        self._wakers = _wakers_of_this_process()
        self._turn = asyncio.Lock()
        self._woken = asyncio.Event()
        # A read outlives a cancelled task, and the next task takes its result.
        self._reading: asyncio.Future[_pentad.WatchEvent | Exception | None] | None = None

    def _read(self) -> _pentad.WatchEvent | Exception | None:
        try:
            return self._watch._poll_or_wake(id(self))
        except Exception as error:
            # The loop would log the exception of a future that no task awaits.
            return error

    async def _next(self) -> _pentad.WatchEvent:
        loop = asyncio.get_running_loop()
        # A wakeup may have come while no task was reading.
        self._woken.set()
        self._wakers[id(self)] = partial(loop.call_soon_threadsafe, self._woken.set)
        try:
            while True:
                if self._reading is None:
                    self._woken.clear()
                    self._reading = loop.run_in_executor(None, self._read)
                result = await asyncio.shield(self._reading)
                self._reading, self.resume_at = None, self._watch.resume_at
                if isinstance(result, Exception):
                    raise result
                if result is not None:
                    return result
                await self._woken.wait()
        finally:
            del self._wakers[id(self)]

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> _pentad.WatchEvent:
        async with self._turn:
            return await self._next()

    async def close(self) -> None:
        """Ends the watch; an iteration in another task ends too."""
        self._watch.close()
        self._woken.set()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
