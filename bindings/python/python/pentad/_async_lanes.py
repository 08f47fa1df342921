"""The threads for the calls of ``pentad.aio`` that may wait for the lock of ``begin_write``.

Such calls must not fill an executor that the holder of the lock needs, as it needs the default executor to look up a
host. So they run on threads of their own. A *lane* is the calls that wait for the same lock. Only its first calls get
threads, and the others wait in the loop. So the waiters of one lock leave threads for the writes to other namespaces.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from typing import TypeVar
from weakref import WeakKeyDictionary, WeakValueDictionary

_T = TypeVar("_T")

# So many writes of a lane run at once, and can share a sync.
_WRITES_MAX = 32
# The threads for the writes of all lanes. They start on demand.
_THREADS_MAX = 16 * _WRITES_MAX


class Lanes:
    """The lanes of one loop. A forked process has a new loop, and so inherits no executor without threads."""

    def __init__(self) -> None:
        self._writers = ThreadPoolExecutor(_THREADS_MAX, "pentad-write")
        # A lane ends with its last call.
        self._slots: WeakValueDictionary[Hashable, asyncio.Semaphore] = WeakValueDictionary()

    async def write(self, lane: Hashable, call: Callable[[], _T]) -> _T:
        """Runs a write, together with at most `_WRITES_MAX` others of its lane."""
        return await _run(self._slots_of(("write", lane), _WRITES_MAX), self._writers, call)

    async def lock(self, lane: Hashable, thread: Executor, call: Callable[[], _T]) -> _T:
        """Runs the request for a lock on `thread`. Only one request of a lane can succeed, so only one runs."""
        return await _run(self._slots_of(("lock", lane), 1), thread, call)

    def _slots_of(self, lane: Hashable, count: int) -> asyncio.Semaphore:
        return self._slots.setdefault(lane, asyncio.Semaphore(count))


_LANES: WeakKeyDictionary[asyncio.AbstractEventLoop, Lanes] = WeakKeyDictionary()


def lanes() -> Lanes:
    """The lanes of the running loop."""
    loop = asyncio.get_running_loop()
    if loop not in _LANES:
        _LANES[loop] = Lanes()
    return _LANES[loop]


async def _run(slots: asyncio.Semaphore, executor: Executor, call: Callable[[], _T]) -> _T:
    loop = asyncio.get_running_loop()

    def release(_: object) -> None:
        # The loop may be closed by now.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(slots.release)

    await slots.acquire()
    running: Future[_T] | None = None
    try:
        running = executor.submit(copy_context().run, call)
        return await asyncio.wrap_future(running)
    finally:
        if running is None or running.done():
            slots.release()
        else:
            # A cancelled call keeps its thread, and so keeps its slot too.
            running.add_done_callback(release)
