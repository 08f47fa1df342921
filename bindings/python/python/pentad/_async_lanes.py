"""The threads for the calls of ``pentad.aio`` that may wait for the lock of ``begin_write``.

Such calls must not fill an executor that the holder of the lock needs, as it needs the default executor to look up a
host. So they run on threads of their own. A *lane* is the calls that wait for the same lock. Only its first calls get
threads, and the others wait in the loop. So the waiters of one lock leave threads for the writes to other namespaces.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Hashable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from typing import TypeVar
from weakref import WeakKeyDictionary, WeakValueDictionary

from pentad._errors import TimedOutError, UnavailableError

_T = TypeVar("_T")

# So many writes of a lane run at once, and can share a sync.
_WRITES_MAX = 32
# The threads for the writes of all lanes. They start on demand.
_THREADS_MAX = 16 * _WRITES_MAX


class _LockQueue:
    """The requests of one lane for its lock."""

    def __init__(self) -> None:
        self.slot = asyncio.Semaphore(1)
        # Orders the arrivals and the starts of requests.
        self.clock = itertools.count(1)
        # The start and the message of the last request that found the store unavailable.
        self.failed_start = 0
        self.failure = ""


class Lanes:
    """The lanes of one loop. A forked process has a new loop, and so inherits no executor without threads."""

    def __init__(self) -> None:
        self._writers = ThreadPoolExecutor(_THREADS_MAX, "pentad-write")
        # A lane ends with its last call.
        self._slots: WeakValueDictionary[Hashable, asyncio.Semaphore] = WeakValueDictionary()
        self._lock_queues: WeakValueDictionary[Hashable, _LockQueue] = WeakValueDictionary()

    async def write(self, lane: Hashable, call: Callable[[], _T]) -> _T:
        """Runs a write, together with at most `_WRITES_MAX` others of its lane."""
        slots = self._slots.setdefault(lane, asyncio.Semaphore(_WRITES_MAX))
        return await _run(slots, self._writers, call)

    async def lock(self, lane: Hashable, thread: Executor, call: Callable[[], _T]) -> _T:
        """Runs the request for a lock on `thread`. Only one request of a lane can succeed, so only one runs.

        If a request finds the store unavailable, those that have waited for at least as long fail too. Otherwise
        their deadlines would add up.
        """
        queue = self._lock_queues.setdefault(lane, _LockQueue())
        arrival = next(queue.clock)

        def request() -> _T:
            if arrival < queue.failed_start:
                raise UnavailableError(queue.failure)
            start = next(queue.clock)
            try:
                return call()
            except (UnavailableError, TimedOutError) as error:
                queue.failed_start = start
                queue.failure = str(error)
                raise

        return await _run(queue.slot, thread, request)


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
